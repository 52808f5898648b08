//! The errors of a project show its ordinary settings, and none of its secrets.

use pannier_kit::containers::can_run;
use serde_json::json;

use crate::compose_up::{PROGRAMS, Project};

#[test]
fn an_error_names_the_image_and_hides_what_a_hook_prints_of_the_environment() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("box:1", &json!({}));
    project.write(".env", "PASSWORD=Zk3vQ9wXy\nOWNER=box\nDEBUG=0\n");
    let deploy = |service| {
        project.write("compose.yaml", &json!({"name": "shop", "services": {"db": service}}).to_string());
        project.fails(&["up", "--wait"])
    };

    let missing = format!("{image}70");
    let error = deploy(json!({"image": missing, "env_file": ".env", "command": "serve ${OWNER} ${DEBUG}"}));
    assert!(error.contains(&missing), "{error}");
    assert!(!error.contains("<redacted>"), "{error}");
    let history = project.ok(&["history"]);
    assert!(history.contains(" failed "), "no previous version runs: {history}");

    let hook = json!({"command": ["sh", "-c", "echo refused $$PASSWORD; exit 1"]});
    let error = deploy(json!({"image": image, "env_file": ".env", "command": "sleep 600", "stop_signal": "SIGKILL", "post_start": [hook]}));
    assert!(error.contains("refused <redacted>"), "{error}");
    assert!(!error.contains("Zk3vQ9wXy"), "{error}");
}

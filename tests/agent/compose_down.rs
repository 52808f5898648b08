//! Tests what `compose down -v` spares, and how its volumes come back.

use std::process::Command;

use pannier_kit::containers::can_run;
use pannier_kit::program;
use serde_json::{Value, json};

use crate::compose_up::{PROGRAMS, Project};

fn service(image: &str, volumes: &[&str]) -> Value {
    json!({"image": image, "command": ["sleep", "600"], "stop_signal": "SIGKILL", "volumes": volumes})
}

fn write(project: &Project, file: &str, services: &Value) {
    let volumes = json!({"rows": {}, "history": {}, "reports": {}, "shared": {}});
    project.write(file, &json!({"name": "shop", "services": services, "volumes": volumes}).to_string());
}

fn shell(project: &Project, service: &str, script: &str) -> String {
    project.ok(&["exec", "-T", service, "sh", "-c", script])
}

fn running(project: &Project) -> Vec<String> {
    project.running().into_keys().collect()
}

/// The sorted names of the volumes that are not deleted.
fn volumes(project: &Project) -> Vec<String> {
    let listed = project.agent.get("/v1/volumes?type=host");
    let mut names: Vec<String> =
        listed.as_array().expect("a list").iter().map(|row| row["Name"].as_str().expect("a name").into()).collect();
    names.sort();
    names
}

#[test]
fn down_spares_the_services_and_volumes_that_its_files_and_profiles_lack() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let mut graphs = service(&image, &["history:/history", "shared:/shared:ro"]);
    graphs["profiles"] = json!(["monitoring"]);
    let db = service(&image, &["rows:/rows", "shared:/shared"]);
    write(&project, "compose.yaml", &json!({"db": db, "graphs": graphs}));
    write(&project, "checks.yaml", &json!({"checks": service(&image, &["reports:/reports", "/scratch"])}));
    write(&project, "tools.yaml", &json!({"tool": service(&image, &[])}));
    let [checks, tools] = ["checks.yaml", "tools.yaml"].map(|name| project.path(name).display().to_string());
    project.ok(&["--profile", "monitoring", "up", "-d"]);
    project.ok(&["-f", &checks, "up", "-d", "--switch-volumes"]);
    assert_eq!(volumes(&project).len(), 5);

    let mut down = Command::new(program());
    down.args(["compose", "down", "-v", "--yes"]).env("NOMAD_ADDR", project.agent.address());
    let output = down.env("COMPOSE_PROJECT_NAME", "shop").env("COMPOSE_FILE", &checks).output().expect("the CLI runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(running(&project), ["db", "graphs"]);
    assert_eq!(volumes(&project), ["shop_history", "shop_rows", "shop_shared"]);

    project.ok(&["-f", &tools, "down", "-v", "--yes", "--remove-orphans"]);
    assert_eq!(running(&project), [""; 0]);
    project.ok(&["-f", &tools, "down", "-v", "--yes", "--remove-orphans"]);
    assert_eq!(volumes(&project), ["shop_history", "shop_rows", "shop_shared"]);

    project.ok(&["--profile", "monitoring", "up", "-d"]);
    project.ok(&["down"]);
    assert_eq!(running(&project), ["graphs"]);
    project.ok(&["down", "-v", "--yes", "--remove-orphans"]);
    assert_eq!(running(&project), ["graphs"]);
    assert_eq!(volumes(&project), ["shop_history", "shop_shared"]);

    project.agent.cli_ok(&["compose", "-p", "shop", "down"]);
    project.ok(&["-f", &tools, "down", "-v", "--yes"]);
    assert_eq!(project.agent.get("/v1/job/shop")["Stop"], true);
    project.agent.cli_ok(&["compose", "-p", "shop", "down", "-v", "--yes"]);
    assert_eq!(volumes(&project), [""; 0]);
    assert_eq!(project.agent.get("/v1/jobs"), json!([]));
}

#[test]
fn a_volume_of_down_is_recovered_and_never_replaces_a_newer_one() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    write(&project, "compose.yaml", &json!({"db": service(&image, &["rows:/rows"])}));
    project.ok(&["up", "-d"]);
    shell(&project, "db", "echo orders > /rows/table");
    let first = project.agent.get("/v1/volume/host/shop_rows")["ID"].as_str().expect("an id").to_owned();

    project.ok(&["down", "-v", "--yes"]);
    project.agent.cli_ok(&["volume", "recover", "shop_rows"]);
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "db", "cat /rows/table"), "orders\n");

    project.ok(&["down", "-v", "--yes"]);
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "db", "ls /rows; echo newer > /rows/table"), "");
    let refused = project.agent.cli(&["volume", "recover", "shop_rows"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("another volume is named"), "{refused:?}");
    assert_eq!(shell(&project, "db", "cat /rows/table"), "newer\n");

    project.ok(&["down", "-v", "--yes"]);
    project.agent.cli_ok(&["volume", "recover", &first]);
    project.ok(&["up", "-d"]);
    assert_eq!(shell(&project, "db", "cat /rows/table"), "orders\n");
}

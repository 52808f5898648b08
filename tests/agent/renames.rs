//! Updates that rename a service of a Compose project.

use pannier_kit::containers::can_run;
use pannier_kit::site::serves;
use serde_json::json;

use crate::compose_up::{PROGRAMS, Project};
use crate::ingress::port;

/// It records its start and its slow end.
const DATABASE: &str = "trap 'sleep 2; echo stop >> /data/log; exit' TERM; echo start >> /data/log; httpd -p 80 -h /data; sleep 600 & wait";

#[test]
fn a_renamed_database_never_runs_twice_and_keeps_its_name_after_a_rollback() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let write = |name: &str, release: &str| {
        let check = json!({"test": "wget -qO- http://127.0.0.1/log", "interval": "200ms", "retries": 100});
        let database = json!({"image": image, "command": ["sh", "-c", DATABASE], "volumes": ["data:/data"], "healthcheck": check});
        let web = json!({"image": release, "stop_signal": "SIGKILL", "command": ["sleep", "600"], "volumes": ["data:/data"]});
        let file = json!({"name": "shop", "services": {name: database, "web": web}, "volumes": {"data": {}}});
        project.write("compose.yaml", &file.to_string());
    };
    let log = |name: &str| project.ok(&["exec", "-T", "web", "wget", "-qO-", &format!("http://{name}/log")]);
    write("db", &image);
    project.ok(&["up", "--wait"]);
    write("pg", &format!("{image}-typo"));
    project.fails(&["up", "--wait", "--remove-orphans"]);
    assert!(project.agent.allocations("shop").iter().all(|row| row["TaskGroup"] != "pg"));
    assert_eq!(log("db"), "start\n");
    write("pg", &image);
    assert!(project.fails(&["up", "--wait"]).contains("--remove-orphans"));
    project.ok(&["up", "--wait", "--remove-orphans"]);
    assert_eq!(log("pg"), "start\nstop\nstart\n");
}

#[test]
fn a_renamed_site_serves_until_its_successor_is_ready() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let start = |name: &str| {
        let service = json!({
            "image": image, "stop_signal": "SIGKILL", "command": ["httpd", "-f", "-p", "80", "-h", "/tmp"],
            "healthcheck": {"test": "test -s /tmp/index.html", "interval": "200ms", "retries": 1000},
            "x-pannier": {"hosts": ["shop.test"], "port": 80, "ingress": {"tls": "off"}},
        });
        project.write("compose.yaml", &json!({"name": "shop", "services": {name: service}}).to_string());
        project.ok(&["up", "-d", "--remove-orphans"]);
    };
    let make_ready = |name: &str| {
        project.ok(&["exec", "-T", name, "sh", "-c", &format!("echo -n {name} > /tmp/index.html")]);
        project.agent.wait("the end of the deployment", || project.agent.get("/v1/job/shop")["Stable"] == true);
        project.agent.wait(name, || serves(port(&project.agent, "http"), "shop.test", name));
    };
    start("web");
    make_ready("web");
    start("app");
    assert!((0..10).all(|_| serves(port(&project.agent, "http"), "shop.test", "web")));
    assert!(project.running().keys().eq(["app", "web"]));
    make_ready("app");
    project.agent.wait("the end of the old service", || project.running().keys().eq(["app"]));
}

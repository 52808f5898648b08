//! Tests the restarts that the leader carries out, for `job restart` and for changed templates.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::compose_up::{PROGRAMS, Project};
use pannier_kit::containers::can_run;
use pannier_kit::{TestAgent, program, signal};

/// A task records its start, and exits if the file `broken` exists or its password is wrong. Its check passes only after that test, and
/// only while the file `slow` is missing. So no result depends on the speed of the machine.
const JOB: &str = r#"
job "web" {
  group "g" {
    count = 3
    network {
      port "http" {}
    }
    service {
      name = "web"
      port = "http"
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "5s"
      }
    }
    update {
      max_parallel     = 1
      min_healthy_time = "100ms"
    }
    restart {
      attempts = 1000
      delay    = "500ms"
      interval = "1h"
      mode     = "delay"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["DIRECTORY/app.sh", "DIRECTORY"]
      }
      template {
        destination = "secrets/env"
        env         = true
        splay       = "0s"
        data        = "{{ with nomadVar \"nomad/jobs/web\" }}PASSWORD={{ .password }}{{ end }}"
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"#;

const SCRIPT: &str = r#"
cd "$1"
echo "$PASSWORD" >> "starts-$NOMAD_ALLOC_INDEX"
if [ -e broken ] || [ "$PASSWORD" = wrong ]; then exit 3; fi
while [ -e slow ]; do sleep 0.1; done
exec busybox httpd -f -p "$NOMAD_ADDR_http"
"#;

struct Web {
    agent: TestAgent,
}

impl Web {
    fn start() -> Self {
        let web = Self { agent: TestAgent::start() };
        let directory = web.agent.dir.path();
        fs::write(directory.join("app.sh"), SCRIPT).expect("the script");
        web.set_password("first");
        web.agent.run_job(&JOB.replace("DIRECTORY", directory.to_str().expect("UTF-8")));
        web.agent.wait("the deployment", || web.agent.get("/v1/job/web")["Stable"] == true);
        web
    }

    fn set_password(&self, password: &str) {
        self.agent.cli_ok(&["var", "put", "-force", "nomad/jobs/web", &format!("password={password}")]);
    }

    fn create(&self, file: &str) {
        fs::write(self.agent.dir.path().join(file), "").expect("a new file");
    }

    fn remove(&self, file: &str) {
        fs::remove_file(self.agent.dir.path().join(file)).expect("an existing file");
    }

    /// The passwords with which each instance has started, one on each line.
    fn starts(&self) -> [String; 3] {
        [0, 1, 2].map(|index| fs::read_to_string(self.agent.dir.path().join(format!("starts-{index}"))).expect("a first start"))
    }

    fn restarted(&self) -> usize {
        self.starts().iter().filter(|starts| starts.lines().count() > 1).count()
    }

    fn restart(&self) -> Value {
        self.agent.get("/v1/job/web/restart")[0].clone()
    }

    fn has_halted(&self) -> bool {
        self.agent.get("/v1/alerts").to_string().contains("restart-halted")
    }

    #[track_caller]
    fn assert_prints(&self, args: &[&str], text: &str) {
        let output = self.agent.cli(args);
        assert!(String::from_utf8_lossy(&output.stdout).contains(text), "{args:?}: {output:?}");
    }
}

#[test]
fn a_restart_halts_at_the_first_crash_and_goes_on_after_the_correction() {
    let web = Web::start();
    web.create("broken");
    let output = web.agent.cli(&["job", "restart", "web"]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for text in ["has halted", "task \"t\"", "pannier job restart -continue web", "pannier job restart -cancel web"] {
        assert!(errors.contains(text), "{text}: {errors}");
    }
    web.agent.wait("the condition", || web.has_halted());
    let (_, page) = web.agent.try_request("GET", "/ui/jobs/web@default", "").expect("the page");
    assert!(page.contains("/ui/do/continue-restart-job"), "{page}");
    assert_eq!(web.restarted(), 1);

    web.remove("broken");
    web.agent.wait("the end of the restart", || web.restart()["Status"] == "complete");
    assert_eq!(web.restarted(), 3);
}

#[test]
fn a_restart_on_one_node_halts_at_the_first_crash() {
    let web = Web::start();
    let node = web.agent.allocations("web")[0]["NodeID"].as_str().expect("an id").to_owned();
    web.create("broken");
    let output = web.agent.cli(&["job", "restart", "-node", &node, "web"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("pannier job restart -continue web"), "{output:?}");
    assert_eq!(web.restarted(), 1);
}

#[test]
fn a_hold_delays_the_restart_beside_a_stopped_replica_but_not_that_of_a_named_node() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    let web = json!({"image": image, "command": ["sleep", "600"], "stop_signal": "SIGKILL", "deploy": {"replicas": 2}});
    project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
    project.ok(&["up", "--wait"]);
    let replica = project.agent.allocations("shop")[0].clone();
    let id = replica["ID"].as_str().expect("an id");
    let node = replica["NodeID"].as_str().expect("an id");
    project.agent.put(&format!("/v1/client/allocation/{id}/control"), &json!({"Action": "stop"}));
    project.agent.wait("the stop", || project.ok(&["ps", "-a"]).contains("exited"));
    project.agent.cli_ok(&["node", "hold", "-for", "1h", "-reason", "sale", node]);

    let error = project.fails(&["restart", "web"]);
    assert!(error.contains("waits for the end of the hold"), "{error}");

    let printed = project.ok(&["restart", "--node", node, "web"]);
    assert_eq!(printed.matches("Restarted web-").count(), 2, "{printed}");
    assert_eq!(project.agent.get("/v1/job/shop/restart")[0]["Status"], "complete");
    project.agent.cli_ok(&["node", "hold", "-end", node]);
}

#[test]
fn a_restart_goes_on_when_its_command_is_killed() {
    let web = Web::start();
    web.create("slow");
    let mut command = Command::new(program());
    command.args(["job", "restart", "web"]).env("NOMAD_ADDR", web.agent.address()).stdin(Stdio::null()).stdout(Stdio::null());
    let mut child = command.spawn().expect("the command");
    web.agent.wait("the first instance", || web.restarted() == 1);
    signal(child.id(), "KILL");
    child.wait().expect("its end");

    web.remove("slow");
    let printed = web.agent.cli_ok(&["job", "restart", "-monitor", "web"]);
    assert_eq!(printed.matches("runs again").count(), 3, "{printed}");
    assert_eq!(web.restarted(), 3);
}

#[test]
fn a_cancelled_restart_leaves_the_other_instances_alone() {
    let web = Web::start();
    web.agent.put("/v1/job/web/restart", &serde_json::json!({"ConfirmBatches": true}));
    web.assert_prints(&["job", "restart", "-monitor", "web"], "1 of 3 instances");
    assert_eq!(web.agent.cli(&["job", "restart", "-monitor", "web"]).status.code(), Some(2));
    web.assert_prints(&["job", "restart", "-continue", "web"], "2 of 3 instances");
    web.assert_prints(&["job", "restart", "-cancel", "web"], "was cancelled");
    assert!(!web.agent.cli(&["job", "restart", "-continue", "web"]).status.success());
    assert_eq!(web.restart()["Status"], "cancelled");
    assert_eq!(web.restarted(), 2);
}

#[test]
fn a_mistyped_variable_stops_only_one_instance() {
    let web = Web::start();
    web.set_password("wrong");
    web.agent.wait("the condition", || web.has_halted());
    web.assert_prints(&["status"], "Correct the variable");
    web.assert_prints(&["job", "status", "web"], "Correct the variable");
    assert_eq!(web.restarted(), 1);

    web.set_password("second");
    web.agent.wait("the new password", || web.starts().iter().all(|starts| starts.ends_with("second\n")));
    web.agent.wait("the end of the condition", || !web.has_halted());
    assert_eq!(web.starts().iter().filter(|starts| starts.contains("wrong")).count(), 1);
}

#[test]
fn the_restart_of_a_project_goes_on_when_its_command_is_killed() {
    if !can_run(&PROGRAMS) {
        return;
    }
    let project = Project::new();
    let image = project.registry.push("app:1", &json!({}));
    // The database ends only at the end of its grace period.
    let slow = "trap 'echo stopping' TERM; echo started; while true; do sleep 1000 & wait; done";
    let db = json!({"image": image, "command": ["sh", "-c", slow], "stop_grace_period": "5s"});
    let web = json!({"image": image, "command": ["sh", "-c", "echo started; sleep 1000"], "stop_signal": "SIGKILL", "depends_on": ["db"]});
    project.write("compose.yaml", &json!({"name": "shop", "services": {"db": db, "web": web}}).to_string());
    project.ok(&["up", "--wait"]);
    let lines = |service: &str, word: &str| project.ok(&["logs", service]).matches(word).count();
    project.agent.wait("both services", || lines("db", "started") == 1 && lines("web", "started") == 1);

    let mut command = Command::new(program());
    command.args(["compose", "-p", "shop", "restart"]).env("NOMAD_ADDR", project.agent.address());
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("the command");
    project.agent.wait("the stop of the database", || lines("db", "stopping") > 0);
    signal(child.id(), "KILL");
    child.wait().expect("its end");
    project.agent.wait("both restarts", || lines("db", "started") == 2 && lines("web", "started") == 2);
}

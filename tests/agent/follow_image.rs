//! Jobs that follow the tag of their image, in a private registry on loopback.

use std::fs;

use pannier_kit::TestAgent;
use pannier_kit::containers::{Registry, can_run};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::webhook::Webhook;
use serde_json::{Value, json};

const JOB: &str = r#"
job "NAME" {
  group "g" {
    count = 2
    update {
      max_parallel      = 2
      min_healthy_time  = "300ms"
      progress_deadline = "0s"
      auto_revert       = true
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "t" {
      driver = "docker"
      config {
        image        = "IMAGE"
        network_mode = "host"
        auth {
          username = "me"
          password = "${secret.login.password}"
        }
      }
      secret "login" {
        provider = "nomad"
        path     = "nomad/jobs"
      }
      follow_image {
        mode     = "MODE"
        interval = "1s"
      }
      kill_signal = "SIGKILL"
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"#;

fn job(name: &str, mode: &str, image: &str) -> String {
    JOB.replace("NAME", name).replace("MODE", mode).replace("IMAGE", image)
}

fn push(registry: &Registry, script: &str) -> String {
    registry.push("app:stable", &json!({"Cmd": ["sh", "-c", script]}))
}

fn read(agent: &TestAgent, job: &str) -> Value {
    agent.get(&format!("/v1/job/{job}"))
}

fn tag(agent: &TestAgent, job: &str) -> Value {
    read(agent, job)["ImageTags"][0].clone()
}

/// Waits until this version is deployed, and both of its instances have printed `output`.
fn wait_deployed(agent: &TestAgent, job: &str, version: u64, output: &str) {
    agent.wait(&format!("version {version} of {job} to print {output}"), || {
        let (now, allocations) = (read(agent, job), agent.allocations(job));
        let running = allocations.iter().filter(|row| row["ClientStatus"] == "running");
        let logs = running.map(|row| agent.cli(&["alloc", "logs", row["ID"].as_str().expect("an id")]).stdout);
        now["Version"] == version && now["Stable"] == true && logs.flatten().eq(format!("{output}\n{output}\n").bytes())
    });
}

fn plan_is_empty(agent: &TestAgent, hcl: &str) -> bool {
    let path = agent.dir.path().join("plan.nomad.hcl");
    fs::write(&path, hcl).expect("the jobspec is written");
    agent.cli(&["job", "plan", path.to_str().expect("UTF-8")]).status.success()
}

#[test]
fn a_job_follows_its_tag_and_another_is_only_told() {
    if !can_run(&["busybox", "docker-registry", "skopeo"]) {
        return;
    }
    enter_own_network();
    let mut registry = Registry::start_private();
    let image = push(&registry, "echo one; exec sleep 1000");
    let (agent, webhook) = (TestAgent::start(), Webhook::default());
    agent.cli_ok(&["alert", "channel", "add", "ops", "-webhook", &format!("{}/ops", webhook.listen()), "-wait", "0s"]);
    agent.cli_ok(&["var", "put", "nomad/jobs", "password=secret"]);
    let (web, told) = (job("web", "deploy", &image), job("told", "notify", &image));
    agent.run_job(&web);
    agent.run_job(&told);
    let first = tag(&agent, "web")["Digest"].as_str().expect("a digest").to_owned();
    assert_eq!(read(&agent, "web")["TaskGroups"][0]["Tasks"][0]["Config"]["image"], format!("{image}@{first}"));
    wait_deployed(&agent, "web", 0, "one");

    push(&registry, "echo two; exec sleep 1000");
    wait_deployed(&agent, "web", 1, "two");
    let second = format!("{image}@{}", tag(&agent, "web")["Digest"].as_str().expect("a digest"));
    assert!(agent.cli_ok(&["job", "history", "web"]).contains(&format!("follow-image \"{second}\"")));
    let is_about_image = |alert: &Value| alert["Kind"] == "image-available" && alert["Cause"].to_string().contains(&second);
    agent.wait("the alert", || webhook.alerts("/ops").iter().any(|alert| is_about_image(alert) && alert["JobID"] == "told"));
    assert!(agent.cli_ok(&["job", "status", "told"]).contains(&format!("to deploy it, name {second}")));
    assert!(plan_is_empty(&agent, &web) && plan_is_empty(&agent, &told));
    agent.run_job(&told);
    wait_deployed(&agent, "told", 0, "one");
    agent.run_job(&job("told", "notify", &second));
    wait_deployed(&agent, "told", 1, "two");

    // A broken image is reverted, and neither the file nor a later check brings it back.
    registry.push("app:stable", &json!({"Cmd": ["missing"]}));
    wait_deployed(&agent, "web", 3, "two");
    agent.run_job(&web);
    registry.stop();
    agent.wait("the failure", || agent.cli_ok(&["job", "status", "web"]).contains("cannot be checked: on node"));
    registry.launch();
    agent.wait("the registry", || tag(&agent, "web")["Error"] == "");
    assert!(agent.cli_ok(&["job", "status", "web"]).contains("was rolled back; the job waits until the tag moves"));
    wait_deployed(&agent, "web", 3, "two");

    agent.cli_ok(&["job", "stop", "-detach", "told"]);
    let stopped = tag(&agent, "told");
    push(&registry, "echo three; exec sleep 1000");
    wait_deployed(&agent, "web", 4, "three");
    assert_eq!(tag(&agent, "told"), stopped);
}

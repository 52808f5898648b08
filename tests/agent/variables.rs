//! Tests tasks that read variables, by templates and by `secret` blocks.

use std::fs;

use pannier_kit::TestAgent;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::namespace::enter_own_network;
use serde_json::{Value, json};

const ENV: &str = r#"template {
  destination = "secrets/env"
  env         = true
  splay       = "0s"
  data        = "V={{ with nomadVar \"nomad/jobs/web\" }}{{ .v | toJSON }}{{ end }}"
}"#;

/// A job with one shell script. `group`, `task`: more of these blocks.
fn job(id: &str, kind: &str, group: &str, script: &str, task: &str) -> String {
    format!(
        r#"job "{id}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    {group}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {script:?}]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
      {task}
    }}
  }}
}}"#
    )
}

fn template(destination: &str, data: &str, more: &str) -> String {
    format!("template {{\n destination = {destination:?}\n data = {data:?}\n {more}\n }}\n")
}

fn put(agent: &TestAgent, path: &str, items: &Value) {
    agent.put(&format!("/v1/var/{path}"), &json!({"Path": path, "Items": items}));
}

/// Runs a job. Returns the id of its new allocation when that is no longer pending.
fn run(agent: &TestAgent, id: &str, hcl: &str) -> String {
    let rows =
        || agent.try_get(&format!("/v1/job/{id}/allocations")).ok().and_then(|(_, rows)| rows.as_array().cloned()).unwrap_or_default();
    let before: Vec<Value> = rows().iter().map(|row| row["ID"].clone()).collect();
    agent.run_job(hcl);
    let new = || rows().into_iter().find(|row| !before.contains(&row["ID"]) && row["ClientStatus"] != "pending");
    agent.wait("a new allocation", || new().is_some());
    new().expect("it is there")["ID"].as_str().expect("an id").to_owned()
}

fn events(agent: &TestAgent, alloc: &str) -> String {
    let events = agent.get(&format!("/v1/allocation/{alloc}"))["TaskStates"]["t"]["Events"].clone();
    events.as_array().into_iter().flatten().filter_map(|event| event["DisplayMessage"].as_str()).collect::<Vec<_>>().join("\n")
}

/// Waits until the task has written this many lines.
fn lines(agent: &TestAgent, alloc: &str, count: usize) -> String {
    let read = || String::from_utf8_lossy(&agent.cli(&["alloc", "logs", alloc]).stdout).into_owned();
    agent.wait("the task's output", || {
        assert_ne!(agent.get(&format!("/v1/allocation/{alloc}"))["ClientStatus"], "failed", "{}", events(agent, alloc));
        read().matches('\n').count() >= count
    });
    read()
}

fn start_with_image() -> Option<TestAgent> {
    can_run(&["busybox"]).then_some(())?;
    enter_own_network();
    let agent = TestAgent::start();
    let archive = agent.dir.path().join("image.tar");
    write_image(&archive, "example/tool:1", &json!({}));
    agent.cli_ok(&["image", "import", archive.to_str().expect("UTF-8")]);
    Some(agent)
}

fn in_container(job: &str, config: &str) -> String {
    job.replace("raw_exec", "docker").replace("command =", &format!("image = \"example/tool:1\"\n {config}\n command ="))
}

#[test]
fn a_stopped_job_runs_again_with_the_current_value() {
    let agent = TestAgent::start();
    for value in ["first", "Xk3#9fq 'a' \"b\" \\n $HOME ä ", "third"] {
        put(&agent, "nomad/jobs/web", &json!({"v": value}));
        let alloc = run(&agent, "web", &job("web", "service", "", "printf '%s\\n' \"$V\"; exec sleep 1000", ENV));
        assert_eq!(lines(&agent, &alloc, 1), format!("{value}\n"));
        assert!(!events(&agent, &alloc).contains("Warning"));
        agent.cli_ok(&["job", "stop", "-detach", "web"]);
        agent.wait_count("web", "running", 0);
        put(&agent, "other", &json!({"v": value}));
    }
}

#[test]
fn a_template_cannot_read_the_variables_of_a_job_on_the_same_node() {
    let agent = TestAgent::start();
    for path in ["nomad/jobs/web", "nomad/jobs/lister", "secret/db"] {
        put(&agent, path, &json!({"v": "1"}));
    }
    run(&agent, "web", &job("web", "service", "", "exec sleep 1000", &format!("vault {{}}\n{ENV}")));
    let secret = template("local/x", "{{ with secret \"secret/db\" }}{{ .Data.v }}{{ end }}", "");
    for (id, block, reason) in
        [("one", ENV, "may not be read by this task"), ("two", &secret, "may only be read by tasks with a `vault` block")]
    {
        let alloc = run(&agent, id, &job(id, "batch", "", "true", block));
        assert!(events(&agent, &alloc).contains(reason), "{}", events(&agent, &alloc));
    }
    let list = template("local/x", "{{ range nomadVarList \"nomad\" }}{{ .Path }} {{ end }}{{ range nodes }}{{ .ID }}{{ end }}\n", "");
    let alloc = run(&agent, "lister", &job("lister", "batch", "", "cat local/x", &list));
    assert_eq!(lines(&agent, &alloc, 1), format!("nomad/jobs/lister {}\n", agent.get("/v1/nodes")[0]["ID"].as_str().expect("an id")));
}

#[test]
fn an_event_names_a_value_that_an_environment_file_cuts() {
    let agent = TestAgent::start();
    put(&agent, "nomad/jobs/web", &json!({"v": "Xk3#9fq"}));
    let alloc = run(&agent, "web", &job("web", "batch", "", "true", &ENV.replace(" | toJSON", "")));
    let events = events(&agent, &alloc);
    assert!(events.contains("secrets/env cuts the value of V") && !events.contains("Xk3") && !events.contains("9fq"), "{events}");
}

#[test]
fn secret_blocks_reach_the_task_and_nothing_else() {
    let mut agent = TestAgent::start();
    put(&agent, "nomad/jobs/web", &json!({"word": "hidden-1 ${NOMAD_JOB_ID}", "a.b": "hidden-2"}));
    put(&agent, "secret/db", &json!({"password": "hidden-3"}));
    let own = "secret \"own\" {\n provider = \"nomad\"\n path = \"nomad/jobs/web\"\n }";
    let of_vault = "secret \"db\" {\n provider = \"vault\"\n path = \"secret/data/db\"\n }\n";
    let env = "env {\n A = \"${secret.own.word}\"\n B = \"${secret.db.password}\"\n }\n";
    let copy = template("local/x", "{{ env \"B\" }} {{ keyOrDefault \"k\" \"\" }}", "change_mode = \"noop\"");
    let script = "echo $A $B SECOND; exec sleep 1000";
    let web = job("web", "service", own, script, &format!("{of_vault}{env}{copy}")).replace("SECOND", "${secret.own[\"a.b\"]}");
    let alloc = run(&agent, "web", &web);
    assert_eq!(lines(&agent, &alloc, 1), "hidden-1 ${NOMAD_JOB_ID} hidden-3 hidden-2\n");

    // The next agent knows the values that the task started with.
    agent.kill_agent();
    agent.launch();
    put(&agent, "kv", &json!({"k": "new"}));
    let read = || agent.cli_ok(&["alloc", "fs", &alloc, "t/local/x"]);
    agent.wait("the template to change", || read().ends_with("new"));
    assert_eq!(read(), "hidden-3 new");

    let source = format!("artifact {{\n source = \"{}/v1/${{secret.db.password}}\"\n }}", agent.address());
    let destination = "env {\n B = \"../../../${secret.db.password}\"\n }\ntemplate {\n data = \"x\"\n destination = \"${B}\"\n }";
    for (id, block, reason) in [
        ("url", &*source, "/v1/<redacted>"),
        ("path", destination, "../<redacted>"),
        ("slip", "env {\n A = \"${secret.db.pasword}\"\n }", "has no item \"pasword\""),
    ] {
        let alloc = run(&agent, id, &job(id, "batch", "", "true", &format!("{of_vault}{block}")));
        assert!(events(&agent, &alloc).contains(reason), "{}", events(&agent, &alloc));
        assert!(!agent.get(&format!("/v1/allocation/{alloc}")).to_string().contains("hidden-"));
    }

    let query = template("local/a", r#"{{ with nomadVar (printf "nomad/jobs/query/%s" (env "B")) }}{{ end }}"#, "");
    agent.run_job(&job("query", "batch", "", "true", &format!("{of_vault}env {{\n B = \"${{secret.db.password}}\"\n }}\n{query}")));
    let states = || agent.get("/v1/job/query/allocations").to_string();
    agent.wait("the template to wait", || states().contains("nomad/jobs/query/"));
    assert!(!states().contains("hidden-"), "{}", states());
    assert!(!agent.get(&format!("/v1/allocation/{alloc}")).to_string().contains("hidden-") && !agent.log().contains("hidden-"));
}

#[test]
fn instances_restart_one_after_another() {
    let agent = TestAgent::start();
    let dir = agent.dir.path().display();
    put(&agent, "nomad/jobs/web", &json!({"v": "1"}));
    // An instance is healthy when it has written its second line.
    let script = format!("rm -f up; echo begin $V >>{dir}/order; sleep 0.5; echo up $V >>{dir}/order; touch up; exec sleep 1000");
    let check =
        "check {\n type = \"script\"\n command = \"/bin/test\"\n args = [\"-e\", \"up\"]\n interval = \"1s\"\n timeout = \"10s\"\n }";
    let group = "count = 3\n update {\n max_parallel = 1\n min_healthy_time = \"1s\"\n }";
    agent.run_job(&job("web", "service", group, &script, &format!("service {{\n name = \"web\"\n {check}\n }}\n{ENV}")));
    let order = || fs::read_to_string(format!("{dir}/order")).unwrap_or_default();
    agent.wait("all to be up", || order().matches("up 1").count() == 3);
    agent.wait("the deployment", || agent.get("/v1/job/web/deployment")["Status"] == "successful");
    put(&agent, "nomad/jobs/web", &json!({"v": "2"}));
    agent.wait("all to be up again", || order().matches("up 2").count() == 3);
    assert!(order().ends_with(&"begin 2\nup 2\n".repeat(3)), "{}", order());
}

#[test]
fn a_mounted_template_keeps_its_owner_and_shows_its_new_text() {
    let Some(agent) = start_with_image() else { return };
    put(&agent, "nomad/jobs/web", &json!({"v": "the old text"}));
    let more = "change_mode = \"signal\"\n change_signal = \"SIGHUP\"\n splay = \"0s\"\n perms = \"0400\"\n uid = 1234\n gid = 56";
    let file = template("local/etc/app.conf", "{{ with nomadVar \"nomad/jobs/web\" }}{{ .v }}{{ end }}\n", more);
    let script = "trap 'cat /app.conf' HUP; cat /local/etc/app.conf; while :; do sleep 0.1; done";
    let web = job("web", "service", "", script, &format!("user = \"1234\"\n{file}"));
    let alloc = run(&agent, "web", &in_container(&web, "network_mode = \"host\"\n volumes = [\"local/etc/app.conf:/app.conf\"]"));
    lines(&agent, &alloc, 1);
    put(&agent, "nomad/jobs/web", &json!({"v": "new"}));
    assert_eq!(lines(&agent, &alloc, 2), "the old text\nnew\n");
    let owner = agent.cli_ok(&["alloc", "exec", &alloc, "ls", "-ln", "/app.conf"]);
    assert_eq!(owner.split_whitespace().take(4).collect::<Vec<_>>(), ["-r--------", "1", "1234", "56"]);
}

#[test]
fn exposed_checks_reach_a_service_on_the_groups_loopback() {
    let Some(agent) = start_with_image() else { return };
    let check = |name: &str, more: &str| {
        format!("check {{\n name = \"{name}\"\n type = \"http\"\n path = \"/x\"\n interval = \"1s\"\n timeout = \"10s\"\n {more}\n }}\n")
    };
    let checks = [check("plain", "expose = true"), check("named", "expose = true\n port = \"health\""), check("path", "port = \"health\"")];
    let path = "path {\n path = \"/x\"\n local_path_port = 8080\n listener_port = \"health\"\n }";
    let connect = format!("connect {{\n sidecar_service {{\n proxy {{\n expose {{\n {path}\n }}\n }}\n }}\n }}");
    let network = "network {\n mode = \"bridge\"\n port \"health\" {\n to = -1\n }\n }";
    let group = format!("{network}\n service {{\n name = \"web\"\n port = 8080\n {connect}\n {}}}", checks.concat());
    let web = job("web", "service", &group, "exec httpd -f -p 127.0.0.1:8080 -h /local", &template("local/x", "x", ""));
    let alloc = run(&agent, "web", &in_container(&web, ""));
    agent.wait("the checks to pass", || {
        let checks = agent.get(&format!("/v1/client/allocation/{alloc}/checks"));
        checks.as_object().is_some_and(|checks| checks.values().filter(|check| check["StatusCode"] == 200).count() == 3)
    });
}

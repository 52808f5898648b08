//! Checks decide about traffic, and what visitors suffer is listed as a condition.

use std::collections::BTreeSet;
use std::fs;

use crate::ingress::{configuration, port, submit};
use pannier_kit::TestAgent;
use pannier_kit::containers::{Registry, can_run};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::site::{Visitor, plain, request, serves, site};
use pannier_kit::webhook::Webhook;
use serde_json::{Value, json};

const HOST: &str = "shop.test";

const CANARY_JOB: &str = r#"
job "shop" {
  group "app" {
    update {
      canary            = 1
      auto_promote      = true
      min_healthy_time  = "1s"
      healthy_deadline  = "DEADLINE"
      progress_deadline = "0s"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "app" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image        = "IMAGE"
        network_mode = "host"
        args         = ["sleep", "600"]
      }
    }
  }
}
"#;

const PROJECT: &str = r#"
name: shop
services:
  db:
    image: IMAGE
    stop_signal: SIGKILL
    command: [sleep, "600"]
    healthcheck: {test: "test ! -e /tmp/sick", interval: 300ms, retries: 1}
  app:
    image: RELEASE
    stop_signal: SIGKILL
    command: [sh, -c, "echo -n well > /tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
    healthcheck: {test: "test ! -e /tmp/sick -a -z \"$$BROKEN\"", interval: 300ms, retries: 1}
    depends_on: [db]
    deploy: {replicas: 2, update_config: {order: start-first, failure_action: pause}}
    x-pannier: {hosts: [shop.test], port: 8080, ingress: {tls: "off"}}
"#;

fn condition(agent: &TestAgent, kind: &str) -> Option<Value> {
    agent.get("/v1/alerts").as_array()?.iter().find(|condition| condition["Kind"] == kind).cloned()
}

fn has_cause(agent: &TestAgent, kind: &str, text: &str) -> bool {
    condition(agent, kind).is_some_and(|condition| condition["Cause"].as_str().is_some_and(|cause| cause.contains(text)))
}

/// `more` is added to the task.
fn shell_job(id: &str, script: &str, more: &str) -> String {
    let config = format!("config {{\ncommand = \"/bin/sh\"\nargs = [\"-c\", {script:?}]\n}}");
    format!("job {id:?} {{\ntask \"t\" {{\ndriver = \"raw_exec\"\nkill_signal = \"SIGKILL\"\n{config}\n{more}\n}}\n}}")
}

#[test]
fn a_healthcheck_decides_about_the_requests_of_each_replica_until_none_passes() {
    if !can_run(&["busybox", "docker-registry", "nft", "skopeo"]) {
        return;
    }
    enter_own_network();
    let (registry, agent, directory) = (Registry::start(), TestAgent::start(), tempfile::tempdir().expect("a directory"));
    let (image, file) = (registry.push("box:1", &json!({})), directory.path().join("compose.yaml"));
    let write = |release: &str| fs::write(&file, PROJECT.replace("IMAGE", &image).replace("RELEASE", release)).expect("the file");
    let path = file.to_str().expect("UTF-8");
    let compose = |arguments: &[&str]| agent.cli_ok(&[&["compose", "-f", path], arguments].concat());
    write(&image);
    compose(&["up", "--wait"]);
    let http = port(&agent, "http");
    let wait_for_pages = |wanted: &[&str]| {
        agent.wait(&format!("the pages {wanted:?}"), || {
            let pages: BTreeSet<String> = (0..30).map(|_| request(http, "GET", HOST, "/").expect("a response").1).collect();
            pages.iter().eq(wanted)
        });
    };
    let sicken = |id: &str, page: &str| {
        agent.cli_ok(&["alloc", "exec", id, "sh", "-c", &format!("echo -n {page} > /tmp/index.html; echo > /tmp/sick")])
    };
    let replicas: Vec<String> = compose(&["ps", "-q", "app"]).lines().map(str::to_owned).collect();
    sicken(&replicas[0], "first");
    wait_for_pages(&["well"]);
    agent.wait("the condition", || has_cause(&agent, "checks-failing", "the healthcheck of the task \"app\" fails"));
    sicken(&replicas[1], "second");
    wait_for_pages(&["first", "second"]);

    // The database has no service, and fewer failing instances.
    sicken(compose(&["ps", "-q", "db"]).trim(), "");
    agent.wait("the database as the cause", || has_cause(&agent, "checks-failing", "db: runs, but"));
    compose(&["exec", "db", "busybox", "rm", "/tmp/sick"]);

    write(&registry.push("box:2", &json!({"Env": ["BROKEN=yes", "PATH=/bin"]})));
    agent.cli_ok(&["job", "run", "-detach", path]);
    agent.wait("a broken canary", || compose(&["ps"]).lines().any(|line| line.contains("box:2") && line.contains("unhealthy")));
    let listed = compose(&["ps"]);
    assert!(listed.lines().any(|line| line.contains(&replicas[0][..8]) && line.contains("box:1")), "{listed}");
    wait_for_pages(&["first", "second"]);
}

#[test]
fn the_check_of_an_image_counts_once_it_has_passed_also_for_the_next_agent() {
    if !can_run(&["busybox", "docker-registry", "nft", "skopeo"]) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let check = json!({"Test": ["CMD-SHELL", "test -e /tmp/well"], "Interval": 200_000_000, "Retries": 1});
    let image = registry.push("box:1", &json!({"Healthcheck": check}));
    let mut agent = TestAgent::start_persistent(&configuration("enabled = false"));
    let file = agent.dir.path().join("compose.yaml");
    let service = json!({"image": image, "stop_signal": "SIGKILL", "command": ["sleep", "600"]});
    fs::write(&file, format!("name: shop\nservices:\n  app: {service}\n")).expect("the file");
    let path = file.to_str().expect("UTF-8");
    let compose = |agent: &TestAgent, arguments: &[&str]| agent.cli_ok(&[&["compose", "-f", path], arguments].concat());
    let wait_for = |agent: &TestAgent, health: &str| agent.wait(health, || compose(agent, &["ps"]).contains(health));
    compose(&agent, &["up", "-d"]);
    agent.wait("a failed probe", || agent.allocations("shop")[0].to_string().contains("is critical"));
    wait_for(&agent, "(health: starting)");
    assert_eq!(condition(&agent, "checks-failing"), None);

    compose(&agent, &["exec", "app", "sh", "-c", "echo > /tmp/well"]);
    wait_for(&agent, "(healthy)");
    compose(&agent, &["exec", "app", "busybox", "rm", "/tmp/well"]);
    wait_for(&agent, "(unhealthy)");
    agent.wait("the condition", || has_cause(&agent, "checks-failing", "the healthcheck of the task \"app\" fails"));
    agent.kill_agent();
    agent.launch();
    wait_for(&agent, "(unhealthy)");
}

#[test]
fn a_release_keeps_the_old_container_while_the_proven_check_of_its_image_fails() {
    if !can_run(&["busybox", "docker-registry", "nft", "skopeo"]) {
        return;
    }
    enter_own_network();
    let registry = Registry::start();
    let image = |name: &str, test: &str| {
        registry.push(name, &json!({"Healthcheck": {"Test": ["CMD-SHELL", test], "Interval": 200_000_000, "Retries": 1}}))
    };
    let agent = TestAgent::start_persistent(&configuration("enabled = false"));
    let file = agent.dir.path().join("shop.hcl");
    let deploy = |image: String, deadline: &str| {
        let job = CANARY_JOB.replace("IMAGE", &image).replace("DEADLINE", deadline);
        fs::write(&file, job).expect("the file");
        agent.cli(&["job", "run", file.to_str().expect("UTF-8")])
    };
    let first = deploy(image("box:1", "exit 0"), "5m");
    assert!(first.status.success(), "{first:?}");
    agent.wait("the report of the check", || agent.allocations("shop")[0].to_string().contains("is passing"));
    let old = agent.allocations("shop")[0]["ID"].clone();

    let second = deploy(image("box:2", "exit 1"), "10s");
    assert!(!second.status.success(), "{second:?}");
    let instances = agent.allocations("shop");
    assert_eq!(instances.len(), 2, "{second:?}");
    assert!(instances.iter().any(|instance| instance["ID"] == old && instance["DesiredStatus"] == "run"), "{instances:?}");
}

#[test]
fn failing_routes_are_listed_with_their_causes_and_sent_until_they_recover() {
    let (agent, webhook) = (TestAgent::start(), Webhook::default());
    agent.cli_ok(&["alert", "channel", "add", "ops", "-webhook", &format!("{}/ops", webhook.listen()), "-wait", "1s", "-job", "shop"]);
    agent.run_job(&site("shop", "one", &plain(HOST), ""));
    agent.run_job(&site("empty", "one", &plain("empty.test"), "count = 0"));
    agent.run_job(&site("stuck", "one", &plain("stuck.test"), ""));
    let http = port(&agent, "http");
    agent.wait("the sites", || serves(http, HOST, "one") && serves(http, "stuck.test", "one"));
    for _ in 0..2 {
        assert_eq!(request(http, "GET", "empty.test", "/").expect("a response").0, 503);
    }
    let endless = format!("/wait{}/never", agent.data_dir().display());
    let causes =
        ["answers with 5xx", "no instance is ready; likely cause: the group \"web\" has the count 0", "before the clients give up"];
    agent.wait("the three causes", || {
        assert_eq!(request(http, "PUT", HOST, "/").expect("a response").0, 501);
        let mut impatient = Visitor::connect(http).expect("a connection");
        impatient.send("GET", "stuck.test", &endless).expect("a request");
        pannier_kit::wait::observe(std::time::Duration::from_secs(1));
        let status = agent.cli_ok(&["status"]);
        causes.iter().all(|cause| status.contains(cause)) && !webhook.alerts("/ops").is_empty()
    });
    assert_eq!(webhook.alerts("/ops")[0]["Title"], "Job shop fails requests to shop.test");
    assert!(agent.cli_ok(&["job", "status", "shop"]).contains(causes[0]));
    let (_, page) = agent.try_request("GET", "/ui/", "").expect("the overview");
    assert!(page.contains("fails requests to shop.test") && page.contains("3 failing"), "{page}");
    for (path, text) in [("/ui/jobs", "failing requests"), ("/ui/jobs/shop@default", "fails requests to shop.test")] {
        let (_, page) = agent.try_request("GET", path, "").expect("a page");
        assert!(page.contains(text), "{page}");
    }
    agent.wait("the end of the alert", || {
        serves(http, HOST, "one") && webhook.alerts("/ops").iter().any(|alert| alert["Status"] == "resolved")
    });
}

#[test]
fn a_check_and_its_status_outlast_the_agent() {
    let mut agent = TestAgent::start_persistent(&configuration("enabled = false"));
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name);
    // The first probe fails. The second one waits, and then writes more than a pipe holds. Later ones do not end.
    let script = format!(
        "cd {}; mkdir first && exit 2; mkdir second || {{ touch third; exec sleep 600; }}; until test -e go; do sleep 0.1; done; \
         head -c 200000 /dev/zero && touch finished",
        directory.path().display()
    );
    let check = format!("type = \"script\"\ncommand = \"/bin/sh\"\nargs = [\"-c\", {script:?}]\ninterval = \"1s\"\ntimeout = \"10m\"");
    agent.run_job(&shell_job("db", "exec sleep 600", &format!("service {{\nname = \"db\"\ncheck {{\n{check}\n}}\n}}")));
    agent.wait("the second probe", || file("second").exists() && condition(&agent, "checks-failing").is_some());
    agent.kill_agent();
    agent.launch();
    agent.wait("a probe of the new agent", || file("third").exists());
    fs::write(file("go"), "").expect("a file");
    agent.wait("the probe of the old agent to finish", || file("finished").exists());
    let id = agent.allocations("db")[0]["ID"].as_str().expect("an ID").to_owned();
    let checks = agent.get(&format!("/v1/client/allocation/{id}/checks")).to_string();
    assert!(checks.contains("failure"), "{checks}");
}

#[test]
fn reboots_are_no_restart_loop_and_do_not_count_as_crashes() {
    let mut agent = TestAgent::start_persistent(&configuration("enabled = false"));
    agent.run_job(&shell_job("web", "exec sleep 600", "restart {\ndelay = \"5m\"\ninterval = \"1h\"\n}"));
    agent.wait_count("web", "running", 1);
    for reboots in 1..=2 {
        agent.cut_power();
        agent.launch();
        agent.wait("the task to run again", || {
            let task = &agent.allocations("web")[0]["TaskStates"]["t"];
            task["Restarts"] == reboots && task["State"] == "running"
        });
        assert_eq!(condition(&agent, "restart-loop"), None);
    }
    agent.cli_ok(&["alloc", "signal", "-s", "SIGKILL", agent.allocations("web")[0]["ID"].as_str().expect("an ID")]);
    agent.wait("the crash", || has_cause(&agent, "restart-loop", "restarted 1 time:"));
    assert_eq!(condition(&agent, "restart-loop").expect("a condition")["Minor"], true);
}

#[test]
fn a_child_process_that_is_killed_for_memory_is_reported() {
    if !can_run(&[]) {
        return;
    }
    let settings =
        configuration("enabled = false").replace("client { enabled = true }", "client {\nenabled = true\noom_kills_task = false\n}");
    let agent = TestAgent::start_persistent(&settings);
    let script = "dd if=/dev/zero of=/dev/null bs=200M count=1; exec sleep 600";
    agent.run_job(&shell_job("pool", script, "resources { memory = 32 }"));
    agent.wait("the condition", || has_cause(&agent, "process-killed", "1 process was killed"));
    assert!(has_cause(&agent, "process-killed", "raise `memory`"));
    assert!(agent.cli_ok(&["status"]).contains("Job pool lost a process for lack of memory"));
}

#[test]
fn a_crashing_database_is_a_likelier_cause_than_a_killed_process() {
    if !can_run(&crate::compose_up::PROGRAMS) {
        return;
    }
    let project = crate::compose_up::Project::new();
    let (agent, image) = (&project.agent, project.registry.push("box:1", &json!({})));
    let web = json!({
        "image": image, "stop_signal": "SIGKILL", "mem_limit": "32m",
        "command": ["sh", "-c", "echo > /tmp/index.html; exec httpd -f -p 80 -h /tmp"],
        "x-pannier": {"hosts": [HOST], "port": 80, "ingress": {"tls": "off"}},
    });
    let db = json!({"image": image, "command": ["sh", "-c", "exit 3"], "restart": "always"});
    project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web, "db": db}}).to_string());
    project.ok(&["up", "-d"]);
    project.run(&["exec", "-T", "web", "busybox", "dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"]);
    agent.wait("the database as the cause and as the first problem", || {
        let _ = request(port(agent, "http"), "PUT", HOST, "/");
        let status = agent.cli_ok(&["status"]);
        let places = ["shop/db: ", "Job shop lost a process", "likely cause: db: "].map(|text| status.find(text));
        places[0].is_some() && places.is_sorted()
    });
}

#[test]
fn a_project_whose_site_answers_nobody_is_not_up() {
    if !can_run(&crate::compose_up::PROGRAMS) {
        return;
    }
    let project = crate::compose_up::Project::new();
    let mut web = json!({
        "image": project.registry.push("box:1", &json!({})), "stop_signal": "SIGKILL",
        "command": ["sh", "-c", "echo > /tmp/index.html; exec httpd -f -p 80 -h /tmp"],
        "healthcheck": {"test": "exit 0", "interval": "200ms"},
        "x-pannier": {"hosts": [HOST], "port": 81, "ingress": {"tls": "off"}},
    });
    project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
    let started = String::from_utf8_lossy(&project.run(&["up", "-d"]).stdout).into_owned();
    assert!(started.contains("Project \"shop\" has started."), "{started}");
    let waited = project.run(&["up", "--wait"]);
    assert!(!waited.status.success(), "{waited:?}");
    assert!(String::from_utf8_lossy(&waited.stderr).contains("port 81 refuses connections"), "{waited:?}");
    let repeated = project.fails(&["up", "--wait"]);
    assert!(repeated.contains("port 81 refuses connections"), "{repeated}");
    for view in [project.agent.cli_ok(&["status"]), project.agent.try_request("GET", "/ui/jobs/shop@default", "").expect("a page").1] {
        assert!(view.contains("has a failed release"), "{view}");
    }

    web["x-pannier"]["port"] = json!(80);
    project.write("compose.yaml", &json!({"name": "shop", "services": {"web": web}}).to_string());
    let repaired = project.ok(&["up", "--wait"]);
    assert!(repaired.contains("Project \"shop\" is up."), "{repaired}");

    // The server answers this method with 501.
    let agent = &project.agent;
    let page = |path: &str| agent.try_request("GET", path, "").expect("a page").1;
    agent.wait("the failing requests on the pages", || {
        let _ = request(port(agent, "http"), "PUT", HOST, "/");
        page("/ui/projects/shop@default").contains("fails requests to shop.test") && page("/ui/projects").contains("failing requests")
    });
}

#[test]
fn plan_and_run_warn_of_a_foreign_secret_and_of_a_service_name_that_is_taken() {
    let agent = TestAgent::start();
    let blocks = "service { name = \"db\" }\nsecret \"env\" {\nprovider = \"nomad\"\npath = \"nomad/jobs/production\"\n}";
    let warnings = |verb: &[&str], id: &str| {
        let text = submit(&agent, verb, &shell_job(id, "exec sleep 600", blocks));
        ["may not be read by this task", "the job \"production\" has a service with this name"].map(|warning| text.contains(warning))
    };
    assert_eq!(warnings(&["run", "-detach"], "production"), [false, false]);
    assert_eq!(warnings(&["plan"], "staging"), [true, true]);
    assert_eq!(warnings(&["run", "-detach"], "staging"), [true, true]);
    assert_eq!(warnings(&["plan"], "staging"), [true, false]);
}

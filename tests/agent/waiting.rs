//! Tests that commands which wait give the true result, and say what they wait for.

use std::fs;
use std::process::{Child, Command, Stdio};

use pannier_kit::{TestAgent, free_port, program, signal};
use serde_json::{Value, json};

/// Writes a job whose task runs `script` in the agent's directory, and is not retried. `of_job` and `of_group` are further lines.
fn job(agent: &TestAgent, of_job: &str, of_group: &str, script: &str) -> String {
    let dir = agent.dir.path().display();
    let text = format!(
        r#"job "j" {{
  {of_job}
  group "g" {{
    {of_group}
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "t" {{
      driver       = "raw_exec"
      kill_timeout = "20s"
      config {{
        command = "/bin/sh"
        args    = ["-c", "cd {dir}; {script}"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    );
    let path = format!("{dir}/j.nomad.hcl");
    fs::write(&path, text).expect("the job is written");
    path
}

const BATCH: &str = "type = \"batch\"";
const UPDATE: &str = "update {\n min_healthy_time = \"100ms\"\n auto_revert = true\n }";
const UNTIL_GO: &str = "until [ -e go ]; do sleep 0.05; done";

/// Starts the CLI. Its output goes to the file `said`, and its standard error to `noted`.
fn start(agent: &TestAgent, args: &[&str]) -> Child {
    let said = fs::File::create(agent.dir.path().join("said")).expect("a file");
    let mut command = Command::new(program());
    command.args(args).env("NOMAD_ADDR", agent.address()).env("TMPDIR", agent.dir.path());
    command
        .stdin(Stdio::null())
        .stdout(said)
        .stderr(fs::File::create(agent.dir.path().join("noted")).expect("a file"))
        .spawn()
        .expect("the CLI runs")
}

fn said(agent: &TestAgent) -> String {
    fs::read_to_string(agent.dir.path().join("said")).expect("the output")
}

fn noted(agent: &TestAgent) -> String {
    fs::read_to_string(agent.dir.path().join("noted")).expect("the output")
}

fn create(agent: &TestAgent, file: &str) {
    fs::write(agent.dir.path().join(file), "").expect("the file is written");
}

fn condition(agent: &TestAgent) -> Value {
    agent.get("/v1/job/j/summary")["Condition"].clone()
}

fn exit_code(agent: &TestAgent, child: &mut Child) -> Option<i32> {
    agent.wait("the end of the command", || child.try_wait().expect("it can be waited for").is_some());
    child.wait().expect("it has ended").code()
}

#[test]
fn a_changed_batch_job_has_the_result_of_its_new_run() {
    let agent = TestAgent::start();
    for code in [0, 3, 0] {
        let output = agent.cli(&["job", "run", "-wait", &job(&agent, BATCH, "", &format!("exit {code}"))]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
    // The reader of the output has left, like `head`.
    let (_, output) = std::io::pipe().expect("a pipe");
    let mut command = Command::new(program());
    command.args(["job", "run", "-wait", &job(&agent, BATCH, "", "exit 4")]).env("NOMAD_ADDR", agent.address());
    assert_eq!(command.stdout(output).status().expect("the CLI runs").code(), Some(4));
}

/// Pauses a waiting command until its `runs` tasks have ended and are collected. It continues while the agent is down.
fn result_after_collection(agent: &mut TestAgent, args: &[&str], runs: usize) -> (Option<i32>, Value) {
    let _ = fs::remove_file(agent.dir.path().join("go"));
    let mut child = start(agent, &[&args[..2], &["-wait", "-result-json"], &args[2..]].concat());
    let count = |agent: &TestAgent, status: &str| {
        agent.get("/v1/allocations").as_array().into_iter().flatten().filter(|row| row["ClientStatus"] == status).count()
    };
    agent.wait("the runs to start", || count(agent, "running") == runs);
    signal(child.id(), "STOP");
    create(agent, "go");
    agent.wait("their collection", || agent.cli(&["system", "gc"]).status.success() && agent.get("/v1/allocations") == json!([]));
    agent.kill_agent();
    signal(child.id(), "CONT");
    agent.wait("the outage to be noticed", || !noted(agent).is_empty());
    agent.launch();
    let code = exit_code(agent, &mut child);
    (code, serde_json::from_str(&said(agent)).map_err(|_| noted(agent)).expect("the command prints JSON"))
}

#[test]
fn the_result_of_a_collected_run_reaches_its_waiter_after_a_restart_of_the_agent() {
    let mut agent = TestAgent::start_persistent(crate::persistent::CONFIGURATION);
    let file = job(&agent, BATCH, "", &format!("{UNTIL_GO}; exit 3"));
    let (code, result) = result_after_collection(&mut agent, &["job", "run", &file], 1);
    assert_eq!((code, &result["Status"], &result["Tasks"][0]["ExitCode"]), (Some(3), &json!("failed"), &json!(3)));

    let of_job = format!("{BATCH}\n parameterized {{\n meta_required = [\"code\"]\n }}");
    agent.cli_ok(&["job", "run", &job(&agent, &of_job, "", &format!("{UNTIL_GO}; exit $NOMAD_META_code"))]);
    let (code, result) = result_after_collection(&mut agent, &["job", "dispatch", "-meta", "code=0", "j"], 1);
    assert_eq!((code, &result["Status"]), (Some(0), &json!("complete")));

    let runs = agent.dir.path().join("runs");
    fs::write(&runs, "code=1\ncode=0\n").expect("the batch is written");
    let (code, result) = result_after_collection(&mut agent, &["job", "dispatch", "-batch", runs.to_str().expect("UTF-8"), "j"], 2);
    let mut states: Vec<_> = result["Runs"].as_object().expect("runs").values().filter_map(Value::as_str).collect();
    states.sort_unstable();
    assert_eq!((code, states), (Some(1), vec!["complete", "failed"]));
}

#[test]
fn a_purged_run_does_not_get_the_result_of_an_earlier_one() {
    let agent = TestAgent::start();
    agent.cli_ok(&["job", "run", "-wait", &job(&agent, BATCH, "", "exit 0")]);
    agent.wait("the collection", || agent.cli(&["system", "gc"]).status.success() && agent.get("/v1/jobs") == json!([]));
    let mut child = start(&agent, &["job", "run", "-wait", &job(&agent, BATCH, "", UNTIL_GO)]);
    agent.wait_count("j", "running", 1);
    agent.cli_ok(&["job", "stop", "-purge", "j"]);
    assert!(exit_code(&agent, &mut child) == Some(2) && noted(&agent).contains("was stopped"), "{}", noted(&agent));
}

#[test]
fn a_stop_of_a_parameterized_job_waits_for_its_runs() {
    let agent = TestAgent::start();
    agent.cli_ok(&["job", "run", &job(&agent, &format!("{BATCH}\n parameterized {{}}"), "", UNTIL_GO)]);
    agent.cli_ok(&["job", "dispatch", "j"]);
    let mut child = start(&agent, &["job", "stop", "-wait", "j"]);
    agent.wait("the note about the run", || noted(&agent).contains("still has 1 run") || said(&agent).contains("ended"));
    assert!(!said(&agent).contains("ended"));
    create(&agent, "go");
    assert_eq!((exit_code(&agent, &mut child), agent.task_pids()), (Some(0), Vec::new()));
}

#[test]
fn a_batch_is_retried_and_its_result_is_downloaded() {
    let agent = TestAgent::start();
    let path = |name: &str| agent.dir.path().join(name).display().to_string();
    let of_job = format!("{BATCH}\n parameterized {{\n meta_required = [\"needs\"]\n }}");
    let script = "[ -e $NOMAD_META_needs ] && cp $PANNIER_INPUT_DIR/words $PANNIER_RESULT_DIR/copy";
    agent.cli_ok(&["job", "run", &job(&agent, &of_job, "", script)]);
    fs::write(path("words"), "hello").unwrap();
    fs::write(path("runs"), "needs=words\nneeds=go\n").unwrap();
    let mut child = start(&agent, &["job", "dispatch", "-wait", "-input", &path("words"), "-batch", &path("runs"), "j"]);
    assert_eq!(exit_code(&agent, &mut child), Some(1));
    assert!(said(&agent).starts_with("1 of 2 runs complete, 1 failed\n"), "{}", noted(&agent));
    assert!(agent.cli_ok(&["job", "status", "j"]).contains("Outcomes of All Runs"));

    let batches: Value = serde_json::from_str(&agent.cli_ok(&["batch", "list", "-json"])).unwrap();
    let batch = batches[0]["ID"].as_str().unwrap();
    create(&agent, "go");
    assert!(agent.cli_ok(&["batch", "retry", batch]).starts_with("1 run retried"));
    assert!(agent.cli_ok(&["batch", "status", "-wait", batch]).contains("2 of 2 succeeded"));
    let runs: Value = serde_json::from_str(&agent.cli_ok(&["job", "runs", "-json", "-status", "succeeded", "-batch", batch])).unwrap();
    agent.cli_ok(&["job", "result", "-download", &path("out"), runs[1]["ID"].as_str().unwrap()]);
    assert_eq!(fs::read_to_string(path("out/copy")).unwrap(), "hello");
}

#[test]
fn a_large_batch_outlasts_an_interrupt_and_ends_with_a_purge() {
    let agent = TestAgent::start();
    let of_job = format!("{BATCH}\n datacenters = [\"nowhere\"]\n parameterized {{\n max_running = 1\n }}");
    agent.cli_ok(&["job", "run", &job(&agent, &of_job, "", "true")]);
    let runs = agent.dir.path().join("runs");
    fs::write(&runs, "{}\n".repeat(1001)).unwrap();
    let mut child = start(&agent, &["job", "dispatch", "-wait", "-batch", runs.to_str().unwrap(), "j"]);
    agent.wait("the progress", || noted(&agent).contains("0 of 1001 succeeded"));
    signal(child.id(), "INT");
    assert_eq!(exit_code(&agent, &mut child), Some(130));
    assert!(noted(&agent).contains("pannier batch cancel batch-"), "{}", noted(&agent));

    let mut child = start(&agent, &["job", "stop", "-purge", "j"]);
    assert_eq!(exit_code(&agent, &mut child), Some(0));
    assert!(noted(&agent).contains("1001 waiting runs cancelled"), "{}", noted(&agent));
}

/// A service whose check passes while the file `healthy` exists.
fn checked_service(agent: &TestAgent, update: &str, script: &str) -> String {
    let test = format!("command = \"/usr/bin/test\"\n args = [\"-e\", \"{}/healthy\"]", agent.dir.path().display());
    let check = format!("check {{\n type = \"script\"\n task = \"t\"\n {test}\n interval = \"1s\"\n timeout = \"1s\"\n }}");
    job(
        agent,
        "",
        &format!("update {{\n min_healthy_time = \"100ms\"\n {update}\n }}\n service {{\n name = \"web\"\n {check}\n }}"),
        script,
    )
}

#[test]
fn checks_decide_the_result_without_a_deployment() {
    let agent = TestAgent::start();
    let file = checked_service(&agent, "max_parallel = 0\n healthy_deadline = \"2s\"", "exec sleep 1000");
    let output = agent.cli(&["job", "run", "-wait", &file]);
    assert!(output.status.code() == Some(1) && String::from_utf8_lossy(&output.stdout).contains("healthy_deadline"), "{output:?}");
    create(&agent, "healthy");
    agent.cli_ok(&["job", "run", "-wait", &checked_service(&agent, "max_parallel = 0", "exec sleep 1001")]);
}

#[test]
fn a_crash_soon_after_the_start_fails_without_a_deployment() {
    let agent = TestAgent::start();
    let update = "update {\n max_parallel = 0\n min_healthy_time = \"1m\"\n }";
    let mut child = start(&agent, &["job", "run", "-wait", &job(&agent, "", update, &format!("{UNTIL_GO}; exit 3"))]);
    let observed = |time: &str| agent.get(&format!("/v1/job/j/summary?min_healthy_time={time}"))["Condition"]["Observed"].clone();
    agent.wait_count("j", "running", 1);
    agent.wait("a short observation", || observed("1s") == true);
    assert_eq!(observed("1m"), false);
    create(&agent, "go");
    assert_eq!(exit_code(&agent, &mut child), Some(1), "{}", said(&agent));
}

#[test]
fn the_advice_after_a_failed_rollback_works() {
    let agent = TestAgent::start();
    let service = |script| job(&agent, "", &UPDATE.replace("100ms", "2s"), script);
    create(&agent, "database");
    agent.cli_ok(&["job", "run", &service("[ -e database ] && exec sleep 1000")]);
    fs::remove_file(agent.dir.path().join("database")).expect("the file is removed");
    agent.cli_ok(&["job", "run", "-detach", &service("exit 1")]);
    let problem = || condition(&agent)["Problems"][0].clone();
    agent.wait("the rollback to fail", || problem()["Message"].as_str().is_some_and(|text| text.contains("version 2 failed")));
    assert_eq!(problem()["Commands"], json!(["pannier job revert j 0"]));

    create(&agent, "database");
    let mut child = start(&agent, &["job", "revert", "j", "0"]);
    assert_eq!(exit_code(&agent, &mut child), Some(0), "{}", said(&agent));
    assert_eq!((&condition(&agent)["Status"], &agent.get("/v1/job/j")["Version"]), (&json!("running"), &json!(3)));
}

#[test]
fn a_job_that_recovers_after_a_failed_deployment_is_running() {
    let agent = TestAgent::start();
    let file = checked_service(&agent, "healthy_deadline = \"1s\"\n progress_deadline = \"0s\"", "exec sleep 1000");
    assert!(!agent.cli(&["job", "run", &file]).status.success());
    assert_eq!(condition(&agent)["Status"], "failed");
    create(&agent, "healthy");
    agent.wait("the recovery", || condition(&agent)["Status"] == "running");
}

#[test]
fn an_update_does_not_warn_of_the_static_port_of_its_old_instance() {
    let agent = TestAgent::start();
    let of_group = format!("{UPDATE}\n network {{\n port \"http\" {{\n static = {}\n }}\n }}", free_port());
    agent.cli_ok(&["job", "run", &job(&agent, "", &of_group, "exec sleep 1000")]);
    let changed = job(&agent, "", &of_group, "exec sleep 1001");
    let plan = String::from_utf8_lossy(&agent.cli(&["job", "plan", &changed]).stdout).into_owned();
    assert!(plan.contains("All tasks would be placed"), "{plan}");
    let run = agent.cli_ok(&["job", "run", &changed]);
    assert!(!run.contains("collision") && !run.contains("not be placed") && run.contains("successful"), "{run}");
}

#[test]
fn a_service_is_awaited_until_it_is_healthy_and_until_it_has_ended() {
    let agent = TestAgent::start();
    let slow_to_stop = format!("trap '{UNTIL_GO}; exit' INT; touch trapped; while sleep 0.05 || true; do :; done");
    let mut child = start(&agent, &["job", "run", "-wait", &job(&agent, "", UPDATE, &slow_to_stop)]);
    assert!(exit_code(&agent, &mut child) == Some(0) && said(&agent).ends_with("Job \"j\" is running: 1 instance\n"), "{}", said(&agent));
    agent.wait("the trap", || agent.dir.path().join("trapped").exists());

    let plain = agent.cli_ok(&["job", "stop", "j"]);
    assert!(plain.contains("1 allocation is still stopping") && !plain.contains("finished with status"), "{plain}");
    let late = agent.cli(&["job", "stop", "-wait", "-timeout", "100ms", "j"]);
    assert!(late.status.code() == Some(1) && String::from_utf8_lossy(&late.stderr).contains("not ended in time"), "{late:?}");
    let mut child = start(&agent, &["job", "stop", "-wait", "-purge", "j"]);
    agent.wait("the purge", || said(&agent).contains("still stopping"));
    create(&agent, "go");
    assert_eq!((exit_code(&agent, &mut child), agent.task_pids()), (Some(0), Vec::new()));
}

#[test]
fn a_reverted_update_is_no_success() {
    let agent = TestAgent::start();
    agent.cli_ok(&["job", "run", &job(&agent, "", UPDATE, "exec sleep 1000")]);
    let broken = job(&agent, "", &UPDATE.replace("100ms", "1m"), "exit 1");
    let mut child = start(&agent, &["job", "run", "-wait", "-result-json", &broken]);
    assert_eq!(exit_code(&agent, &mut child), Some(1));
    assert_eq!(serde_json::from_str::<Value>(&said(&agent)).expect("JSON")["Status"], "failed");
}

#[test]
fn a_check_that_never_passes_is_named_with_the_deadline() {
    let agent = TestAgent::start();
    let check = "check {\n name = \"alive\"\n type = \"tcp\"\n interval = \"1s\"\n timeout = \"1s\"\n }";
    let of_group =
        format!("{UPDATE}\n network {{\n port \"http\" {{}}\n }}\n service {{\n name = \"web\"\n port = \"http\"\n {check}\n }}");
    let mut child = start(&agent, &["job", "run", &job(&agent, "", &of_group, "exec sleep 1000")]);
    agent.wait("the deadline to be told", || said(&agent).contains("the deployment fails by"));
    agent.cli_ok(&["job", "stop", "j"]);
    assert_eq!(exit_code(&agent, &mut child), Some(1));
    let text = said(&agent);
    assert!(
        text.contains("the check \"alive\" of service \"web\" fails: ") && text.contains("refused") && text.contains("rolled back"),
        "{text}"
    );
}

#[test]
fn a_dry_run_has_the_whole_request() {
    let arguments =
        ["operator", "api", "-dryrun", "-address=http://127.0.0.1:1", "-namespace=team", "-filter=Type == \"batch\"", "/v1/jobs?prefix=a"];
    let output = Command::new(program()).args(arguments).output().expect("the CLI runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.ends_with("/v1/jobs?prefix=a&filter=Type%20%3D%3D%20%22batch%22&namespace=team'\n"), "{output:?}");
}

#[test]
fn a_drain_says_what_it_waits_for() {
    let agent = TestAgent::start();
    agent.cli_ok(&["job", "run", &job(&agent, BATCH, "", UNTIL_GO)]);
    agent.wait_count("j", "running", 1);
    let mut child = start(&agent, &["node", "drain", "-enable", "-yes", "-self"]);
    agent.wait("the reason", || said(&agent).contains("waiting: j.g has to finish"));
    create(&agent, "go");
    assert_eq!(exit_code(&agent, &mut child), Some(0), "{}", noted(&agent));
}

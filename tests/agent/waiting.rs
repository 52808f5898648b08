//! Tests that commands which wait give the true result, and say what they wait for.

use std::fs;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::support::{TestAgent, program};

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

/// Starts the CLI. Its output goes to the file `said`.
fn start(agent: &TestAgent, args: &[&str]) -> Child {
    let said = fs::File::create(agent.dir.path().join("said")).expect("a file");
    let mut command = Command::new(program());
    command.args(args).env("NOMAD_ADDR", agent.address()).env("TMPDIR", agent.dir.path());
    command.stdin(Stdio::null()).stdout(said).spawn().expect("the CLI runs")
}

fn said(agent: &TestAgent) -> String {
    fs::read_to_string(agent.dir.path().join("said")).expect("the output")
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

#[test]
fn runs_that_are_removed_meanwhile_are_no_success() {
    let agent = TestAgent::start();
    let of_job = format!("{BATCH}\n parameterized {{\n meta_required = [\"code\"]\n }}");
    agent.cli_ok(&["job", "run", &job(&agent, &of_job, "", &format!("[ $NOMAD_META_code = 0 ] || exit 1; {UNTIL_GO}"))]);
    let runs = agent.dir.path().join("runs");
    fs::write(&runs, "code=1\ncode=0\n").expect("the batch is written");
    let mut child = start(&agent, &["job", "dispatch", "-wait", "-result-json", "-batch", runs.to_str().expect("UTF-8"), "j"]);
    let statuses =
        || -> Vec<Value> { agent.get("/v1/jobs?prefix=j/").as_array().into_iter().flatten().map(|run| run["Status"].clone()).collect() };
    agent.wait("the first run to fail", || statuses().contains(&"dead".into()));
    agent.wait("its collection", || agent.cli(&["system", "gc"]).status.success() && statuses().len() == 1);
    fs::write(agent.dir.path().join("go"), "").expect("the file is written");
    assert_eq!(exit_code(&agent, &mut child), Some(1));
    let result: Value = serde_json::from_str(&said(&agent)).expect("JSON");
    let mut states: Vec<_> = result["Runs"].as_object().expect("runs").values().filter_map(Value::as_str).collect();
    states.sort_unstable();
    assert!(matches!(states[..], ["complete", "failed" | "unknown"]), "{result}");
}

#[test]
fn a_service_is_awaited_until_it_is_healthy_and_until_it_has_ended() {
    let agent = TestAgent::start();
    let slow_to_stop = format!("trap '{UNTIL_GO}; exit' TERM; touch trapped; while sleep 0.05 || true; do :; done");
    let mut child = start(&agent, &["job", "run", "-wait", &job(&agent, "", UPDATE, &slow_to_stop)]);
    assert!(exit_code(&agent, &mut child) == Some(0) && said(&agent).ends_with("Job \"j\" is running: 1 instance\n"), "{}", said(&agent));
    agent.wait("the trap", || agent.dir.path().join("trapped").exists());

    let late = agent.cli(&["job", "stop", "-wait", "-timeout", "100ms", "j"]);
    assert!(late.status.code() == Some(1) && String::from_utf8_lossy(&late.stderr).contains("not ended in time"), "{late:?}");
    let mut child = start(&agent, &["job", "stop", "-wait", "-purge", "j"]);
    agent.wait("the purge", || said(&agent).contains("finished with status"));
    fs::write(agent.dir.path().join("go"), "").expect("the file is written");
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
        text.contains("the check \"alive\" of service \"web\" fails: ") && text.contains("refused") && text.contains("reverted"),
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

//! Changes the wall clock in both directions, while an agent runs and while it restarts.

use pannier_kit::preload::Preload;
use pannier_kit::{TestAgent, is_alive};

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

fn job(name: &str, count: u32) -> String {
    format!(
        r#"
job "{name}" {{
  # It is scaled right away.
  update {{
    max_parallel = 0
  }}
  group "g" {{
    count = {count}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sleep"
        args    = ["100000"]
      }}
      resources {{
        cpu    = 20
        memory = 16
      }}
    }}
  }}
}}
"#
    )
}

/// The node's time at the registration of a job, in seconds.
fn submitted(agent: &TestAgent, job: &str) -> i64 {
    agent.get(&format!("/v1/job/{job}"))["SubmitTime"].as_i64().expect("a time") / 1_000_000_000
}

#[test]
fn a_wall_clock_that_is_set_back_or_forward_loses_and_doubles_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let preload = Preload::new(directory.path());
    let set_clock = |offset: i64| preload.set_clock("agent", offset);
    let mut agent = TestAgent::start_with(&[]);
    agent.interrupt();
    agent.env = preload.env("agent");
    agent.launch();
    agent.run_job(&job("before", 2));
    agent.wait_count("before", "running", 2);
    let tasks = agent.task_pids();

    // Sets the clock back while the agent runs: new jobs start, running ones continue, and timeouts do not last longer.
    set_clock(-2 * HOUR);
    agent.run_job(&job("back", 1));
    agent.wait_count("back", "running", 1);
    assert!(submitted(&agent, "before") - submitted(&agent, "back") > HOUR, "the agent sees the shifted clock");
    agent.cli_ok(&["job", "scale", "-detach", "before", "3"]);
    agent.wait_count("before", "running", 3);
    agent.cli_ok(&["job", "stop", "-detach", "back"]);
    agent.wait_count("back", "complete", 1);
    assert!(tasks.iter().all(|pid| is_alive(*pid)), "what ran runs on");

    // Restarts the agent at a time before all entries in its log and journal.
    set_clock(-24 * HOUR);
    agent.kill_agent();
    agent.launch();
    agent.wait_count("before", "running", 3);
    assert!(tasks.iter().all(|pid| is_alive(*pid)), "adopted, not started again");
    agent.run_job(&job("yesterday", 1));
    agent.wait_count("yesterday", "running", 1);

    // Sets the clock forward by two days at once. Nodes and allocations must not count as lost because they seem to have been silent for so
    // long.
    set_clock(24 * HOUR);
    agent.run_job(&job("tomorrow", 1));
    agent.wait_count("tomorrow", "running", 1);
    agent.cli_ok(&["system", "gc"]);
    assert_eq!(agent.get("/v1/nodes")[0]["Status"], "ready");
    assert_eq!(agent.allocations("before").iter().filter(|row| row["ClientStatus"] == "running").count(), 3);
    assert_eq!(agent.allocations("before").len(), 3, "none was replaced");
    assert!(tasks.iter().all(|pid| is_alive(*pid)));
    assert!(!agent.log().contains("panicked"), "{}", agent.log());
}

#[test]
fn launches_and_reschedules_go_on_after_a_start_under_a_clock_that_was_ahead() {
    let mut agent = TestAgent::new(&[]);
    let preload = Preload::new(agent.dir.path());
    preload.set_clock("agent", 2 * YEAR);
    agent.env = preload.env("agent");
    agent.launch();
    let batch = |name, blocks: &str, command| {
        let task = format!("task \"t\" {{\ndriver = \"raw_exec\"\nrestart {{ attempts = 0 }}\nconfig {{ command = \"{command}\" }}\n}}");
        agent.run_job(&format!("job \"{name}\" {{\ntype = \"batch\"\n{blocks}\ngroup \"g\" {{\n{task}\n}}\n}}"));
    };
    batch("fails", "reschedule { delay = \"1h\" }", "/bin/false");
    agent
        .wait("the delay", || agent.allocations("fails").iter().any(|row| row["FollowupEvalID"].as_str().is_some_and(|id| !id.is_empty())));
    batch("tick", "periodic { crons = [\"*/2 * * * * * *\"] }", "/bin/true");
    let past = submitted(&agent, "tick") - YEAR;

    preload.set_clock("agent", 0);
    agent.run_job(&job("later", 1));
    let is_present = |time: &serde_json::Value| time.as_i64().unwrap() / 1_000_000_000 < past;
    agent.wait("a launch", || agent.get("/v1/jobs?prefix=tick/").as_array().unwrap().iter().any(|run| is_present(&run["SubmitTime"])));
    agent.wait_count("fails", "failed", 2);
    agent.wait_count("later", "running", 1);
    assert!(is_present(&agent.allocations("later")[0]["TaskStates"]["t"]["Events"][0]["Time"]));
}

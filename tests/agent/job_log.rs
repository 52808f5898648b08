//! The agent's log explains what has happened to a job.

use pannier_kit::TestAgent;

const JOB: &str = r#"
job "nightly" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      env { PASSWORD = "correct-horse" }
      config {
        command = "/bin/sh"
        args    = ["-c", "exec sleep 1000 # correct-horse"]
      }
    }
  }
}
"#;

#[test]
fn the_lines_with_a_jobs_name_lead_from_its_submission_to_its_exit() {
    let agent = TestAgent::start_with(&["-log-level", "DEBUG"]);
    agent.run_job(JOB);
    agent.wait_count("nightly", "running", 1);
    agent.cli_ok(&["job", "stop", "nightly"]);
    for step in
        ["was submitted", "evaluation{", "was placed", "allocation{", "event: Started", "must stop", "event: Terminated", "after_ms="]
    {
        agent.wait(step, || agent.log().lines().any(|line| line.contains("job=nightly") && line.contains(step)));
    }
    assert!(!agent.log().contains("correct-horse"));
}

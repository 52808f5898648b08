//! Tests groups that wait for each other, with real tasks.

use std::path::Path;

use pannier_kit::TestAgent;

/// `$DIR/trace` gets the group's name at each start.
pub fn group(name: &str, blocks: &str, script: &str, dir: &Path) -> String {
    let script = format!("echo {name} >> $DIR/trace; {script}");
    format!(
        r#"
  group "{name}" {{
    {blocks}
    restart {{ attempts = 0 }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "t" {{
      driver = "raw_exec"
      env {{ DIR = {dir:?} }}
      config {{
        command = "/bin/sh"
        args    = ["-c", {script:?}]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
"#
    )
}

/// Returns the exit code and the output of `job run -wait`.
pub fn run(agent: &TestAgent, dir: &Path, settings: &str, groups: &[String]) -> (Option<i32>, String) {
    let file = dir.join("job.hcl");
    std::fs::write(&file, format!("job \"flow\" {{\n{settings}\n{}}}\n", groups.concat())).expect("a file");
    let output = agent.cli(&["job", "run", "-wait", "-timeout", "60s", file.to_str().expect("a path")]);
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn trace(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("trace")).unwrap_or_default().trim().replace('\n', " ")
}

#[test]
fn a_batch_job_passes_outputs_on_and_a_retry_after_a_crash_repeats_only_the_failure() {
    let (mut agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let dir = dir.path();
    let convert = "count = 3\n max_running = 1\n depends_on \"extract\" {}";
    let groups = [
        group("extract", "", "echo ROWS=7 > $PANNIER_OUTPUT", dir),
        group("convert", convert, "mkdir $DIR/lock && rmdir $DIR/lock && test $NOMAD_ALLOC_INDEX != 1 -o -e $DIR/fixed || exit 5", dir),
        group("load", "depends_on \"convert\" {}", "echo $ROWS >> $DIR/trace", dir),
        group("alert", "depends_on \"convert\" { condition = \"failed\" }", "true", dir),
    ];
    let (code, output) = run(&agent, dir, "type = \"batch\"", &groups);
    assert_eq!((code, &*trace(dir)), (Some(5), "extract convert convert convert alert"), "{output}");
    let steps = &agent.get("/v1/job/flow/summary")["Steps"];
    assert_eq!([0, 1, 2].map(|step| steps[step]["State"].as_str()), ["succeeded", "failed", "skipped"].map(Some), "{steps}");

    agent.kill_agent();
    agent.launch();
    std::fs::write(dir.join("fixed"), "").unwrap();
    agent.cli_ok(&["job", "retry", "-wait", "flow"]);
    assert_eq!(trace(dir), "extract convert convert convert alert convert load 7");
    assert!(String::from_utf8_lossy(&agent.cli(&["job", "retry", "flow"]).stderr).contains("nothing to retry"));
}

#[test]
fn a_new_version_is_refused_until_the_migration_has_ended_or_the_job_is_stopped() {
    let agent = TestAgent::start();
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let submit = |version: u32| {
        let migration = group("migrate", "run_once = true", &format!("exec sleep 60{version}"), dir);
        let file = dir.join("job.hcl");
        let web = group("web", "depends_on \"migrate\" {}", "exec sleep 600", dir);
        std::fs::write(&file, format!("job \"flow\" {{\n{migration}{web}}}\n")).unwrap();
        agent.cli(&["job", "run", "-detach", file.to_str().unwrap()])
    };
    assert!(submit(0).status.success());
    agent.wait("the migration", || trace(dir) == "migrate");
    let refusal = String::from_utf8_lossy(&submit(1).stderr).into_owned();
    assert!(refusal.contains("`pannier job stop flow`"), "{refusal}");
    assert!(submit(0).status.success(), "the same version stops nothing");
    assert_eq!(agent.get("/v1/job/flow")["Version"], 0);
    agent.cli_ok(&["job", "stop", "flow"]);
    assert!(submit(1).status.success());
    agent.wait("the next migration", || trace(dir) == "migrate migrate");
}

#[test]
fn a_retry_stops_a_rollback_only_by_force_and_a_restore_shows_that_as_a_failure() {
    let (agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let dir = dir.path();
    let groups = [
        group("work", "", "test -e $DIR/fixed", dir),
        group("undo", "depends_on \"work\" { condition = \"failed\" }", "exec sleep 300", dir),
    ];
    agent.run_job(&format!("job \"flow\" {{\ntype = \"batch\"\n{}}}\n", groups.concat()));
    agent.wait("the rollback", || trace(dir) == "work undo");
    let snapshot = dir.join("state.snap");
    let snapshot = snapshot.to_str().unwrap();
    agent.cli_ok(&["operator", "snapshot", "save", snapshot]);

    std::fs::write(dir.join("fixed"), "").unwrap();
    let refusal = String::from_utf8_lossy(&agent.cli(&["job", "retry", "flow"]).stderr).into_owned();
    assert!(refusal.contains("step \"undo\"") && refusal.contains("-force"), "{refusal}");
    agent.cli_ok(&["job", "retry", "-force", "-wait", "flow"]);
    agent.wait("the end of the job", || agent.get("/v1/job/flow")["Status"] == "dead");

    agent.cli_ok(&["operator", "snapshot", "restore", "-yes", snapshot]);
    agent.wait("the failure of the rollback", || agent.get("/v1/job/flow/summary")["Steps"][1]["State"] == "failed");
    assert_eq!(trace(dir), "work undo work");
}

#[test]
fn bad_blocks_and_bad_outputs_are_clear_failures() {
    let (agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let dir = dir.path();
    let waits = |name: &str, other: &str| group(name, &format!("depends_on {other:?} {{}}"), "true", dir);
    for (groups, expected) in [
        ([waits("a", "b"), waits("b", "a")], "cycle: a -> b -> a"),
        ([waits("a", "b"), waits("b", "c")], "the job has no group \"c\""),
        ([group("a", "", "yes A=1 | head -c 16385 > $PANNIER_OUTPUT", dir), waits("b", "a")], "more than 16 KiB"),
        ([group("a", "", "mkdir $PANNIER_OUTPUT", dir), waits("b", "a")], "must be a regular file"),
        ([group("a", "", "(echo A=1; echo; echo B) > $PANNIER_OUTPUT", dir), waits("b", "a")], "Line 3 of $PANNIER_OUTPUT"),
    ] {
        let (code, output) = run(&agent, dir, "type = \"batch\"", &groups);
        assert!(code != Some(0) && output.contains(expected), "{output}");
    }
    assert_eq!(trace(dir), "a a a");
}

#[test]
fn a_migration_runs_once_and_its_failure_takes_the_update_back() {
    let (agent, dir) = (TestAgent::start(), tempfile::tempdir().unwrap());
    let dir = dir.path();
    let deploy = |migration: &str, web: &str, count: u32| {
        let groups = [
            group("db", "", "exec sleep 300", dir),
            group("migrate", "run_once = true\n depends_on \"db\" {}", migration, dir),
            group("web", &format!("count = {count}\n depends_on \"migrate\" {{}}"), web, dir),
        ];
        run(&agent, dir, "update { min_healthy_time = \"300ms\" }", &groups)
    };
    let (code, output) = deploy("true", "exec sleep 300", 1);
    assert_eq!(code, Some(0), "{output}");
    agent.wait("the first instance", || trace(dir).ends_with("web"));
    assert_eq!(trace(dir), "db migrate web");
    agent.cli_ok(&["system", "gc"]);
    agent.cli_ok(&["job", "scale", "flow", "web", "2"]);
    agent.wait("the second instance", || trace(dir) == "db migrate web web");

    let (code, output) = deploy("false", "exec sleep 301", 2);
    assert!(code != Some(0) && output.contains("migrate"), "{output}");
    agent.wait("the rollback", || {
        let deployment = agent.get("/v1/job/flow/deployment");
        deployment["JobVersion"] == 3 && deployment["Status"] == "successful"
    });
    assert_eq!(trace(dir), "db migrate web web migrate");
}

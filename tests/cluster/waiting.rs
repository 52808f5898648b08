//! Tests that a command which waits gets the true result although the leader dies.

use std::fs;
use std::process::Stdio;

use pannier_kit::cluster::Cluster;
use pannier_kit::{program, signal};
use serde_json::json;

#[test]
fn a_new_leader_collects_a_run_and_its_waiter_gets_the_exit_code() {
    let Some(mut cluster) = Cluster::of_servers("wait", &["s1", "s2", "s3", "c1"]) else { return };
    cluster.join_clients(&["c1"]);
    let leader = cluster.leader();
    let follower = cluster.other_servers(&leader).remove(0);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (file, go) = (dir.path().join("j.nomad.hcl"), dir.path().join("go"));
    let job = format!(
        r#"job "j" {{
  type = "batch"
  group "g" {{
    restart {{
      attempts = 0
    }}
    reschedule {{
      attempts = 0
    }}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "until [ -e {} ]; do sleep 0.05; done; exit 3"]
      }}
    }}
  }}
}}
"#,
        go.display()
    );
    fs::write(&file, job).expect("the job is written");
    let mut command = cluster.agent(&follower).within(program());
    command.args(["job", "run", "-wait", "-timeout", "3m"]).arg(&file).stdout(Stdio::piped()).stderr(Stdio::piped());
    let waiter = command.spawn().expect("the CLI runs");
    cluster.wait("the task to run", |cluster| cluster.running("j").len() == 1);

    cluster.kill(&leader);
    cluster.wait("a new leader", |cluster| cluster.get("/v1/status/leader") != "" && cluster.leader() != leader);
    // The command is the only child of the process that has entered the machine.
    let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", waiter.id())).expect("it runs");
    let pid = children.trim().parse().expect("one child");
    signal(pid, "STOP");
    fs::write(&go, "").expect("the file is written");
    cluster.wait("the collection", |cluster| {
        cluster.cli(&follower, &["system", "gc"]);
        cluster.get("/v1/jobs") == json!([])
    });
    signal(pid, "CONT");
    let output = waiter.wait_with_output().expect("the CLI ends");
    assert_eq!(output.status.code(), Some(3), "{output:?}");
}

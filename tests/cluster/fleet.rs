//! A release in stages on real agents, across a restart of the server.

use pannier_kit::cluster::Cluster;
use serde_json::Value;

fn job(version: &str, script: &str, observe: &str) -> String {
    format!(
        r#"job "till" {{
  type = "system"
  update {{
    max_parallel     = 5
    stagger          = "1s"
    min_healthy_time = "1s"
    auto_revert      = true
    stage "pilot" {{
      sites   = ["c1"]
      observe = "{observe}"
    }}
    stage "others" {{ approval = true }}
  }}
  group "till" {{
    restart {{
      delay = "10m"
      mode  = "delay"
    }}
    task "till" {{
      driver = "raw_exec"
      env {{ VERSION = "{version}" }}
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
    }}
  }}
}}"#
    )
}

fn states(cluster: &Cluster) -> String {
    let fleet = cluster.get("/v1/job/till/fleet");
    let state = |node: &Value| format!("{}={}", node["Site"].as_str().expect("the field"), node["State"].as_str().expect("the field"));
    fleet["Nodes"].as_array().expect("the field").iter().map(state).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_release_waits_for_approval_and_holds_and_a_bad_one_stays_in_its_first_stage() {
    let Some(mut cluster) = Cluster::new("fleet", &["s1", "c1", "c2", "c3"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2", "c3"]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("till.hcl");
    let file = path.to_str().unwrap();
    std::fs::write(file, job("1", "exec sleep 600", "0s")).unwrap();
    cluster.cli("s1", &["job", "run", file]);
    let held = cluster.node_id("c3");
    cluster.cli("s1", &["node", "hold", "-for", "1h", "-reason", "stocktaking", &held]);

    std::fs::write(file, job("2", "exec sleep 600", "0s")).unwrap();
    let said = cluster.cli("s1", &["job", "run", file]);
    assert!(said.contains("the next stage requires manual promotion"), "{said}");
    cluster.kill("s1");
    cluster.start("s1");
    cluster.wait("the nodes", |cluster| {
        let is_up = cluster.agent("s1").try_get("/v1/job/till/fleet").is_some_and(|(status, _)| status == 200);
        is_up && states(cluster) == "c1=updated c2=waiting-for-stage c3=held"
    });
    let id = cluster.get("/v1/job/till/deployment")["ID"].as_str().unwrap().to_owned();
    let status = cluster.cli("s1", &["deployment", "status", &id]);
    assert!(status.contains("1 held, 1 waiting for stage") && status.contains("stocktaking"), "{status}");
    let page = cluster.agent("s1").request("GET", "/ui/jobs/till/sites", None).1;
    assert!(page.contains("stocktaking") && page.contains("waits for promotion"), "{page}");

    let status = cluster.cli("s1", &["status"]);
    assert!(status.contains("Job till waits for an approval") && status.contains("pannier deployment promote"), "{status}");

    cluster.cli("s1", &["deployment", "pause", &id]);
    assert_eq!(states(&cluster), "c1=updated c2=paused c3=held");
    assert!(cluster.cli("s1", &["job", "fleet", "till"]).contains("pannier deployment resume"));
    cluster.cli("s1", &["deployment", "resume", &id]);

    cluster.cli("s1", &["deployment", "promote", &id]);
    assert_eq!(states(&cluster), "c1=updated c2=updated c3=held");
    cluster.cli("s1", &["node", "hold", "-end", &held]);
    cluster.wait("the held node", |cluster| states(cluster) == "c1=updated c2=updated c3=updated");

    std::fs::write(file, job("3", "sleep 5; exit 1", "1h")).unwrap();
    cluster.cli("s1", &["job", "run", "-detach", file]);
    cluster
        .wait("the revert", |cluster| cluster.get("/v1/job/till")["Version"] == 3 && states(cluster) == "c1=updated c2=updated c3=updated");
    let allocations = cluster.get("/v1/job/till/allocations");
    let bad: Vec<_> = allocations.as_array().unwrap().iter().filter(|row| row["JobVersion"] == 2).map(|row| &row["NodeName"]).collect();
    assert_eq!(bad, ["c1"]);
}

//! Tests that logs outlive their machine, and who may read them.

use std::fs;

use pannier_kit::cluster::Cluster;
use pannier_logs::{Archive, Matcher, Query, Search};
use serde_json::Value;

const JOB: &str = r#"job "shop" {
  type = "system"
  group "web" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo last words of ${node.unique.name}; exec sleep 600"]
      }
    }
  }
}"#;

/// Whether the archive on the node's disk has such a line.
fn has_line(cluster: &Cluster, node: &str, pattern: &str) -> bool {
    let query = Query { pattern: pattern.into(), limit: 1, live_nodes: Some(Vec::new()), ..Query::default() };
    let mut search = Search::new(&query, Matcher::new(&query).expect("a pattern"));
    Archive::open(cluster.agent(node).data_dir().join("client/logs/archive")).offer(&mut search);
    !search.finish().0.lines.is_empty()
}

#[test]
fn the_last_lines_of_a_dead_machine_are_found_by_those_who_may_read_them() {
    let Some(mut cluster) = Cluster::new("logs", &["s1", "c1", "c2"]) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let [job, policy] = ["job.hcl", "policy.hcl"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&job, JOB).expect("written");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    cluster.cli("s1", &["log", "copies", "enable"]);
    cluster.cli("s1", &["job", "run", "-detach", &job]);
    cluster.wait("the copies", |cluster| has_line(cluster, "c1", "last words of c2") && has_line(cluster, "c2", "last words of c1"));
    let texts = |page: &Value| {
        let mut texts: Vec<String> = page["Lines"].as_array().expect("lines").iter().map(|line| line["Text"].to_string()).collect();
        texts.sort();
        texts.join(" ")
    };
    let both = r#""last words of c1" "last words of c2""#;
    assert_eq!(texts(&cluster.get("/v1/logs?job=shop")), both);

    cluster.cut_power("c2");
    let page = cluster.get("/v1/logs?job=shop");
    assert_eq!((texts(&page).as_str(), &page["MissingNodes"][0]["Name"]), (both, &"c2".into()));
    let dead = page["Lines"].as_array().expect("lines").iter().find(|line| line["NodeName"] == "c2").expect("its line");
    let dead = dead["AllocID"].as_str().expect("an id");
    assert_eq!(cluster.cli("s1", &["alloc", "logs", dead]), "last words of c2\n");

    cluster.start("c2");
    cluster.wait("the node", |cluster| cluster.get("/v1/logs?job=shop")["MissingNodes"] == Value::Array(Vec::new()));
    assert_eq!(texts(&cluster.get(&format!("/v1/logs?job=shop&allocation={dead}&per_page=1"))), r#""last words of c2""#);
    cluster.cut_power("c2");

    cluster.cli("s1", &["job", "stop", "-purge", "-yes", "-detach", "shop"]);
    for (name, may_read) in [("shop", true), ("other", false)] {
        fs::write(&policy, format!("namespace \"default\" {{\n job \"{name}\" {{ capabilities = [\"read-logs\"] }}\n}}")).expect("written");
        cluster.cli("s1", &["acl", "policy", "apply", name, &policy]);
        let token: Value = serde_json::from_str(&cluster.cli("s1", &["acl", "token", "create", "-policy", name, "-json"])).expect("JSON");
        let header = format!("X-Nomad-Token: {}", token["SecretID"].as_str().expect("a secret"));
        for query in ["job=shop".to_owned(), format!("allocation={dead}&runs=true")] {
            let response = cluster.curl("s1", &["-H", &header, &format!("http://127.0.0.1:4646/v1/logs?{query}")]);
            assert_eq!(response.contains(dead), may_read, "{name} {query}: {response}");
        }
    }
    assert!(cluster.cli_refused("s1", &["log", "delete", "-yes", "shop"]).contains("c2"));
}

/// Writes 3.6 MB, at 400 kB a second, and keeps only one file of 1 MB.
const ROTATING_JOB: &str = r#"job "shop" {
  constraint {
    attribute = "${node.unique.name}"
    value     = "c1"
  }
  group "web" {
    task "app" {
      driver = "raw_exec"
      logs {
        max_files     = 1
        max_file_size = 1
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "for n in $(seq 900); do printf 'line %04d %04000d\\n' $n 0; sleep 0.01; done; exec sleep 600"]
      }
    }
  }
}"#;

#[test]
fn copies_have_the_lines_that_the_rotation_has_deleted() {
    let Some(mut cluster) = Cluster::new("logrot", &["s1", "c1", "c2"]) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let job = directory.path().join("job.hcl").display().to_string();
    fs::write(&job, ROTATING_JOB).expect("written");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    cluster.cli("s1", &["log", "copies", "enable"]);
    cluster.cli("s1", &["job", "run", "-detach", &job]);
    cluster.wait("the copy of the last line", |cluster| has_line(cluster, "c2", "line 0900"));
    cluster.cut_power("c1");
    assert_eq!(cluster.cli("s1", &["job", "logs", "shop", "-grep", "^line [0-9]{4} 0{4000}$"]).lines().count(), 900);
}

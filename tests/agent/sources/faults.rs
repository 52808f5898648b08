//! Bad commits, rewritten branches, and hosts that fail.

use pannier_kit::git::Repository;
use serde_json::json;

use super::*;

/// Waits until the log is quiet during a sync, and checks that the next syncs leave it so.
#[track_caller]
fn assert_no_writes(agent: &TestAgent) {
    let row = sync(agent, "shop")["ModifyIndex"].clone();
    agent.wait("a quiet log", || {
        let index = last_index(agent);
        assert_eq!([&sync(agent, "shop")["ModifyIndex"], &sync(agent, "shop")["ModifyIndex"]], [&row; 2]);
        last_index(agent) == index
    });
}

#[test]
fn a_failure_applies_nothing_names_its_cause_and_is_written_once() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let first = repository.commit("Add web", &[("web.nomad.hcl", &job("web", "1"))]);
    put_source(&agent, "shop", json!({"URL": host.url, "Branch": "main"}));
    assert_no_writes(&agent);
    assert_eq!(repository.requests().iter().filter(|line| line.contains(" fetch")).count(), 1);

    repository.commit("A bad file", &[("web.nomad.hcl", &job("web", "2")), ("db.nomad.hcl", "job \"db\" {\n  nonsense = 1\n}\n")]);
    assert_failure(&sync(&agent, "shop"), "read", "db.nomad.hcl:2");
    assert_no_writes(&agent);
    let alerts = agent.get("/v1/alerts");
    assert!(alerts.as_array().unwrap().iter().any(|alert| alert["Kind"] == "sync-failed" && alert["Name"] == "shop"), "{alerts}");
    let metrics = agent.try_request("GET", "/v1/metrics?format=prometheus", "").unwrap().1;
    assert!(metrics.lines().any(|line| line.starts_with("nomad_source_failed{") && line.ends_with(" 1")), "{metrics}");
    repository.commit("A bad plan", &[("db.nomad.hcl", &job("db", "1").replace("  meta {", "  namespace = \"none\"\n  meta {"))]);
    assert_failure(&sync(&agent, "shop"), "plan", "none");
    assert_eq!(release(&agent, "web"), "1");
    repository.commit("Mend it", &[("db.nomad.hcl", &job("db", "1"))]);
    assert_eq!([states(&sync(&agent, "shop")), release(&agent, "web")], ["db synced, web synced", "2"]);
    assert!(!agent.get("/v1/alerts").to_string().contains("sync-failed"));

    repository.git(&["reset", "-q", "--hard", &first]);
    repository.push();
    assert_failure(&sync(&agent, "shop"), "commit", "older than the applied commit");
    assert_eq!(release(&agent, "web"), "2");
    assert_eq!([states(&sync_with(&agent, "shop", "?force=true")), release(&agent, "web")], ["db orphaned, web synced", "1"]);
    repository.write("web.nomad.hcl", &job("web", "amended"));
    repository.git(&["commit", "-q", "--all", "--amend", "-m", "Add web"]);
    repository.push();
    assert_eq!([states(&sync(&agent, "shop")), release(&agent, "web")], ["db orphaned, web synced", "amended"]);

    repository.git(&["--git-dir=../shop.git", "update-ref", "-d", "refs/heads/main"]);
    assert_failure(&sync(&agent, "shop"), "fetch", "no branch \"main\"");
    repository.push();
    assert_eq!(states(&sync(&agent, "shop")), "db orphaned, web synced");
    drop(host);
    assert_failure(&sync(&agent, "shop"), "fetch", "cannot reach");
    assert_no_writes(&agent);
    assert_eq!(agent.get("/v1/job/web")["Stop"], false);
}

#[test]
fn a_hanging_host_delays_no_other_source_and_a_pause_ends_its_request() {
    let (agent, slow, quick) = (TestAgent::start_temporary(), Repository::create(), Repository::create());
    let (slow_host, quick_host) = (slow.serve_http(), quick.serve_http());
    slow.commit("Add db", &[("db.nomad.hcl", &job("db", "1"))]);
    quick.commit("Add web", &[("web.nomad.hcl", &job("web", "1"))]);
    slow.hang("fetch");
    agent.put("/v1/source/slow", &json!({"Settings": {"URL": slow_host.url}}));
    agent.wait("the transfer", || slow.requests().iter().any(|line| line.contains(" fetch")));
    assert_eq!(states(&put_source(&agent, "quick", json!({"URL": quick_host.url}))), "web synced");
    assert_eq!(agent.get("/v1/source/slow")["Status"], "pending");

    agent.put("/v1/source/slow/pause", &json!({}));
    agent.wait("the end of git", || slow.requests().iter().any(|line| line == "abandoned"));
    slow.release();
    agent.put("/v1/source/slow/resume", &json!({}));
    agent.wait("the job", || release(&agent, "db") == "1");
}

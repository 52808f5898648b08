//! Commits, drift, reverts and pruning.

use pannier_kit::git::Repository;
use serde_json::json;

use super::*;

#[test]
fn a_commit_updates_the_job_within_an_interval_and_the_history_names_it() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let first = repository.commit("Add web", &[("deploy/web.nomad.hcl", &job("web", "1")), ("other/db.nomad.hcl", &job("db", "1"))]);
    agent.cli_ok(&["source", "create", "shop", "-url", &host.url, "-path", "deploy", "-interval", "1s"]);
    agent.wait("the job", || release(&agent, "web") == "1");
    let second = repository.commit("Release 2", &[("deploy/web.nomad.hcl", &job("web", "2"))]);
    agent.wait("the commit", || agent.get("/v1/source/shop")["Commit"]["ID"] == second.as_str());
    assert_eq!([release(&agent, "web"), release(&agent, "db")], ["2", ""]);
    let history = agent.cli_ok(&["job", "history", "web"]);
    assert!([r#"source "shop""#, &first, &second].iter().all(|text| history.contains(text)), "{history}");
    assert!(agent.try_request("GET", "/ui/jobs/web/versions", "").unwrap().1.contains(&format!("commit {}", &second[..8])));

    agent.put("/v1/source/shop/pause", &json!({}));
    repository.commit("Release 3", &[("deploy/web.nomad.hcl", &job("web", "3"))]);
    assert_eq!(agent.try_request("PUT", "/v1/source/shop/sync", "").unwrap().0, 400);
    assert_eq!(release(&agent, "web"), "2");
    agent.put("/v1/source/shop/resume", &json!({}));
    agent.wait("the third release", || release(&agent, "web") == "3");
    assert_eq!(agent.try_request("DELETE", "/v1/source/shop", "").unwrap().0, 200);
    assert_eq!(agent.get("/v1/job/web")["Stop"], false);
}

#[test]
fn drift_is_shown_and_reverts_and_scaled_counts_are_kept() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let file = |release, count: u32| job_with("web", release, &format!("count = {count}\nupdate {{\nmax_parallel = 0\n}}"), "sleep 600");
    let count = || agent.get("/v1/job/web")["TaskGroups"][0]["Count"].clone();
    repository.commit("Add web", &[("web.nomad.hcl", &file("1", 0))]);
    assert_eq!(states(&put_source(&agent, "shop", json!({"URL": host.url}))), "web synced");

    agent.run_job(&file("by hand", 0));
    let source = sync(&agent, "shop");
    assert_eq!([states(&source), release(&agent, "web")], ["web drifted", "by hand"]);
    assert!(source["Jobs"][0]["Diff"].to_string().contains("by hand"), "{source}");
    assert_eq!(states(&put_source(&agent, "shop", json!({"URL": host.url, "CorrectDrift": true}))), "web synced");
    assert_eq!(release(&agent, "web"), "1");

    agent.cli_ok(&["job", "scale", "-detach", "web", "2"]);
    assert_eq!((states(&sync(&agent, "shop")), count()), ("web synced".to_owned(), json!(2)));
    for release in ["2", "3"] {
        repository.commit("Release", &[("web.nomad.hcl", &file(release, 0))]);
        assert_eq!((states(&sync(&agent, "shop")), count()), ("web synced".to_owned(), json!(2)));
    }
    repository.commit("Another count", &[("web.nomad.hcl", &file("4", 1))]);
    assert_eq!((states(&sync(&agent, "shop")), count()), ("web synced".to_owned(), json!(1)));

    let earlier = agent.get("/v1/job/web")["Version"].as_u64().unwrap() - 1;
    agent.cli_ok(&["job", "revert", "-detach", "web", &earlier.to_string()]);
    repository.commit("Add db", &[("db.nomad.hcl", &job("db", "1"))]);
    assert_eq!([states(&sync(&agent, "shop")), release(&agent, "web")], ["db synced, web reverted", "3"]);
    repository.commit("Mend web", &[("web.nomad.hcl", &file("5", 1))]);
    assert_eq!([states(&sync(&agent, "shop")), release(&agent, "web")], ["db synced, web synced", "5"]);
    assert_eq!(count(), 1);
}

#[test]
fn an_automatic_revert_is_not_fought() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let group = "update {\nauto_revert = true\nmin_healthy_time = \"500ms\"\n}\n\
                 restart {\nattempts = 0\nmode = \"fail\"\n}\nreschedule {\nattempts = 0\nunlimited = false\n}";
    let good = repository.commit("Add web", &[("web.nomad.hcl", &job_with("web", "good", group, "sleep 600"))]);
    put_source(&agent, "shop", json!({"URL": host.url, "CorrectDrift": true}));
    agent.wait("a stable version", || agent.get("/v1/job/web")["Stable"] == true);
    repository.commit("Break web", &[("web.nomad.hcl", &job_with("web", "bad", &group.replace("500ms", "1m"), "exit 3"))]);
    sync(&agent, "shop");
    agent.wait("the revert", || agent.get("/v1/job/web")["Submitter"]["Kind"] == "auto-revert");
    assert_eq!([states(&sync(&agent, "shop")), release(&agent, "web")], ["web reverted", "good"]);
    assert_eq!(agent.get("/v1/source/shop")["Jobs"][0]["RunningCommit"], good);
}

#[test]
fn only_a_requested_sync_repeats_a_failed_deployment() {
    let agent = TestAgent::start_temporary();
    let repository = Repository::create();
    let host = repository.serve_http();
    let group = "restart {\nattempts = 0\nmode = \"fail\"\n}\nreschedule {\nattempts = 0\nunlimited = false\n}";
    repository.commit("Add web", &[("web.nomad.hcl", &job_with("web", "bad", group, "exit 3"))]);
    agent.cli_ok(&["source", "create", "shop", "-url", &host.url, "-interval", "1s"]);
    agent.wait("the job", || release(&agent, "web") == "bad");
    let version = agent.get("/v1/job/web")["Version"].as_u64().expect("a version");
    agent.wait("the failure", || {
        let deployment = agent.get("/v1/job/web/deployment");
        deployment["JobVersion"] == version && deployment["Status"] == "failed"
    });
    let commit = repository.commit("Add db", &[("db.nomad.hcl", &job("db", "1"))]);
    agent.wait("a poll", || agent.get("/v1/source/shop")["Commit"]["ID"] == commit.as_str());
    assert_eq!(agent.get("/v1/job/web")["Version"], version);
    sync(&agent, "shop");
    assert_eq!(agent.get("/v1/job/web")["Version"], version + 1);
}

#[test]
fn pruning_stops_only_own_jobs_and_a_job_has_one_source() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let is_stopped = |job: &str| agent.get(&format!("/v1/job/{job}"))["Stop"] == true;
    agent.run_job(&job("foreign", "1"));
    let (web, db) = (job("web", "1"), job("db", "1"));
    repository
        .commit("Add", &[("a/web.nomad.hcl", &web), ("a/db.nomad.hcl", &db), ("a/README", ""), ("b/web.nomad.hcl", &job("web", "b"))]);
    put_source(&agent, "first", json!({"URL": host.url, "Path": "a"}));
    assert_failure(&put_source(&agent, "second", json!({"URL": host.url, "Path": "b"})), "plan", "belongs to the source first");
    assert_eq!(release(&agent, "web"), "1");

    repository.git(&["rm", "-q", "a/web.nomad.hcl"]);
    repository.commit("Move web", &[("a/old.nomad.hcl", &job("old", "1"))]);
    assert_eq!(states(&sync(&agent, "first")), "db synced, old synced, web orphaned");
    assert_eq!([states(&sync(&agent, "second")), release(&agent, "web")], ["web synced", "b"]);

    repository.git(&["rm", "-q", "a/old.nomad.hcl"]);
    repository.commit("Remove old", &[]);
    assert_eq!(states(&put_source(&agent, "first", json!({"URL": host.url, "Path": "a", "Prune": true}))), "db synced");
    repository.git(&["rm", "-q", "a/db.nomad.hcl"]);
    repository.commit("Remove all", &[]);
    assert_failure(&sync(&agent, "first"), "plan", "never prunes all");
    assert_eq!(["old", "db", "web", "foreign"].map(is_stopped), [true, false, false, false]);
}

#[test]
fn a_compose_project_gets_the_variables_of_the_cluster_without_a_new_commit() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let project =
        "services:\n  db:\n    image: db:${TAG:?}\n    scale: 0\n  nightly:\n    image: db:1\n    x-pannier: {schedule: '0 2 29 2 *'}\n";
    repository.commit("Add", &[("shop/compose.yaml", project)]);
    super::assert_failure(&put_source(&agent, "site", json!({"URL": host.url})), "read", "TAG needs a value");
    for tag in ["16", "17"] {
        agent.cli_ok(&["compose", "env", "set", "-p", "shop", &format!("TAG={tag}")]);
        assert_eq!(states(&sync(&agent, "site")), "shop synced, shop-run-nightly synced");
        assert_eq!(agent.get("/v1/job/shop")["TaskGroups"][0]["Tasks"][0]["Config"]["image"], format!("db:{tag}"));
    }
}

#[test]
fn a_sync_keeps_defaults_that_were_chosen_outside_git() {
    let agent = TestAgent::start_temporary();
    let repository = Repository::create();
    let host = repository.serve_http();
    let project = "name: shop\nservices:\n  db: {image: 'db:1', scale: 0}\n";
    let mark = || agent.get("/v1/job/shop")["Meta"]["compose_defaults"].clone();
    repository.commit("Add", &[("compose.yaml", project)]);
    put_source(&agent, "site", json!({"URL": host.url, "CorrectDrift": true}));
    assert_eq!(mark(), "docker");

    let file = agent.dir.path().join("compose.yaml");
    std::fs::write(&file, format!("{project}x-pannier: {{defaults: legacy}}\n")).unwrap();
    agent.cli_ok(&["job", "run", "-detach", file.to_str().unwrap()]);
    assert_eq!(states(&sync(&agent, "site")), "shop synced");
    assert_eq!(mark(), Value::Null);

    // A printed job must not switch the project either.
    std::fs::write(&file, project).unwrap();
    assert!(!agent.cli_ok(&["job", "run", "-output", file.to_str().unwrap()]).contains("compose_defaults"));
}

#[test]
fn a_rollback_of_a_project_holds_for_its_added_and_removed_schedules() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let commit = |schedule: &str| {
        let services = json!({"db": {"image": "db:1", "scale": 0}, schedule: {"image": schedule, "x-pannier": {"schedule": "0 2 29 2 *"}}});
        repository.commit("Change", &[("shop/compose.yaml", &json!({"services": services}).to_string())])
    };
    let stopped = || ["old", "new"].map(|name| agent.get(&format!("/v1/job/shop-run-{name}"))["Stop"] == true);
    let latest = || agent.get("/v1/project/shop")["LatestRelease"].clone();
    let first = commit("old");
    put_source(&agent, "site", json!({"URL": host.url, "CorrectDrift": true, "Prune": true}));
    let second = commit("new");
    assert_eq!(states(&sync(&agent, "site")), "shop synced, shop-run-new synced");
    assert_eq!((stopped(), &latest()["Commit"]), ([true, false], &json!(second)));

    agent.put("/v1/project/shop/releases", &json!({"Rollback": {"Release": 1}}));
    for _ in 0..2 {
        let source = sync(&agent, "site");
        assert_eq!(states(&source), "shop reverted, shop-run-new reverted, shop-run-old reverted");
        assert!(source["Notes"].to_string().contains("back with release 3"), "{source}");
    }
    let text = agent.cli_ok(&["source", "status", "site"]);
    let (before_diff, _) = text.split_once("shop is reverted").expect("the job's section");
    assert!(before_diff.contains("back with release 3") && before_diff.contains(&format!("{} for shop", &first[..8])), "{text}");
    assert_eq!((stopped(), &latest()["Number"]), ([false, true], &json!(3)));
    assert_eq!(states(&sync_with(&agent, "site", "?force=true")), "shop synced, shop-run-new synced");
    assert_eq!(stopped(), [true, false]);
}

#[test]
fn a_job_takes_over_the_host_of_a_pruned_one() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let group = "count = 0\nnetwork {\nport \"http\" {}\n}\n\
                 service {\nname = \"web\"\nprovider = \"nomad\"\nport = \"http\"\ningress {\nhosts = [\"shop.test\"]\n}\n}";
    let site = |id: &str| job_with(id, "1", group, "sleep 600");
    repository.commit("Add", &[("web.nomad.hcl", &site("blue")), ("db.nomad.hcl", &job("db", "1"))]);
    assert_eq!(states(&put_source(&agent, "shop", json!({"URL": host.url}))), "blue synced, db synced");
    repository.commit("Rename", &[("web.nomad.hcl", &site("red"))]);
    assert_failure(&sync(&agent, "shop"), "plan", "serves the host shop.test");
    let source = put_source(&agent, "shop", json!({"URL": host.url, "Prune": true}));
    assert_eq!(states(&source), "db synced, red synced");
    assert_eq!(agent.get("/v1/job/blue")["Stop"], true);
}

#[test]
fn polls_notice_another_default_branch() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    repository.commit("Add web", &[("web.nomad.hcl", &job("web", "1"))]);
    put_source(&agent, "shop", json!({"URL": host.url, "Interval": "1s"}));
    repository.git(&["checkout", "-q", "-b", "trunk"]);
    repository.commit("Release 2", &[("web.nomad.hcl", &job("web", "2"))]);
    repository.git(&["--git-dir=../shop.git", "symbolic-ref", "HEAD", "refs/heads/trunk"]);
    repository.git(&["checkout", "-q", "main"]);
    repository.commit("On the former default branch", &[("web.nomad.hcl", &job("web", "3"))]);
    agent.wait("the new default branch", || release(&agent, "web") == "2");
    assert_eq!(agent.get("/v1/job/web")["Version"], 1);
}

#[test]
fn a_renamed_site_serves_until_its_successor_is_healthy_and_jobs_swap_hosts() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let site = |id: &str, host: &str, script: &str| {
        let group = format!(
            "update {{\nmin_healthy_time = \"1s\"\n}}\nnetwork {{\nport \"http\" {{}}\n}}\n\
             service {{\nname = \"{id}\"\nprovider = \"nomad\"\nport = \"http\"\ningress {{\nhosts = [\"{host}\"]\n}}\n}}"
        );
        job_with(id, "1", &group, script)
    };
    let commit = |files: &[(&str, &str)]| {
        repository.commit("Change", files);
        sync(&agent, "shop")
    };
    let route = |id: &str| {
        let block = agent.get(&format!("/v1/job/{id}"))["TaskGroups"][0]["Services"][0]["Ingresses"][0].clone();
        format!("{} {}", block["Listener"].as_str().unwrap(), block["Hosts"][0].as_str().unwrap())
    };
    let sleep = "exec sleep 600";
    repository.commit("Add", &[("a.nomad", &site("blue", "a.test", sleep)), ("b.nomad", &site("other", "b.test", sleep))]);
    put_source(&agent, "shop", json!({"URL": host.url, "Prune": true}));
    agent.wait("the old site", || agent.get("/v1/job/blue")["Stable"] == true);

    let huge = |id: &str, host: &str| site(id, host, sleep).replace("memory = 32", "memory = 999999");
    assert_failure(&commit(&[("a.nomad", &huge("red", "a.test"))]), "plan", "the job \"blue\" is not pruned");
    assert_eq!(states(&commit(&[("a.nomad", &site("red", "a.test", "exit 3"))])), "blue orphaned, other synced, red pending");
    assert_eq!(states(&sync(&agent, "shop")), "blue orphaned, other synced, red pending");
    assert!(agent.get("/v1/job/blue")["Stop"] == false && route("red").starts_with("handover-"));
    commit(&[("a.nomad", &site("red", "a.test", sleep))]);
    agent.wait("the handover", || states(&sync(&agent, "shop")) == "other synced, red synced");
    assert!(agent.get("/v1/job/blue")["Stop"] == true && agent.count("red", "running") == 1);
    assert_eq!(route("red"), "public a.test");
    assert!(String::from_utf8_lossy(&agent.cli(&["job", "revert", "red"]).stderr).contains("has no routes"));

    let swapped = commit(&[("a.nomad", &site("red", "b.test", sleep)), ("b.nomad", &site("other", "a.test", sleep))]);
    assert_eq!([states(&swapped), route("red"), route("other")], ["other synced, red synced", "public b.test", "public a.test"]);

    commit(&[("d.nomad", &site("whole", "d.test\", \"e.test", sleep))]);
    agent.wait("the job with two hosts", || agent.get("/v1/job/whole")["Stable"] == true);
    let split = commit(&[("d.nomad", &site("sound", "d.test", sleep)), ("e.nomad", &site("broken", "e.test", "exit 3"))]);
    assert_eq!(states(&split), "broken pending, other synced, red synced, sound pending, whole orphaned");
    agent.wait("the sound part", || agent.get("/v1/job/sound")["Stable"] == true);
    assert!(states(&sync(&agent, "shop")).ends_with("sound pending, whole orphaned"));
    commit(&[("e.nomad", &site("broken", "e.test", sleep))]);
    agent.wait("the split", || states(&sync(&agent, "shop")) == "broken synced, other synced, red synced, sound synced");

    commit(&[("c.nomad", &huge("large", "c.test"))]);
    agent.wait("the status", || agent.get("/v1/source/shop")["Status"] == "unplaced");
}

//! Renames that would start a job on an empty volume.

use std::fs;

use pannier_kit::git::Repository;

use super::*;

fn with_volume(id: &str, source: &str) -> String {
    let volume = format!("update {{ max_parallel = 0 }}\nvolume \"data\" {{\ntype = \"host\"\nsource = \"{source}\"\ncreate = true\n}}");
    job_with(id, "1", &volume, "exec sleep 600")
}

fn wait_for_volume(agent: &TestAgent, name: &str) {
    agent.wait("the volume", || agent.try_get(&format!("/v1/volume/host/{name}")).is_ok_and(|(_, volume)| volume["State"] == "ready"));
}

/// Applies a directory that has only these files. Checks the exit code, and that the output has `expected`.
#[track_caller]
fn apply(agent: &TestAgent, files: &[(&str, &str)], flags: &str, code: i32, expected: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        fs::write(directory.path().join(name), text).expect("a file");
    }
    let root = directory.path().to_str().expect("UTF-8");
    let output =
        agent.cli(&["apply", "-detach", "-root", root].into_iter().chain(flags.split_whitespace()).chain([root]).collect::<Vec<_>>());
    let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    assert!(output.status.code() == Some(code) && said.contains(expected), "{}: {said}", output.status);
}

#[test]
fn a_source_stops_at_a_rename_until_the_data_is_kept_or_given_up() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let commit = |text: &str| {
        repository.commit("Change", &[("a.nomad", text)]);
        sync(&agent, "site")
    };
    repository.commit("Add", &[("a.nomad", &with_volume("shop", "old"))]);
    put_source(&agent, "site", json!({"URL": host.url}));
    wait_for_volume(&agent, "old");

    let renamed = with_volume("store", "new");
    let unlike = renamed.replace("\"g\"", "\"h\"").replace("\"data\"", "\"files\"").replace("/bin/sh", "sh");
    for text in [&with_volume("shop", "new"), &with_volume("shop", "old").replace("create", "per_alloc = true\ncreate"), &unlike, &renamed]
    {
        assert_failure(&commit(text), "plan", "write `source = \"old\"`");
    }
    assert_failure(&put_source(&agent, "site", json!({"URL": host.url, "Prune": true})), "plan", "\"shop\" would be pruned");
    assert_failure(&sync_with(&agent, "site", "?force=true"), "plan", "source sync -switch-volumes site");
    assert_eq!((&agent.get("/v1/job/shop")["Version"], release(&agent, "store").as_str()), (&json!(0), ""));
    apply(&agent, &[("a.nomad", &renamed)], "-dry-run -source site -markdown", 255, "- The source site prunes the job \"shop\" (a.nomad)");
    apply(&agent, &[("a.nomad", &unlike)], "-dry-run -source site -switch-volumes", 1, "1 to prune");
    apply(&agent, &[("a.nomad", &renamed)], "-dry-run", 1, "0 to update, 0 unchanged");
    apply(&agent, &[("a.nomad", &unlike)], "-dry-run -source other", 255, "no source \"other\"");

    let kept = with_volume("store", "old").replace("\"g\"", "\"h\"");
    assert_eq!(states(&commit(&kept)), "store synced");
    agent.wait_count("store", "running", 1);
    assert_failure(&commit(&renamed), "plan", "creates the empty volume new");
    agent.cli_ok(&["source", "sync", "-switch-volumes", "site"]);
    assert_eq!(states(&sync(&agent, "site")), "store synced");
    wait_for_volume(&agent, "new");
    let back = commit(&kept);
    assert!(states(&back) == "store synced" && back["Notes"].to_string().contains("no longer writes to the volume new"), "{back}");
}

#[test]
fn a_rename_that_leaves_a_sticky_disk_needs_a_confirmation() {
    let (agent, repository) = (TestAgent::start_temporary(), Repository::create());
    let host = repository.serve_http();
    let sticky = |id: &str| job_with(id, "1", "update { max_parallel = 0 }\nephemeral_disk { sticky = true }", "exec sleep 600");
    repository.commit("Add", &[("a.nomad", &sticky("shop"))]);
    put_source(&agent, "site", json!({"URL": host.url, "Prune": true}));
    agent.wait_count("shop", "running", 1);

    let other_group = sticky("shop").replace("\"g\"", "\"h\"");
    apply(&agent, &[("a.nomad", &other_group)], "", 1, "add -switch-volumes");
    apply(&agent, &[("a.nomad", &other_group)], "-dry-run -switch-volumes", 1, "sticky disk of the group g");

    repository.commit("Rename", &[("a.nomad", &sticky("store"))]);
    assert_failure(&sync(&agent, "site"), "plan", "sticky disk of the job \"shop\"");
    assert_eq!(release(&agent, "store"), "");
    agent.cli_ok(&["source", "sync", "-switch-volumes", "site"]);
    agent.wait_count("store", "running", 1);
}

#[test]
fn a_source_is_stopped_only_for_the_volumes_that_it_leaves() {
    let (agent, repository, second) = (TestAgent::start_temporary(), Repository::create(), Repository::create());
    let (host, second_host) = (repository.serve_http(), second.serve_http());
    let project = "services:\n  db:\n    image: 127.0.0.1:9/db:1\n    volumes: ['data:/data']\nvolumes:\n  data:\n";
    repository.commit("Add", &[("shop/compose.yaml", project), ("web.nomad", &job("web", "1"))]);
    put_source(&agent, "site", json!({"URL": host.url}));
    wait_for_volume(&agent, "shop_data");

    second.commit("Add", &[("staging/compose.yaml", project)]);
    let staging = put_source(&agent, "staging", json!({"URL": second_host.url}));
    assert!(states(&staging) == "staging synced" && !staging.to_string().contains("shop_data"), "{staging}");

    repository.git(&["rm", "-rq", "shop"]);
    repository.commit("Rename", &[("store/compose.yaml", project)]);
    assert_failure(&sync(&agent, "site"), "plan", "`name: shop_data`");
    repository.commit("Keep the data", &[("store/compose.yaml", &format!("{project}    name: shop_data\n"))]);
    assert_eq!(states(&sync(&agent, "site")), "shop orphaned, store synced, web synced");
}

#[test]
fn apply_stops_at_another_volume_but_not_at_a_second_installation() {
    let agent = TestAgent::start_temporary();
    apply(&agent, &[("a.nomad", &with_volume("shop", "old"))], "", 0, "Created");
    wait_for_volume(&agent, "old");

    let switched = with_volume("shop", "new");
    apply(&agent, &[("a.nomad", &switched), ("b.nomad", &job("web", "1"))], "", 1, "add -switch-volumes");
    let by_file = switched.replace("create = true", "");
    apply(&agent, &[("a.nomad", &by_file), ("a.volume.hcl", "name = \"new\"\ntype = \"host\"")], "", 1, "uses the empty volume new");
    assert_eq!(release(&agent, "web"), "");

    let store = with_volume("store", "other");
    let plan = agent.put("/v1/job/store/plan", &json!({"Job": agent.put("/v1/jobs/parse", &json!({"JobHCL": store}))}));
    assert!(!plan["Warnings"].to_string().contains("empty volume"), "{plan}");
    apply(&agent, &[("a.nomad", &store)], "", 0, "Created job \"store\"");

    agent.cli_ok(&["job", "stop", "-detach", "-purge", "shop"]);
    apply(&agent, &[("a.nomad", &switched)], "", 1, "write `source = \"old\"`");
}

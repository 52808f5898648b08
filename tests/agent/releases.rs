//! Opens the data directories and snapshots that earlier releases wrote, and compares the API's responses with those of the release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pannier::util::skipped::skipped;
use pannier_kit::containers::can_run;
use pannier_kit::namespace::{enter_own_mounts, enter_own_network};
use pannier_kit::{TestAgent, free_port, must};
use serde_json::Value;

/// The directories in `tests/releases`.
const LEVEL_1: &str = "ef82540";
const LEVEL_3: &str = "ceebfdb";
const LEVEL_8: &str = "f8e9e29";
const LEVEL_16: &str = "f4edb4c8";
const LEVEL_17: &str = "218ef15d";
const LEVEL_18: &str = "a399c69a";

/// The released volumes have their paths below this directory.
const HOME: &str = "/tmp/rel";

/// A server without a client, which would report that its tasks are gone. The released node must not go down during the test, and
/// the released records of runs must not expire.
const SERVER: &str = "server {\n  enabled = true\n  heartbeat_grace = \"1h\"\n  run_retention = \"876000h\"\n}\n";

/// The recorded responses of all releases: file and path.
const RESPONSES: [(&str, &str); 7] = [
    ("jobs", "/v1/jobs?namespace=*"),
    ("job_hello_versions", "/v1/job/hello/versions"),
    ("allocations", "/v1/allocations?namespace=*"),
    ("deployments", "/v1/deployments?namespace=*"),
    ("nodes", "/v1/nodes"),
    ("node_pools", "/v1/node/pools"),
    ("operator_scheduler_configuration", "/v1/operator/scheduler/configuration"),
];

const LEVEL_3_RESPONSES: [(&str, &str); 2] = [("namespaces", "/v1/namespaces"), ("services", "/v1/service/shop")];

const LEVEL_8_RESPONSES: [(&str, &str); 4] =
    [("policies", "/v1/acl/policies"), ("roles", "/v1/acl/roles"), ("quotas", "/v1/quotas"), ("volumes", "/v1/volumes?type=host")];

const LEVEL_17_RESPONSES: [(&str, &str); 3] = [("releases", RELEASES), ("batches", "/v1/batches"), ("runs", "/v1/runs")];

const SWEEP: &str = "/v1/batch/batch-b079975c086b3b00";

const RELEASES: &str = "/v1/project/site/releases";

/// Fields that change as soon as the agent runs: old deadlines have passed, and a periodic job is launched. A volume's usage is a
/// measurement of its node, which is not stored. The status `succeeded` is final, so it is compared.
const MOVING: [&str; 8] = ["Allocated", "Index", "JobSummary", "Status", "StatusDescription", "ModifyIndex", "ModifyTime", "UsedBytes"];

/// Whether `newer` contains everything in `older`. Additional fields and rows are allowed.
fn has_all(newer: &Value, older: &Value) -> bool {
    match (newer, older) {
        (Value::Object(newer), Value::Object(older)) => {
            // The first release had a node's own version in `Version`. It is now in `PannierVersion`.
            let own_version =
                |name: &str| newer.get("PannierVersion").filter(|_| name == "Version" && !older.contains_key("PannierVersion"));
            let has = |name: &str, value| own_version(name).or_else(|| newer.get(name)).is_some_and(|newer| has_all(newer, value));
            // A job's block `update` is now there without values, as in Nomad, where the first release had null.
            let is_empty_now = |name: &str, value: &Value| name == "Update" && value.is_null() && newer["Update"]["MaxParallel"] == 0;
            // The scheduled backup of the released volume is due.
            let is_due_backup = |name: &str| name == "Operation" && newer["Name"] == "site_data" && newer[name] == "backup";
            // A quota without limits on storage has null there, as it was written.
            let has_no_storage_limit = |name: &str, value: &Value| {
                name == "Storage" && newer[name].is_null() && value["VariablesMB"] == 0 && value["HostVolumesMB"] == 0
            };
            older.iter().all(|(name, value)| {
                (MOVING.contains(&name.as_str()) && value != "succeeded")
                    || has(name, value)
                    || is_empty_now(name, value)
                    || is_due_backup(name)
                    || has_no_storage_limit(name, value)
            })
        }
        (Value::Array(newer), Value::Array(older)) => older.iter().all(|older| newer.iter().any(|newer| has_all(newer, older))),
        _ => newer == older,
    }
}

/// The responses of level 8 were recorded while version 1 of `hello` was deployed, and its data after that deployment.
fn forget_progress(value: &mut Value) {
    let is_of = |job: &str, version: &str| value[job] == "hello" && value[version] == 1;
    if is_of("JobID", "JobVersion") || is_of("ID", "Version") {
        for (object, field) in
            [("", "DeploymentStatus"), ("", "Stable"), ("/TaskGroups/g", "HealthyAllocs"), ("/TaskGroups/g", "RequireProgressBy")]
        {
            value.pointer_mut(object).and_then(Value::as_object_mut).and_then(|object| object.remove(field));
        }
    }
    match value {
        Value::Array(rows) => rows.iter_mut().for_each(forget_progress),
        Value::Object(fields) => fields.values_mut().for_each(forget_progress),
        _ => {}
    }
}

/// In another cluster, the released node has not joined, so it is suspect and its volumes are unavailable.
fn forget_availability(rows: &mut Value) {
    for row in rows.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        row.retain(|field, _| !["Suspect", "State", "Problem"].contains(&field.as_str()));
    }
}

/// The files of a release. `tests/releases/README.md` describes them.
struct Release(PathBuf);

impl Release {
    fn at(commit: &str) -> Self {
        Self(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(commit))
    }

    fn response(&self, name: &str) -> Value {
        let text = fs::read_to_string(self.0.join(format!("{name}.json"))).expect("a recorded response");
        let mut response = serde_json::from_str(&text).expect("JSON");
        if self.0.ends_with(LEVEL_8) {
            forget_progress(&mut response);
        }
        response
    }

    /// Prepares an agent with the released data directory.
    fn unpack(&self, configuration: &str) -> TestAgent {
        let mut agent = TestAgent::persistent(configuration, &["-rpc-port", &free_port().to_string()]);
        let unpacked = Command::new("tar").arg("-xzf").arg(self.0.join("data.tar.gz")).arg("-C").arg(agent.dir.path()).status();
        assert!(unpacked.expect("tar runs").success());
        fs::rename(agent.dir.path().join("d"), agent.data_dir()).expect("renamed");
        use_operator_token(&mut agent);
        agent
    }

    fn restore(&self, agent: &TestAgent) {
        agent.cli_ok(&["operator", "snapshot", "restore", "-token", &agent.token, self.0.join("state.snap").to_str().expect("UTF-8")]);
    }

    fn assert_responses(&self, agent: &TestAgent, responses: &[(&str, &str)]) {
        let is_awaited = agent.get("/v1/nodes")[0]["Awaited"] == true;
        for (name, path) in responses {
            let (mut recorded, found) = (self.response(name), agent.get(path));
            if is_awaited {
                forget_availability(&mut recorded);
            }
            assert!(has_all(&found, &recorded), "{path} was\n{recorded}\nand is\n{found}");
        }
    }
}

#[test]
fn data_of_level_1_opens_completely() {
    let release = Release::at(LEVEL_1);
    let mut agent = release.unpack(SERVER);
    agent.launch();
    release.assert_responses(&agent, &RESPONSES);

    agent.interrupt();
    let client =
        "client {\n  enabled = true\n  meta {\n    rack = \"r1\"\n  }\n}\nplugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n";
    fs::write(agent.dir.path().join("agent.hcl"), format!("{SERVER}{client}")).expect("written");
    agent.launch();
    assert_eq!(agent.get("/v1/nodes")[0]["ID"], release.response("nodes")[0]["ID"], "the node is the same");
    agent.wait_count("hello", "running", 2);

    let other = TestAgent::start();
    release.restore(&other);
    release.assert_responses(&other, &[("job_hello_versions", "/v1/job/hello/versions"), ("node_pools", "/v1/node/pools")]);
}

#[test]
fn data_of_level_3_opens_completely() {
    let release = Release::at(LEVEL_3);
    let responses = [RESPONSES.as_slice(), &LEVEL_3_RESPONSES].concat();
    let mut agent = release.unpack(&format!("{SERVER}acl {{\n  enabled = true\n}}\n"));
    agent.launch();
    release.assert_responses(&agent, &responses);
    assert_variables(&release, &agent);
    assert_tokens(&release, &mut agent);

    // Only this cluster has the key that opens the variables of the snapshot.
    agent.try_request("DELETE", "/v1/var/kv/app", "").expect("a response");
    assert_eq!(agent.try_get("/v1/var/kv/app").expect("a response").0, 404);
    release.restore(&agent);
    assert_variables(&release, &agent);

    let mut other = Release::at(LEVEL_1).unpack(SERVER);
    other.launch();
    release.restore(&other);
    release.assert_responses(&other, &responses);
}

#[test]
fn data_of_level_8_opens_completely() {
    assert_data_with_volumes_opens(LEVEL_8, &[]);
}

#[test]
fn data_of_level_16_opens_completely() {
    assert_data_with_volumes_opens(LEVEL_16, &[]);
}

#[test]
fn data_of_level_17_opens_completely() {
    assert_data_with_volumes_opens(LEVEL_17, &LEVEL_17_RESPONSES);
}

#[test]
fn data_of_level_18_opens_completely() {
    assert_data_with_volumes_opens(LEVEL_18, &[LEVEL_17_RESPONSES.as_slice(), &[("sweep", SWEEP)]].concat());
}

#[test]
fn a_batch_of_level_18_keeps_its_results() {
    if !can_run(&["ip"]) {
        return;
    }
    enter_own_network();
    let mut agent = Release::at(LEVEL_18).unpack(&format!("{SERVER}acl {{\n  enabled = true\n}}\n"));
    agent.launch();
    let results = agent.cli_ok(&["batch", "results", "-token", &agent.token, SWEEP.rsplit('/').next().expect("an id")]);
    assert_eq!(results.split_whitespace().collect::<Vec<_>>(), ["4", "9"]);
}

fn assert_data_with_volumes_opens(commit: &str, further_responses: &[(&str, &str)]) {
    if !can_run(&["ip"]) {
        return;
    }
    let release = Release::at(commit);
    // The data has an alert channel.
    enter_own_network();
    let responses = [RESPONSES.as_slice(), &LEVEL_3_RESPONSES, &LEVEL_8_RESPONSES, further_responses].concat();
    let mut agent = release.unpack(&format!("{SERVER}acl {{\n  enabled = true\n}}\n"));
    agent.launch();
    release.assert_responses(&agent, &responses);
    assert_variables(&release, &agent);
    assert_eq!(agent.get("/v1/alerts/channels").as_array().map(Vec::len), Some(1));
    assert_tokens(&release, &mut agent);

    assert_eq!(agent.try_request("DELETE", "/v1/var/kv/app", "").expect("a response").0 / 100, 2);
    release.restore(&agent);
    assert_variables(&release, &agent);

    let mut other = Release::at(LEVEL_1).unpack(SERVER);
    other.launch();
    // A snapshot lacks the records of old runs, so the manual advises this copy.
    let files = agent.data_dir().join("server/files");
    if files.exists() {
        must(Command::new("cp").arg("-r").arg(files).arg(other.data_dir().join("server")));
    }
    release.restore(&other);
    release.assert_responses(&other, &responses);
}

#[test]
fn a_project_of_level_8_keeps_its_volumes_and_its_backup() {
    if can_run(&["ip", "nft"]) {
        assert_project_is_kept(LEVEL_8, &[("data/row", "site_data"), ("uploads/row", "site_bind-uploads")]);
    }
}

#[test]
fn a_project_of_level_16_keeps_its_volume_its_schedule_and_its_backup() {
    assert_scheduled_project_is_kept(LEVEL_16);
}

#[test]
fn a_project_of_level_17_keeps_its_volume_its_schedule_its_backup_and_its_history() {
    let Some(agent) = assert_scheduled_project_is_kept(LEVEL_17) else { return };
    Release::at(LEVEL_17).assert_responses(&agent, &[("releases", RELEASES)]);
}

#[test]
fn a_project_of_level_18_also_keeps_its_site_and_its_local_snapshot() {
    let Some(agent) = assert_scheduled_project_is_kept(LEVEL_18) else { return };
    let release = Release::at(LEVEL_18);
    release.assert_responses(&agent, &[("releases", RELEASES)]);
    let (recorded, sites) = (release.response("sites"), agent.get("/v1/sites"));
    for pointer in ["/0/Name", "/0/Boxes/0/NodeID"] {
        assert_eq!(sites.pointer(pointer), recorded.pointer(pointer), "{sites}");
    }

    let row = || agent.task_pids().iter().map(|pid| PathBuf::from(format!("/proc/{pid}/root/data/row"))).find(|path| path.exists());
    fs::write(row().expect("the file"), "damaged").expect("written");
    agent.cli_ok(&["volume", "restore", "-token", &agent.token, "-yes", "-local", "site_data"]);
    agent.wait("the restored row", || row().is_some_and(|path| fs::read_to_string(path).is_ok_and(|text| text == "site_data")));
}

/// Returns `None` if this machine cannot run the project, which is reported.
fn assert_scheduled_project_is_kept(commit: &str) -> Option<TestAgent> {
    if let Err(problem) = pannier_node::check_btrfs() {
        skipped(format_args!("a released volume in an image: {problem}"));
        return None;
    }
    if !can_run(&["ip", "nft"]) {
        return None;
    }
    let mut agent = assert_project_is_kept(commit, &[("data/row", "site_data")]);
    let jobs = agent.get("/v1/jobs?prefix=site");
    assert!(jobs.as_array().expect("a list").iter().any(|job| job["Periodic"] == true && job["Stop"] == false), "{jobs}");
    use_operator_token(&mut agent);
    assert_variables(&Release::at(commit), &agent);
    Some(agent)
}

/// Deploys the released project again, and restores its backup. `rows` has a file of each volume, with its content.
fn assert_project_is_kept(commit: &str, rows: &[(&str, &str)]) -> TestAgent {
    // An overlay keeps the directory out of the machine's /tmp.
    const UNPACK: &str = r#"mount -t tmpfs tmpfs /run; mkdir /run/upper /run/work
        mount -t overlay -o lowerdir=/tmp,upperdir=/run/upper,workdir=/run/work overlay /tmp
        mkdir -p "$1"; mount -t tmpfs tmpfs "$1"; cd "$1"
        tar -xzf "$0/data.tar.gz"; mkdir -p volume site/uploads; cp "$0/compose.yaml" site"#;
    let release = Release::at(commit);
    enter_own_network();
    enter_own_mounts();
    must(Command::new("sh").args(["-ec", UNPACK]).arg(&release.0).arg(HOME));
    let mut agent = TestAgent::persistent(&fs::read_to_string(release.0.join("agent.hcl")).expect("a configuration"), &[]);
    agent.other_data_dir = Some(Path::new(HOME).join("d"));
    agent.launch();
    let in_container =
        |file: &str| agent.task_pids().iter().map(|pid| PathBuf::from(format!("/proc/{pid}/root/{file}"))).find(|path| path.exists());
    let wait_for_rows = || {
        for &(file, row) in rows {
            agent.wait(row, || in_container(file).is_some_and(|path| fs::read_to_string(path).is_ok_and(|text| text == row)));
        }
    };
    wait_for_rows();
    let containers = || agent.cli_ok(&["compose", "-p", "site", "ps", "-q"]);
    agent.wait("the container to be listed", || containers().lines().count() == 1);
    let before = containers();
    agent.cli_ok(&["compose", "--project-directory", &format!("{HOME}/site"), "up", "--wait"]);
    assert_eq!(containers(), before, "the first `up` replaces nothing");
    assert_eq!(agent.get("/v1/project/site")["LatestRelease"]["Status"], "succeeded");
    wait_for_rows();
    assert_eq!(agent.get("/v1/volumes?type=host").as_array().map(Vec::len), Some(rows.len()));
    assert!(agent.cli_ok(&["ingress", "list"]).contains("site.internal"));

    // The overdue backup has begun with the agent, and a restore is refused until it has ended.
    agent.wait("the end of the scheduled backup", || agent.get("/v1/volume/host/site_data")["Operation"] == "");
    let backups = must(Command::new("tar").arg("-tzf").arg(release.0.join("data.tar.gz")));
    let released = backups.lines().find_map(|path| path.split_once("site_data/snapshots/")?.1.get(..8)).expect("a backup");
    fs::write(in_container("data/row").expect("the file"), "damaged").expect("written");
    agent.cli_ok(&["volume", "restore", "-yes", "-backup", released, "site_data"]);
    wait_for_rows();
    agent
}

fn use_operator_token(agent: &mut TestAgent) {
    let operator_token = fs::read_to_string(agent.data_dir().join("server/operator-token")).expect("the operator's token");
    operator_token.trim().clone_into(&mut agent.token);
}

fn assert_variables(release: &Release, agent: &TestAgent) {
    let recorded = release.response("variables");
    let path = |variable: &Value| Some(format!("/v1/var/{}?namespace={}", variable["Path"].as_str()?, variable["Namespace"].as_str()?));
    let found: Value = recorded.as_array().expect("a list").iter().map(|variable| agent.get(&path(variable).expect("a key"))).collect();
    assert_eq!(found, recorded);
}

/// The first token has the policy `read`, the second one `submit`.
fn assert_tokens(release: &Release, agent: &mut TestAgent) {
    let requests = [("GET", "/v1/job/hello"), ("PUT", "/v1/job/hello/evaluate"), ("DELETE", "/v1/node/pool/edge")];
    let tokens = release.response("tokens");
    let operator_token = agent.token.clone();
    for (token, allowed) in [(&tokens[0], [200, 403, 403]), (&tokens[1], [200, 200, 403])] {
        token["SecretID"].as_str().expect("a secret").clone_into(&mut agent.token);
        let statuses = requests.map(|(method, path)| agent.try_request(method, path, "").expect("a response").0);
        assert_eq!(statuses, allowed, "{}", token["Name"]);
        assert_eq!(agent.get("/v1/acl/token/self")["AccessorID"], token["AccessorID"]);
    }
    let secret = std::mem::replace(&mut agent.token, operator_token);
    assert_eq!(agent.try_request("PUT", "/v1/acl/bootstrap", "").expect("a response").0, 400, "the cluster is older than this route");

    // The first use of a token stores it in the current form. Updates and deletes must cover both forms.
    let path = format!("/v1/acl/token/{}", tokens[1]["AccessorID"].as_str().expect("an id"));
    agent.wait("the use to be recorded", || agent.get(&path)["LastUsedTime"].is_string());
    assert!(has_all(&agent.get(&path), &serde_json::json!({"Policies": ["submit"], "CreateIndex": tokens[1]["CreateIndex"]})));
    let statuses = |agent: &mut TestAgent| {
        let operator_token = std::mem::replace(&mut agent.token, secret.clone());
        let statuses = requests.map(|(method, path)| agent.try_request(method, path, "").expect("a response").0);
        agent.token = operator_token;
        statuses
    };
    assert_eq!(statuses(agent), [200, 200, 403]);
    agent.put(&path, &serde_json::json!({"Policies": ["read"], "Global": tokens[1]["Global"]}));
    assert_eq!(statuses(agent), [200, 403, 403]);
    assert_eq!(agent.try_request("DELETE", &path, "").expect("a response").0, 200);
    assert_eq!(statuses(agent), [403; 3]);
}

//! Everything comes back from a bucket and one password.

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use pannier_kit::containers::can_run;
use pannier_kit::{TestAgent, comes_true, crash, free_port, program};

use super::{WRITER, assert_intact, configuration, data, job, refused, status, store_password, wait_for_writes};

const CREDENTIALS: [&str; 2] = ["access_key_id=key", "secret_access_key=masked-secret"];

/// `rclone serve s3`.
struct Bucket {
    server: Child,
    url: String,
    directory: tempfile::TempDir,
}

impl Bucket {
    fn start() -> Self {
        let (directory, address) = (tempfile::tempdir().expect("a directory"), format!("127.0.0.1:{}", free_port()));
        fs::create_dir(directory.path().join("acme")).expect("a directory");
        let mut command = Command::new("rclone");
        command.args(["serve", "s3", "--config", "", "--auth-key", "key,masked-secret", "--addr", &address]).arg(directory.path());
        let server = command.stderr(Stdio::null()).spawn().expect("rclone runs");
        let bucket = Self { server, url: format!("http://{address}/acme"), directory };
        assert!(comes_true(|| TcpStream::connect(&address).is_ok()));
        bucket
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Runs a command with the bucket's credentials in its environment. It must succeed.
fn with_credentials(agent: &TestAgent, arguments: &[&str]) -> String {
    let environment = [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "masked-secret"), ("NOMAD_ADDR", &agent.address())];
    let output = crash::output(Command::new(program()).args(arguments).envs(environment).stdin(Stdio::null()));
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The lost node was a standalone agent, whose heartbeats are too rare for the usual suspicion. The new node has the same name.
fn assert_is_missed(agent: &TestAgent, node: &str) {
    let (status, listing) = (agent.cli_ok(&["status"]), format!("pannier volume status -node {}", &node[..8]));
    for expected in ["has not joined since the recovery", &listing, "pannier volume restore db"] {
        assert!(status.contains(expected), "{expected:?} is missing in\n{status}");
    }
    assert!(agent.cli_ok(&["job", "status", "shop"]).contains("its node has not joined since the recovery"));
    assert_eq!(agent.get("/v1/volume/host/db")["State"], "unavailable");
    assert!(String::from_utf8_lossy(&agent.cli(&["volume", "backups", "db"]).stderr).contains("pannier volume backups -from"));
    assert!(refused(agent, &["node", "purge", node]).contains(&listing));
    let name = agent.get(&format!("/v1/node/{node}"))["Name"].as_str().expect("a name").to_owned();
    assert!(refused(agent, &["node", "purge", &name]).contains(&format!("{node}  suspect")));
}

#[test]
fn everything_is_recovered_from_the_bucket_and_one_password() {
    if !can_run(&["sqlite3", "rclone"]) {
        return;
    }
    let bucket = Bucket::start();
    let (configuration, job) = (configuration("/nowhere".as_ref()), job(&super::block(&bucket.url, ""), WRITER));
    let old = TestAgent::start_persistent(&configuration);
    old.cli_ok(&[&["var", "put", "backup"][..], &CREDENTIALS].concat());
    store_password(&old);
    old.run_job(&job);
    old.wait_count("shop", "running", 1);
    wait_for_writes(&old);
    fs::write(data(&old, "db").join("old"), "").unwrap();
    old.cli_ok(&["volume", "backup", "db"]);
    let reminder = format!("pannier operator backup enable {}", bucket.url);
    assert!(old.cli_ok(&["status"]).contains(&reminder));
    let enabled = with_credentials(&old, &["operator", "backup", "enable", "-cron", super::RARELY, &bucket.url]);
    let password = enabled.lines().find_map(|line| line.strip_prefix("Password: ")).unwrap().to_owned();
    old.cli_ok(&["operator", "backup", "run"]);
    assert!(!old.cli_ok(&["status"]).contains(&reminder));
    assert!(bucket.directory.path().join("acme/volumes/default/db/config").exists());
    assert!(!old.log().contains("masked-secret") && !old.log().contains(&password));
    old.cli_ok(&["volume", "backup", "db"]);
    let backups = status(&old)["Backups"].clone();
    let lost_node = old.get("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    drop(old);

    let mut new = TestAgent::persistent(&configuration, &[]);
    let path = |name: &str| new.dir.path().join(name).to_str().unwrap().to_owned();
    let (password_file, recovery) = (path("password.txt"), path("recovery"));
    fs::write(&password_file, password).unwrap();
    with_credentials(&new, &["operator", "backup", "fetch", "-password-file", &password_file, &bucket.url, &recovery]);
    fs::create_dir_all(new.data_dir().join("server/tls")).unwrap();
    fs::copy(format!("{recovery}/seal.key"), new.data_dir().join("server/tls/alone-seal.key")).unwrap();
    new.launch();
    new.cli_ok(&["operator", "snapshot", "restore", &format!("{recovery}/backup.snap")]);
    new.wait("the new node", || new.get("/v1/nodes").as_array().unwrap().len() == 2);
    assert_is_missed(&new, &lost_node);
    new.wait("the backup that is newer than the state", || status(&new)["Backups"] == backups);
    new.wait("the backup of the state", || new.get("/v1/operator/backup")["Backups"].as_array().is_some_and(|all| all.len() == 1));
    // The snapshot now counts as one of this cluster.
    new.cli_ok(&["operator", "snapshot", "restore", &format!("{recovery}/backup.snap")]);
    new.wait("the new node", || new.get("/v1/nodes").as_array().unwrap().len() == 2);
    assert_is_missed(&new, &lost_node);
    new.cli_ok(&["operator", "root", "keyring", "rotate", "-full"]);
    new.cli_ok(&["volume", "restore", "-yes", "db"]);
    new.cli_ok(&["node", "purge", &lost_node]);
    new.wait_count("shop", "running", 1);
    assert!(data(&new, "db").join("old").exists());
    wait_for_writes(&new);
    for command in [&["volume", "backup", "db"][..], &["volume", "backup", "-force", "db"], &["operator", "backup", "run"]] {
        assert!(refused(&new, command).contains("pannier operator resume"));
    }
    assert_eq!((&status(&new)["Paused"], &status(&new)["NextTime"]), (&true.into(), &0.into()));
    assert!(new.cli_ok(&["status"]).contains("The backups are paused"));
    new.cli_ok(&["operator", "resume"]);
    new.cli_ok(&["volume", "backup", "db"]);
    assert!(new.get("/v1/operator/backup")["Run"].is_null());
    assert_eq!(fs::read_dir(bucket.directory.path().join("acme/cluster/snapshots")).unwrap().count(), 1);
    new.cli_ok(&["operator", "backup", "run"]);
    assert_eq!(new.get("/v1/operator/backup")["Error"], "");
    drop(new);

    // An empty cluster has only the bucket's credentials at first, and the job is run before the restore.
    let empty = TestAgent::start_persistent(&configuration);
    empty.cli_ok(&[&["var", "put", "backup"][..], &CREDENTIALS].concat());
    empty.run_job(&job);
    empty.wait("the advice", || empty.cli_ok(&["job", "status", "shop"]).contains("has backups of its name. Store their password"));
    store_password(&empty);
    assert_eq!(empty.cli_ok(&["volume", "backups", "-from", &bucket.url, "db"]).lines().count(), 4);
    empty.cli_ok(&["volume", "restore", "-from", &bucket.url, "-into", "copy", "db"]);
    empty.wait("the restored copy", || data(&empty, "copy").join("old").exists());
    assert_intact(&data(&empty, "copy"));
    assert_eq!(empty.get("/v1/volume/host/db")["HostPath"], "");
    empty.cli_ok(&["volume", "restore", "db"]);
    empty.wait("the restored copy", || data(&empty, "db").join("old").exists());
    wait_for_writes(&empty);
    empty.cli_ok(&["volume", "backup", "db"]);
    assert_eq!(status(&empty)["Backups"].as_array().unwrap().len(), 4);
}

#[test]
fn the_backups_in_a_bucket_are_listed_from_this_machine() {
    let Some(site) = super::Site::start() else { return };
    if !pannier_kit::containers::can_run(&["rclone"]) {
        return;
    }
    let bucket = Bucket::start();
    let password = format!("password={}", super::PASSWORD);
    site.agent.cli_ok(&["var", "put", "-force", "backup", &password, "access_key_id=key", "secret_access_key=masked-secret"]);
    site.agent.run_job(&job(&super::block(&bucket.url, ""), "exec sleep 600"));
    site.agent.wait_count("shop", "running", 1);
    fs::write(data(&site.agent, "db").join("row"), "row").unwrap();
    site.agent.cli_ok(&["volume", "backup", "db"]);
    let listed = site.agent.cli_ok(&["volume", "backups", "-from", &bucket.url, "-t", "{{len .}}", "db"]);
    assert_eq!(listed.trim(), "1");
}

#[test]
fn a_volume_that_is_newer_than_the_recovered_state_waits_for_its_restore() {
    let Some(site) = super::Site::start() else { return };
    let directory = site.target.path().to_owned();
    let password = directory.join("password");
    let snapshot = directory.join("backup.snap");
    fs::write(&password, super::PASSWORD).unwrap();
    site.agent.cli_ok(&["operator", "backup", "enable", "-password-file", password.to_str().unwrap(), directory.to_str().unwrap()]);
    site.agent.cli_ok(&["operator", "snapshot", "save", snapshot.to_str().unwrap()]);
    site.run("", "exec sleep 600");
    fs::write(data(&site.agent, "db").join("old"), "row").unwrap();
    site.agent.cli_ok(&["volume", "backup", "db"]);
    let lost_node = site.agent.get("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    let mut new = TestAgent::persistent(&configuration(&directory), &[]);
    let key = "server/tls/alone-seal.key";
    fs::create_dir_all(new.data_dir().join("server/tls")).unwrap();
    fs::copy(site.agent.data_dir().join(key), new.data_dir().join(key)).unwrap();
    drop(site.agent);

    new.launch();
    new.cli_ok(&["operator", "snapshot", "restore", snapshot.to_str().unwrap()]);
    new.wait("the new node", || new.get("/v1/nodes").as_array().unwrap().len() == 2);
    new.cli_ok(&["node", "purge", &lost_node]);
    new.run_job(&job(&super::block(&directory, ""), "exec sleep 600"));
    new.wait("the advice", || new.get("/v1/volumes").to_string().contains("has backups of its name"));
    new.cli_ok(&["volume", "restore", "-yes", "db"]);
    new.wait_count("shop", "running", 1);
    assert!(data(&new, "db").join("old").exists());
    new.cli_ok(&["operator", "backup", "disable"]);
    assert!(refused(&new, &["operator", "backup", "status"]).contains("has no backups"));
    assert!(refused(&new, &["volume", "backup", "db"]).contains("pannier operator resume"));
}

#[test]
fn a_new_volume_starts_empty_beside_backups_only_by_force() {
    let Some(site) = super::Site::start() else { return };
    let specification = site.agent.dir.path().join("volume.hcl");
    fs::write(&specification, format!("name = \"db\"\nbackup {{\n{}\n}}", super::block(site.target.path(), ""))).unwrap();
    let create = ["volume", "create", specification.to_str().unwrap()];
    site.agent.cli_ok(&create);
    fs::write(data(&site.agent, "db").join("old"), "row").unwrap();
    site.agent.cli_ok(&["volume", "backup", "db"]);

    let new = TestAgent::start_persistent(&configuration(site.target.path()));
    store_password(&new);
    let said = refused(&new, &create);
    assert!(said.contains("pannier volume restore") && said.contains("pannier volume backup -force"), "{said}");
    new.wait("the condition", || new.cli_ok(&["status"]).contains("Volume db waits for a restore"));
    assert!(new.cli_ok(&["volume", "backup", "-force", "db"]).contains("starts empty"));
    assert_eq!(fs::read_dir(data(&new, "db")).unwrap().count(), 0);
    new.cli_ok(&["volume", "backup", "db"]);
    assert_eq!(status(&new)["Backups"].as_array().map(Vec::len), Some(2));
}

//! Tests backups with SQLite under constant writes. restic and SQLite's own check judge them.

mod damage;
mod faults;
mod guests;
mod local;
mod recovery;
mod retention;
mod together;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pannier_kit::TestAgent;
use pannier_kit::containers::can_run;
use serde_json::Value;

const PASSWORD: &str = "correct-horse";

/// Every transaction changes pages all over the file, and keeps the sum at 0.
const WRITER: &str = r#"
cd /data
sqlite3 db 'create table if not exists t as with recursive n(i) as (select 1 union all select i + 1 from n limit 2000)
  select i, 0 as v, randomblob(1000) as b from n; create table if not exists log(at)'
yes 'begin; update t set v = v + 1 where i % 100 = 1; update t set v = v - 1 where i % 100 = 2; insert into log values(1); commit;' |
  sqlite3 -cmd '.timeout 60000' -cmd 'pragma synchronous = off' db
"#;

/// An agent, and a directory in which it allows backups.
struct Site {
    agent: TestAgent,
    target: tempfile::TempDir,
}

fn configuration(allowed: &Path) -> String {
    format!("server {{\n enabled = true\n bootstrap_expect = 1\n}}\nclient {{\n enabled = true\n backup_dirs = [{allowed:?}]\n}}\n")
}

fn store_password(agent: &TestAgent) {
    agent.cli_ok(&["var", "put", "-merge", "backup", &format!("password={PASSWORD}")]);
}

/// The default schedule would start a backup in a test that runs at midnight.
const RARELY: &str = "30 2 29 2 *";

/// The content of a `backup` block.
fn block(target: impl std::fmt::Debug, attributes: &str) -> String {
    let cron = if attributes.contains("cron") { String::new() } else { format!("cron = {RARELY:?}") };
    format!("target = {target:?}\n{attributes}\n{cron}")
}

/// A job whose task runs `script`, with the volume `db` at `/data`.
fn job(block: &str, script: &str) -> String {
    format!(
        r#"job "shop" {{
  group "g" {{
    volume "v" {{
      type   = "host"
      source = "db"
      create = true
      backup {{
        {block}
      }}
    }}
    task "t" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {script:?}]
      }}
      kill_timeout = "1s"
      volume_mount {{
        volume      = "v"
        destination = "/data"
      }}
      action "dump" {{
        command = "/bin/sh"
        args    = ["-c", "test ! -e /data/refuse || {{ echo refused >&2; exit 3; }}; echo dumped > /data/dump"]
      }}
    }}
  }}
}}"#
    )
}

impl Site {
    fn start() -> Option<Self> {
        can_run(&["sqlite3", "restic"]).then(|| {
            let target = tempfile::tempdir().expect("a directory");
            let agent = TestAgent::start_persistent(&configuration(target.path()));
            store_password(&agent);
            Self { agent, target }
        })
    }

    /// Runs the job with backups into the directory.
    fn run(&self, attributes: &str, script: &str) {
        self.agent.run_job(&job(&block(self.target.path(), attributes), script));
        self.agent.wait_count("shop", "running", 1);
    }

    fn repository(&self) -> PathBuf {
        self.target.path().join("volumes/default/db")
    }

    /// Runs restic on the volume's repository. It must succeed.
    fn restic(&self, password: &str, arguments: &[&str]) {
        let mut command = Command::new("restic");
        let output = command.args(["--no-cache", "-r"]).arg(self.repository()).args(arguments).env("RESTIC_PASSWORD", password).output();
        let output = output.expect("restic runs");
        assert!(output.status.success(), "restic {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

fn status(agent: &TestAgent) -> Value {
    agent.get("/v1/volume/host/db/backups")
}

fn data(agent: &TestAgent, volume: &str) -> PathBuf {
    let path = || PathBuf::from(agent.get(&format!("/v1/volume/host/{volume}"))["HostPath"].as_str().unwrap_or_default());
    agent.wait("the volume's directory", || path().is_dir());
    path()
}

/// The error of a command that must fail.
fn refused(agent: &TestAgent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(!output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn query(directory: &Path, sql: &str) -> String {
    let output = Command::new("sqlite3").arg(directory.join("db")).arg(sql).output().expect("sqlite3 runs");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn assert_intact(directory: &Path) {
    assert_eq!(query(directory, "pragma integrity_check; select count(*), sum(v) from t; select count(*) > 0 from log"), "ok\n2000|0\n1");
}

/// Waits until the database has been written to for a while. A query could starve behind the writer.
fn wait_for_writes(agent: &TestAgent) {
    let file = data(agent, "db").join("db");
    // The header counts the transactions.
    let count = || fs::read(&file).ok().and_then(|bytes| Some(u32::from_be_bytes(bytes.get(24..28)?.try_into().ok()?))).unwrap_or(0);
    let before = count();
    agent.wait("transactions", || count() > before + 10);
}

#[test]
fn no_backup_begins_before_a_user_has_stored_its_password() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    agent.cli_ok(&["var", "purge", "backup"]);
    site.run("", "exec sleep 600");
    agent.wait("the advice", || agent.cli_ok(&["status"]).contains("pannier var put -merge backup password=PASSWORD"));
    assert!(refused(agent, &["volume", "backup", "db"]).contains("has no password"));
    agent.cli_ok(&["var", "put", "backup/generated", "password=of-an-earlier-release"]);
    assert!(refused(agent, &["volume", "backup", "db"]).contains("pannier var get backup/generated"));
    assert!(!site.repository().exists());
    store_password(agent);
    agent.cli_ok(&["volume", "backup", "db"]);
    assert_eq!(status(agent)["Error"], "");
}

#[test]
fn a_backup_kills_no_health_check() {
    let Some(site) = Site::start() else { return };
    let script = "cd /data; test -e began && exit; touch began; until test -e continue; do sleep 0.1; done; touch ended";
    let check = format!("type = \"script\"\ncommand = \"/bin/sh\"\nargs = [\"-c\", {script:?}]\ninterval = \"5m\"\ntimeout = \"5m\"");
    let service = format!("service {{\nname = \"db\"\ncheck {{\n{check}\n}}\n}}\nkill_timeout");
    site.agent.run_job(&job(&format!("target = {:?}", site.target.path()), "exec sleep 600").replace("kill_timeout", &service));
    site.agent.wait_count("shop", "running", 1);
    let directory = data(&site.agent, "db");
    site.agent.wait("the check to begin", || directory.join("began").exists());
    assert!(site.agent.cli_ok(&["volume", "backup", "db"]).contains("tasks paused for"));
    fs::write(directory.join("continue"), "").unwrap();
    site.agent.wait("the check to end", || directory.join("ended").exists());
}

#[test]
fn a_database_under_writes_is_restored_by_restic_into_a_new_volume_and_in_place() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    site.run("keep_last = 2", WRITER);
    wait_for_writes(agent);
    let pids = agent.main_pids();
    for _ in 0..3 {
        assert!(agent.cli_ok(&["volume", "backup", "db"]).contains("tasks paused for"));
    }
    assert_eq!((agent.main_pids(), status(agent)["Backups"].as_array().unwrap().len()), (pids, 2));
    for command in [&["status"][..], &["job", "status", "shop"], &["volume", "status", "db"], &["volume", "backups", "db"]] {
        let shown = agent.cli_ok(command);
        assert!(shown.contains("Last Backup"), "{shown}");
    }
    assert!(agent.get("/v1/metrics").to_string().contains("nomad.backup.age_seconds"));

    assert!(!agent.log().contains(PASSWORD));
    site.restic(PASSWORD, &["check", "--read-data"]);
    let restored = agent.dir.path().join("by-restic");
    site.restic(PASSWORD, &["restore", "latest", "--target", restored.to_str().unwrap()]);
    assert_intact(&restored);
    let repository = format!("{}/volumes/default/db", site.target.path().display());
    assert!(refused(agent, &["volume", "backups", "-from", &repository, "db"]).contains("Drop \"/volumes/default/db\""));

    let oldest = status(agent)["Backups"][0]["ID"].as_str().unwrap().to_owned();
    let output = agent.cli_ok(&["volume", "restore", "-backup", &oldest[..8], "-into", "copy", "db"]);
    assert!(!output.contains("before the restore"), "{output}");
    agent.wait("the restored copy", || data(agent, "copy").join("db").exists());
    assert_intact(&data(agent, "copy"));

    fs::write(data(agent, "db").join("later"), "").unwrap();
    assert!(refused(agent, &["volume", "restore", "db"]).contains("-yes"));
    assert!(refused(agent, &["volume", "restore", "-yes", "-backup", "0000000000", "db"]).contains("is unchanged"));
    assert!(data(agent, "db").join("later").exists());
    let copies = data(agent, "db").parent().unwrap().to_owned();
    let output = agent.cli_ok(&["volume", "restore", "-yes", "db"]);
    assert!(output.contains("for a day") && output.contains("pannier volume copies"), "{output}");
    let is_replaced = |copy: fs::DirEntry| copy.file_name().to_string_lossy().contains(".retired-") && copy.path().join("later").exists();
    agent.wait("the retired copy", || fs::read_dir(&copies).unwrap().flatten().any(is_replaced));
    agent.wait("its path in the list", || agent.cli_ok(&["volume", "copies"]).contains(".retired-"));
    agent.wait("the new copy", || !data(agent, "db").join("later").exists());
    wait_for_writes(agent);
}

#[test]
fn a_schedule_an_action_and_a_stop() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let script = "trap 'touch /data/clean; exit' INT TERM; rm -f /data/clean; touch /data/started; sleep 1000 & wait";
    site.run("consistency = \"stop\"\naction = \"dump\"", script);
    let directory = data(agent, "db");
    agent.wait("the task", || directory.join("started").exists());
    fs::write(directory.join("refuse"), "").unwrap();
    assert!(refused(agent, &["volume", "backup", "db"]).contains("exit code 3: refused"));
    fs::remove_file(directory.join("refuse")).unwrap();
    agent.cli_ok(&["volume", "backup", "db"]);
    agent.wait_count("shop", "running", 1);
    let restored = agent.dir.path().join("by-restic");
    site.restic(PASSWORD, &["restore", "latest", "--target", restored.to_str().unwrap()]);
    assert!(restored.join("clean").exists() && restored.join("dump").exists());

    // A changed block does not replace the instance.
    let instances = agent.allocations("shop").len();
    site.run("consistency = \"live\"\ncron = \"* * * * * * *\"", script);
    agent.wait("a scheduled backup", || status(agent)["Backups"].as_array().unwrap().len() > 1);
    assert_eq!(agent.allocations("shop").len(), instances);

    let specification = agent.dir.path().join("volume.hcl");
    fs::write(&specification, format!("name = \"logs\"\nbackup {{\n target = {:?}\n keep_last = 1\n}}", site.target.path())).unwrap();
    agent.cli_ok(&["volume", "create", specification.to_str().unwrap()]);
    assert!(agent.cli_ok(&["volume", "backup", "logs"]).contains("0 files"));

    let file = agent.dir.path().join("without-backup.hcl");
    fs::write(&file, job("", script).replace("backup {\n        \n      }", "")).unwrap();
    let output = agent.cli(&["job", "run", "-detach", file.to_str().unwrap()]);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("no longer backs up the volume db"), "{text}");
}

#[test]
fn restores_spare_a_copy_that_a_restored_state_does_not_know() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let (specification, snapshot) = (agent.dir.path().join("volume.hcl"), agent.dir.path().join("state.snap"));
    fs::write(&specification, format!("name = \"db\"\nbackup {{\n{}\n}}", block(site.target.path(), ""))).unwrap();
    agent.cli_ok(&["volume", "create", specification.to_str().unwrap()]);
    agent.cli_ok(&["volume", "backup", "db"]);
    agent.cli_ok(&["operator", "snapshot", "save", snapshot.to_str().unwrap()]);
    let first = data(agent, "db");
    agent.cli_ok(&["volume", "restore", "-yes", "db"]);
    agent.wait("the first copy to be retired", || !first.exists());
    let second = data(agent, "db");

    agent.cli_ok(&["operator", "snapshot", "restore", snapshot.to_str().unwrap()]);
    let problem = || agent.get("/v1/volume/host/db")["Problem"].to_string();
    agent.wait("the status to name the newer copy", || problem().contains(second.to_str().unwrap()));
    refused(agent, &["volume", "restore", "-yes", "-backup", "deadbeef", "db"]);
    assert!(second.exists());
    agent.cli_ok(&["volume", "restore", "-yes", "db"]);
    assert!(data(agent, "db") != second && second.exists());
}

#[test]
fn a_restored_state_lists_the_backups_that_were_made_after_it() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let (specification, snapshot) = (agent.dir.path().join("volume.hcl"), agent.dir.path().join("state.snap"));
    fs::write(&specification, format!("name = \"db\"\nbackup {{\n{}\n}}", block(site.target.path(), ""))).unwrap();
    agent.cli_ok(&["volume", "create", specification.to_str().unwrap()]);
    agent.cli_ok(&["volume", "backup", "db"]);
    agent.cli_ok(&["operator", "snapshot", "save", snapshot.to_str().unwrap()]);
    agent.cli_ok(&["volume", "backup", "db"]);
    let listed = status(agent)["Backups"].clone();
    assert_eq!(listed.as_array().map(Vec::len), Some(2));

    agent.cli_ok(&["operator", "snapshot", "restore", snapshot.to_str().unwrap()]);
    assert_eq!(status(agent)["Backups"], listed);
}

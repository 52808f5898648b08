//! A lower retention deletes no backup until it is confirmed, whichever way it arrives.

use std::fs;

use super::faults::files_below;
use super::{RARELY, Site, block, data, job, refused, status};

const IDLE: &str = "exec sleep 600";

impl Site {
    /// Both outputs of a command that must succeed.
    fn said(&self, arguments: &[&str]) -> String {
        let output = self.agent.cli(arguments);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{arguments:?}: {text}");
        text
    }

    /// Runs a command with a file of this content as its last argument.
    fn submit(&self, command: &[&str], content: &str) -> String {
        let file = self.agent.dir.path().join("submitted.hcl");
        fs::write(&file, content).expect("a file");
        self.said(&[command, &[file.to_str().expect("UTF-8")]].concat())
    }

    /// Creates the volume `db` from a specification, or changes the one with this id.
    fn specify(&self, id: &str, attributes: &str) -> String {
        self.submit(&["volume", "create"], &format!("id = {id:?}\nname = \"db\"\nbackup {{\n{}\n}}", block(self.target.path(), attributes)))
    }

    /// Saves the volume, and returns how many backups its repository has then.
    fn save_and_count(&self, flags: &[&str]) -> usize {
        data(&self.agent, "db");
        self.agent.cli_ok(&[&["volume", "backup"], flags, &["db"]].concat());
        files_below(&self.repository().join("snapshots")).len()
    }
}

#[test]
fn a_job_and_its_revert_lower_the_retention_only_after_a_confirmation() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let run = |attributes: &str| site.submit(&["job", "run", "-detach"], &job(&block(site.target.path(), attributes), IDLE));
    site.run("keep_last = 1", IDLE);
    run("keep_last = 9");
    site.save_and_count(&[]);
    site.save_and_count(&[]);

    let said = run("keep_hourly = 1");
    assert_eq!(site.save_and_count(&[]), 3);
    assert!(said.contains("keep_last from 9 to 0 would delete 2 of 2 backups"), "{said}");
    agent.wait("the condition", || agent.cli_ok(&["status"]).contains("pannier volume backup -confirm-retention db"));
    run("keep_last = 9\nkeep_hourly = 1");
    assert!(status(agent)["PendingRetention"].is_null());

    let said = site.said(&["job", "revert", "-detach", "shop", "0"]);
    assert!(said.contains("would delete 3 of 3 backups"), "{said}");
    assert_eq!(site.save_and_count(&["-force"]), 4);
    assert_eq!(status(agent)["PendingRetention"]["Deleted"], 4);
    assert_eq!(site.save_and_count(&["-confirm-retention"]), 1);
    assert!(status(agent)["PendingRetention"].is_null());
    assert_eq!(site.save_and_count(&[]), 1);
}

#[test]
fn a_specification_and_a_restored_state_keep_the_higher_retention() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let snapshot = agent.dir.path().join("state.snap");
    site.specify("", "keep_last = 1");
    let id = status(agent)["VolumeID"].as_str().unwrap().to_owned();
    agent.cli_ok(&["operator", "snapshot", "save", snapshot.to_str().unwrap()]);
    site.specify(&id, "keep_last = 9");
    site.save_and_count(&[]);
    site.save_and_count(&[]);

    let said = site.specify(&id, "keep_last = 2");
    assert_eq!(site.save_and_count(&[]), 3);
    assert!(said.contains("would delete 1 of 2 backups"), "{said}");

    agent.cli_ok(&["operator", "snapshot", "restore", snapshot.to_str().unwrap()]);
    assert_eq!(site.save_and_count(&[]), 4);
    assert!(agent.cli_ok(&["volume", "backups", "db"]).contains("keep_last from 9 to 1"));
}

#[test]
fn a_lower_retention_of_the_state_is_refused_without_a_confirmation() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let target = site.target.path().to_str().unwrap();
    let save_and_count = || {
        agent.cli_ok(&["operator", "backup", "run"]);
        files_below(&site.target.path().join("cluster/snapshots")).len()
    };
    agent.cli_ok(&["operator", "backup", "enable", "-cron", RARELY, target]);
    save_and_count();

    let said = refused(agent, &["operator", "backup", "enable", "-cron", RARELY, "-keep-last", "1", target]);
    assert!(said.contains("would delete 1 of 1 backups"), "{said}");
    assert_eq!(save_and_count(), 2);
    agent.cli_ok(&["operator", "backup", "enable", "-cron", RARELY, "-keep-last", "1", "-confirm-retention", target]);
    assert_eq!(save_and_count(), 1);
}

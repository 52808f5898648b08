//! Damaged repositories, snapshots of others, volumes that become empty, and wrong clocks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pannier_kit::preload::Preload;

use super::faults::files_below;
use super::{PASSWORD, Site, data, refused, status};

const BACKUP: &[&str] = &["volume", "backup", "db"];

impl Site {
    /// Creates the volume `db`, and returns its directory.
    fn create_volume(&self, attributes: &str) -> PathBuf {
        let file = self.agent.dir.path().join("volume.hcl");
        fs::write(&file, format!("name = \"db\"\nbackup {{\n{}\n}}", super::block(self.target.path(), attributes))).expect("a file");
        self.agent.cli_ok(&["volume", "create", &file.to_string_lossy()]);
        data(&self.agent, "db")
    }

    /// Restores the default backup into a new volume, and reads its `file`.
    fn restored(&self, volume: &str) -> String {
        self.restored_with(&[], volume)
    }

    fn restored_with(&self, flags: &[&str], volume: &str) -> String {
        self.agent.cli_ok(&[&["volume", "restore"], flags, &["-into", volume, "db"]].concat());
        self.agent.wait("the restored copy", || data(&self.agent, volume).join("file").exists());
        fs::read_to_string(data(&self.agent, volume).join("file")).expect("the file")
    }

    fn snapshot_files(&self) -> Vec<PathBuf> {
        files_below(&self.repository().join("snapshots"))
    }
}

/// Damages each file of the first of two backups in turn. The second one shares its data.
fn survives(damage: fn(&Path), needs_verification: bool) {
    let Some(site) = Site::start() else { return };
    let (agent, repository) = (&site.agent, site.repository());
    let directory = site.create_volume("keep_last = 10");
    fs::write(directory.join("file"), "content").expect("a file");
    agent.cli_ok(BACKUP);
    let mut files = files_below(&repository);
    let packs = files_below(&repository.join("data"));
    let data_pack = packs.iter().min_by_key(|pack| pack.metadata().expect("a pack").len());
    let first = status(agent)["Backups"][0]["ID"].as_str().expect("an id")[..8].to_owned();
    fs::write(directory.join("other"), "more").expect("a file");
    agent.cli_ok(BACKUP);
    let second = status(agent)["Backups"][1]["ID"].as_str().expect("an id").to_owned();
    files.push(repository.join("locks").join("0".repeat(64)));
    let intact = site.target.path().join("intact");
    fs::rename(&repository, &intact).expect("a rename");

    for (number, file) in files.iter().enumerate() {
        eprintln!("{}", file.display());
        let is_in = |name| file.starts_with(repository.join(name));
        assert!(Command::new("cp").arg("-a").args([&intact, &repository]).status().expect("cp runs").success());
        if is_in("locks") {
            fs::write(file, [1; 100]).expect("a lock");
        }
        damage(file);
        if is_in("snapshots") && file.exists() {
            // Under another name, the cluster knows nothing about the repository, and only the damage can stop the restore.
            let other = repository.with_file_name(format!("other-{number}"));
            std::os::unix::fs::symlink(&repository, &other).expect("a link");
            let target = site.target.path().to_str().expect("a path");
            let said = refused(agent, &["volume", "restore", "-from", target, &format!("other-{number}")]);
            assert!(said.contains("may be the one that is damaged"), "{said}");
        }
        if Some(file) != data_pack {
            // The repository lacks the backups that the earlier rounds have added.
            assert_eq!(site.restored_with(&["-backup", &second], &format!("copy-{number}")), "content");
        }
        let is_harmless = is_in("locks") || is_in("spare-key") || (is_in("snapshots") && !file.exists());
        if needs_verification && !is_harmless {
            refused(agent, &["volume", "backup", "-verify", "db"]);
        } else {
            agent.cli_ok(BACKUP);
        }
        let shown = status(agent);
        assert_eq!(shown["Damaged"], !is_harmless, "{shown}");
        assert!(shown["LastRun"]["Backup"].is_object(), "{shown}");
        if is_in("snapshots") && file.exists() {
            assert!(packs.iter().all(|pack| pack.exists()), "the damaged snapshot may need them");
            fs::remove_file(file).expect("the damaged snapshot");
        } else if is_in("data") && Some(file) != data_pack {
            assert!(shown["Error"].to_string().contains(&format!("`restic forget {first}`")), "{shown}");
            site.restic(PASSWORD, &["forget", &first]);
        }
        site.restic(PASSWORD, &["check", "--read-data"]);
        agent.cli_ok(BACKUP);
        assert_eq!(status(agent)["Damaged"], false);
        fs::rename(&repository, site.target.path().join(number.to_string())).expect("a rename");
    }
}

#[test]
fn any_file_may_be_lost() {
    survives(|file| fs::remove_file(file).unwrap(), false);
}

#[test]
fn any_file_may_be_empty() {
    survives(|file| fs::write(file, "").unwrap(), false);
}

#[test]
fn any_file_may_change() {
    let flip = |file: &Path| {
        let mut bytes = fs::read(file).unwrap();
        bytes[20] ^= 1;
        fs::write(file, bytes).unwrap();
    };
    survives(flip, true);
}

#[test]
fn a_restore_takes_an_earlier_backup_only_by_its_id() {
    let Some(site) = Site::start() else { return };
    let (agent, file) = (&site.agent, site.create_volume("").join("file"));
    for content in ["earlier", "newest"] {
        fs::write(&file, content).unwrap();
        agent.cli_ok(BACKUP);
    }
    let [earlier, newest] = [0, 1].map(|index| status(agent)["Backups"][index]["ID"].as_str().unwrap().to_owned());
    fs::remove_file(site.repository().join("snapshots").join(newest)).unwrap();
    let target = site.target.path().to_str().unwrap();
    for flags in [&["-yes"][..], &["-into", "copy"], &["-from", target, "-into", "other"]] {
        let said = refused(agent, &[&["volume", "restore"], flags, &["db"]].concat());
        assert!(said.contains("is missing or damaged") && said.contains(&format!("-backup {}", &earlier[..8])), "{said}");
    }
    assert_eq!(fs::read_to_string(data(agent, "db").join("file")).unwrap(), "newest");
    agent.cli_ok(&["volume", "restore", "-yes", "-backup", &earlier[..8], "db"]);
    agent.wait("the earlier data", || fs::read_to_string(data(agent, "db").join("file")).is_ok_and(|content| content == "earlier"));
}

#[test]
fn a_snapshot_of_restic_is_neither_pruned_nor_the_default() {
    let Some(site) = Site::start() else { return };
    let file = site.create_volume("keep_last = 1").join("file");
    fs::write(&file, "ours").unwrap();
    site.agent.cli_ok(BACKUP);
    fs::write(&file, "theirs").unwrap();
    site.restic(PASSWORD, &["backup", file.parent().unwrap().to_str().unwrap()]);
    assert_eq!(site.restored("copy"), "ours");
    fs::write(&file, "ours again").unwrap();
    site.agent.cli_ok(BACKUP);
    assert_eq!(site.snapshot_files().len(), 2);
    site.restic(PASSWORD, &["check", "--read-data"]);
}

#[test]
fn a_volume_that_has_become_empty_is_saved_only_by_force() {
    let Some(site) = Site::start() else { return };
    let (agent, directory) = (&site.agent, site.create_volume("keep_last = 1\nconsistency = \"live\""));
    fs::write(directory.join("file"), "content").unwrap();
    agent.cli_ok(BACKUP);
    fs::write(directory.join("file"), "").unwrap();
    assert!(refused(agent, BACKUP).contains("-force"));
    fs::remove_file(directory.join("file")).unwrap();
    fs::create_dir(directory.join("lost+found")).unwrap();
    refused(agent, BACKUP);
    assert!(agent.cli_ok(&["status"]).contains("the volume is empty"));
    assert_eq!(site.restored("copy"), "content");
    agent.cli_ok(&["volume", "backup", "-force", "db"]);
    assert!(agent.cli_ok(BACKUP).contains("0 files"));
}

#[test]
fn backups_go_on_after_the_clock_was_ahead() {
    let Some(mut site) = Site::start() else { return };
    let preload = Preload::new(site.target.path());
    site.agent.interrupt();
    site.agent.env = preload.env("agent");
    site.agent.launch();
    let (agent, file) = (&site.agent, site.create_volume("cron = \"@yearly\"\nkeep_last = 1").join("file"));
    agent.wait("the schedule", || status(agent)["NextTime"] != 0);
    for (count, years, content) in [(1, 2, "earlier"), (2, 0, "later")] {
        fs::write(&file, content).unwrap();
        preload.set_clock("agent", years * 365 * 24 * 3600);
        // A write spares the test the wait for the controller's timer.
        agent.cli_ok(&["var", "put", content, "a=b"]);
        agent.wait("a scheduled backup", || status(agent)["Backups"].as_array().unwrap().len() == count);
        assert_eq!(agent.cli_ok(&["volume", "backups"]).contains("in the future"), years > 0);
    }
    assert_eq!(site.restored("copy"), "later");
}

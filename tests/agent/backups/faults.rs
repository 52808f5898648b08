//! Bad targets, and processes that die during a backup or a restore.

use std::fs;
use std::path::Path;

use pannier_kit::disk::SmallDisk;
use pannier_kit::{TestAgent, free_port, is_alive, signal};

use super::{PASSWORD, Site, data, job, refused, status};

const BACKUP: &[&str] = &["volume", "backup", "db"];

/// The large file changes all the time, so the last pass has to read it.
const TOUCHER: &str = "cd /data; test -e large || head -c 20000000 /dev/urandom > large; touch ready; while :; do touch large; done";

pub(super) fn files_below(directory: &Path) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory").flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

#[test]
fn a_bad_target_fails_the_backup_and_is_shown() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let disk = SmallDisk::at(site.target.path().to_owned());
    let set_password = |password: &str| {
        agent.cli_ok(&["var", "put", "-force", "backup", &format!("password={password}"), "access_key_id=a", "secret_access_key=b"]);
    };
    let assert_fails = |arguments: &[&str], reason: &str| {
        let said = refused(agent, arguments);
        assert!(said.contains(reason) && !said.contains(PASSWORD), "{said}");
    };
    let script = "echo row > /data/rows; exec sleep 1000";
    set_password(PASSWORD);
    agent.run_job(&job(&format!("target = {:?}", agent.dir.path()), script));
    agent.wait_count("shop", "running", 1);
    agent.wait("the data", || data(agent, "db").join("rows").exists());
    assert_fails(BACKUP, "backup_dirs");
    let shown = agent.cli_ok(&["status"]);
    assert!(shown.contains("have a problem") && shown.contains("  pannier volume backup "), "{shown}");
    assert_eq!(shown.matches("the last backup has failed").count(), 1, "{shown}");
    for address in ["/ui/", "/ui/volumes"] {
        let (_, page) = agent.try_request("GET", address, "").unwrap();
        assert!(page.contains("the last backup has failed") && !page.contains("No problems"), "{page}");
    }

    agent.run_job(&job(&format!("target = \"http://127.0.0.1:{}/bucket\"", free_port()), script));
    assert_fails(BACKUP, "cannot be reached");

    let changed = job("target = \"s3://bucket\"\nvariable = \"absent\"", script).replace("source = \"db\"", "source = \"other\"");
    let file = agent.dir.path().join("changed.hcl");
    fs::write(&file, changed).unwrap();
    let plan = agent.cli(&["job", "plan", file.to_str().unwrap()]);
    let said = String::from_utf8_lossy(&[plan.stdout, plan.stderr].concat()).into_owned();
    assert!(said.contains("creates the empty volume other; db is no longer used") && said.contains("backups fail until"), "{said}");

    site.run("", script);
    agent.cli_ok(BACKUP);
    assert_eq!(status(agent)["Error"], "");
    set_password("another");
    assert_fails(BACKUP, "password");
    assert_fails(&["volume", "restore", "-into", "copy", "db"], "No task can use");
    let copy = agent.get("/v1/volume/host/copy");
    assert!(copy["State"] == "unavailable" && copy["Problem"].as_str().unwrap().contains("restore has failed"), "{copy}");
    set_password(PASSWORD);
    agent.cli_ok(&["volume", "restore", "-into", "copy", "db"]);

    let filler = disk.fill();
    assert_fails(BACKUP, "is full");
    fs::remove_file(filler).unwrap();
    agent.cli_ok(BACKUP);

    let aside = site.target.path().join("aside");
    fs::rename(site.repository(), &aside).unwrap();
    assert_fails(BACKUP, "is missing");
    fs::rename(&aside, site.repository()).unwrap();

    for pack in files_below(&site.repository().join("data")) {
        let mut bytes = fs::read(&pack).unwrap();
        bytes[20] ^= 1;
        fs::write(&pack, bytes).unwrap();
    }
    assert_fails(&["volume", "restore", "-yes", "db"], "is unchanged");
    assert_fails(&["volume", "backup", "-verify", "db"], "damaged");
    assert_eq!(status(agent)["Damaged"], true);
    assert_eq!(fs::read_to_string(data(agent, "db").join("rows")).unwrap(), "row\n");
}

fn is_frozen(agent: &TestAgent) -> bool {
    let tasks = agent.cgroups().into_iter().flat_map(|group| fs::read_dir(group.join("allocs")).into_iter().flatten().flatten());
    let read = |task: &fs::DirEntry, file: &str| fs::read_to_string(task.path().join(file)).unwrap_or_default();
    tasks.into_iter().any(|task| read(&task, "cgroup.freeze").trim() == "1" || read(&task, "freezer.state").starts_with("FR"))
}

fn worker(agent: &TestAgent) -> Option<u32> {
    let threads = fs::read_dir(format!("/proc/{}/task", agent.pid())).ok()?.flatten();
    let children: String = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
    let is_worker = |pid: &u32| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line == b"pannier\0backup-worker\0");
    children.split_whitespace().filter_map(|pid| pid.parse().ok()).find(is_worker)
}

fn wait_until_idle(agent: &TestAgent) {
    agent.wait("the end of the run", || status(agent)["Run"].is_null());
}

/// Starts backups until one's worker could be stopped by a signal while the task is frozen. Returns the worker.
fn catch_frozen(agent: &TestAgent) -> u32 {
    use nix::sys::signal::{Signal, kill};
    let mut caught = None;
    agent.wait("a frozen task", || {
        wait_until_idle(agent);
        agent.cli_ok(&["volume", "backup", "-detach", "db"]);
        agent.wait("a worker", || worker(agent).is_some() || status(agent)["Run"].is_null());
        let Some(pid) = worker(agent) else { return false };
        while is_alive(pid) && !is_frozen(agent) {}
        let process = nix::unistd::Pid::from_raw(pid.cast_signed());
        let _ = kill(process, Signal::SIGSTOP);
        let is_stopped = || fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") T "));
        while is_alive(pid) && !is_stopped() {}
        caught = is_frozen(agent).then_some(pid);
        if caught.is_none() {
            let _ = kill(process, Signal::SIGCONT);
        }
        caught.is_some()
    });
    caught.expect("a worker")
}

#[test]
fn a_frozen_task_is_thawed_whoever_dies() {
    let Some(mut site) = Site::start() else { return };
    site.run("verify_interval = \"0s\"", TOUCHER);
    let agent = &mut site.agent;
    agent.wait("the data", || data(agent, "db").join("ready").exists());
    let task = agent.main_pids();

    signal(catch_frozen(agent), "KILL");
    wait_until_idle(agent);
    assert!(!is_frozen(agent) && status(agent)["Error"].as_str().unwrap().contains("SIGKILL"));

    let pid = catch_frozen(agent);
    agent.cli_ok(&["volume", "backup", "-cancel", "db"]);
    agent.wait("the agent to thaw the task", || !is_frozen(agent));
    signal(pid, "CONT");
    agent.wait("the worker to end", || !is_alive(pid));

    // The kernel may hang up a stopped process whose parent dies, so the agent is stopped first and the worker goes on.
    let pid = catch_frozen(agent);
    signal(agent.pid(), "STOP");
    signal(pid, "CONT");
    agent.kill_agent();
    agent.wait("the worker to thaw the task and end", || !is_frozen(agent) && !is_alive(pid));
    agent.launch();
    wait_until_idle(agent);
    assert_eq!(status(agent)["Error"], "", "the backup starts again");

    let pid = catch_frozen(agent);
    signal(agent.pid(), "STOP");
    signal(pid, "KILL");
    agent.kill_agent();
    assert!(is_frozen(agent));
    // The repeated backup fails before it freezes, so only the agent's start can thaw.
    let aside = site.target.path().join("aside");
    fs::rename(site.target.path().join("volumes"), &aside).unwrap();
    agent.launch();
    wait_until_idle(agent);
    assert!(!is_frozen(agent));
    fs::rename(&aside, site.target.path().join("volumes")).unwrap();

    site.run("max_pause = \"1ms\"", TOUCHER);
    let agent = &mut site.agent;
    assert!(refused(agent, BACKUP).contains("max_pause"));
    assert_eq!((is_frozen(agent), agent.main_pids()), (false, task));

    fs::write(data(agent, "db").join("later"), "").unwrap();
    agent.cli_ok(&["volume", "restore", "-yes", "-detach", "db"]);
    agent.wait("a worker", || worker(agent).is_some() || status(agent)["Run"].is_null());
    agent.kill_agent();
    agent.launch();
    wait_until_idle(agent);
    assert_eq!(status(agent)["LastRun"]["Error"], "");
    agent.wait("the new copy", || !data(agent, "db").join("later").exists());
    assert_eq!(fs::metadata(data(agent, "db").join("large")).unwrap().len(), 20_000_000);
}

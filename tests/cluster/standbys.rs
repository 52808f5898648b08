//! Volumes with a standby, under a writer that records each write after its sync. The record is on no machine's disk.

mod damage;
mod export;
mod keeper;
mod projects;
mod recovery;
mod switches;
mod two_machines;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use pannier_kit::cluster::Cluster;
use pannier_kit::wait::{comes_true_within, observe};
use serde_json::{Value, json};
use tempfile::TempDir;

use pannier_model::standby::{IMAGES, LEASE, RECEIVED};
use pannier_util::clock::Timestamp;
use pannier_util::random::split_mix;

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

/// Each write is the node and the time. It goes to two volumes, the journal first.
const WRITER: &str = r#"trap 'is_stopped=1' TERM INT
while [ -z "$is_stopped" ]; do
  row="$NODE $(date +%s%N)"
  echo "$row" >> journal/rows && sync journal/rows && echo "$row" >> data/rows && sync data/rows && echo "$row" >> "$RECORD"
  sleep 0.05
done"#;

/// Lets containers mount the directory of their record.
const ALLOW_BINDS: &str = "plugin \"docker\" {\n config {\n volumes { enabled = true }\n }\n}\n";

struct Site {
    cluster: Cluster,
    directory: TempDir,
}

impl Site {
    /// Machines whose names begin with `s` are servers. With `clients`, only those run tasks.
    fn new(test: &str, servers: &[&str], clients: &[&str]) -> Option<Self> {
        if let Err(problem) = pannier_node::check_btrfs() {
            pannier::util::skipped::skipped(format!("standby copies: this machine cannot have them, because {problem}"));
            return None;
        }
        let (mut cluster, directory) = (Cluster::new(test, &[servers, clients].concat())?, tempfile::tempdir().expect("a directory"));
        let roles = if clients.is_empty() { ["server { enabled = true }", "enabled = true"] } else { ["", ""] };
        cluster.configure(&format!("{}\nclient {{\n{}\nbackup_dirs = [{:?}]\n}}\n{ALLOW_BINDS}", roles[0], roles[1], directory.path()));
        if clients.is_empty() {
            cluster.form();
            cluster.wait("the nodes to be ready", |cluster| servers.iter().all(|name| cluster.node_status(name) == "ready"));
        } else {
            cluster.bootstrap(servers[0]);
            cluster.join_clients(clients);
        }
        Some(Self { cluster, directory })
    }

    fn record(&self) -> PathBuf {
        self.directory.path().join("record")
    }

    /// `data` are further attributes of the first volume.
    fn submit(&self, node: &str, data: &Value) {
        let volume = |name: &str| json!({"Type": "host", "Source": name, "Create": true});
        let mut volumes = json!({"data": volume("data"), "journal": volume("journal")});
        data.as_object().into_iter().flatten().for_each(|(name, value)| volumes["data"][name] = value.clone());
        let mounts = ["data", "journal"].map(|name| json!({"Volume": name, "Destination": self.directory.path().join(name)}));
        ["data", "journal"].iter().for_each(|name| fs::create_dir_all(self.directory.path().join(name)).expect("a mount point"));
        let script = format!("cd {}; {WRITER}", self.directory.path().display());
        let task = json!({
            "Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", script]}, "VolumeMounts": mounts,
            "Env": {"NODE": "${node.unique.name}", "RECORD": self.record()}, "Resources": {"CPU": 20, "MemoryMB": 64},
            "KillTimeout": 20_000_000_000_u64,
        });
        let affinity = json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node, "Weight": 100});
        let group = json!({"Name": "g", "Tasks": [task], "Volumes": volumes, "Affinities": [affinity], "Update": {"MinHealthyTime": 1}});
        let job = json!({"Job": {"ID": "db", "Datacenters": ["*"], "TaskGroups": [group]}});
        let (status, text) = self.cluster.agent(&self.cluster.leader()).request("PUT", "/v1/jobs", Some(&job));
        assert_eq!(status, 200, "{text}");
    }

    fn volume(&self, name: &str) -> Value {
        self.cluster.get(&format!("/v1/volume/host/{name}"))
    }

    fn primary(&self) -> String {
        self.volume("data")["NodeName"].as_str().expect("a name").to_owned()
    }

    /// Waits until both volumes have a complete copy, and returns its node.
    fn wait_for_standby(&self) -> String {
        let copy = |name| self.volume(name)["Standby"]["Copies"][0].clone();
        self.wait("a standby copy", || ["data", "journal"].iter().all(|name| copy(name)["AgeSeconds"].is_number()));
        copy("data")["NodeName"].as_str().expect("a name").to_owned()
    }

    /// Waits until the standby can take over, with a copy that is younger than this.
    fn wait_for_fresh_copy(&self, seconds: f64) {
        self.wait("a fresh copy", || {
            let copy = self.volume("data")["Standby"]["Copies"][0].clone();
            copy["Readiness"] == "ready" && copy["AgeSeconds"].as_f64().is_some_and(|age| age < seconds)
        });
    }

    fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        assert!(comes_true_within(Duration::from_secs(180), condition), "waited in vain for {what}: {}", self.cluster.get("/v1/volumes"));
    }

    fn acknowledged(&self) -> Vec<String> {
        fs::read_to_string(self.record()).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn wait_for_writes(&self, node: &str) {
        let count = || self.acknowledged().iter().filter(|row| row.starts_with(node)).count();
        let before = count();
        self.wait(&format!("writes on {node}"), || count() > before + 3);
    }

    fn stored(&self, name: &str) -> String {
        let node = self.primary();
        self.cluster.agent(&node).shell(&format!("cat {}/rows", self.volume(name)["HostPath"].as_str().expect("a path")))
    }

    fn lost(&self) -> Vec<String> {
        let (mut rows, stored) = (self.acknowledged(), self.stored("data"));
        rows.retain(|row| !stored.contains(row));
        rows
    }

    /// All lost writes are from the node `old`, and within the times that the last failover names.
    fn assert_loss_is_stated(&self, old: &str) {
        let failover = self.volume("data")["Standby"]["LastFailover"].clone();
        let stated = |field: &str| failover[field].as_str().and_then(Timestamp::from_rfc3339).expect("a time");
        let times = stated("LostFrom") - Duration::from_secs(1)..=stated("LostUntil");
        let lost = self.lost();
        // The first one may have begun before the snapshot.
        assert!(lost.iter().skip(1).all(|row| row.starts_with(old) && times.contains(&time_of(row))), "{failover}: {lost:?}");
    }

    /// The nodes in the order in which they have written.
    fn writers(&self) -> Vec<String> {
        let mut nodes: Vec<String> = self.acknowledged().iter().map(|row| row[..2].to_owned()).collect();
        nodes.dedup();
        nodes
    }
}

fn time_of(row: &str) -> Timestamp {
    Timestamp(row[3..].parse().expect("a time"))
}

#[test]
fn a_standby_takes_over_when_the_leader_with_the_volume_loses_power_and_the_loss_is_named_and_kept() {
    let Some(mut site) = Site::new("standby", &SERVERS, &[]) else { return };
    let old = site.cluster.leader();
    site.submit(&old, &json!({"Standby": {"Interval": 2_000_000_000}}));
    site.wait_for_writes(&old);
    let new = site.wait_for_standby();
    let old_path = site.volume("data")["HostPath"].as_str().expect("a path").to_owned();
    site.wait_for_writes(&old);
    site.cluster.cut_power(&old);
    site.wait_for_writes(&new);

    let lost = site.lost();
    site.assert_loss_is_stated(&old);
    let (data, journal) = (site.stored("data"), site.stored("journal"));
    assert!(data.starts_with(&old) && data.lines().all(|row| journal.contains(row)), "the volumes do not fit together");
    let status = site.cluster.cli(&new, &["status"]);
    assert!(status.contains("Volume data has failed over") && status.contains(&old_path), "{status}");
    assert!(![&old, &new].contains(&&site.wait_for_standby()));

    site.cluster.start(&old);
    site.cluster.wait("the node", |cluster| cluster.node_status(&old) == "ready");
    let kept = site.cluster.agent(&old).shell(&format!("cat {old_path}/rows"));
    assert!(lost.iter().all(|row| kept.contains(row)));
    site.wait_for_writes(&new);
    assert_eq!(site.writers(), [old, new]);
}

/// Runs `btrfs`. After a snapshot, it adds a line to the file `taken`, and waits until the file `allowed` has as many. The file `keeper`
/// gets the process ID of its caller.
const PAUSING_BTRFS: &str = r#"PATH=${PATH#/run/bin:}:/usr/sbin:/sbin
btrfs "$@" || exit
[ "$1 $2" = "subvolume snapshot" ] || exit 0
echo $PPID > keeper
echo >> taken
for _ in $(seq 1200); do [ $(wc -l < allowed) -lt $(wc -l < taken) ] || break; sleep 0.05; done"#;

impl Site {
    fn pause_snapshots(&self, node: &str) {
        let directory = self.directory.path().display();
        self.allow_snapshots(0);
        fs::write(format!("{directory}/btrfs"), format!("#!/bin/sh\ncd {directory}\n{PAUSING_BTRFS}\n")).expect("the file is written");
        self.cluster
            .agent(node)
            .shell(&format!("mkdir -p /run/bin; install {directory}/btrfs /run/bin/new; mv /run/bin/new /run/bin/btrfs"));
    }

    fn allow_snapshots(&self, count: usize) {
        fs::write(self.directory.path().join("allowed"), "\n".repeat(count)).expect("the file is written");
    }

    fn snapshots_taken(&self) -> usize {
        fs::read_to_string(self.directory.path().join("taken")).map_or(0, |lines| lines.len())
    }
}

#[test]
fn a_task_goes_on_if_its_keeper_is_killed_between_the_snapshots_of_its_volumes() {
    let Some(mut site) = Site::new("thaw", &["s1"], &["c1", "c2"]) else { return };
    // With a manual failover, the task needs no keeper for its lease.
    site.submit("c1", &json!({"Standby": {"Interval": 1_000_000_000, "Failover": "manual"}}));
    site.wait_for_standby();
    site.wait_for_writes("c1");
    site.pause_snapshots("c1");
    site.wait("the first snapshot", || site.snapshots_taken() == 1);
    // The agent would start another keeper.
    site.cluster.kill("c1");
    site.cluster.agent("c1").shell(&format!("kill -KILL $(cat {}/keeper)", site.directory.path().display()));
    site.wait_for_writes("c1");
}

#[test]
fn a_task_that_starts_between_the_snapshots_of_its_volumes_does_not_tear_the_copy() {
    let Some(site) = Site::new("torn", &["s1"], &["c1", "c2"]) else { return };
    let standby = json!({"Standby": {"Interval": 1_000_000_000}});
    site.submit("c1", &standby);
    site.wait_for_standby();
    site.wait_for_writes("c1");
    site.cluster.cli("s1", &["job", "stop", "db"]);
    site.wait("the end of the task", || site.cluster.agent("c1").task_pids().is_empty());
    let copied_rows = |name: &str| {
        let (copy, id) = (site.cluster.agent("c2"), site.volume(name)["ID"].as_str().expect("an id").to_owned());
        let rows = format!("find {} -path '*/{id}/{RECEIVED}/*/rows' -exec cat {{}} + 2>/dev/null | wc -l", copy.data_dir().display());
        copy.shell(&rows).trim().parse::<usize>().expect("a number")
    };
    let before = ["data", "journal"].map(|name| site.stored(name).lines().count());
    site.wait("the last rows", || ["data", "journal"].map(copied_rows) == before);

    site.pause_snapshots("c1");
    site.cluster.agent("c1").shell(&format!("touch {}/change", site.volume("data")["HostPath"].as_str().expect("a path")));
    site.wait("the first snapshot", || site.snapshots_taken() == 1);
    site.submit("c1", &standby);
    site.wait_for_writes("c1");
    site.allow_snapshots(2);
    site.wait("the next pull", || site.snapshots_taken() == 3);
    assert_eq!(["data", "journal"].map(copied_rows), before);

    site.allow_snapshots(1000);
    site.wait("a newer copy", || copied_rows("data") > before[0] && copied_rows("journal") > before[1]);
}

#[test]
fn an_existing_volume_gets_a_standby_and_switches_without_loss_on_request_at_a_reboot_and_for_maintenance() {
    let Some(mut site) = Site::new("switch", &SERVERS, &[]) else { return };
    site.submit("s1", &json!({}));
    site.wait_for_writes("s1");
    assert!(site.cluster.cli_refused("s1", &["volume", "failover", "data"]).contains("has no standby"));
    site.cluster.cli("s1", &["var", "put", "backup", "password=correct-horse"]);
    site.submit("s1", &json!({"Standby": {}, "Backup": {"Target": site.directory.path().join("backups")}}));
    let mut expected = vec!["s1".to_owned()];
    for way in ["request", "reboot", "maintenance"] {
        let (new, old) = (site.wait_for_standby(), site.primary());
        site.wait_for_writes(&old);
        match way {
            "request" => assert!(site.cluster.cli(&old, &["volume", "failover", "journal"]).contains("nothing was lost")),
            "reboot" => site.cluster.reboot(&old),
            _ => {
                site.cluster.wait("the rebooted server", |cluster| cluster.get("/v1/operator/autopilot/health")["Healthy"] == true);
                let output = site.cluster.cli(&new, &["node", "maintenance", &old]);
                assert!(output.contains("nothing was lost"), "{output}");
            }
        }
        site.wait_for_writes(&new);
        assert_eq!(site.lost(), [""; 0], "{way}");
        expected.push(new);
    }
    assert_eq!(site.writers(), expected);

    let node = site.primary();
    site.cluster.cli(&node, &["volume", "backup", "data"]);
    let backup = site.cluster.get("/v1/volume/host/data/backups");
    assert!(backup["Backups"][0].is_object() && !site.cluster.cli(&node, &["status"]).contains("failed over"), "{backup}");
    site.submit("s1", &json!({}));
    site.wait("the end of the standby", || site.volume("data")["Standby"].is_null() && site.volume("journal")["Standby"].is_null());
    // `find` fails if a directory is removed during its search. Its message then counts as a copy, so that it searches again.
    let has_copy = |name: &&str| {
        let agent = site.cluster.agent(name);
        !agent.shell(&format!("find {} -name standby 2>&1 || true", agent.data_dir().display())).is_empty()
    };
    site.wait("the removal of its copies", || !SERVERS.iter().any(has_copy));
    let is_plain = |name: &str| site.volume(name)["HostPath"].as_str().is_some_and(|path| path.split('/').all(|part| part != IMAGES));
    site.wait("plain directories", || is_plain("data") && is_plain("journal"));
    site.wait_for_writes(&node);
    assert_eq!(site.lost(), [""; 0]);
}

#[test]
fn a_restore_needs_no_conversion_on_any_node_and_works_despite_a_damaged_image() {
    let Some(site) = Site::new("restore", &["s1"], &["c1", "c2"]) else { return };
    site.cluster.cli("s1", &["var", "put", "backup", "password=correct-horse"]);
    site.submit("c1", &json!({"Standby": {"Copies": 0}, "Backup": {"Target": site.directory.path().join("backups")}}));
    site.wait_for_writes("c1");
    let saved = site.stored("data");
    site.cluster.cli("s1", &["volume", "backup", "data"]);
    let path = || site.volume("data")["HostPath"].as_str().expect("a path").to_owned();
    let restore = |node: &str| {
        let before = path();
        site.cluster.cli("s1", &["volume", "restore", "-yes", "-node", node, "data"]);
        site.wait("the restored copy", || path() != before);
        assert!(site.primary() == node && site.stored("data").starts_with(&saved));
        PathBuf::from(path())
    };
    let is_in_image = |path: &PathBuf| path.iter().any(|name| name == IMAGES);

    let first = restore("c1");
    site.wait_for_writes("c1");
    site.cluster.cli("s1", &["job", "stop", "db"]);
    assert!(is_in_image(&first) && is_in_image(&restore("c2")));
    assert_eq!(site.cluster.get("/v1/volume/host/data/moves"), json!([]));

    let image = first.parent().expect("a mount point").display();
    site.cluster.agent("c1").shell(&format!("rm {image}.btrfs; echo damaged > {image}.btrfs; umount --lazy {image}"));
    assert!(!is_in_image(&restore("c1")));
}

#[test]
fn a_writer_outlasts_its_servers_and_its_agent_but_never_runs_beside_its_successor() {
    let Some(mut site) = Site::new("fence", &["s1"], &["c1", "c2"]) else { return };
    site.submit("c1", &json!({"Standby": {"Interval": 2_000_000_000}}));
    site.wait_for_writes("c1");
    site.wait_for_standby();

    site.cluster.kill("s1");
    for node in ["c1", "c2"] {
        site.cluster.kill(node);
        site.cluster.start(node);
    }
    observe(LEASE + Duration::from_secs(5));
    site.wait_for_writes("c1");
    site.cluster.start("s1");
    site.cluster.wait("the nodes", |cluster| ["c1", "c2"].iter().all(|name| cluster.node_status(name) == "ready"));
    site.wait_for_fresh_copy(10.0);
    assert!(!site.cluster.get("/v1/job/db/allocations").to_string().contains("suspended"));

    site.cluster.kill("c1");
    observe(LEASE + Duration::from_secs(5));
    site.wait_for_writes("c1");
    site.wait_for_fresh_copy(10.0);

    // The keeper gets no lease, and the shim has to stop the task without the agent.
    site.cluster.cut_off("c1");
    site.wait_for_writes("c2");
    assert!(!site.cluster.agent("c1").task_pids().is_empty());
    site.assert_loss_is_stated("c1");
    site.cluster.heal("c1");
    site.cluster.start("c1");
    site.cluster.wait("the end of the old task", |cluster| cluster.agent("c1").task_pids().is_empty());
    site.wait_for_writes("c2");
    assert_eq!(site.writers(), ["c1", "c2"]);
}

#[test]
fn an_image_grows_with_its_data_and_a_full_disk_loses_no_confirmed_write() {
    let Some(site) = Site::new("image", &["s1"], &["c1"]) else { return };
    let (machine, filler) = (site.cluster.agent("c1"), site.cluster.agent("c1").dir().join("filler"));
    // This leaves 1.5 GB, of which the two images get 256 MB each at first.
    let fill = |left: u64| {
        machine.shell(&format!(
            "rm -f {0}; fallocate -l $(($(df -B1 --output=avail {1} | tail -1) - {left})) {0}",
            filler.display(),
            machine.dir().display()
        ))
    };
    fill(1500 << 20);
    site.submit("c1", &json!({"Standby": {"Copies": 0}}));
    site.wait_for_writes("c1");
    let path = site.volume("data")["HostPath"].as_str().expect("a path").to_owned();
    let write =
        |name: &str| machine.command("dd").args(["if=/dev/zero", &format!("of={path}/{name}"), "bs=1M", "count=40", "conv=fsync"]).output();
    let is_written = |name: &str| write(name).expect("dd runs").status.success();
    for number in 0..10 {
        site.wait("room for a file", || is_written(&format!("file{number}")));
    }

    let confirmed = (10..60).take_while(|number| is_written(&format!("file{number}"))).count() + 10;
    assert!(confirmed < 60, "the disk has no limit");
    fill(4000 << 20);
    site.wait("room after the disk has got some", || is_written("last"));
    let sizes = machine.shell(&format!("cd {path}; for number in $(seq 0 {}); do cat file$number; done | wc -c", confirmed - 1));
    assert_eq!(sizes.trim(), (confirmed * (40 << 20)).to_string());
    site.wait_for_writes("c1");
    assert_eq!(site.lost(), [""; 0]);
}

#[test]
fn a_task_with_stop_on_client_after_does_not_run_twice_when_its_agent_is_dead() {
    let Some(mut cluster) = Cluster::new("exclusive", &["s1", "c1", "c2"]) else { return };
    cluster.configure("server {\n min_heartbeat_ttl = \"4s\"\n heartbeat_grace = \"4s\"\n}");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let directory = tempfile::tempdir().expect("a directory");
    let mut site = Site { cluster, directory };
    let script = format!("while :; do echo ${{node.unique.name}} >> {}; sleep 0.1; done", site.record().display());
    let task = json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", script]}});
    let group = json!({"Name": "g", "Tasks": [task], "Disconnect": {"StopOnClientAfter": 5_000_000_000_u64}});
    assert_eq!(site.cluster.agent("s1").request("PUT", "/v1/jobs", Some(&json!({"Job": {"ID": "one", "TaskGroups": [group]}}))).0, 200);
    site.wait_for_writes("c1");
    site.cluster.join_clients(&["c2"]);
    site.cluster.kill("c1");
    site.wait_for_writes("c2");
    site.cluster.start("c1");
    site.cluster.wait("the end of the old task", |cluster| cluster.agent("c1").task_pids().is_empty());
    site.wait_for_writes("c2");
    assert_eq!(site.writers(), ["c1", "c2"]);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Act {
    Switch,
    Reboot,
    KillAgent,
    /// It lasts longer than a lease. The machine's tasks and its keeper go on.
    PauseAgent,
    PowerCut,
    PullCable,
}

impl Act {
    const ALL: [Self; 6] = [Self::Switch, Self::Reboot, Self::KillAgent, Self::PauseAgent, Self::PowerCut, Self::PullCable];

    /// Whether the machine stays away for long enough that a standby takes over.
    fn is_outage(self) -> bool {
        matches!(self, Self::PowerCut | Self::PullCable)
    }

    fn begin(self, cluster: &mut Cluster, machine: &str) {
        match self {
            Self::Switch => _ = cluster.cli(machine, &["volume", "failover", "data"]),
            Self::Reboot => cluster.reboot(machine),
            Self::KillAgent => cluster.kill(machine),
            Self::PauseAgent => {
                cluster.signal(machine, "STOP");
                observe(LEASE + Duration::from_secs(3));
            }
            Self::PowerCut => cluster.cut_power(machine),
            Self::PullCable => cluster.cut_off(machine),
        }
    }

    fn end(self, cluster: &mut Cluster, machine: &str) {
        match self {
            Self::Switch | Self::Reboot => {}
            Self::KillAgent | Self::PowerCut => cluster.start(machine),
            Self::PauseAgent => cluster.signal(machine, "CONT"),
            Self::PullCable => cluster.heal(machine),
        }
    }
}

#[test]
fn no_sequence_of_acts_and_faults_makes_two_writers_or_loses_more_than_the_last_seconds() {
    use Act::*;
    let (seed, steps) = pannier_kit::seed_and_steps();
    let Some(mut site) = Site::new("standby-random", &SERVERS, &[]) else { return };
    let (mut random, mut round) = (seed, Vec::new());
    let mut below = |limit: usize| {
        random = split_mix(random);
        (random % limit as u64) as usize
    };
    site.submit("s1", &json!({"Standby": {}}));
    site.wait_for_writes("s1");
    // A failover takes 40 s, so a step counts twice.
    for step in 0..steps.div_ceil(2) {
        if round.is_empty() {
            round.extend(Act::ALL);
        }
        site.cluster.wait("healthy servers", |cluster| cluster.get("/v1/operator/autopilot/health")["Healthy"] == true);
        let (standby, old) = (site.wait_for_standby(), site.primary());
        site.wait_for_fresh_copy(11.0);
        let (act, machine) = (round.swap_remove(below(round.len())), [&old, &old, &standby][below(3)].clone());
        println!("seed {seed}, step {step}: {act:?} on {machine}, writer {old}, leader {}", site.cluster.leader());
        let (lost_before, writers_before, start) = (site.lost(), site.writers().len(), Timestamp::now());
        let is_failover = machine == old && act.is_outage();
        act.begin(&mut site.cluster, &machine);
        let writer = if is_failover || act == Switch || (act == Reboot && machine == old) { &standby } else { &old };
        site.wait_for_writes(writer);
        act.end(&mut site.cluster, &machine);
        site.cluster.wait("the nodes", |cluster| SERVERS.iter().all(|name| cluster.node_status(name) == "ready"));
        site.wait_for_writes(writer);

        let expected = if *writer == old { vec![old.clone()] } else { vec![old.clone(), standby.clone()] };
        assert_eq!(site.writers()[writers_before - 1..], expected);
        let is_allowed = |row: &String| is_failover && row.starts_with(&old) && time_of(row) >= start - Duration::from_secs(15);
        let lost: Vec<String> = site.lost().into_iter().filter(|row| !lost_before.contains(row) && !is_allowed(row)).collect();
        assert_eq!(lost, [""; 0]);
    }
}

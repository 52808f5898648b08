//! Moves the volume of an SQLite database that is written all the time. Every row that the task has acknowledged must survive.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use pannier_kit::cluster::Cluster;
use pannier_kit::disk::SmallDisk;
use serde_json::{Value, json};

/// The task prints each key after its commit. It does not stop while the file `gate` exists.
const JOB: &str = r#"
job "db" {
  group "g" {
    volume "v" {
      type   = "host"
      source = "db"
      create = true
    }
    task "t" {
      driver       = "exec"
      kill_timeout = "30s"
      volume_mount {
        volume      = "v"
        destination = "/data"
      }
      config {
        command = "/bin/sh"
        args = ["-c", <<EOF
trap 'is_stopped=1' TERM INT
cd /data
sqlite3 db 'pragma journal_mode = wal; create table if not exists rows (key, value)' >/dev/null
while [ -z "$is_stopped" ] || [ -e gate ]; do
  key=$(sqlite3 db 'insert into rows values (hex(randomblob(8)), randomblob(3000)) returning key') && echo "$key"
  sleep 0.02
done
EOF
        ]
      }
    }
  }
}"#;

/// A cluster whose node `c1` runs the job.
fn start(test: &str) -> Option<Cluster> {
    start_with(test, JOB)
}

fn start_with(test: &str, job: &str) -> Option<Cluster> {
    if Command::new("sqlite3").arg("-version").output().is_err() {
        pannier::util::skipped::skipped("moves of a database need sqlite3");
        return None;
    }
    let mut cluster = Cluster::new(test, &["s1", "c1", "c2"])?;
    // A node stays ready while it restarts or is suspended.
    cluster.configure("server {\n heartbeat_grace = \"120s\"\n }");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let file = cluster.agent("s1").data_dir().with_file_name("db.nomad.hcl");
    fs::write(&file, job).expect("a file");
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().expect("UTF-8")]);
    wait_for_rows(&mut cluster, "c1");
    cluster.join_clients(&["c2"]);
    Some(cluster)
}

fn children(path: PathBuf) -> Vec<PathBuf> {
    fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The keys that tasks on this node have printed.
fn acknowledged(cluster: &Cluster, node: &str) -> Vec<String> {
    let logs = children(cluster.agent(node).data_dir().join("alloc")).into_iter().map(|alloc| alloc.join("alloc/logs/t.stdout.0"));
    let text: String = logs.filter_map(|log| fs::read_to_string(log).ok()).collect();
    text.lines().filter(|key| key.len() == 16).map(str::to_owned).collect()
}

/// The directories of the volume on a node, but not the retired ones.
fn copies(cluster: &Cluster, node: &str) -> Vec<PathBuf> {
    let all = children(cluster.agent(node).data_dir().join("host_volumes/_mkdir")).into_iter().flat_map(children);
    all.filter(|path| path.is_dir() && !path.to_string_lossy().contains(".retired-")).collect()
}

fn wait_for_rows(cluster: &mut Cluster, node: &str) {
    let before = acknowledged(cluster, node).len();
    cluster.wait(&format!("new rows on {node}"), |cluster| acknowledged(cluster, node).len() > before + 2);
}

fn latest(cluster: &Cluster) -> Value {
    cluster.get("/v1/volume/host/db/moves")[0].clone()
}

fn wait_for_phase(cluster: &mut Cluster, phase: &str) {
    cluster.wait(&format!("the phase {phase}"), |cluster| {
        let row = latest(cluster);
        assert!(row["Phase"] == phase || row["Phase"] != "failed", "{row}");
        row["Phase"] == phase
    });
}

/// Checks that the only copy is on `node`, that the job writes it, and that it has every acknowledged row.
fn verify(cluster: &mut Cluster, node: &str) {
    wait_for_rows(cluster, node);
    cluster.wait("one copy", |cluster| ["c1", "c2"].iter().all(|name| copies(cluster, name).len() == usize::from(*name == node)));
    let keys = [acknowledged(cluster, "c1"), acknowledged(cluster, "c2")].concat();
    let database = copies(cluster, node)[0].join("db");
    // The task holds the database's lock now and then.
    let query = ["pragma integrity_check", "select key from rows"];
    let output = Command::new("sqlite3").args(["-cmd", ".timeout 20000"]).arg(database).args(query).output().expect("sqlite3 runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.starts_with("ok\n"), "{output:?}");
    let stored: BTreeSet<&str> = text.lines().collect();
    assert_eq!(keys.iter().find(|key| !stored.contains(key.as_str())), None, "an acknowledged row is lost");
}

/// Starts a move, and returns the file whose removal lets the task stop.
fn start_gated(cluster: &Cluster, source: &str, target: &str) -> PathBuf {
    let gate = copies(cluster, source)[0].join("gate");
    fs::write(&gate, "").expect("a file");
    cluster.cli("s1", &["volume", "move", "-detach", "db", target]);
    gate
}

#[test]
fn a_database_moves_by_command_and_by_drain_and_stays_after_a_failure() {
    let Some(mut cluster) = start("volmove") else { return };
    assert!(cluster.cli_refused("s1", &["volume", "move", "db", "c1"]).contains("there already"));
    assert!(cluster.cli_refused("s1", &["volume", "move", "-cancel", "db"]).contains("is not being moved"));

    let gate = start_gated(&cluster, "c1", "c2");
    wait_for_phase(&mut cluster, "stopping");
    assert!(cluster.cli("s1", &["volume", "move", "-cancel", "db"]).contains("was cancelled"));
    fs::remove_file(gate).expect("the gate");
    verify(&mut cluster, "c1");

    // The node takes another disk only with the files of the earlier one.
    let directory = cluster.agent("c2").data_dir().join("host_volumes");
    let counter = fs::read(directory.join("_mkdir/starts")).expect("the cancelled move has made it");
    let disk = SmallDisk::at(directory.clone());
    fs::create_dir(directory.join("_mkdir")).and_then(|()| fs::write(directory.join("_mkdir/starts"), counter)).expect("a copy");
    let filler = disk.fill();
    let refusal = cluster.cli_refused("s1", &["volume", "move", "db", "c2"]);
    assert!(refusal.contains("has no space for") && latest(&cluster)["HoldTime"] == 0, "{refusal}");
    fs::remove_file(filler).expect("the filler");
    let gate = start_gated(&cluster, "c1", "c2");
    wait_for_phase(&mut cluster, "stopping");
    disk.fill();
    fs::write(gate.with_file_name("more"), vec![1; 1 << 20]).and_then(|()| fs::remove_file(gate)).expect("the gate");
    assert!(cluster.cli_refused("s1", &["volume", "move", "-monitor", "db"]).contains("the disk is full"));
    verify(&mut cluster, "c1");
    drop(disk);

    let output = cluster.cli("s1", &["volume", "move", "db", "c2"]);
    assert!(output.contains("Moved volume \"db\" to node \"c2\""), "{output}");
    verify(&mut cluster, "c2");
    let retired = children(cluster.agent("c1").data_dir().join("host_volumes/_mkdir")).into_iter().flat_map(children);
    assert_eq!(retired.filter(|copy| copy.join("db").exists()).count(), 1);

    cluster.cli("s1", &["node", "eligibility", "-disable", "c1"]);
    assert!(cluster.cli_refused("s1", &["node", "drain", "-enable", "-move-volumes", "c2"]).contains("no node can take"));
    cluster.cli("s1", &["node", "eligibility", "-enable", "c1"]);
    assert!(cluster.cli("s1", &["node", "drain", "-enable", "-move-volumes", "c2"]).contains("is drained"));
    verify(&mut cluster, "c1");
}

#[test]
fn a_move_survives_the_kill_of_each_agent_in_each_phase() {
    let Some(mut cluster) = start("volkill") else { return };
    let (mut source, mut target) = ("c1", "c2");
    for victim in 0..3 {
        let victim = [source, target, "s1"][victim];
        let restart = |cluster: &mut Cluster| {
            cluster.kill(victim);
            cluster.start(victim);
        };
        // A suspended agent keeps the move in its phase.
        let resume = |cluster: &Cluster, name: &str| cluster.signal(name, "CONT");
        cluster.signal(source, "STOP");
        let gate = start_gated(&cluster, source, target);
        restart(&mut cluster);
        resume(&cluster, source);

        wait_for_phase(&mut cluster, "stopping");
        restart(&mut cluster);
        wait_for_rows(&mut cluster, source);

        cluster.signal(target, "STOP");
        fs::remove_file(gate).expect("the gate");
        wait_for_phase(&mut cluster, "finishing");
        restart(&mut cluster);
        resume(&cluster, target);

        wait_for_phase(&mut cluster, "done");
        restart(&mut cluster);
        verify(&mut cluster, target);
        (source, target) = (target, source);
    }
}

#[test]
fn a_move_does_not_send_the_data_again_after_an_agent_has_restarted() {
    const SIZE: usize = 16 << 20;
    let Some(mut cluster) = start("volresume") else { return };
    fs::write(copies(&cluster, "c1")[0].join("large"), vec![1; SIZE]).expect("a file");
    let gate = start_gated(&cluster, "c1", "c2");
    wait_for_phase(&mut cluster, "stopping");
    cluster.kill("c1");
    cluster.start("c1");
    fs::remove_file(gate).expect("the gate");
    wait_for_phase(&mut cluster, "done");
    verify(&mut cluster, "c2");
    assert!(fs::read(copies(&cluster, "c2")[0].join("large")).expect("the file") == vec![1; SIZE]);

    let log = cluster.agent("c2").log();
    let last_pass = log.lines().rfind(|line| line.contains("received a pass over a moving volume")).expect("a pass");
    let written = last_pass.split_whitespace().find_map(|field| field.strip_prefix("written_bytes=")?.parse::<usize>().ok());
    assert!(written.is_some_and(|bytes| bytes < SIZE), "{last_pass}");
}

#[test]
fn instances_stay_until_their_next_node_has_downloaded() {
    let Some(mut cluster) = Cluster::new("movedl", &["s1", "c1", "c2"]) else { return };
    cluster.configure("server {\n heartbeat_grace = \"120s\"\n }");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let page = cluster.agent("s1").data_dir().with_file_name("page");
    fs::write(&page, "content").expect("a file");
    let run = |cluster: &mut Cluster, id: &str, kind: &str, group: Value| {
        let file = page.with_file_name("job.json");
        fs::write(&file, json!({"Job": {"ID": id, "Type": kind, "TaskGroups": [group]}}).to_string()).expect("a file");
        cluster.cli("s1", &["job", "run", "-detach", "-json", file.to_str().expect("UTF-8")]);
        cluster.wait(id, |cluster| cluster.running(id).len() == 1);
    };
    let config = json!({"command": "busybox", "args": ["httpd", "-f", "-p", "127.0.0.1:8099", "-h", page.parent()]});
    run(&mut cluster, "files", "system", json!({"Name": "g", "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": config}]}));
    let tasks = json!([{
        "Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["600"]},
        "Artifacts": [{"GetterSource": "http://127.0.0.1:8099/page"}],
    }]);
    let volumes = json!({"v": {"Name": "v", "Type": "host", "Source": "db", "Create": true}});
    run(&mut cluster, "db", "service", json!({"Name": "g", "Tasks": tasks, "Volumes": volumes}));
    run(&mut cluster, "web", "service", json!({"Name": "g", "Tasks": tasks}));
    cluster.join_clients(&["c2"]);
    cluster.wait("a second file server", |cluster| cluster.running("files").len() == 2);

    fs::remove_file(&page).expect("the file");
    let refusal = cluster.cli_refused("s1", &["volume", "move", "db", "c2"]);
    assert!(refusal.contains("cannot download") && latest(&cluster)["HoldTime"] == 0, "{refusal}");
    let (source, target) = (cluster.node_id("c1"), cluster.node_id("c2"));
    let runs_on = |cluster: &Cluster, node: &str| {
        ["db", "web"].iter().all(|job| cluster.running(job).iter().any(|row| row["NodeID"] == node && row["DesiredStatus"] == "run"))
    };
    cluster.cli("s1", &["node", "drain", "-enable", "-detach", "-yes", &source]);
    cluster.wait("a failed download", |cluster| cluster.get(&format!("/v1/node/{source}/maintenance")).to_string().contains("which fails"));
    assert!(runs_on(&cluster, &source));

    fs::write(&page, "content").expect("a file");
    cluster.cli("s1", &["volume", "move", "db", "c2"]);
    cluster.wait("both instances on the other node", |cluster| runs_on(cluster, &target));
}

#[test]
fn a_move_lets_a_poststop_task_run_and_takes_its_files_along() {
    let poststop = r#"task "last" {
      driver = "exec"
      lifecycle { hook = "poststop" }
      volume_mount {
        volume      = "v"
        destination = "/data"
      }
      config {
        command = "/bin/touch"
        args    = ["/data/closed"]
      }
    }
    task "t" {"#;
    let Some(mut cluster) = start_with("volpoststop", &JOB.replace(r#"task "t" {"#, poststop)) else { return };
    cluster.cli("s1", &["volume", "move", "-detach", "db", "c2"]);
    verify(&mut cluster, "c2");
    assert!(copies(&cluster, "c2")[0].join("closed").exists());
}

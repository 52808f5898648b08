//! Tests `ephemeral_disk { migrate = true }` with all kinds of files, and with data that cannot be copied.

use std::fs::{self, File};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::stat::Mode;
use pannier_kit::cluster::Cluster;
use pannier_kit::scripts::{CONTAINER, Script};
use serde_json::Value;

/// Runs the job on `node`. Returns its allocation and that one's `alloc/data`.
fn run_on(cluster: &mut Cluster, node: &str) -> (Value, PathBuf) {
    let group = &format!(
        "ephemeral_disk {{\n sticky = true\n migrate = true\n }}\n update {{\n max_parallel = 0\n }}
        constraint {{\n attribute = \"${{node.unique.name}}\"\n value = \"{node}\"\n }}"
    );
    let path = cluster.agent("s1").data_dir().with_file_name("db.nomad.hcl");
    fs::write(&path, Script { kind: "service", driver: "raw_exec", group, ..CONTAINER }.job("db", "exec sleep 1000")).expect("a file");
    cluster.cli("s1", &["job", "run", "-detach", path.to_str().expect("UTF-8")]);
    let find = |cluster: &Cluster| cluster.running("db").into_iter().find(|row| row["NodeName"] == node && row["DesiredStatus"] == "run");
    cluster.wait("the job to run", |cluster| find(cluster).is_some());
    let alloc = find(cluster).expect("the allocation");
    let data = cluster.agent(node).data_dir().join("alloc").join(alloc["ID"].as_str().expect("an id")).join("alloc/data");
    (alloc, data)
}

fn attributes(path: &Path) -> (u32, u32, u32, u64, i64, i64) {
    let found = fs::symlink_metadata(path).expect("the file exists");
    (found.uid(), found.gid(), found.mode(), found.nlink(), found.mtime(), found.mtime_nsec())
}

#[test]
fn all_kinds_of_files_move_and_a_failure_is_an_event() {
    let Some(mut cluster) = Cluster::new("move", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let (first, old) = run_on(&mut cluster, "c1");
    let fill = || -> std::io::Result<()> {
        fs::create_dir(old.join("db"))?;
        fs::write(old.join("db/rows"), "rows")?;
        File::open(old.join("db/rows"))?.set_modified(UNIX_EPOCH + Duration::new(1_577_836_800, 123_456_789))?;
        fs::hard_link(old.join("db/rows"), old.join("same"))?;
        symlink("/local/db/rows", old.join("link"))?;
        File::create(old.join("sparse"))?.set_len(1 << 30)?;
        nix::unistd::mkfifo(&old.join("pipe"), Mode::S_IRWXU)?;
        let socket = cluster.agent("c1").data_dir().join("s");
        UnixListener::bind(&socket)?;
        fs::rename(socket, old.join("db/socket"))?;
        chown(old.join("db"), Some(1500), Some(1600))?;
        fs::set_permissions(old.join("db"), fs::Permissions::from_mode(0o3570))
    };
    fill().expect("the data is written");
    let names = ["db", "db/rows", "same", "link", "sparse", "pipe"];
    let before = names.map(|name| attributes(&old.join(name)));
    let snapshot = cluster.agent("s1").dir().join("snapshot").to_string_lossy().into_owned();
    cluster.cli("s1", &["operator", "snapshot", "save", &snapshot]);
    let (_, new) = run_on(&mut cluster, "c2");
    assert!(cluster.cli_refused("s1", &["operator", "snapshot", "restore", &snapshot]).contains("without their sticky disks"));
    assert_eq!(names.map(|name| attributes(&new.join(name))), before);
    assert_eq!(fs::read_to_string(new.join("same")).expect("a file"), "rows");
    let sparse = new.join("sparse").metadata().expect("a file");
    assert!(sparse.len() == 1 << 30 && sparse.blocks() < 1024);
    assert!(new.join("pipe").metadata().expect("a pipe").file_type().is_fifo());

    // A node of an earlier release does not ask for the copier's format.
    let url = format!("http://127.0.0.1:4646/v1/client/allocation/{}/snapshot", first["ID"].as_str().expect("an id"));
    let read = |query: &str| cluster.curl("s1", &["-s", "-H", &cluster.token_header(), &format!("{url}{query}")]);
    assert!(read("").contains("ustar") && read("?copier=true").starts_with("\0pannier-copy"));

    let too_deep = "d/".repeat(300);
    assert!(Command::new("mkdir").args(["-p", &too_deep]).current_dir(&new).status().expect("mkdir runs").success());
    let (alloc, _) = run_on(&mut cluster, "c1");
    let events = alloc["TaskStates"].to_string();
    assert!(events.contains("Migration Failed") && events.contains("levels of directories"), "{events}");
    run_on(&mut cluster, "c2");
    cluster.cli("s1", &["operator", "snapshot", "restore", "-force", &snapshot]);
}

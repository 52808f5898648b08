//! Volumes on NFS and CIFS. The kernel of the test's machine may lack both, so the agent runs in a guest. The servers run outside of it.

use std::fs;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use pannier_kit::containers::{can_run, write_image};
use pannier_kit::namespace::enter_own_network;
use pannier_kit::servers::{overlay_usr, unpacked};
use pannier_kit::{comes_true, must, program};
use serde_json::json;

const PROJECT: &str = r#"
name: shop
services:
  writer:
    image: tool:1
    network_mode: host
    command: [sh, -c, "echo by nfs >/nfs/file; echo by cifs >/data/file; echo x >/ro/no || echo has written; sleep 999"]
    volumes: ["files:/nfs:nocopy", "files:/ro:ro", "share:/data"]
  waiter:
    image: tool:1
    network_mode: host
    command: [echo, has started]
    volumes: ["silent:/data"]
  plain:
    image: tool:1
    network_mode: host
    command: [echo, has started]
volumes:
  files:
    driver_opts: {type: nfs, device: ":/", o: "addr=nas,proto=tcp,port=2049,mountport=2049,nolock,noatime,rw"}
  share:
    driver_opts: {type: cifs, device: //nas/share, o: "username=root,password=se,,cret"}
  silent:
    driver_opts: {type: nfs, device: ":/", o: "addr=10.0.2.2,nfsvers=3,proto=tcp,port=2050,mountport=2050,nolock"}
"#;

struct Server(Child);

impl Server {
    fn start(command: &mut Command, port: u16) -> Self {
        let server = Self(command.stdin(Stdio::piped()).spawn().expect("the server starts"));
        assert!(comes_true(|| TcpStream::connect(("127.0.0.1", port)).is_ok()), "{command:?}");
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn samba(work: &Path) -> Server {
    let places = ["private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir"];
    let places: String = places.iter().map(|name| format!("{name} = {}/samba\n", work.display())).collect();
    let share = format!("[share]\npath = {}/cifs\nread only = no\n", work.display());
    let file = work.join("smb.conf");
    fs::write(&file, format!("[global]\nsmb ports = 445\nload printers = no\nlogging = file\nlog file = /dev/null\n{places}{share}"))
        .expect("a file");
    let mut passwords =
        Command::new("smbpasswd").arg("-c").arg(&file).args(["-s", "-a", "root"]).stdin(Stdio::piped()).spawn().expect("smbpasswd");
    passwords.stdin.take().expect("a pipe").write_all(b"se,cret\nse,cret\n").expect("the password");
    assert!(passwords.wait().expect("it ends").success());
    Server::start(Command::new("/usr/sbin/smbd").args(["--foreground", "-l"]).arg(work).arg("-s").arg(&file), 445)
}

#[test]
fn containers_mount_shares_and_a_silent_server_stops_only_its_own() {
    let Some(root) = unpacked("samba").filter(|_| can_run(&["qemu-system-x86_64", "rclone", "strip"])) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let (work, files) = (directory.path(), directory.path().join("files"));
    ["files", "nfs", "cifs", "samba"].iter().for_each(|name| fs::create_dir(work.join(name)).expect("a directory"));
    must(Command::new("strip").arg("-o").arg(files.join("pannier")).arg(program()));
    write_image(&files.join("tool.tar"), "tool:1", &json!({}));
    fs::write(files.join("compose.yaml"), PROJECT).expect("a file");
    fs::copy("tests/guests/scripts/shares", files.join("run")).expect("the script");
    let Some(_) = crate::build_guest(Command::new("scripts/internal/build-share-guest").arg(&files).arg(work)) else { return };

    enter_own_network();
    overlay_usr(&root);
    let mut nfs = Command::new("rclone");
    nfs.args(["serve", "nfs", "--addr=127.0.0.1:2049", "--vfs-cache-mode=full", "--vfs-write-back=0s", "--config=", "--cache-dir"]);
    let _servers = (Server::start(nfs.arg(work.join("cache")).arg(work.join("nfs")), 2049), samba(work));
    let _silent = TcpListener::bind("127.0.0.1:2050").expect("a port");

    let mut guest = Command::new("timeout");
    guest.args(
        "600 qemu-system-x86_64 -accel tcg -cpu max -M q35 -m 1024 -smp 2 -no-reboot -nodefaults -nographic -serial stdio".split(' '),
    );
    guest.args("-netdev user,id=net -device virtio-net-pci,netdev=net,romfile= -kernel kernel -initrd initrd -append".split(' '));
    let console = must(guest.arg("console=ttyS0 quiet reboot=t panic=-1 rdinit=/init").current_dir(work).stdin(Stdio::null()));
    assert!(console.contains("GUEST-RESULT 0"), "{console}");
    let read = |path: &str| fs::read_to_string(work.join(path)).unwrap_or_default();
    assert_eq!([read("nfs/file"), read("cifs/file"), read("cifs/kept"), read("nfs/no")], ["by nfs\n", "by cifs\n", "of the image\n", ""]);
}

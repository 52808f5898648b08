//! Machines on one switch. Nothing of them is visible outside of the test.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};

use pannier_util::skipped::skipped;

use crate::disk::Mount;
use crate::machine::Machine;
use crate::namespace::{Namespace, enter_own_mounts};
use crate::{comes_true, find_program, must};

/// Its machines must be dropped first.
pub struct Lab {
    /// The beginning of the names of its cgroups.
    prefix: String,
    /// The namespace of the bridge `br0`. The port of a machine is `p-NAME`.
    pub(crate) switch: Namespace,
    machines: AtomicU8,
    /// The processes that delay packets.
    delays: Vec<Child>,
    _memory: Mount,
    dir: tempfile::TempDir,
}

impl Lab {
    /// Only the calling thread, and those that it starts later, see the files of the lab. `test` must be unique in the test program.
    /// Returns `None` if this machine lacks something, which is reported.
    pub fn new(test: &str) -> Option<Self> {
        let has_programs = ["curl", "mkfs.ext4", "nsenter", "unshare"].iter().all(|program| find_program(program).is_some());
        let Some(switch) = Namespace::create().filter(|_| has_programs && Path::new("/dev/loop-control").exists()) else {
            skipped("the machines of a lab need root, loop devices, iproute2, e2fsprogs and curl");
            return None;
        };
        switch.ip("link add br0 up type bridge");
        enter_own_mounts();
        let dir = tempfile::Builder::new().prefix(&format!("pnlab{}-", std::process::id())).tempdir().expect("a temporary directory");
        // The disks are in memory, so that a sync does not wait for the writes of other tests.
        let memory = Mount::tmpfs(dir.path(), "mode=0755");
        // Running machines see what the test mounts later.
        must(Command::new("mount").arg("--make-shared").arg(dir.path()));
        let prefix = format!("pn{}{test}", std::process::id());
        Some(Self { prefix, switch, machines: AtomicU8::new(0), delays: Vec::new(), _memory: memory, dir })
    }

    /// A directory that all machines see, and that no power cut affects.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Adds a machine, and switches it on. The first one has the address 10.77.0.1, the second one 10.77.0.2, and so on.
    pub fn add(&self, name: &str) -> Machine {
        let network = self.switch.add_neighbour(&format!("p-{name}"), "eth0");
        self.switch.ip(&format!("link set p-{name} master br0"));
        let address = format!("10.77.0.{}", self.machines.fetch_add(1, Ordering::Relaxed) + 1);
        let mut machine = Machine::new(name, address, network, self.dir(), format!("{}-{name}", self.prefix));
        machine.power_on();
        machine
    }

    /// Plugs a machine's cable in, or pulls it.
    pub fn set_cable(&self, name: &str, is_plugged: bool) {
        self.switch.ip(&format!("link set p-{name} {}", if is_plugged { "up" } else { "down" }));
    }

    /// Delays all packets from and to a machine by this time in each direction, varied by up to `jitter`. Not every kernel has netem, so
    /// a program in user space delays the packets, which is sufficient for this data rate.
    pub fn delay(&mut self, name: &str, milliseconds: u32, jitter: u32) {
        let (near, far, bridge) = (format!("a-{name}"), format!("b-{name}"), format!("d-{name}"));
        self.switch.ip(&format!("link add {bridge} up type bridge"));
        for (tap, master) in [(&near, bridge.as_str()), (&far, "br0")] {
            self.switch.ip(&format!("tuntap add {tap} mode tap"));
            self.switch.ip(&format!("link set {tap} master {master} up"));
        }
        let socket = self.dir().join(format!("{name}.vde"));
        let mut start = |program: &str, arguments: &[&str]| {
            let mut command = self.switch.command(program);
            // Both programs exit when their standard input is closed.
            command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            self.delays.push(command.spawn().expect("nsenter runs"));
        };
        start("vde_switch", &["--hub", "--tap", &near, "--sock", &socket.to_string_lossy()]);
        assert!(comes_true(|| socket.join("ctl").exists()), "vde_switch does not listen");
        start("wirefilter", &["-v", &format!("{}:tap://{far}", socket.display()), "-d", &format!("{milliseconds}+{jitter}")]);
        self.switch.ip(&format!("link set p-{name} master {bridge}"));
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for process in &mut self.delays {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

//! Network namespaces without names. The kernel removes one when its last handle, socket and process are gone.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

use nix::sched::{CloneFlags, setns, unshare};

use crate::must;

#[derive(Clone, Debug)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// Creates a namespace whose loopback interface is up. Returns `None` without root or without the program `ip`.
    pub fn create() -> Option<Self> {
        in_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET).ok()?;
            crate::find_program("ip")?;
            ip("link set lo up");
            Some(Self::current())
        })
    }

    /// The namespace of the calling thread.
    pub fn current() -> Self {
        Self::open("/proc/thread-self/ns/net")
    }

    pub fn open(path: impl AsRef<Path>) -> Self {
        Self(Arc::new(File::open(path).expect("the namespace exists")))
    }

    /// The path by which other programs can open it.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// Moves the calling thread into it.
    pub fn enter(&self) {
        setns(&self.0, CloneFlags::CLONE_NEWNET).expect("root enters namespaces");
    }

    /// Runs `work` in it. The sockets, threads and processes that `work` creates stay there.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        in_thread(|| {
            self.enter();
            work()
        })
    }

    /// A command that runs in it. `nsenter` replaces itself by the program.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path())).arg(program).stdin(Stdio::null());
        command
    }

    /// Runs [`ip`] in it.
    pub fn ip(&self, arguments: &str) -> String {
        self.run(|| ip(arguments))
    }

    /// Connects its new interface `link` with the new interface `peer` of `other`.
    pub fn connect(&self, link: &str, other: &Self, peer: &str) {
        self.ip(&format!("link add {link} up type veth peer name {peer} netns {}", other.path()));
        other.ip(&format!("link set {peer} up"));
    }

    /// Creates a namespace whose interface `peer` is connected with the new interface `link` of this one.
    pub fn add_neighbour(&self, link: &str, peer: &str) -> Self {
        let neighbour = Self::create().expect("root makes network namespaces");
        self.connect(link, &neighbour, peer);
        neighbour
    }
}

/// Runs the program `ip`, which must succeed. Returns its output.
pub fn ip(arguments: &str) -> String {
    must(Command::new("ip").args(arguments.split(' ')))
}

/// Moves the test's thread into a new network namespace, including all processes that it starts later. So an agent's bridge and firewall
/// rules do not affect the machine.
pub fn enter_own_network() {
    Namespace::create().expect("root makes network namespaces").enter();
    ip("address add 192.0.2.1/32 dev lo");
    ip("route add default dev lo");
}

/// Gives the test's thread, and the processes that it starts later, their own mounts, working directory and umask.
pub fn enter_own_mounts() {
    unshare(CloneFlags::CLONE_NEWNS).expect("root makes mount namespaces");
    must(Command::new("mount").args(["--make-rprivate", "/"]));
}

/// Runs `work` in a new thread, which may change its namespaces.
pub fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

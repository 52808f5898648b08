//! A machine of a [`crate::lab::Lab`].
//!
//! It has its own network, processes, mounts, host name, boot id, `/run` and disk. It shares the kernel, the clock and all other files
//! with the test.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};

use crate::disk::Disk;
use crate::namespace::{Namespace, in_thread};
use crate::wait::{comes_true, comes_true_within};
use crate::{cgroups, must};

const INIT: &str = concat!(include_str!("private-run.sh"), include_str!("init.sh"));

/// An agent asks systemd whether the machine stops.
const ANNOUNCE_SHUTDOWN: &str =
    "mkdir -p /run/systemd/system /run/bin; printf '#!/bin/sh\\necho stopping\\n' >/run/bin/systemctl; chmod 755 /run/bin/systemctl";

/// The time that remaining processes have between SIGTERM and SIGKILL at a shutdown.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

pub struct Machine {
    pub name: String,
    /// The address of `eth0`, in a /24.
    pub ip: String,
    /// The name of the cgroup that its agent may use.
    pub cgroup: String,
    pub(crate) gateway: Option<String>,
    pub(crate) namespaces: Arc<Mutex<Namespaces>>,
    /// The rules that drop incoming packets.
    filters: Mutex<Vec<String>>,
    /// The process of `unshare`, whose child is the machine's first process. It is `None` while the machine is off.
    init: Option<Child>,
    /// The process that [`Self::start_service`] started.
    service: Option<Child>,
    /// How the service's earlier processes ended.
    pub(crate) exits: Vec<ExitStatus>,
    disk: Disk,
}

/// The namespaces of a machine, which are others after each boot.
#[derive(Clone, Debug)]
pub(crate) struct Namespaces {
    pub network: Namespace,
    /// It is `None` while the machine is off.
    processes: Option<Arc<File>>,
}

impl Namespaces {
    /// Starts a process of the machine that is a child of the test. The machine cannot be switched off before the test has reaped it.
    pub fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        in_thread(|| {
            setns(self.processes.as_ref().ok_or_else(|| io::Error::other("the machine is off"))?, CloneFlags::CLONE_NEWPID)?;
            command.spawn()
        })
    }
}

impl Machine {
    pub(crate) fn new(name: &str, ip: String, network: Namespace, lab: &Path, cgroup: String) -> Self {
        Self {
            name: name.to_owned(),
            ip,
            cgroup,
            gateway: None,
            namespaces: Arc::new(Mutex::new(Namespaces { network, processes: None })),
            filters: Mutex::default(),
            init: None,
            service: None,
            exits: Vec::new(),
            disk: Disk::create(lab.join(format!("{name}.image")), lab.join(name)),
        }
    }

    /// The mount point of its disk. The test sees the same files there, also while the machine is off.
    pub fn dir(&self) -> &Path {
        &self.disk.dir
    }

    /// The file for the output of its service. It is not on the disk, so it is complete after a power cut.
    pub fn log_path(&self) -> PathBuf {
        self.dir().with_file_name(format!("{}.log", self.name))
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    pub fn network(&self) -> Namespace {
        self.namespaces().network.clone()
    }

    /// The hardware address of `eth0`, which never changes.
    pub fn mac(&self) -> String {
        self.network().ip("-brief link show eth0").split_whitespace().nth(2).expect("an address").to_owned()
    }

    /// Runs `work` in the machine's network. Its sockets, threads and processes stay there until the machine is switched off.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.network().run(work)
    }

    /// A command that runs on the machine, but with the test's mounts and working directory.
    pub fn within(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.proc_path("ns/net"))).env("TMPDIR", self.dir()).stdin(Stdio::null());
        self.fork(command, program)
    }

    /// A command that runs on the machine.
    pub fn command(&self, program: &str) -> Command {
        self.fork(self.nsenter(), program)
    }

    /// Only a child can enter a PID namespace. `unshare` forks instead of `nsenter`, so that a kill of the command ends the program.
    fn fork(&self, mut nsenter: Command, program: &str) -> Command {
        nsenter.arg(format!("--pid={}", self.proc_path("ns/pid_for_children"))).args(["--no-fork", "unshare", "--kill-child", program]);
        nsenter
    }

    /// Runs a script on the machine. It must succeed. Returns its output.
    pub fn shell(&self, script: &str) -> String {
        must(self.command("sh").args(["-ec", script]))
    }

    /// Starts the machine's one long-running process, such as its agent. `configure` adds arguments and variables.
    pub fn start_service(&mut self, program: &str, configure: impl FnOnce(&mut Command)) {
        assert!(self.service.is_none(), "the service of {} runs already", self.name);
        let log = File::options().create(true).append(true).open(self.log_path()).expect("the log opens");
        let mut command = self.nsenter();
        configure(command.arg(program).stdout(log.try_clone().expect("the log opens")).stderr(log));
        // With `--pid`, `nsenter` would fork. In this way, it replaces itself by the program, which is then a child of the test.
        let service = self.namespaces().spawn(&mut command).expect("nsenter runs");
        self.service = Some(service);
    }

    /// The process ID by which the test knows the service, until [`Self::kill_service`].
    pub fn service_pid(&self) -> Option<u32> {
        self.service.as_ref().map(Child::id)
    }

    pub fn has_service_ended(&mut self) -> bool {
        self.service.as_mut().is_none_or(|service| service.try_wait().expect("it can be waited for").is_some())
    }

    /// Sends SIGKILL to the service only.
    pub fn kill_service(&mut self) {
        if let Some(mut service) = self.service.take() {
            let _ = service.kill();
            self.exits.extend(service.wait());
        }
    }

    pub fn is_on(&self) -> bool {
        self.init.is_some()
    }

    /// Boots the machine, without a service.
    pub fn power_on(&mut self) {
        assert!(!self.is_on(), "{} is on already", self.name);
        let mut command = self.network().command("unshare");
        command.args(["--mount", "--propagation=slave", "--uts", "--pid", "--kill-child", "--mount-proc"]);
        command.args(["bash", "-ec", INIT, "init", &self.name]).stdin(Stdio::piped()).stdout(Stdio::piped());
        self.init = Some(command.spawn().expect("nsenter runs"));
        self.await_init();
        self.namespaces().processes = Some(Arc::new(File::open(self.proc_path("ns/pid_for_children")).expect("its PID namespace")));
        self.filters.lock().expect("not poisoned").iter().for_each(|rule| self.add_rule(rule));
        self.configure_interface();
    }

    /// Ends all processes at once. The disk loses what was not synced, and other machines see no connection close.
    pub fn cut_power(&mut self) {
        // The processes must not see their disk fail. They must not end before it either: the unmount of an overlay would sync it.
        self.signal_all("STOP");
        self.disk.stop();
        self.reset_namespaces();
        self.end_processes();
        self.disk.recover();
    }

    /// Lets all further access to the disk fail. The processes go on.
    pub fn fail_disk(&self) {
        self.disk.stop();
    }

    /// Switches the machine off as systemd does: it stops the service, then the remaining processes, and syncs the disk.
    pub fn shut_down(&mut self) {
        self.shell(ANNOUNCE_SHUTDOWN);
        if !self.has_service_ended() {
            crate::signal(self.service_pid().expect("it runs"), "TERM");
            assert!(comes_true(|| self.has_service_ended()), "the service of {} does not stop:\n{}", self.name, self.log());
        }
        self.signal_all("TERM");
        let processes = self.proc_path("root/proc");
        let is_other_process = |entry: fs::DirEntry| entry.file_name().to_string_lossy().parse().is_ok_and(|pid: u32| pid != 1);
        let _ = comes_true_within(GRACE_PERIOD, || !fs::read_dir(&processes).expect("its processes").flatten().any(is_other_process));
        self.end_processes();
        self.reset_namespaces();
        self.disk.sync();
    }

    /// Changes the address, as a DHCP server may do. A machine that is off boots with it.
    pub fn readdress(&mut self, address: &str) {
        address.clone_into(&mut self.ip);
        if self.is_on() {
            self.network().ip("-4 address flush dev eth0");
            self.configure_interface();
        }
    }

    /// Drops the incoming packets that match an expression of nftables, such as `ip saddr 10.77.0.2`. This outlasts a reboot.
    pub fn drop_packets(&self, matching: &str) {
        self.filters.lock().expect("not poisoned").push(matching.to_owned());
        if self.is_on() {
            self.add_rule(matching);
        }
    }

    /// Undoes all calls of [`Self::drop_packets`].
    pub fn accept_packets(&self) {
        self.filters.lock().expect("not poisoned").clear();
        must(self.network().command("nft").arg("add table inet faults; delete table inet faults"));
    }

    /// The chain comes before NAT, so it also gets the packets to published ports.
    fn add_rule(&self, matching: &str) {
        let chain = "add table inet faults; add chain inet faults in { type filter hook prerouting priority -300; }";
        must(self.network().command("nft").arg(format!("{chain}; add rule inet faults in {matching} drop")));
    }

    fn namespaces(&self) -> MutexGuard<'_, Namespaces> {
        self.namespaces.lock().expect("not poisoned")
    }

    /// Moves `eth0` to a new namespace, where it is down. The old connections cannot send anything more.
    fn reset_namespaces(&self) {
        let network = Namespace::create().expect("root makes network namespaces");
        self.network().ip(&format!("link set eth0 netns {}", network.path()));
        *self.namespaces() = Namespaces { network, processes: None };
    }

    fn configure_interface(&self) {
        let network = self.network();
        network.ip(&format!("address add {}/24 dev eth0", self.ip));
        network.ip("link set eth0 up");
        if let Some(gateway) = &self.gateway {
            network.ip(&format!("route replace default via {gateway}"));
        }
    }

    fn proc_path(&self, file: &str) -> String {
        format!("/proc/{}/{file}", self.init.as_ref().unwrap_or_else(|| panic!("{} is off", self.name)).id())
    }

    fn nsenter(&self) -> Command {
        let mut command = Command::new("nsenter");
        for (option, file) in [("mount", "ns/mnt"), ("uts", "ns/uts"), ("net", "ns/net")] {
            command.arg(format!("--{option}={}", self.proc_path(file)));
        }
        let path = format!("/run/bin:{}", std::env::var("PATH").unwrap_or_default());
        command.env("PATH", path).env("TMPDIR", self.dir()).stdin(Stdio::null());
        command
    }

    fn signal_all(&mut self, signal: &str) {
        let input = self.init.as_mut().and_then(|init| init.stdin.as_mut()).expect("the machine is on");
        writeln!(input, "{signal}").expect("the machine's first process runs");
        self.await_init();
    }

    fn await_init(&mut self) {
        let output = self.init.as_mut().and_then(|init| init.stdout.as_mut()).expect("the machine is on");
        output.read_exact(&mut [0]).expect("the machine's first process answers");
    }

    pub(crate) fn end_processes(&mut self) {
        // The first process cannot end before the test has reaped the service.
        self.kill_service();
        let Some(mut init) = self.init.take() else { return };
        drop(init.stdin.take());
        let has_ended = comes_true(|| {
            cgroups::thaw(&self.cgroup);
            !matches!(init.try_wait(), Ok(None))
        });
        cgroups::remove(&self.cgroup);
        assert!(has_ended || std::thread::panicking(), "the processes of {} do not end", self.name);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.end_processes();
    }
}

//! Two machines in network namespaces without names, with a cable between them.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::controller::Servers;
use crate::{INTERFACE, Overlay};
use pannier_kit::namespace::Namespace;
use pannier_kit::wait::{comes_true_within, poll};
use pannier_model::NodeId;
use pannier_model::cluster_network::{Ipv4Net, Peer, PeerStatus};
use pannier_util::skipped::skipped;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Machine `n` has 192.0.2.n and 2001:db8::n, and the block 10.72.n.0/24.
pub struct Machine {
    pub number: u8,
    namespace: Namespace,
    pub runtime: Runtime,
    pub directory: tempfile::TempDir,
    /// The IDs of the tunnel's processes so far.
    pub spawned: Arc<Mutex<Vec<u32>>>,
}

/// The first machine uses the kernel's WireGuard if there is one. The second one always uses the process.
pub fn machines() -> Option<[Machine; 2]> {
    let Some((one, two)) = Machine::new(1).zip(Machine::new(2)).filter(|_| File::open("/dev/net/tun").is_ok()) else {
        skipped("tunnels need root, iproute2 and /dev/net/tun");
        return None;
    };
    one.namespace.connect("eth0", &two.namespace, "eth0");
    two.ip(&format!("tuntap add {INTERFACE} mode tun"));
    for machine in [&one, &two] {
        machine.ip(&format!("address add 192.0.2.{}/24 dev eth0", machine.number));
        machine.ip("route add default dev eth0");
    }
    Some([one, two])
}

pub fn wait(what: &str, condition: impl FnMut() -> bool) {
    assert!(comes_true_within(TIMEOUT, condition), "waited in vain for {what}");
}

/// The status of the only peer, once it meets the condition.
pub fn wait_for_peer(overlay: &Overlay, condition: impl Fn(&PeerStatus) -> bool) -> PeerStatus {
    let peer = poll(TIMEOUT / 2, || overlay.status().peers.pop().filter(&condition));
    peer.unwrap_or_else(|| panic!("{:?} {:?}", overlay.status(), *overlay.report().borrow()))
}

impl Machine {
    fn new(number: u8) -> Option<Self> {
        let namespace = Namespace::create()?;
        let runtime = namespace.run(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());
        Some(Self { number, namespace, runtime, directory: tempfile::tempdir().unwrap(), spawned: Arc::default() })
    }

    /// Threads and processes that `work` starts stay on this machine.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.namespace.run(|| {
            let _runtime = self.runtime.enter();
            work()
        })
    }

    pub fn ip(&self, arguments: &str) -> String {
        self.namespace.ip(arguments)
    }

    pub fn node(&self) -> NodeId {
        NodeId(self.number.into())
    }

    pub fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 72, self.number, 1)
    }

    pub fn open(&self, servers: Servers) -> Overlay {
        let spawned = Arc::clone(&self.spawned);
        let on_spawn = Box::new(move |pid| spawned.lock().unwrap().push(pid));
        self.within(|| Overlay::with_servers(self.directory.path().join("tunnel"), self.node(), servers, on_spawn).unwrap())
    }

    /// The record of this machine, without keys and endpoints.
    pub fn record(&self) -> Peer {
        Peer {
            name: format!("machine-{}", self.number).into(),
            blocks: vec![Ipv4Net::new(self.address(), 24).unwrap().trunc()],
            key: None,
            next_key: None,
            endpoints: Vec::new(),
            public_address: None,
            is_ingress: false,
        }
    }

    /// A connection through the tunnel: this machine's end, and the other one.
    pub fn connect(&self, other: &Self) -> [TcpStream; 2] {
        let listener = other.within(|| TcpListener::bind((other.address(), 0)).unwrap());
        let client = self.within(|| TcpStream::connect_timeout(&listener.local_addr().unwrap(), TIMEOUT).unwrap());
        let (server, source) = listener.accept().unwrap();
        assert_eq!(source.ip(), self.address());
        [client, server]
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.within(|| crate::remove(&self.directory.path().join("tunnel")));
    }
}

/// Sends half a megabyte each way, and compares it. More would take minutes in an emulated guest.
pub fn transfer([one, two]: &[TcpStream; 2]) {
    let sent = (0..=250).collect::<Vec<u8>>().repeat(2000);
    for (mut from, mut to) in [(one, two), (two, one)] {
        to.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut received = vec![0; sent.len()];
        std::thread::scope(|scope| {
            let sent = &sent;
            scope.spawn(move || from.write_all(sent).unwrap());
            to.read_exact(&mut received).inspect_err(|_| drop(from.shutdown(Shutdown::Both))).unwrap();
        });
        assert!(received == sent);
    }
}

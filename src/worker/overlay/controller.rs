//! The thread that keeps the tunnel as the table says. It is a thread because netlink and the device's process are asked with blocking
//! calls.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::keys::Keys;
use crate::network::Network;
use crate::path::Target;
use crate::tunnel::Tunnel;
use crate::{device, underlay};
use pannier_model::NodeId;
use pannier_model::cluster_network::{NetworkReport, NodeNetwork, Problem, ProblemKind};
use pannier_rpc::Channel;
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// The longest time between two steps.
const TICK: Duration = Duration::from_secs(1);

/// How often the node's own addresses and the list of servers are read.
const UNDERLAY_INTERVAL: Duration = Duration::from_secs(2);

/// How long peers get to add the next key. The node waits as long again before it reports the change: peers then have seen it in use.
const ROTATION_DELAY: Duration = Duration::from_secs(2);

pub type Servers = Box<dyn Fn() -> Vec<Channel> + Send + Sync>;
pub type OnSpawn = Box<dyn Fn(u32) + Send + Sync>;

/// What the handle and the thread share.
pub struct Context {
    pub directory: PathBuf,
    pub node: NodeId,
    pub servers: Servers,
    pub on_spawn: OnSpawn,
    pub runtime: Handle,
    pub keys: Mutex<Keys>,
    pub network: Mutex<Option<Arc<Network>>>,
    pub report: watch::Sender<NetworkReport>,
    pub status: Mutex<NodeNetwork>,
}

/// Dropping it waits for the end of the current step.
pub struct Thread {
    waker: UnixDatagram,
    must_end: Arc<AtomicBool>,
    handle: Option<JoinHandle<()>>,
}

struct Controller {
    context: Arc<Context>,
    tunnel: Option<Tunnel>,
    /// The paths of the last tunnel that had some.
    paths: Vec<(NodeId, Target)>,
    endpoints: Vec<SocketAddr>,
    underlay_at: Instant,
    rotate_at: Option<Instant>,
    report_keys_at: Instant,
    backoff: Backoff,
    failures: u32,
}

impl Thread {
    pub fn start(context: Arc<Context>) -> io::Result<Self> {
        let (waker, woken) = UnixDatagram::pair()?;
        waker.set_nonblocking(true)?;
        woken.set_nonblocking(true)?;
        let must_end = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&must_end);
        let handle = std::thread::Builder::new().name("tunnel".to_owned()).spawn(move || {
            let runtime = context.runtime.clone();
            let _within = runtime.enter();
            let mut controller = Controller::new(context);
            while !ends.load(SeqCst) {
                let deadline = controller.step(Instant::now());
                controller.wait(&woken, deadline);
            }
        })?;
        Ok(Self { waker, must_end, handle: Some(handle) })
    }

    pub fn wake(&self) {
        // A full queue wakes it as well.
        let _ = self.waker.send(&[0]);
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        self.must_end.store(true, SeqCst);
        self.wake();
        let _ = self.handle.take().map(JoinHandle::join);
    }
}

impl Controller {
    fn new(context: Arc<Context>) -> Self {
        let (now, endpoints) = (Instant::now(), context.report.borrow().endpoints.clone());
        Self {
            context,
            tunnel: None,
            paths: Vec::new(),
            endpoints,
            underlay_at: now,
            rotate_at: None,
            report_keys_at: now,
            backoff: Backoff::new(Duration::from_millis(10), Duration::from_secs(5)),
            failures: 0,
        }
    }

    /// Returns the time of the next step.
    fn step(&mut self, now: Instant) -> Instant {
        let Some(network) = lock(&self.context.network).clone() else { return now + TICK };
        let mut problems = Vec::new();
        let mut add = |message: String| problems.push(Problem { kind: ProblemKind::Tunnel, message: message.into() });
        if let Err(error) = self.rotate_key(&network, now) {
            add(format!("the tunnel keeps its key, because a new one cannot be stored: {error}"));
        }
        let deadline = match self.keep_tunnel(&network, now) {
            Ok(deadline) => {
                self.backoff.reset();
                self.failures = 0;
                deadline.map_or(now + TICK, |deadline| deadline.min(now + TICK))
            }
            Err(error) => {
                if self.failures == 0 {
                    tracing::warn!(%error, "the tunnel has failed; opening it again");
                }
                self.failures = self.failures.saturating_add(1);
                self.close();
                let port = network.settings.port;
                match error.kind() {
                    io::ErrorKind::AddrInUse => {
                        add(format!("another program uses UDP port {port}: end it, or give the network another port"));
                    }
                    _ => add(format!("the tunnel has failed, and is started again: {error}")),
                }
                Instant::now() + self.backoff.next_delay()
            }
        };
        problems.extend(self.tunnel.iter().flat_map(Tunnel::problems));
        self.publish(problems, now);
        deadline
    }

    fn keep_tunnel(&mut self, network: &Arc<Network>, now: Instant) -> io::Result<Option<Instant>> {
        if network.peers.is_empty() || self.tunnel.as_ref().is_some_and(|tunnel| !tunnel.fits(network)) {
            self.close();
        }
        if network.peers.is_empty() {
            return device::remove(&self.context.directory).map(|()| None);
        }
        let tunnel = match &mut self.tunnel {
            Some(tunnel) => tunnel,
            closed @ None => {
                self.underlay_at = now;
                let key = lock(&self.context.keys).private();
                closed.insert(Tunnel::open(&self.context, Arc::clone(network), key, self.paths.clone())?)
            }
        };
        if now >= self.underlay_at {
            self.underlay_at = now + UNDERLAY_INTERVAL;
            let servers = (self.context.servers)();
            let endpoints = underlay::endpoints(&servers, &network.settings);
            if self.endpoints.iter().any(|endpoint| !endpoints.contains(endpoint)) {
                // Connections from an address that is gone would only time out.
                tunnel.relay.set_servers(Vec::new());
            }
            if endpoints != self.endpoints {
                tunnel.ping_all(now);
                self.endpoints = endpoints;
            }
            tunnel.relay.set_servers(servers);
        }
        tunnel.step(network, now)
    }

    fn close(&mut self) {
        if let Some(paths) = self.tunnel.take().map(|tunnel| tunnel.paths()).filter(|paths| !paths.is_empty()) {
            self.paths = paths;
        }
    }

    fn rotate_key(&mut self, network: &Network, now: Instant) -> io::Result<()> {
        let mut keys = lock(&self.context.keys);
        keys.prepare_rotation(network.settings.key_generation, Timestamp::now())?;
        let is_announced = network.announced_key.is_some() && network.announced_key == keys.public().1;
        self.rotate_at = is_announced.then(|| self.rotate_at.unwrap_or(now + ROTATION_DELAY));
        if self.rotate_at.take_if(|at| now >= *at).is_none() {
            return Ok(());
        }
        let stored = keys.rotate();
        self.report_keys_at = now + ROTATION_DELAY;
        // A tunnel that is opened again gets the key, too.
        self.tunnel.take_if(|tunnel| tunnel.set_key(keys.private(), now).is_err());
        stored
    }

    fn publish(&self, problems: Vec<Problem>, now: Instant) {
        *lock(&self.context.status) = self.tunnel.as_ref().map(Tunnel::status).unwrap_or_default();
        let (key, next_key) = lock(&self.context.keys).public();
        self.context.report.send_if_modified(|report| {
            let (key, next_key) = if now >= self.report_keys_at { (Some(key), next_key) } else { (report.key, report.next_key) };
            let new = NetworkReport { key, next_key, endpoints: self.endpoints.clone(), problems, ..NetworkReport::default() };
            std::mem::replace(report, new) != *report
        });
    }

    /// Returns at the deadline, when the table has changed, when the process has ended, or when a peer without a path answers.
    fn wait(&mut self, woken: &UnixDatagram, deadline: Instant) {
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let of_tunnel = self.tunnel.iter().flat_map(|tunnel| [Some(tunnel.pinger.as_fd()), tunnel.device.end()]).flatten();
            let mut waiting: Vec<_> =
                std::iter::once(woken.as_fd()).chain(of_tunnel).map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
            let _ = poll(&mut waiting, u16::try_from(left.as_millis() + 1).unwrap_or(u16::MAX));
            let has_ended = waiting.get(2).is_some_and(|process| process.any() == Some(true));
            let is_woken = std::iter::from_fn(|| woken.recv(&mut [0]).ok()).count() > 0;
            if self.tunnel.as_mut().is_some_and(Tunnel::receive) || is_woken || has_ended {
                return;
            }
        }
    }
}

//! The parts of a simulated machine that outlive its agent.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use std::{fmt, fs, io};

use futures_util::TryStreamExt as _;
use futures_util::future::{BoxFuture, ready};
use tokio::sync::{mpsc, oneshot};

use super::backups::Worker;
use super::keeper::{self, Order};
use super::runtime::Shim;
use super::{btrfs, disk, journal};
use crate::network::{Address, Network};
use crate::os::NODE_DIRECTORY;
use crate::promises::data;
use crate::scenario::Fault;
use crate::scenario::job_file::MACHINE_MEMORY;
use crate::tasks::{End, Task};
use crate::world::{Context, node_id};
use pannier_files::room::Registration;
use pannier_model::backup_worker::WorkerRequest;
use pannier_model::endpoint::ServiceStatus;
use pannier_model::resources::NodeNetwork;
use pannier_model::standby::Contact;
use pannier_model::{DeviceGroup, DeviceInstance, MebiBytes, MegaHertz};
use pannier_node::checks::{Finding, Probe};
use pannier_node::fingerprint::Facts;
use pannier_node::host::{BackupWorker, DatagramSocket, Host};
use pannier_node::journal::{Journal, JournalError, JournalledAllocation};
use pannier_node::keeper::{PeerCall, Reply, Request, Settings};
use pannier_node::{DataStream, NodeConfig, StandbyError};
use pannier_runtime::driver::TaskHandle;
use pannier_runtime::lease;
use pannier_runtime::shim::record::STATE_FILE;
use pannier_util::sync::lock;
use pannier_volumes::VolumeError;
use pannier_volumes::image::Image;

const PORT: u16 = 4649;

/// With the machine that has sent it.
type Datagram = (usize, Vec<u8>);

pub struct FakeHost {
    pub machine: usize,
    pub context: Arc<Context>,
    own: Weak<Self>,
    pub(super) journal: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// Tasks between their preparation and their start, by run directory.
    pub(super) prepared: Mutex<BTreeMap<PathBuf, Task>>,
    pub(super) shims: Mutex<BTreeMap<PathBuf, Arc<Shim>>>,
    socket: Mutex<Option<mpsc::UnboundedSender<Datagram>>>,
    orders: Mutex<Vec<Order>>,
    stores: OnceLock<Vec<Registration>>,
}

struct Socket {
    machine: usize,
    network: Network,
    received: tokio::sync::Mutex<mpsc::UnboundedReceiver<Datagram>>,
}

/// An address for documentation. No packet is sent to it.
fn ip_of(machine: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, machine as u8 + 1)
}

fn machine_at(address: SocketAddr) -> io::Result<usize> {
    let IpAddr::V4(ip) = address.ip() else { return Err(io::ErrorKind::NetworkUnreachable.into()) };
    Ok(usize::from(ip.octets()[3]) - 1)
}

fn entries(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

impl FakeHost {
    pub fn new(machine: usize, context: Arc<Context>) -> Arc<Self> {
        let host = Arc::new_cyclic(|own| Self {
            machine,
            context,
            own: own.clone(),
            journal: Mutex::default(),
            prepared: Mutex::default(),
            shims: Mutex::default(),
            socket: Mutex::default(),
            orders: Mutex::default(),
            stores: OnceLock::new(),
        });
        let client_dir = host.node_config().client_dir();
        fs::create_dir_all(&client_dir).unwrap();
        host.stores.get_or_init(|| disk::register(&host.own, &client_dir));
        fs::write(client_dir.join("node-id"), node_id(machine).to_string()).unwrap();
        host
    }

    pub(super) fn shared(&self) -> Arc<Self> {
        self.own.upgrade().expect("the machine owns its host")
    }

    pub fn directory(&self) -> PathBuf {
        self.context.directory.join(format!("machine-{}", self.machine))
    }

    /// The last machine is a datacenter of its own.
    pub fn node_config(&self) -> NodeConfig {
        let machine = self.machine;
        let scanner = |number| DeviceInstance {
            id: format!("scanner-{machine}-{number}").into(),
            healthy: true,
            health_description: "".into(),
            pci_bus_id: "".into(),
            numa_node: None,
        };
        let scanners = DeviceGroup {
            vendor: "acme".into(),
            kind: "scanner".into(),
            name: "s1".into(),
            attributes: BTreeMap::new(),
            instances: (0..16).map(scanner).collect(),
        };
        let site = self.context.scenario.site_of(machine).map(|site| ("site".into(), site.into()));
        NodeConfig {
            name: Some(crate::agent::name_of(machine).into()),
            datacenter: if machine + 1 == self.context.scenario.machines { "dc2" } else { "dc1" }.into(),
            meta: site.into_iter().chain([("timezone".into(), "UTC".into())]).collect(),
            http_address: format!("{}:4646", ip_of(machine)).into(),
            devices: vec![scanners],
            cdi_dirs: Vec::new(),
            backup_dirs: vec![self.context.directory.clone()],
            host: self.shared(),
            ..NodeConfig::new(self.directory().join(NODE_DIRECTORY))
        }
    }

    /// Removes all that was only in memory: tasks, leases, mounts and secrets.
    pub fn power_off(&self) {
        lock(&self.orders).clear();
        let state = serde_json::json!({"protocol": 1, "boot_id": "earlier", "shim_pid": 0, "pid": 0, "start_time": 0, "started_at": 0});
        for run_dir in lock(&self.shims).keys() {
            fs::create_dir_all(run_dir).unwrap();
            fs::write(run_dir.join(STATE_FILE), state.to_string()).unwrap();
        }
        // The shim of a task that has ended has recorded that on the disk.
        for (_, shim) in lock(&self.shims).extract_if(.., |_, shim| self.context.world().tasks[shim.task].is_alive()) {
            self.context.world().end_task(shim.task, End::Killed);
        }
        let config = self.node_config();
        for file in entries(config.client_dir().join("leases")) {
            lease::write(&file, Duration::ZERO).unwrap();
        }
        let store = config.volume_store();
        for id in store.images() {
            store.image(id).unmount().unwrap();
        }
        for secret in entries(config.alloc_root()).flat_map(entries).flat_map(|task| entries(task.join("secrets"))) {
            fs::remove_file(secret).unwrap();
        }
    }

    pub fn take_orders(&self) -> Vec<Order> {
        std::mem::take(&mut *lock(&self.orders))
    }

    pub fn receive_datagram(&self, from: usize, bytes: Vec<u8>) {
        if let Some(socket) = &*lock(&self.socket) {
            let _ = socket.send((from, bytes));
        }
    }

    pub(super) fn has_fault(&self, fault: Fault) -> bool {
        self.context.world().has_fault(self.machine, fault)
    }

    /// Takes the time of an access to the disk.
    pub(super) async fn use_disk(&self) {
        tokio::time::sleep(Duration::from_millis(2)).await;
        while self.has_fault(Fault::HungDisk) {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

impl fmt::Debug for FakeHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "machine {}", self.machine)
    }
}

impl Host for FakeHost {
    fn measure(&self, facts: &mut Facts, _: &NodeConfig) {
        let ip = ip_of(self.machine).to_string();
        facts.attributes.insert("kernel.name".into(), "linux".into());
        facts.attributes.insert("unique.network.ip-address".into(), ip.as_str().into());
        facts.resources.networks.push(NodeNetwork { device: "eth0".into(), cidr: format!("{ip}/24").into(), ip: ip.into() });
        facts.resources.total_cores = 8;
        facts.resources.cpu = MegaHertz(16_000);
        facts.resources.memory = MebiBytes(MACHINE_MEMORY);
        facts.resources.disk = MebiBytes(50_000);
    }

    fn has_processes(&self) -> bool {
        false
    }

    fn boot_id(&self) -> String {
        self.context.world().machines[self.machine].booted_at.as_nanos().to_string()
    }

    fn open_journal(&self, path: PathBuf) -> BoxFuture<'_, Result<(Journal, Vec<JournalledAllocation>), JournalError>> {
        Box::pin(journal::open(self.shared(), path))
    }

    fn probe(&self, _: Probe, _: Duration, task: Option<Arc<dyn TaskHandle>>) -> BoxFuture<'static, Finding> {
        let shims = lock(&self.shims);
        let shim = task.and_then(|task| shims.values().find(|shim| std::ptr::addr_eq(Arc::as_ptr(shim), Arc::as_ptr(&task))));
        let world = self.context.world();
        let works = shim.is_some_and(|shim| world.works(&world.tasks[shim.task]));
        let status = if works { ServiceStatus::Passing } else { ServiceStatus::Critical };
        Box::pin(ready(Finding { status, status_code: 0, output: String::new() }))
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn DatagramSocket>>> {
        let (sender, received) = mpsc::unbounded_channel();
        *lock(&self.socket) = Some(sender);
        let socket = Socket { machine: self.machine, network: self.context.network.clone(), received: received.into() };
        Box::pin(ready(Ok(Arc::new(socket) as Arc<dyn DatagramSocket>)))
    }

    fn start_backup_worker(&self, request: WorkerRequest) -> BoxFuture<'_, io::Result<Box<dyn BackupWorker>>> {
        Box::pin(ready(Ok(Box::new(Worker::new(self.shared(), request)) as Box<dyn BackupWorker>)))
    }

    fn start_keeper<'a>(&'a self, settings: &'a Settings) -> BoxFuture<'a, io::Result<()>> {
        lock(&self.orders).push(Order::Start(Box::new(settings.clone())));
        Box::pin(ready(Ok(())))
    }

    fn stop_keeper<'a>(&'a self, _: &'a Settings) -> BoxFuture<'a, ()> {
        lock(&self.orders).push(Order::Stop);
        Box::pin(ready(()))
    }

    fn call_keeper<'a>(&'a self, _: &'a Settings, request: Request) -> BoxFuture<'a, io::Result<Reply>> {
        let (caller, reply) = oneshot::channel();
        lock(&self.orders).push(Order::Call(Box::new(request), caller));
        Box::pin(async move { reply.await.map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused)) })
    }

    fn call_other_keeper<'a>(&'a self, contact: &'a Contact, call: PeerCall) -> BoxFuture<'a, io::Result<Reply>> {
        Box::pin(async move { keeper::call_other(self.shared(), machine_at(contact.address)?, call).await })
    }

    fn probe_image(&self, image: Image) -> BoxFuture<'_, Result<(), VolumeError>> {
        Box::pin(async move {
            self.use_disk().await;
            image.probe()
        })
    }

    fn send_snapshot(&self, snapshot: &Path, base: Option<&Path>) -> Result<File, StandbyError> {
        btrfs::send(snapshot, base).map_err(|error| StandbyError::Failed(error.to_string()))
    }

    fn receive_snapshot<'a>(&'a self, stream: DataStream, directory: &'a Path) -> BoxFuture<'a, Result<(), StandbyError>> {
        Box::pin(async move {
            let pieces: Vec<_> = stream.try_collect().await.map_err(|_| StandbyError::NotYet("the transfer was interrupted"))?;
            self.use_disk().await;
            let records = btrfs::receive(&pieces.concat(), directory).map_err(|error| StandbyError::Failed(error.to_string()))?;
            data::note_copy(&mut self.context.world(), self.machine, &records);
            Ok(())
        })
    }
}

impl DatagramSocket for Socket {
    fn port(&self) -> io::Result<u16> {
        Ok(PORT)
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        let machine = machine_at(to)?;
        self.network.send_datagram(Address::Node(self.machine), Address::Node(machine), datagram.to_vec());
        Ok(())
    }

    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            let (from, bytes) = self.received.lock().await.recv().await.expect("a node has one socket at a time");
            buffer[..bytes.len()].copy_from_slice(&bytes);
            Ok((bytes.len(), (ip_of(from), PORT).into()))
        })
    }
}

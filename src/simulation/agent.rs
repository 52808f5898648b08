//! Starts the server and the node of a machine as the agent does, without TLS and the HTTP API.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use tokio::task::JoinSet;

use crate::fakes::host::FakeHost;
use crate::fakes::{peers, programs, source_api};
use crate::network::{Address, Call, CallResult};
use crate::scenario::Fault;
use crate::users::client;
use crate::world::node_id;
use pannier_model::security::Identity;
use pannier_node::{Node, NodeHandle};
use pannier_raft::{Disk, Formation, RaftConfig, SnapshotThresholds};
use pannier_rpc::{MAX_MESSAGE, RemoteLink, RpcError};
use pannier_server::node_link::LocalLink;
use pannier_server::{Server, ServerConfig};
use pannier_tls::seal::SealKey;

const ANNOUNCE: &str = "/simulation/announce";
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The service manager starts a failed agent again after this time.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// What a server keeps from one start to the next.
#[derive(Clone)]
pub struct ServerSetup {
    pub disk: Disk,
    pub thresholds: SnapshotThresholds,
    pub seal_key: Arc<SealKey>,
}

/// One run of an agent. Its parts appear when they have started.
pub struct Agent {
    pub host: Arc<FakeHost>,
    pub server: OnceLock<Arc<Server>>,
    pub node: OnceLock<Arc<NodeHandle>>,
}

pub fn server_id(machine: usize) -> u64 {
    machine as u64 + 1
}

/// The server and the node of an agent have one name. The leader tells by it that they share a machine.
pub fn name_of(machine: usize) -> String {
    format!("node-{machine}")
}

fn server_config(name: &str, seal_key: Arc<SealKey>, files_dir: PathBuf) -> ServerConfig {
    ServerConfig {
        metrics: Arc::default(),
        backup_staging: Default::default(),
        files_dir,
        region: "global".into(),
        name: name.into(),
        heartbeats: Default::default(),
        garbage: Default::default(),
        certificates: Default::default(),
        job_max_count: 0,
        autoscaling: Default::default(),
        ingress_nodes: None,
        api_hosts: Vec::new(),
        address_programs: Default::default(),
        seal_keys: vec![seal_key],
        oidc_issuer: None,
        vault_identity: Default::default(),
        datacenter: "dc1".into(),
        http_port: 4646,
    }
}

impl Agent {
    pub async fn run_server(self: Arc<Self>, setup: ServerSetup) {
        let machine = self.host.machine;
        let here = Address::Server(machine);
        let address = here.to_string();
        let name = name_of(machine);
        let network = self.host.context.network.clone();
        let config = RaftConfig {
            address: address.clone(),
            name: name.clone(),
            dialer: Some(Arc::new(move |address, _| network.dial(here, address))),
            formation: if machine == 0 { Formation::Alone } else { Formation::Join },
            snapshot: setup.thresholds,
            ..RaftConfig::new(self.host.directory().join("raft"))
        };
        let raft = setup.disk.open().start(config).await.unwrap_or_else(|error| panic!("{here} does not start: {error}"));
        let mut tasks = JoinSet::new();
        let files_dir = self.host.directory().join("server-files");
        let server = self.server.get_or_init(|| Server::start(raft.clone(), server_config(&name, setup.seal_key, files_dir), &mut tasks));
        server.connect_restarts(Arc::<FakeHost>::downgrade(&self.host));
        server.connect_results(Arc::<FakeHost>::downgrade(&self.host));
        if self.host.context.scenario.has_upgrades() {
            tasks.spawn(programs::keep_upgrades(&self.host, server));
        }
        if self.host.context.scenario.has_sources() {
            tasks.spawn(source_api::keep_sources(&self.host, server));
        }
        tokio::select! {
            () = raft.keep_announced(&address, |_| (), || self.announce()) => {}
            error = raft.fatal() => panic!("the consensus of {here} has stopped: {error}"),
        }
    }

    async fn announce(&self) {
        let FakeHost { machine, context, .. } = &*self.host;
        for other in 0..context.scenario.servers {
            let channel = context.network.channel(Address::Server(*machine), Address::Server(other));
            if channel.call::<_, ()>(ANNOUNCE, *machine, ANNOUNCE_TIMEOUT).await.is_ok() {
                return;
            }
        }
    }

    pub async fn start_node(self: Arc<Self>) {
        let host = &self.host;
        let machine = host.machine;
        host.context.world().start_program(machine);
        let network = host.context.network.clone();
        let dial = move |address: &str| network.dial(Address::Node(machine), address);
        let link = Arc::new(RemoteLink::through(dial, host.context.server_addresses()).expect("there are servers"));
        let node = loop {
            match Box::pin(Node::start(host.node_config(), link.clone(), host.clone(), Arc::default())).await {
                Ok(node) => break Arc::new(node),
                Err(error) => assert!(host.context.world().has_fault(machine, Fault::FullDisk), "node-{machine} does not start: {error}"),
            }
            tokio::time::sleep(RESTART_DELAY).await;
        };
        node.connect(host.clone());
        node.confirm_upgrade();
        host.context.world().machines[machine].node = Arc::downgrade(&node);
        let node = self.node.get_or_init(|| node);
        if host.context.scenario.has_upgrades() {
            node.registered().await;
            host.context.world().confirm_program(machine);
        }
    }

    pub async fn respond(&self, from: Address, Call { path, body }: Call) -> CallResult {
        let request = Request::post(&path).body(Full::new(body)).map_err(|error| RpcError::Failed(error.to_string()))?;
        let identity = match from {
            Address::Node(number) => Identity::client(node_id(number)),
            Address::Server(number) => Identity::server(server_id(number)),
            Address::Users => Identity::server(0),
        };
        let host = &self.host;
        let response = match (path.as_str(), self.server.get().cloned()) {
            (peers::PATH, _) => Box::pin(pannier_rpc::respond(request, MAX_MESSAGE, |request| peers::respond(host.clone(), request))).await,
            (programs::PATH, _) => {
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE, |request| programs::respond(host.clone(), request))).await
            }
            (_, None) => return Err(RpcError::Unreachable("connection refused".to_owned())),
            (client::PATH, Some(server)) => {
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE, |id| client::execute(&host.context, server, id))).await
            }
            (ANNOUNCE, Some(server)) => Box::pin(pannier_rpc::respond(request, MAX_MESSAGE, |machine| admit(server, machine))).await,
            (_, Some(server)) if path.starts_with(pannier_rpc::node_link::path::PREFIX) => {
                Box::pin(LocalLink(server).handle(identity, request)).await
            }
            (_, Some(server)) => Box::pin(server.raft().handle(request)).await,
        };
        Ok((response.status(), pannier_rpc::gathered(response.into_body()).await?))
    }
}

async fn admit(server: Arc<Server>, machine: usize) -> Result<(), RpcError> {
    if !server.raft().is_leader() {
        return Err(RpcError::NoLeader);
    }
    let address = Address::Server(machine).to_string();
    server.raft().add_server(server_id(machine), address, name_of(machine)).await.map_err(|error| RpcError::Failed(error.to_string()))
}

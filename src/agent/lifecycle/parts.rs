//! The parts that all kinds of agents have.

mod full_disk;
mod shutdown;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::info;

use crate::AgentError;
use crate::api::local_access::LocalAccess;
use crate::api::local_agent::LocalAgent;
use crate::api::node_handle::{LocalNode, LocalNodes};
use crate::api::sockets::{self, TaskRouter};
use crate::cluster::clone_check::CloneCheck;
use crate::cluster::revocation::Revocation;
use crate::configuration::config::AgentConfig;
use crate::configuration::role_config::node_config;
use crate::images::image_namespaces::NamespacesOfServers;
use crate::images::image_peers::ImagePeers;
use crate::images::layer_port::LayerPort;
use crate::images::server_images::ServerImages;
use crate::ingress::{self, LocalIngress};
use crate::measurements::history::LocalHistory;
use crate::measurements::usage::Usage;
use crate::network::consul_api;
use crate::network::dns::Dns;
use crate::network::network_services::{BridgeServices, ConsulApi, Supervisor};
use crate::task_runtime::TaskRuntime;
use pannier_api::ApiContext;
use pannier_api::events::EventBroker;
use pannier_api::handles::{ClusterHandle, ServerHandle};
use pannier_front::{Callers, Forwarder};
use pannier_model::NodeId;
use pannier_model::boot::BOOT_ATTRIBUTE;
use pannier_node::{FollowedData, Node, NodeHandle, OtherNodes, Runtime as _};
use pannier_raft::Raft;
use pannier_rpc::NodeLink;
use pannier_server::Server;
use pannier_state::Store;
use pannier_tls::TlsContext;
use pannier_util::metrics::Registry;

/// The reason for an orderly shutdown.
pub enum End {
    Stopped,
    /// The agent's program was replaced, and the new one starts next.
    Replaced,
    /// The agent starts again, because the machine has another address, or its server has disk space again.
    Restarted,
}

/// Turns the cluster network of a new cluster on, if the configuration asks for it.
pub async fn prepare_network(server: &Server, is_wanted: bool) -> Result<(), AgentError> {
    if is_wanted && !Box::pin(server.prepare_network()).await.map_err(|error| AgentError::System(error.to_string()))? {
        info!("the cluster network stays off, because this cluster is not new: `pannier network enable` turns it on");
    }
    Ok(())
}

/// The parts of a running agent.
pub struct Parts {
    pub raft: Option<Raft>,
    pub node: Option<Arc<NodeHandle>>,
    /// `None` outside a cluster.
    pub clone_check: Option<Arc<CloneCheck>>,
    /// `None` on a server.
    revocation: Option<Arc<Revocation>>,
    /// Only on the servers of a cluster.
    pub server_images: Option<Arc<ServerImages>>,
    link: Option<Arc<dyn NodeLink>>,
    /// The address by which other members know this one. `None` outside a cluster.
    advertised: Option<IpAddr>,
    ingress: Option<Arc<LocalIngress>>,
    history: Option<Arc<LocalHistory>>,
    runtime: Arc<TaskRuntime>,
    pub callers: Callers,
    pub local_access: Arc<LocalAccess>,
    /// Background tasks. They run until they are stopped.
    pub tasks: JoinSet<()>,
    /// The listeners of the API.
    pub serving: JoinSet<()>,
    event_buffer_size: Option<usize>,
    pub metrics: Arc<Registry>,
    stopping: watch::Sender<bool>,
}

impl Parts {
    pub fn new(config: &AgentConfig, data_dir: &Path) -> Result<Self, AgentError> {
        pannier_download::rate::set_limit(config.client.max_download_rate.and_then(std::num::NonZeroU64::new));
        let runtime = Arc::new(TaskRuntime::new(config, data_dir)?);
        Ok(Self {
            raft: None,
            node: None,
            clone_check: None,
            revocation: None,
            server_images: None,
            link: None,
            advertised: None,
            ingress: None,
            history: None,
            callers: Callers::new(runtime.cgroups().disabled_reason().is_none()),
            local_access: Arc::new(LocalAccess::load(config, data_dir)),
            runtime,
            tasks: JoinSet::new(),
            serving: JoinSet::new(),
            event_buffer_size: config.server.event_buffer_size,
            metrics: Arc::default(),
            stopping: watch::Sender::new(false),
        })
    }

    /// Makes the agent end when its node is revoked. Fails if that has happened earlier, after it has finished an interrupted cleanup.
    pub async fn watch_revocation(&mut self, revocation: Arc<Revocation>) -> Result<(), AgentError> {
        if revocation.is_recorded() {
            self.runtime.sweep(&revocation.run_root(), &BTreeSet::new()).await;
            self.runtime.remove_groups();
            Box::pin(revocation.erase()).await;
            return Err(AgentError::Revoked);
        }
        self.revocation = Some(revocation);
        Ok(())
    }

    /// Starts the node if the agent runs one. `address` is that of its HTTP API.
    pub async fn start_node(
        &mut self,
        config: &AgentConfig,
        data_dir: &Path,
        address: SocketAddr,
        link: Arc<dyn NodeLink>,
    ) -> Result<(), AgentError> {
        let followed = Arc::new(FollowedData::default());
        let mut node_config = node_config(config, data_dir, address);
        self.ingress = Box::pin(LocalIngress::start(config, data_dir, self.runtime.cgroups().shims_group())).await?;
        node_config.attributes = self.ingress.as_ref().map(|ingress| ingress.attributes()).unwrap_or_default();
        node_config.attributes.extend(self.clone_check.as_ref().map(|check| (BOOT_ATTRIBUTE.into(), check.boot().to_string().into())));
        node_config.is_open_to_local_users = self.local_access.users().is_open;
        self.link = Some(Arc::clone(&link));
        self.advertised = config.is_clustered().then_some(address.ip());
        node_config.helper_cgroup = self.runtime.cgroups().shims_group();
        let consul = consul_api::bind(config).await;
        let consul_port = config.ports.consul.0.filter(|_| consul.is_some());
        node_config.attributes.extend(consul_port.map(|port| (consul_api::PORT_ATTRIBUTE.into(), port.to_string().into())));
        let mut name_server = None;
        if let Some(dns) = Dns::bind(config, &followed, pannier_network::service_names_file(&node_config.bridge.state_dir)).await {
            let resolver = dns.for_bridge(consul.as_ref().map(|_| node_config.bridge.gateway().into()));
            let cgroup = self.runtime.cgroups().shims_group();
            let (supervisor, handle) = Supervisor::new(&node_config.bridge, dns.recursors.clone(), resolver, cgroup);
            self.tasks.spawn(supervisor.run());
            self.tasks.spawn(dns.run());
            name_server = Some(handle);
        }
        let (consul_router, router) = watch::channel(None);
        let (responses, key_link) = (Arc::clone(&followed), Arc::clone(&link));
        if config.client.enabled {
            let consul = consul_port.map(|port| ConsulApi { port, router });
            node_config.network_services = Some(Arc::new(BridgeServices::start(&node_config.bridge, name_server, consul).await));
            let keeps_revert_images = node_config.download_before_stop;
            let node = Arc::new(Node::start(node_config, Arc::clone(&link), Arc::clone(&self.runtime) as _, followed).await?);
            if let Some(images) = self.runtime.images() {
                images.0.connect_logins(Box::new(crate::images::registry_logins::LoginsOfServers {
                    node: node.node_id(),
                    link: Arc::clone(&link),
                }));
                if keeps_revert_images {
                    images.0.connect_jobs(Box::new(crate::images::revert_images::JobsOfNode(Arc::downgrade(&node))));
                }
            }
            let history = LocalHistory::open(Arc::clone(&node), config.data_dir.as_ref().map(|_| data_dir.join("client/history")));
            self.tasks.spawn(Arc::clone(&history).keep_sampling(self.ingress.clone(), Arc::clone(&self.metrics)));
            self.tasks.spawn(Arc::clone(&history).keep_reporting(Arc::clone(&link)));
            let own_node = Arc::clone(&node);
            self.tasks.spawn(Arc::clone(&history.stored).keep_saving(move || own_node.node().site().is_some()));
            self.history = Some(history);
            if let Some(ingress) = self.ingress.clone() {
                self.tasks.spawn(Arc::clone(&ingress).follow_reloads());
                self.tasks.spawn(ingress::follow(ingress, Arc::clone(&node), link));
            }
            self.node = Some(node);
        } else {
            // This data belongs to no node: it is only for DNS on a server.
            self.tasks.spawn(followed.run(NodeId(0), link));
        }
        if let Some(listener) = consul {
            let router = consul_api::service(config, self.node_id(), &responses, key_link, self.local_access.users());
            consul_router.send_replace(Some(router.clone()));
            let guard = Arc::new(self.callers.clone());
            self.serving.spawn(pannier_api::serve_guarded(
                listener,
                router,
                pannier_api::ServeConfig::default(),
                Some(guard),
                self.stopped(),
            ));
        }
        Ok(())
    }

    /// Lets this agent's node reach other nodes.
    pub fn connect_node(&self, others: Arc<dyn OtherNodes>) {
        if let Some(node) = &self.node {
            node.connect(others);
        }
    }

    /// Lets this agent's node take the parts of images from other nodes, if it is in a cluster.
    pub fn connect_images(&self, forwarder: &Arc<Forwarder>, tls: Option<&TlsContext>, layer_port: u16) {
        if let (Some(tls), Some(images)) = (tls, &self.server_images) {
            images.connect(forwarder, tls);
        }
        let Some(images) = self.runtime.images() else { return };
        images.0.blobs().resume();
        images.0.connect_namespaces(Box::new(NamespacesOfServers(Arc::downgrade(forwarder))));
        if let (Some(tls), Some(node)) = (tls, &self.node) {
            let port = LayerPort::new(layer_port, Arc::downgrade(images.0.blobs()));
            let peers =
                ImagePeers { id: node.node_id(), forwarder: Arc::clone(forwarder), tls: tls.clone(), node: Arc::downgrade(node), port };
            images.0.blobs().connect(Arc::new(peers));
        }
    }

    /// Serves the socket for root, and those of the tasks.
    pub fn serve_local_api(&mut self, data_dir: &Path, for_root: axum::Router, for_tasks: axum::Router) {
        if let Some(listener) = sockets::bind_root(data_dir) {
            self.serving.spawn(pannier_api::serve_unix(listener, for_root, pannier_api::ServeConfig::default(), self.stopped()));
        }
        if let Some(node) = &self.node {
            node.answer_tasks(Arc::new(TaskRouter(for_tasks)));
        }
    }

    pub fn node_id(&self) -> Option<NodeId> {
        self.node.as_ref().map(|node| node.node_id())
    }

    /// Builds the context for the API's handlers.
    pub fn context(
        &mut self,
        server: Arc<dyn ServerHandle>,
        cluster: Arc<dyn ClusterHandle>,
        agent: LocalAgent,
        store: &Arc<Store>,
    ) -> ApiContext {
        let unread = Arc::default();
        let events = Arc::new(EventBroker::new(self.event_buffer_size, Arc::clone(&unread)));
        self.tasks.spawn(pannier_api::events::run(Arc::clone(&events), store, self.stopping.subscribe()));
        self.tasks.spawn(pannier_api::metrics::count(Arc::clone(&self.metrics), store, self.stopping.subscribe()));
        let node = self.node.clone().zip(self.history.clone()).map(|(node, history)| {
            let usage = Arc::new(Usage::new(Arc::clone(&node)));
            self.tasks.spawn(Arc::clone(&usage).keep_measuring());
            Arc::new(LocalNode(node, self.runtime.images(), usage, self.ingress.clone(), history))
        });
        ApiContext {
            server,
            cluster,
            nodes: Arc::new(LocalNodes { node, server_images: self.server_images.clone() }),
            agent: Arc::new(agent),
            providers: Arc::default(),
            remote_nodes: Arc::default(),
            credential_limit: Arc::default(),
            claim_lock: Arc::default(),
            metrics: Arc::clone(&self.metrics),
            events,
            renderer: Arc::new(pannier_api::renderer::Renderer::new(unread)),
            stopping: self.stopping.subscribe(),
        }
    }

    /// Resolves when the agent begins to stop.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut stopping = self.stopping.subscribe();
        async move {
            let _ = stopping.wait_for(|stop| *stop).await;
        }
    }
}

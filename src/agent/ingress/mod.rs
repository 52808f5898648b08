//! The ingress of this node: starts the proxy process, gives it the servers' route tables, and reports its metrics.

mod address_holder;
mod convert;
mod failures;
mod floating;
mod follow;
mod load;
mod loop_guard;
mod metrics;
mod public_ports;

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tokio::net::TcpSocket;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::OnceCell;
use tracing::{info, warn};

pub use self::address_holder::{ADDRESS_MODE, address_main};
pub use self::follow::follow;
use crate::AgentError;
use crate::configuration::config::AgentConfig;
use pannier_ingress::table::SharedTable;
use pannier_ingress::{Bound, Ingress, Peer, Problem, Settings};
use pannier_model::Text;
use pannier_model::ingress::{LISTENERS_ATTRIBUTE, PUBLIC_LISTENER, address_attribute};
use pannier_model::ingress_address::FLOATING_ATTRIBUTE;
use pannier_rpc::route_change::SharedRoutes;
use pannier_runtime::cgroup;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

pub struct LocalIngress {
    settings: Settings,
    /// The proxy leaves the agent's cgroup for this one, so that it survives when that is killed.
    cgroup: Option<PathBuf>,
    listeners: Vec<Bound>,
    /// The sockets of the agent and the proxy. No route may lead to them.
    own_sockets: Vec<SocketAddr>,
    /// A dev agent starts the proxy with the first route. Until then, `reserved` keeps its ports.
    proxy: OnceCell<Ingress>,
    reserved: Mutex<Vec<TcpSocket>>,
    /// Held while a table is applied, so that nothing starts the proxy after its stop.
    is_stopped: tokio::sync::Mutex<bool>,
    table: Mutex<Arc<SharedRoutes>>,
}

/// The directory of the proxy's sockets and its last table.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("client/ingress")
}

impl LocalIngress {
    /// `None` if the ingress is off. A proxy that an earlier agent has left is then stopped.
    pub async fn start(config: &AgentConfig, data_dir: &Path, cgroup: Option<PathBuf>) -> Result<Option<Arc<Self>>, AgentError> {
        let section = &config.ingress;
        if !section.api_hosts.is_empty() && !config.server.enabled {
            warn!("ingress.api_hosts has no effect on an agent without a server: set it on all servers");
        }
        if !section.enabled || config.dev {
            pannier_ingress::stop_former(&directory(data_dir)).await;
        }
        if !section.enabled {
            floating::release(&directory(data_dir), |_| false);
            return Ok(None);
        }
        let mut settings = Settings {
            directory: directory(data_dir),
            listeners: config.ingress_listeners(),
            trusted_proxies: section.trusted_proxies.clone(),
            access_log: section.access_log.clone(),
            refused_ports: config.ingress_refused_ports(),
        };
        let mut reserved = Vec::new();
        let (proxy, listeners) = if config.dev {
            (None, reserve_ports(&mut settings, &mut reserved)?)
        } else {
            let proxy = start_proxy(&settings, cgroup.clone()).await.map_err(AgentError::System)?;
            let listeners = proxy.listeners().to_vec();
            (Some(proxy), listeners)
        };
        for listener in &listeners {
            let urls = addresses(listener).map(|(is_tls, address)| format!("http{}://{address}", if is_tls { "s" } else { "" }));
            info!(listener = listener.name, "the ingress: {}", urls.collect::<Vec<_>>().join(" and "));
        }
        // The agent may listen at several addresses, so its ports count at all addresses of the machine.
        let of_agent = config.own_ports().into_iter().map(|port| SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)));
        let of_proxy = listeners.iter().flat_map(addresses).map(|(_, address)| address);
        Ok(Some(Arc::new(Self {
            own_sockets: of_agent.chain(of_proxy).collect(),
            settings,
            cgroup,
            listeners,
            proxy: OnceCell::new_with(proxy),
            reserved: Mutex::new(reserved),
            is_stopped: tokio::sync::Mutex::new(false),
            table: Mutex::default(),
        })))
    }

    /// The attributes by which the servers know this node as an ingress.
    pub fn attributes(&self) -> BTreeMap<Text, Text> {
        let names: Vec<&str> = self.listeners.iter().map(|listener| listener.name.as_str()).collect();
        let mut attributes: BTreeMap<Text, Text> = BTreeMap::from([(LISTENERS_ATTRIBUTE.into(), names.join(",").into())]);
        for listener in &self.listeners {
            for (is_tls, address) in addresses(listener) {
                attributes.insert(address_attribute(&listener.name, is_tls).into(), address.to_string().into());
            }
        }
        let public = self.listeners.iter().filter(|listener| listener.name == PUBLIC_LISTENER).flat_map(addresses).next();
        if nix::unistd::geteuid().is_root() && public.is_some_and(|(_, address)| address.ip().is_unspecified()) {
            attributes.insert(FLOATING_ATTRIBUTE.into(), "true".into());
        }
        attributes
    }

    /// Ends the proxy. Without this, it keeps serving its last table after the agent has ended.
    pub async fn stop(&self) {
        *self.is_stopped.lock().await = true;
        floating::release(&self.settings.directory, |_| false);
        if let Some(proxy) = self.proxy.get() {
            proxy.stop().await;
        }
    }

    /// Opens the access log again after each SIGHUP, and after it was deleted. Never returns.
    pub async fn follow_reloads(self: Arc<Self>) {
        tokio::join!(self.follow_signals(), self.follow_deletions());
    }

    async fn follow_deletions(&self) {
        const INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
        if self.settings.access_log.is_none() {
            return;
        }
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Some(proxy) = self.proxy.get()
                && let Err(error) = Box::pin(proxy.replace_deleted_access_log()).await
            {
                warn!(%error, "the access log was deleted, and cannot be created again");
            }
        }
    }

    async fn follow_signals(&self) {
        // The agent has a handler for this signal already, so this does not fail.
        if let Ok(mut reloads) = signal(SignalKind::hangup()) {
            while reloads.recv().await.is_some() {
                if let Some(proxy) = self.proxy.get()
                    && let Err(error) = proxy.reopen_access_log().await
                {
                    warn!(%error, "SIGHUP: the access log was not opened again");
                }
            }
        }
        std::future::pending::<()>().await;
    }

    async fn apply(&self, table: SharedTable, peers: Vec<Peer>, level: u32) -> Result<Vec<Problem>, String> {
        let is_stopped = self.is_stopped.lock().await;
        if *is_stopped || (table.routes.is_empty() && !self.proxy.initialized()) {
            return Ok(Vec::new());
        }
        lock(&self.reserved).clear();
        let proxy = self.proxy.get_or_try_init(|| Box::pin(start_proxy(&self.settings, self.cgroup.clone()))).await?;
        proxy.set_peers(peers).await;
        proxy.apply_shared(table, level).await.map_err(|error| error.to_string())
    }

    async fn wait_until_idle(&self, instance: &str) {
        if let Some(proxy) = self.proxy.get() {
            proxy.wait_until_idle(instance).await;
        }
    }
}

async fn start_proxy(settings: &Settings, group: Option<PathBuf>) -> Result<Ingress, String> {
    // If the move fails, the process works in the agent's cgroup as well.
    let on_spawn = move |pid: u32| {
        if let Some(group) = &group {
            cgroup::enter(group, pid).or_log();
        }
    };
    Box::pin(Ingress::start(settings.clone(), on_spawn)).await.map_err(|error| error.to_string())
}

/// Binds the ports without listening, and replaces each 0 in `settings` with a free port.
fn reserve_ports(settings: &mut Settings, sockets: &mut Vec<TcpSocket>) -> Result<Vec<Bound>, AgentError> {
    let mut bound = Vec::new();
    for listener in &mut settings.listeners {
        let ip = listener.address;
        let mut reserve = |port: &mut Option<u16>| -> Result<Option<SocketAddr>, AgentError> {
            let Some(port) = port else { return Ok(None) };
            let address = SocketAddr::new(ip, *port);
            let refused =
                |error: std::io::Error| AgentError::Listen { address, reason: format!("{error}; set other ports in the block `ingress`") };
            let (socket, address) = bind(address).map_err(refused)?;
            sockets.push(socket);
            *port = address.port();
            Ok(Some(address))
        };
        let (http, https) = (reserve(&mut listener.http_port)?, reserve(&mut listener.https_port)?);
        bound.push(Bound { name: listener.name.clone(), http, https });
    }
    Ok(bound)
}

fn bind(address: SocketAddr) -> std::io::Result<(TcpSocket, SocketAddr)> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let address = socket.local_addr()?;
    Ok((socket, address))
}

/// The addresses of a listener, each with whether it is the one for TLS.
fn addresses(listener: &Bound) -> impl Iterator<Item = (bool, SocketAddr)> + use<> {
    [(false, listener.http), (true, listener.https)].into_iter().filter_map(|(is_tls, address)| Some((is_tls, address?)))
}

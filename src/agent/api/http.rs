//! Assembles the HTTP stack of an agent. Standalone agents, servers and clients differ only in their [`Backend`].

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpListener;
use tracing::{info, warn};

use crate::api::cluster_handle::LocalCluster;
use crate::api::driver_check;
use crate::api::local_agent::LocalAgent;
use crate::api::no_server::NoServer;
use crate::api::server_handle::LocalServer;
use crate::configuration::config::AgentConfig;
use crate::ingress;
use crate::lifecycle::parts::Parts;
use pannier_api::{ApiContext, Guard, ServeConfig};
use pannier_front::{AuditLog, Auditor, Forwarder, Front, FrontConfig, LocalView, Protection, Role, TlsGuard, Tunnels};
use pannier_rpc::RemoteLink;
use pannier_server::Server;
use pannier_tls::TlsContext;
use pannier_tls::seal::SealKey;

/// Where an agent has the cluster's state. `rpc` is the address at which other servers reach this one.
pub enum Backend {
    Standalone { server: Arc<Server>, seal_key: Arc<SealKey>, rpc: SocketAddr },
    Server { server: Arc<Server>, seal_key: Arc<SealKey>, rpc: SocketAddr, tls: TlsContext, tunnels: Arc<Tunnels> },
    Client { link: Arc<RemoteLink>, tls: TlsContext },
}

/// Serves the API and the web interface on `listeners`, and the API on the sockets of root and of tasks. The node must have started.
/// The result serves the requests that other agents forward.
pub fn start(
    parts: &mut Parts,
    config: &AgentConfig,
    data_dir: &Path,
    backend: Backend,
    agent: LocalAgent,
    listeners: Vec<TcpListener>,
) -> Arc<Front> {
    let (role, seal_key) = match &backend {
        Backend::Standalone { server, seal_key, .. } => (Role::Standalone { server: Arc::clone(server) }, Some(Arc::clone(seal_key))),
        Backend::Server { server, seal_key, tunnels, .. } => {
            (Role::Server { server: Arc::clone(server), tunnels: Arc::clone(tunnels) }, Some(Arc::clone(seal_key)))
        }
        Backend::Client { link, .. } => (Role::Client { link: Arc::clone(link) }, None),
    };
    let audit_log = config.audit.file(data_dir).map(|file| AuditLog::new(&file, &parts.metrics));
    if let Some(log) = &audit_log {
        parts.tasks.spawn(Arc::clone(log).run());
    }
    let auditor = Auditor::new(audit_log, config.node_name(), role.clone(), &parts.metrics);
    let programs = pannier_api::handles::KeptPrograms(data_dir.join(crate::upgrade::sender::COPIES));
    let context = context(parts, config, &backend, agent.with_kept_programs(programs.clone()), Arc::clone(&auditor));
    let api = pannier_api::router(context.clone());
    let protection = protection(config, &backend);
    let guard = connection_guard(parts, config, &backend, protection);
    let forwarder =
        Arc::new(Forwarder { api, local_node: parts.node_id(), role, auditor: Arc::clone(&auditor), repetitions: Arc::default() });
    if !protection.is_standalone() {
        parts.connect_node(Arc::clone(&forwarder) as _);
    }
    let tls = match &backend {
        Backend::Standalone { .. } => None,
        Backend::Server { tls, .. } | Backend::Client { tls, .. } => Some(tls),
    };
    parts.connect_images(&forwarder, tls, config.client.layer_port);
    context.remote_nodes.get_or_init(|| Arc::<Forwarder>::downgrade(&forwarder) as _);
    if let Role::Standalone { server } | Role::Server { server, .. } = &forwarder.role {
        server.connect_history(Arc::<Forwarder>::downgrade(&forwarder));
        server.connect_restarts(Arc::<Forwarder>::downgrade(&forwarder));
        server.connect_results(Arc::<Forwarder>::downgrade(&forwarder));
        server.connect_routes(Arc::<Forwarder>::downgrade(&forwarder));
        server.connect_registries(Arc::<Forwarder>::downgrade(&forwarder));
        server.connect_image_parts(Arc::<Forwarder>::downgrade(&forwarder));
        let recovered_images = data_dir.join(pannier_model::backup_policy::RECOVERED_IMAGES);
        if recovered_images.exists() {
            parts.tasks.spawn(pannier_server::volumes::backups::return_recovered_images(Arc::clone(server), recovered_images));
        }
        parts.tasks.spawn(pannier_front::keep_log_settings(Arc::clone(&forwarder), Arc::clone(server)));
        parts.tasks.spawn(pannier_front::keep_image_copies(Arc::clone(&forwarder), Arc::clone(server)));
        parts.tasks.spawn(pannier_front::keep_sources(Arc::clone(&forwarder), Arc::clone(server), protection, data_dir.join("sources")));
        let (forwarder, server, server_name) = (Arc::clone(&forwarder), Arc::clone(server), config.node_name());
        parts.tasks.spawn(pannier_front::keep_upgrades(pannier_front::UpgradeContext { forwarder, server, server_name, programs }));
    }
    let browser_guard = config.http_api_response_headers.clone();
    let local_users = parts.local_access.users();
    let renderer = Arc::clone(&context.renderer);
    let front =
        Front::new(forwarder, FrontConfig { protection, local_users, browser_guard, data_dir: data_dir.to_owned(), seal_key, renderer });

    let root_router = match parts.node.clone() {
        Some(node) => LocalView { node, context, auditor }.add_to(front.root_router()),
        None => front.root_router(),
    };
    parts.serve_local_api(data_dir, root_router, front.task_router());
    if config.ingress.enabled {
        serve_ingress(parts, data_dir, backend, &front);
    }
    let address = listeners.first().and_then(|listener| listener.local_addr().ok());
    let router = front.network_router();
    for listener in listeners {
        parts.serving.spawn(pannier_api::serve_guarded(listener, router.clone(), config.serve_config(), guard.clone(), parts.stopped()));
    }
    info!(address = address.map(tracing::field::display), node = parts.node_id().map(tracing::field::display), "the HTTP API answers");
    front
}

/// Takes the proxy's requests for `ingress.api_hosts`. Only the servers know that setting, so every ingress node listens.
fn serve_ingress(parts: &mut Parts, data_dir: &Path, backend: Backend, front: &Arc<Front>) {
    match (pannier_ingress::bind_api(&ingress::directory(data_dir)), backend) {
        (Err(error), _) => warn!(%error, "the ingress of this node cannot serve the API"),
        (Ok(listener), Backend::Client { link, tls }) => _ = parts.tasks.spawn(pannier_front::relay_ingress(listener, link, tls)),
        (Ok(listener), _) => {
            parts.serving.spawn(pannier_api::serve_unix(listener, front.ingress_router(), ServeConfig::default(), parts.stopped()));
        }
    }
}

/// The parts of the agent that the API's handlers use.
fn context(parts: &mut Parts, config: &AgentConfig, backend: &Backend, agent: LocalAgent, auditor: Arc<Auditor>) -> ApiContext {
    let (server, rpc, trust) = match backend {
        Backend::Standalone { server, rpc, .. } => (server, rpc, None),
        Backend::Server { server, seal_key, rpc, tls, .. } => (server, rpc, Some((Arc::clone(seal_key), tls.clone()))),
        Backend::Client { .. } => {
            let handle = Arc::new(NoServer::new(config.region.clone(), config.datacenter.clone()));
            return parts.context(Arc::clone(&handle) as _, Arc::clone(&handle) as _, agent, &handle.store);
        }
    };
    let handle = LocalServer {
        server: Arc::clone(server),
        datacenter: config.datacenter.clone(),
        address: rpc.to_string(),
        drivers: driver_check::all_drivers(),
        tag_entry_points: config.ingress.tag_entry_points(),
    };
    parts.context(Arc::new(handle), Arc::new(LocalCluster { server: Arc::clone(server), trust, auditor }), agent, server.store())
}

fn protection(config: &AgentConfig, backend: &Backend) -> Protection {
    match backend {
        Backend::Standalone { .. } if config.dev => Protection::Development,
        Backend::Standalone { .. } => Protection::Standalone { limits_tasks: config.needs_token() },
        _ if config.needs_token_on_loopback() => Protection::TokensEverywhere,
        // Only servers can turn tokens off.
        Backend::Server { .. } if !config.needs_token() => Protection::Off,
        Backend::Server { .. } | Backend::Client { .. } => Protection::Tokens,
    }
}

fn connection_guard(parts: &Parts, config: &AgentConfig, backend: &Backend, protection: Protection) -> Option<Arc<dyn Guard>> {
    let callers = parts.callers.clone();
    match backend {
        Backend::Standalone { .. } => (protection == Protection::Standalone { limits_tasks: true }).then(|| Arc::new(callers) as _),
        Backend::Server { tls, .. } => Some(Arc::new(TlsGuard { tls: tls.clone(), plain_everywhere: !config.tls.http, callers })),
        Backend::Client { tls, .. } => Some(Arc::new(TlsGuard { tls: tls.clone(), plain_everywhere: false, callers })),
    }
}

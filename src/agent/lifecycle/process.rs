//! Starts an agent, alone or in a cluster, and runs it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use tracing::info;

use super::logging::LogLines;
use super::parts::{End, Parts, prepare_network};
use super::signals::StopSignal;
use crate::AgentError;
use crate::api::http::{self, Backend};
use crate::api::local_agent::LocalAgent;
use crate::cluster;
use crate::cluster::trust::TrustDirectory;
use crate::configuration::config::AgentConfig;
use crate::configuration::reload::Reload;
use crate::configuration::role_config::server_config;
use crate::network::address_change::AddressWatch;
use crate::network::listeners::listen_http;
use crate::storage::data_disk::DataDisk;
use crate::upgrade::Upgrade;
use pannier_raft::{Raft, RaftConfig};
use pannier_server::Server;
use pannier_server::node_link::LocalLink;

/// Runs until a signal or a fatal error, then stops the parts in order: the node, the API's connections, consensus.
pub async fn run(
    config: AgentConfig,
    data_dir: &Path,
    lines: LogLines,
    reload: Reload,
    upgrade: Arc<Upgrade>,
    disk: Option<DataDisk>,
) -> Result<End, AgentError> {
    let addresses = AddressWatch::new(&config, reload.args());
    let stop_signal = StopSignal::install(reload)?;
    let parts = if config.is_clustered() {
        let starting = Box::pin(cluster::start::start(&config, data_dir, lines, &upgrade));
        tokio::select! {
            started = starting => started?,
            name = stop_signal.received() => {
                info!(signal = name, "stopped before it was part of a cluster");
                return Ok(End::Stopped);
            }
        }
    } else {
        start_standalone(&config, data_dir, lines, &upgrade).await?
    };
    if let Some(disk) = disk {
        disk.record();
    }
    parts.run(&config, stop_signal, &upgrade, addresses).await
}

/// Starts a server, and a node if it is enabled, in one process on loopback without a cluster.
async fn start_standalone(config: &AgentConfig, data_dir: &Path, lines: LogLines, upgrade: &Arc<Upgrade>) -> Result<Parts, AgentError> {
    let (listeners, addresses) = listen_http(config).await?;
    let address = addresses[0];
    info!(version = pannier_util::version::build(), data_dir = %data_dir.display(), dev = config.dev, "starting");

    let raft_config = RaftConfig {
        address: address.to_string(),
        name: config.node_name(),
        snapshot: config.snapshot_thresholds(),
        is_unconfirmed: upgrade.is_unconfirmed(),
        ..RaftConfig::new(data_dir.join("server"))
    };
    let raft = Raft::open(raft_config).await?;
    let mut parts = Parts::new(config, data_dir)?;
    let seal_key = Arc::new(TrustDirectory::new(data_dir, "server").standalone_seal_key()?);
    let server =
        Server::start(raft.clone(), server_config(config, data_dir, vec![Arc::clone(&seal_key)], &parts.metrics), &mut parts.tasks);
    if !config.client.enabled {
        server.report_disk_of(data_dir.join("server"));
    }
    parts.raft = Some(raft);
    server
        .prepare_scheduler(config.server.default_scheduler_config.config())
        .await
        .map_err(|error| AgentError::System(error.to_string()))?;
    prepare_network(&server, config.server.cluster_network).await?;
    parts.start_node(config, data_dir, address, Arc::new(LocalLink(Arc::clone(&server)))).await?;
    // Nothing listens at this address, but clients expect a server to have an RPC port.
    let rpc = SocketAddr::new(address.ip(), config.rpc_address().port());
    let agent = LocalAgent::new(config, address, rpc, lines, upgrade, &parts.local_access);
    http::start(&mut parts, config, data_dir, Backend::Standalone { server, seal_key, rpc }, agent, listeners);
    info!("the web interface: http://{address}/ui/");
    Ok(parts)
}

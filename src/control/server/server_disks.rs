//! Asks the servers how full their disks are. The leader keeps the answers in memory only, as it does the usage of nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use tracing::debug;

use super::Server;
use super::controller::{Controller, OnError, RoundError};
use pannier_model::Text;
use pannier_model::node_usage::{NodeUsage, Utilization};
use pannier_raft::ServerMember;
use pannier_rpc::RpcError;
use pannier_util::sync::lock;

/// Only the leader asks this, of the other servers.
pub(crate) const PATH: &str = "/v1/node/server-disk";

const INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct ServerDisks {
    /// See [`Server::report_disk_of`].
    directory: OnceLock<PathBuf>,
    /// The last answer of each server, by its id. It outlasts a silence, because a server with a full disk may stop answering.
    answers: Mutex<BTreeMap<u64, NodeUsage>>,
}

impl Server {
    /// Makes this server report the disk of `directory`. An agent with a node does not call it, because the node reports the disk.
    pub fn report_disk_of(&self, directory: PathBuf) {
        // There is one agent, which does it once.
        let _ = self.disks.directory.set(directory);
    }

    /// The disks of the servers that have answered this leader, by their names. The totals are 0 for a server that reports no disk.
    pub fn server_usage(&self) -> BTreeMap<Text, NodeUsage> {
        let members = self.raft().members();
        let answers = lock(&self.disks.answers);
        members.into_iter().filter_map(|member| Some((member.name.into(), *answers.get(&member.id)?))).collect()
    }

    /// This server's answer to [`PATH`].
    pub(crate) fn own_disk(&self) -> Result<NodeUsage, RpcError> {
        let Some(directory) = self.disks.directory.get() else { return Ok(NodeUsage::default()) };
        let usage = pannier_files::space::usage(directory).map_err(|error| RpcError::Failed(error.to_string()))?;
        Ok(NodeUsage {
            disk: Utilization { used: usage.used_bytes, total: usage.used_bytes.saturating_add(usage.available_bytes) },
            inodes: Utilization { used: usage.used_inodes, total: usage.total_inodes },
            ..NodeUsage::default()
        })
    }

    /// Asks one server, and keeps its answer.
    async fn ask_for_disk(&self, member: &ServerMember) {
        let answer = match self.raft().channel_to(member.id, &member.address) {
            None => self.own_disk(),
            Some(channel) => channel.call(PATH, (), TIMEOUT).await,
        };
        let usage = match answer {
            Ok(usage) => usage,
            // Servers of earlier releases report no disk.
            Err(RpcError::Unknown(_)) => NodeUsage::default(),
            Err(error) => {
                debug!(server = %member.name, %error, "a server has not reported its disk");
                return;
            }
        };
        lock(&self.disks.answers).insert(member.id, usage);
    }
}

pub(super) struct DiskWatcher;

impl Controller for DiskWatcher {
    const NAME: &'static str = "server_disks";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(server: &Server) -> Self {
        lock(&server.disks.answers).clear();
        Self
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        let members = server.raft().members();
        join_all(members.iter().map(|member| server.ask_for_disk(member))).await;
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        tokio::time::sleep(INTERVAL).await;
    }
}

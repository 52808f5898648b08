//! Answers the nodes that download the program of an upgrade. Only the leader does, so each delta is made once in a cluster.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::{OwnChecksum, Upgrade, checksum_of};
use pannier_helper::OWN_PROGRAM;
use pannier_model::NodeId;
use pannier_model::agent_upgrade::AgentUpgrade;
use pannier_model::security::Identity;
use pannier_raft::Consistency;
use pannier_rpc::RpcError;
use pannier_server::Server;
use pannier_state::Table;
use pannier_transfer::{FileContent, Original, Originals, Outbox, Reply, Request, Storage};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::file_id::FileId;

/// Takes a node and its request. The response is `None` if no upgrade gives the program to that node.
pub const PATH: &str = "/v1/cluster/program";

/// Below the data directory: the copies of programs that this server does not run.
pub const COPIES: &str = "programs";
/// The program that this server ran before its last upgrade. Its nodes still run it, so it is the base of their delta.
const EARLIER: &str = "upgrade/earlier";
const OUTBOX: &str = "upgrade/outbox";

const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

pub struct ProgramSender {
    server: Arc<Server>,
    outbox: Arc<Outbox>,
    own: OwnChecksum,
    data_dir: PathBuf,
}

impl ProgramSender {
    /// Also lets `upgrade` keep the earlier program.
    pub fn new(server: &Arc<Server>, upgrade: &Upgrade, data_dir: &Path) -> Arc<Self> {
        upgrade.base_directory.get_or_init(|| data_dir.join(EARLIER));
        let outbox = Outbox::new(data_dir.join(OUTBOX));
        Arc::new(Self { server: Arc::clone(server), outbox, own: upgrade.checksum.clone(), data_dir: data_dir.to_owned() })
    }

    pub async fn answer(&self, caller: Identity, node: NodeId, request: Request) -> Result<Option<Reply>, RpcError> {
        if !caller.is_server() && caller.node() != Some(node) {
            return Err(RpcError::Forbidden("a node downloads programs for itself only".to_owned()));
        }
        if !self.server.raft().is_leader() {
            return if caller.is_server() { Err(RpcError::NoLeader) } else { self.ask_leader(node, request).await };
        }
        if !self.is_offered(node, request.content) {
            // A refusal ends the download, so it must not come from an old state.
            Box::pin(self.server.raft().read_barrier(Consistency::Lease)).await.map_err(|_| RpcError::NoLeader)?;
            if !self.is_offered(node, request.content) {
                return Ok(None);
            }
        }
        let programs = Programs { own: self.own.id().await, data_dir: self.data_dir.clone() };
        if !programs.has(request.content) {
            // The status of the upgrade asks the operator for it.
            return Err(RpcError::Unreachable("the leader does not have the program yet".to_owned()));
        }
        Ok(Some(Box::pin(self.outbox.answer(request, Arc::new(programs))).await))
    }

    /// Removes the deltas when the last upgrade has ended. Runs for as long as the server does.
    pub async fn remove_unused_deltas(self: Arc<Self>) {
        let mut upgrades = self.server.store().watch_table(Table::AgentUpgrades);
        while upgrades.changed().await.is_ok() {
            let is_needed = self.server.store().load().objects::<AgentUpgrade>().any(|upgrade| upgrade.needs_program());
            if !is_needed {
                let outbox = Arc::clone(&self.outbox);
                blocking::run(move || outbox.clear()).await.or_log();
            }
        }
        std::future::pending::<()>().await;
    }

    fn is_offered(&self, node: NodeId, program: FileId) -> bool {
        let checksum = program.to_string();
        let offers = |upgrade: &AgentUpgrade| upgrade.targets.get(&node).is_some_and(|target| upgrade.offers_program_to(target));
        self.server.store().load().objects::<AgentUpgrade>().any(|upgrade| *upgrade.checksum == *checksum && offers(upgrade))
    }

    async fn ask_leader(&self, node: NodeId, request: Request) -> Result<Option<Reply>, RpcError> {
        let raft = self.server.raft();
        let channel = raft.leader().and_then(|(id, address)| raft.channel_to(id, &address)).ok_or(RpcError::NoLeader)?;
        match channel.call(PATH, (node, request), LEADER_TIMEOUT).await {
            // The leader's refusal of this server is not meant for the node.
            Err(RpcError::Forbidden(_)) => Err(RpcError::NoLeader),
            response => response,
        }
    }
}

/// The programs of this server. Files are named after their checksums, so no request hashes one.
struct Programs {
    own: Option<FileId>,
    data_dir: PathBuf,
}

impl Programs {
    fn path(&self, id: FileId) -> Option<PathBuf> {
        if self.own == Some(id) {
            return Some(PathBuf::from(OWN_PROGRAM));
        }
        [COPIES, EARLIER].into_iter().map(|directory| self.data_dir.join(directory).join(id.to_string())).find(|path| path.exists())
    }
}

impl Originals for Programs {
    fn owner(&self) -> String {
        "programs".to_owned()
    }

    fn has(&self, id: FileId) -> bool {
        self.path(id).is_some()
    }

    fn open(&self, id: FileId) -> BoxFuture<'_, io::Result<Original>> {
        let path = self.path(id).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound));
        let content = path.and_then(|path| FileContent::open(&path));
        std::future::ready(content.map(|content| Original { content: Arc::new(content), storage: Storage::Plain })).boxed()
    }
}

/// Makes `program` the only file in `directory`. Blocks.
pub fn keep_as_base(program: &Path, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for entry in fs::read_dir(directory)? {
        fs::remove_file(entry?.path())?;
    }
    let unfinished = directory.join("unfinished");
    let keep = || -> io::Result<()> {
        if fs::hard_link(program, &unfinished).is_err() {
            fs::copy(program, &unfinished)?;
            File::open(&unfinished)?.sync_all()?;
        }
        fs::rename(&unfinished, directory.join(checksum_of(&unfinished)?))
    };
    keep().inspect_err(|_| fs::remove_file(&unfinished).or_log())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_offers_the_last_program_that_it_has_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| {
            let backup = dir.path().join(name);
            fs::write(&backup, name).unwrap();
            let id = FileId::parse(&checksum_of(&backup).unwrap()).unwrap();
            keep_as_base(&backup, &dir.path().join(EARLIER)).unwrap();
            fs::remove_file(backup).unwrap();
            id
        });
        let programs = Programs { own: None, data_dir: dir.path().to_owned() };
        assert!(!programs.has(first));
        assert_eq!(fs::read_to_string(programs.path(second).unwrap()).unwrap(), "second");
    }
}

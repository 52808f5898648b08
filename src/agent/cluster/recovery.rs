//! The work of `operator recover` on the data directory of a stopped agent, and what remains for its next start.

use std::borrow::Cow;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::known_servers::{SERVERS_FILE, remembered};
use super::messages::{PEER_STATUS, PeerStatus, SERVERS};
use super::trust::{self, TrustDirectory};
use crate::AgentError;
use crate::storage::data_dir::{failed_in, make_private, set_aside};
use crate::storage::data_disk::DataDisk;
use crate::storage::layout::FETCHED_STATE;
use pannier_cli::stopped_agent::StateBackup;
use pannier_model::security::{Identity, SavedMembers};
use pannier_raft::{OpenedLog, Raft, RaftConfig, RaftError, ServerMember};
use pannier_rpc::{Channel, RpcError};
use pannier_server::Server;
use pannier_server::recovery::{advance_by_age, await_nodes, opens_variables, skip_lost_indexes};
use pannier_tls::seal::SealKey;
use pannier_tls::{TlsContext, write_private};
use pannier_util::clock::Timestamp;

/// This file says that others may know the secrets of the lost servers, which include `encrypt` and the password of their backups.
pub const COMPROMISED: &str = "server/recovered-after-theft";

/// The cluster that is created from [`FETCHED_STATE`] takes over the members in this file.
const FETCHED_MEMBERS: &str = "server/recovered-members";

/// The server has become the only one, and waits for the nodes in this file.
const SURVIVED: &str = "server/survived";

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Makes this server the only one of its cluster. Returns the names of the others.
pub async fn continue_alone(data_dir: &Path) -> Result<Vec<String>, AgentError> {
    check_disk(data_dir)?;
    let no_server = || AgentError::DataDirectory {
        path: data_dir.to_owned(),
        reason: "it has no server of a cluster. Run this on a surviving server, or name the backups: `pannier operator recover TARGET`"
            .to_owned(),
    };
    let tls = TlsContext::new(TrustDirectory::new(data_dir, "server").credentials()?.ok_or_else(no_server)?)?;
    let directory = data_dir.join("server");
    let mut log = OpenedLog::open(&directory).await?;
    let (own, members) = (log.id(), log.members(&directory).await?);
    if let Err(error) = if members.is_empty() { Err(no_server()) } else { check_majority_is_lost(own, &members, &tls).await } {
        log.close().await;
        return Err(error);
    }
    log.continue_alone(&members).await?;
    let raft = Raft::open(RaftConfig::new(directory)).await?;
    let skipped = skip_lost_indexes(&raft).await;
    raft.shutdown().await;
    skipped.map_err(|error| AgentError::System(format!("{error}: repeat the command")))?;
    fs::write(data_dir.join(SURVIVED), "").map_err(failed_in(data_dir))?;
    Ok(members.into_iter().filter(|member| member.id != own).map(|member| member.name).collect())
}

/// A recovery beside servers that can elect a leader would split the cluster.
async fn check_majority_is_lost(own: u64, members: &[ServerMember], tls: &TlsContext) -> Result<(), AgentError> {
    let others: Vec<&ServerMember> = members.iter().filter(|member| member.id != own && member.voter).collect();
    let ask = async |member: &ServerMember| {
        Channel::new(&member.address, tls.clone(), Some(Identity::server(member.id)))
            .call::<_, PeerStatus>(PEER_STATUS, (), PROBE_TIMEOUT)
            .await
    };
    let mut alive = Vec::new();
    for (member, response) in others.iter().zip(join_all(others.iter().map(|member| ask(member))).await) {
        match response {
            Ok(_) => alive.push(member.name.as_str()),
            Err(RpcError::Forbidden(_)) => {
                return Err(AgentError::System(format!(
                    "the cluster goes on at {} without this server: move `server` in the data directory away, and join with a new token",
                    member.name
                )));
            }
            Err(_) => {}
        }
    }
    let own_vote = usize::from(members.iter().any(|member| member.id == own && member.voter));
    if !alive.is_empty() && (alive.len() + own_vote) * 2 > others.len() + own_vote {
        let alive = alive.join(", ");
        return Err(AgentError::System(format!(
            "no recovery is needed: with {alive}, this server has a majority as soon as its agent runs"
        )));
    }
    Ok(())
}

/// The state on a disk that is only unmounted is newer than any backup.
fn check_disk(data_dir: &Path) -> Result<(), AgentError> {
    DataDisk::of_installation(&[pannier_cli::CONFIG_DIR.into()], data_dir).map_or(Ok(()), |disk| disk.check())
}

/// A node that became a server beside a running one would split its cluster.
async fn check_servers_are_lost(data_dir: &Path) -> Result<(), AgentError> {
    let Ok(Some(credentials)) = TrustDirectory::new(data_dir, "client").credentials() else { return Ok(()) };
    let (tls, servers) = (TlsContext::new(credentials)?, remembered(&data_dir.join(SERVERS_FILE)));
    let ask = async |address: &String| Channel::new(address, tls.clone(), None).call::<_, Vec<String>>(SERVERS, (), PROBE_TIMEOUT).await;
    match servers.iter().zip(join_all(servers.iter().map(ask)).await).find(|(_, response)| response.is_ok()) {
        Some((address, _)) => Err(AgentError::System(format!(
            "this node's server at {address} still runs. If it has no leader, run `pannier operator recover` there. To use the backup \
             instead, stop that server first"
        ))),
        None => Ok(()),
    }
}

/// Stores a backup for the next start. A node on this machine keeps its id and its tasks. Returns where the earlier state was moved to.
pub async fn prepare(data_dir: &Path, backup: &StateBackup) -> Result<Option<PathBuf>, AgentError> {
    let (failed, directory) = (failed_in(data_dir), data_dir.join("server"));
    check_disk(data_dir)?;
    check_servers_are_lost(data_dir).await?;
    let key = SealKey::from_bytes(&backup.seal_key)?;
    if !opens_variables(&key, &backup.state).map_err(|error| AgentError::System(error.to_string()))? {
        return Err(AgentError::System(
            "the key does not open this state: take `server/tls/seal.key` of the cluster that saved it".to_owned(),
        ));
    }
    let state = match &backup.members {
        Some(members) => {
            trust::issuing_authority(&decode_members(&members.encoded)?, &key)?;
            let age = Timestamp::now().since(members.saved_at);
            Cow::Owned(advance_by_age(&backup.state, age).map_err(|error| AgentError::System(error.to_string()))?)
        }
        None => Cow::Borrowed(&backup.state),
    };
    if directory.join("raft").exists() {
        match OpenedLog::open(&directory).await {
            Ok(log) => log.close().await,
            Err(error @ RaftError::Locked { .. }) => return Err(error.into()),
            // Damage is a reason for a recovery.
            Err(_) => {}
        }
    }
    DirBuilder::new().recursive(true).mode(0o711).create(data_dir).map_err(failed)?;
    let aside = set_aside(data_dir, &["server", "client/tls"]).map_err(failed)?;
    make_private(&directory).map_err(failed)?;
    TrustDirectory::new(data_dir, "server").save_earlier_seal_key(&key)?;
    if let Some(members) = &backup.members {
        write_private(&data_dir.join(FETCHED_MEMBERS), &members.encoded)?;
    }
    if backup.is_compromised {
        write_private(&data_dir.join(COMPROMISED), b"")?;
    }
    write_private(&data_dir.join(FETCHED_STATE), &state)?;
    File::open(data_dir).and_then(|opened| opened.sync_all()).map_err(failed)?;
    Ok(aside)
}

/// The members that a cluster takes over when it is created in this data directory.
pub fn fetched_members(data_dir: &Path) -> Result<Option<SavedMembers>, AgentError> {
    let path = data_dir.join(FETCHED_MEMBERS);
    if !path.exists() || !data_dir.join(FETCHED_STATE).exists() {
        return Ok(None);
    }
    decode_members(&fs::read(path).map_err(failed_in(data_dir))?).map(Some)
}

fn decode_members(encoded: &[u8]) -> Result<SavedMembers, AgentError> {
    pannier_server::recovery::decode_members(encoded)
        .map_err(|error| AgentError::System(format!("the backup's members cannot be read: {error}. -new-authority does without them")))
}

/// Runs before the node starts and the server answers. A node that saw the empty state would stop its tasks.
pub async fn finish(server: &Arc<Server>, data_dir: &Path) -> Result<(), AgentError> {
    await_nodes(server, data_dir.join(SURVIVED));
    let (failed, path) = (failed_in(data_dir), data_dir.join(FETCHED_STATE));
    if !path.exists() {
        return Ok(());
    }
    server.restore_state(fs::read(&path).map_err(failed)?).await.map_err(|error| AgentError::System(error.to_string()))?;
    if data_dir.join(COMPROMISED).exists() {
        server.disable_state_backups().await.map_err(|error| AgentError::System(error.to_string()))?;
    }
    if data_dir.join(FETCHED_MEMBERS).exists() {
        fs::remove_file(data_dir.join(FETCHED_MEMBERS)).map_err(failed)?;
    }
    // After a power cut, the file must not come back and undo later changes.
    fs::remove_file(&path).and_then(|()| File::open(data_dir.join("server"))?.sync_all()).map_err(failed)
}

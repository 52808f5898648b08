//! The work of `node reset-identity` on the data directory of a stopped agent.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::clone_check::REFUSAL_FILE;
use super::join::{self, join};
use super::known_servers::{SERVERS_FILE, remember, remembered, with_ports};
use super::trust::TrustDirectory;
use crate::AgentError;
use crate::storage::data_dir::{failed_in, make_private, set_aside};
use pannier_auth::JoinTokenText;
use pannier_cli::stopped_agent::Invitation;
use pannier_files::removal::remove_tree;
use pannier_model::security::{Identity, Role};
use pannier_raft::OpenedLog;

/// The new identity is made in this directory, so that a refused token changes nothing. A repeated command continues with its keys.
const STAGING: &str = "client/new-identity";

const NODE_ID: &str = "client/node-id";

/// The ids and keys of a member.
const IDENTITY: [&str; 3] = ["server", "client/tls", NODE_ID];

/// What the cluster has given to the earlier identity. The volumes, their records and the images are not among it.
const ASSIGNED: [&str; 8] = [
    "alloc",
    "client/journal",
    "client/kept-disks",
    "client/offline-cache",
    "client/offline-cache.versions",
    "client/host-volumes",
    "client/cluster-network",
    "client/tunnel",
];

/// Joins the cluster as a new member with the same roles. Returns where the files of the earlier identity were moved to.
pub async fn reset(data_dir: &Path, invitation: &Invitation) -> Result<Option<PathBuf>, AgentError> {
    let failed = failed_in(data_dir);
    let token: JoinTokenText = invitation.token.parse().map_err(|error| AgentError::Join(format!("-token: {error}")))?;
    let staging = data_dir.join(STAGING);
    let role_in =
        |directory: &Path| [Role::Client, Role::Server].into_iter().find(|role| directory.join(role.name()).join("tls/node.pem").exists());
    let role = role_in(data_dir).or_else(|| role_in(&staging));
    let role =
        role.ok_or_else(|| failed(io::Error::other("it belongs to no member of a cluster: name the agent's directory with -data-dir")))?;
    if role != token.role {
        return Err(AgentError::Join(format!(
            "this machine is a {0}: create a token with `pannier token join create -role {0}`",
            role.name()
        )));
    }
    let mut servers = with_ports(&invitation.servers);
    if servers.is_empty() {
        servers.extend([REFUSAL_FILE, SERVERS_FILE].iter().flat_map(|file| remembered(&data_dir.join(file))));
    }
    if servers.is_empty() {
        return Err(AgentError::Join("no server is known: add -join ADDRESS".to_owned()));
    }

    make_private(&staging.join("client")).map_err(failed)?;
    let identity = match role {
        Role::Client => Identity::client(pannier_node::own_id(&staging.join("client"))?),
        Role::Server => {
            // The file tells the next start that this server also runs a node.
            if data_dir.join(NODE_ID).exists() {
                pannier_node::own_id(&staging.join("client"))?;
            }
            make_private(&staging.join("server")).map_err(failed)?;
            let log = OpenedLog::open(&staging.join("server")).await?;
            let id = log.id();
            log.close().await;
            Identity::server(id)
        }
    };
    let trust = TrustDirectory::new(&staging, role.name());
    let earlier_attempt = trust.credentials()?;
    let joining = tokio::time::timeout(join::TIMEOUT * 2, join(&trust, &token, identity, &servers, Vec::new(), earlier_attempt.as_ref()));
    let no_response = |_| AgentError::Join(format!("no server answers at {}: name one with -join ADDRESS", servers.join(", ")));
    let (_, known) = joining.await.map_err(no_response)??;

    let aside = set_aside(data_dir, &[&ASSIGNED[..], &IDENTITY].concat()).map_err(failed)?;
    for entry in IDENTITY.iter().filter(|entry| staging.join(entry).exists()) {
        fs::rename(staging.join(entry), data_dir.join(entry)).map_err(failed)?;
    }
    remove_tree(&staging).and_then(|()| File::open(data_dir)?.sync_all()).map_err(failed)?;
    remember(&data_dir.join(SERVERS_FILE), &known);
    if data_dir.join(REFUSAL_FILE).exists() {
        end_refusal(data_dir).map_err(failed)?;
    }
    Ok(aside)
}

/// Ends the refusal of a clone. It is refused again if the original still runs.
pub async fn keep(data_dir: &Path) -> Result<(), AgentError> {
    let (failed, directory) = (failed_in(data_dir), data_dir.join("server"));
    if !data_dir.join(REFUSAL_FILE).exists() {
        return Err(failed(io::Error::other("its agent was not refused as a clone")));
    }
    if directory.join("raft").exists() {
        let mut log = OpenedLog::open(&directory).await?;
        let members = log.members(&directory).await;
        log.close().await;
        // It lacks entries and votes that the original has confirmed to the others.
        if members?.len() > 1 {
            return Err(failed(io::Error::other(
                "an old copy of a server's log must not return to its cluster: move `server` away, repeat the command, and join with a \
                 new token. The node keeps its identity",
            )));
        }
    }
    end_refusal(data_dir).map_err(failed)
}

fn end_refusal(data_dir: &Path) -> io::Result<()> {
    fs::remove_file(data_dir.join(REFUSAL_FILE))?;
    File::open(data_dir.join("client"))?.sync_all()
}

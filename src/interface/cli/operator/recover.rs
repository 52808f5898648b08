//! `operator recover`: continues a cluster that has lost all of its servers, or most of them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use serde::Serialize;

use super::backup::ClusterRepository;
use super::saved_images::SavedImages;
use crate::backups::repository::GivenSecrets;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::stopped_agent::{BackupMembers, LocalAgent, Repairs, StateBackup, StateReader};
use crate::style::printable;
use crate::{stdin, time};
use pannier_files::removal::remove_tree;
use pannier_model::backup_policy::{MEMBERS_FILE, RECOVERED_IMAGES, SEAL_KEY_FILE};
use pannier_util::random::random_u128;

/// Continue a cluster that has lost all of its servers, or most of them
///
/// Without a source, run it on a surviving server, which becomes the only one. With a source, this machine becomes the server of the saved
/// cluster. The nodes return by themselves if it has the address or the name of a lost server. Their tasks keep running and keep their
/// addresses. A snapshot file has no certificate authority, so its nodes join with a token. An installed agent is restarted; stop any
/// other one first.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator recover
  sudo -E pannier operator recover -password-file password.txt s3://acme-backups
  sudo -E pannier operator recover -new-authority -password-file password.txt s3://acme-backups
  pannier operator recover -seal-key seal.key backup.snap")]
pub struct RecoverArgs {
    /// Target of `operator backup enable`, or a file of `operator snapshot save` [default: this server's own state]
    #[arg(value_name = "SOURCE")]
    source: Option<String>,
    /// Id of the backup [default: the newest]
    #[arg(long, value_name = "ID", requires = "source")]
    backup: Option<String>,
    /// Region of the bucket, if it cannot be detected
    #[arg(long, value_name = "REGION", requires = "source")]
    bucket_region: Option<String>,
    /// For a snapshot file: the copy of server/tls/seal.key
    #[arg(long, value_name = "FILE", requires = "source", conflicts_with_all = ["backup", "bucket_region"])]
    seal_key: Option<PathBuf>,
    /// Create a new certificate authority, as after the theft of a server. Each node then has to join with a token
    #[arg(long, requires = "source")]
    new_authority: bool,
    #[command(flatten)]
    secrets: GivenSecrets,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    agent: LocalAgent,
}

const NEW_BACKUPS: &str = "\
A stolen server has all variables, and the password of the state's backups, so these backups are disabled. Change the secrets, and
run `pannier operator backup enable` with another target and password.";

const JOIN_NODES: &str = "\
Join the surviving nodes within 10 minutes of the agent's start, in any order. Their tasks keep running:
  here:          pannier token join create -role client -uses COUNT
  on each node:  pannier install -join ADDRESS -token TOKEN";

const NODES_RETURN: &str = "\
The nodes return by themselves if this machine has the address or the name at which they reached a server. Keep the lost servers off.
The state lacks what has happened since: deploy later releases again, and revoke again the nodes that you have revoked since.";

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Recovery {
    /// In RFC 3339. `None` for a surviving server.
    backup_time: Option<String>,
    removed_servers: Vec<String>,
    /// The cluster has a new certificate authority, so its nodes need a join token.
    new_authority: bool,
    /// The schedule of the state's backups was removed, because others may know its password.
    backups_disabled: bool,
    /// Where the machine's earlier state is now.
    moved_to: Option<PathBuf>,
    agent_started: bool,
    /// The pushed images that jobs use, and that the source does not have.
    missing_images: Vec<String>,
}

struct Fetched {
    /// When the state was saved, in RFC 3339.
    created: String,
    backup: StateBackup,
    /// A snapshot file has none.
    images: Option<SavedImages>,
}

impl RecoverArgs {
    pub async fn run(self, repairs: Repairs) -> Outcome {
        let data_dir = self.agent.data_dir()?;
        let recovery = match &self.source {
            Some(source) => self.use_backup(source, &data_dir, repairs).await?,
            None => self.use_own_state(&data_dir, repairs).await?,
        };
        show(self.json, &recovery, || describe(&recovery))?;
        Ok(Exit::Ok)
    }

    async fn use_own_state(&self, data_dir: &Path, repairs: Repairs) -> anyhow::Result<Recovery> {
        if self.secrets.password_file.is_some() {
            bail!("-password-file is for backups: name their target, too");
        }
        if nodes_of_working_cluster(data_dir).await.is_some() {
            bail!("no recovery is needed: the cluster has a leader");
        }
        if !self.yes && stdin::ask("Remove all other servers from the cluster for good?").await? == Some(false) {
            bail!("nothing was changed");
        }
        let (removed_servers, agent_started) = self.agent.while_stopped((repairs.continue_alone)(data_dir)).await?;
        Ok(Recovery { removed_servers, agent_started, ..Recovery::default() })
    }

    async fn use_backup(&self, source: &str, data_dir: &Path, repairs: Repairs) -> anyhow::Result<Recovery> {
        if nodes_of_working_cluster(data_dir).await.is_some_and(|nodes| nodes > 1) {
            bail!("this machine's cluster has a leader. To restore an earlier state, use `pannier operator snapshot restore`");
        }
        let Fetched { created, backup, images } = self.fetch(source, repairs.state_reader).await?;
        if !self.yes && data_dir.join("server/raft").exists() {
            let question = format!("Replace this server's state with the backup of {}?", time::at_text(Some(&created)));
            if stdin::ask(&question).await? != Some(true) {
                bail!("this machine has a server's state, which may be newer. To use that, leave out the source; to replace it, add -yes");
            }
        }
        let question = "Take this node out of its cluster, and make it the server of a new one?";
        if !self.yes && data_dir.join("client/tls").exists() && stdin::ask(question).await? == Some(false) {
            bail!("nothing was changed");
        }
        let mut missing = (repairs.state_reader.pushed_images_in_use)(&backup.state).context("the state cannot be read")?;
        let prepare = async {
            let moved_to = (repairs.prepare_recovery)(data_dir, &backup).await?;
            if let Some(images) = &images {
                images.fetch(&mut missing, &data_dir.join(RECOVERED_IMAGES)).await;
            }
            anyhow::Ok(moved_to)
        };
        let (moved_to, agent_started) = self.agent.while_stopped(Box::pin(prepare)).await?;
        let missing_images = missing.iter().map(|image| printable(&image.label())).collect();
        let new_authority = backup.members.is_none();
        Ok(Recovery {
            backup_time: Some(created),
            new_authority,
            backups_disabled: self.new_authority,
            moved_to,
            agent_started,
            missing_images,
            ..Recovery::default()
        })
    }

    async fn fetch(&self, source: &str, reader: StateReader) -> anyhow::Result<Fetched> {
        let read = |path: &Path| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        if self.seal_key.is_some() || Path::new(source).is_file() {
            let key = self.seal_key.as_ref().context("a snapshot file lacks the key of its variables: add -seal-key FILE")?;
            let (meta, state, _) = super::snapshot::read(Path::new(source))?;
            return Ok(Fetched {
                created: meta.created,
                backup: StateBackup { state, seal_key: read(key)?, members: None, is_compromised: self.new_authority },
                images: None,
            });
        }
        let directory = std::env::temp_dir().join(format!("pannier-recovery-{:032x}", random_u128()));
        let repository = ClusterRepository::new(source, self.bucket_region.clone(), &self.secrets)?;
        let fetched = repository.fetch(self.backup.as_deref(), &directory, reader).await;
        let seal_key = read(&directory.join(SEAL_KEY_FILE));
        let members_file = directory.join(MEMBERS_FILE);
        let members = (!self.new_authority && members_file.exists()).then(|| read(&members_file));
        let _ = remove_tree(&directory);
        let (meta, state, images) = fetched?;
        let members = members.transpose()?.map(|encoded| BackupMembers { encoded, saved_at: images.state_time });
        Ok(Fetched {
            created: meta.created,
            backup: StateBackup { state, seal_key: seal_key?, members, is_compromised: self.new_authority },
            images: Some(images),
        })
    }
}

/// `None` if this machine's agent does not run, or reaches no leader.
async fn nodes_of_working_cluster(data_dir: &Path) -> Option<usize> {
    Some(Connection::for_root(data_dir).open().ok()?.client.list_nodes("").await.ok()?.len())
}

fn describe(recovery: &Recovery) -> String {
    let mut lines = Vec::new();
    if let Some(created) = &recovery.backup_time {
        lines.push(format!("This machine is the only server of the cluster, with the state of {}.", time::at_text(Some(created))));
        lines.extend(recovery.moved_to.iter().map(|path| format!("Its earlier state and keys are in {}.", path.display())));
        lines.extend(
            (!recovery.agent_started)
                .then(|| "Start its agent now: `pannier install`, or `pannier agent`. With -client, it also runs a node.".to_owned()),
        );
        lines.push(if recovery.new_authority { JOIN_NODES } else { NODES_RETURN }.to_owned());
        lines.push("`pannier status` lists the nodes that have not joined, and the commands that restore their volumes.".to_owned());
        lines.push("This cluster takes no backups, and changes no DNS record or floating address, until it takes over.".to_owned());
        lines.push("Unless this is a rehearsal, run last: pannier operator resume".to_owned());
        lines.extend(recovery.backups_disabled.then(|| NEW_BACKUPS.to_owned()));
        for image in &recovery.missing_images {
            lines.push(format!("The image {image} was not recovered. Push it again, unless a surviving node has it."));
        }
    } else {
        lines.push("This server is now the only one of its cluster. The nodes return by themselves.".to_owned());
        lines.extend(
            recovery.removed_servers.iter().map(|name| format!("The server {name} was removed. Do not start it with its old state.")),
        );
        lines.extend((!recovery.agent_started).then(|| "Start the agent now.".to_owned()));
    }
    lines.push("To add servers: pannier token join create -role server -uses 2".to_owned());
    lines.join("\n")
}

//! `volume backups`: the backups of one volume, or the last one of each.

use std::time::Duration;

use clap::Args;
use tokio::time::timeout;

use super::{AtSite, local_snapshots};
use crate::backups::repository::{self, GivenSecrets};
use crate::backups::{Reminder, details, summary, table};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::style::printable;
use pannier_client::VolumeQuery;
use pannier_jobspec::json::types::ApiBackup;
use pannier_model::backup_policy::BackupSecrets;
use pannier_model::backup_repository::{PasswordScope, named_repository};
use pannier_model::backup_worker::{RepositoryAccess, WorkerTask};
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::backup::Backup;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
const NAMED_REPOSITORIES: usize = 5;

/// List the backups of a volume; without a volume, the last backup of each
///
/// With -from, this machine reads the target itself. Without a password for the command, it uses the secrets in the variable.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume backups
  pannier volume backups shop-db
  pannier volume backups -local shop-db
  pannier volume backups -site shop-17 shop-db
  pannier volume backups -from s3://acme-backups shop-db")]
pub struct BackupsArgs {
    /// Name or id of the volume
    #[arg(value_name = "VOLUME")]
    volume: Option<String>,
    #[command(flatten)]
    at: AtSite,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    secrets: GivenSecrets,
    /// List the snapshots on the volume's own node
    #[arg(long, requires = "volume", conflicts_with_all = ["from", "bucket_region", "variable"])]
    local: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// A target instead of that of the volume's block.
#[derive(Args)]
pub struct Source {
    /// Target of the backups, for a volume that the cluster does not have, or that was saved elsewhere
    #[arg(long, value_name = "TARGET", requires = "volume")]
    from: Option<String>,
    /// Region of the bucket, if it cannot be detected
    #[arg(long, value_name = "REGION", requires = "from")]
    bucket_region: Option<String>,
    /// Variable with the password and the credentials [default: backup]
    #[arg(long, value_name = "PATH", requires = "from")]
    variable: Option<String>,
}

impl Source {
    pub fn block(&self) -> Option<ApiBackup> {
        let (region, variable) = (self.bucket_region.clone(), self.variable.clone());
        self.from.is_some().then(|| ApiBackup { target: self.from.clone(), region, variable, ..ApiBackup::default() })
    }

    /// See [`repository::with_target_advice`].
    pub fn with_advice(&self, error: anyhow::Error, session: &Session, site: Option<&str>, volume: &str) -> anyhow::Error {
        let Some(target) = &self.from else { return error };
        let path = named_repository(site.map(Into::into), session.client.namespace().unwrap_or("default"), volume);
        let error = repository::with_target_advice(error, target, &path);
        if site.is_some() { repository::with_site_advice(error) } else { error }
    }
}

impl BackupsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        match (&self.volume, self.source.block()) {
            (Some(name), Some(block)) => self.list_target(&session, name, block).await?,
            _ if self.secrets.password_file.is_some() => anyhow::bail!("-password-file is only for -from"),
            (Some(name), None) if self.local => {
                let super::VolumeTarget { client, volume } = self.at.find(&session, name).await?;
                let status = client.local_snapshots(&volume.id).await?;
                show(self.json, &status, || local_snapshots::list(&status, self.verbose, session.style))?;
            }
            (Some(name), None) => {
                let super::VolumeTarget { client, volume } = self.at.find(&session, name).await?;
                let status = client.backups(&volume.id).await?;
                show(self.json, &status, || details(&status, self.verbose, session.style))?;
                if !self.json && local_snapshots::name_if_any(&client, &volume.id).await.is_some() {
                    note("The volume has local snapshots, which are no backups. -local lists them.");
                } else if !self.json && status.policy.is_none() {
                    note("The volume has no `backup` block. `pannier volume backup -local` takes a snapshot on its own node without one.");
                }
                // The list is that of the last run, and a recovered state may be older than that.
                if let Some(target) = status.policy.and_then(|policy| policy.target).filter(|_| volume.state == "unavailable" && !self.json)
                {
                    let command = format!(
                        "pannier volume backups{} -from {} {}",
                        namespace_flag(&volume.namespace),
                        quoted(&target),
                        repository::arguments_for(&target, &status.repository)
                    );
                    note(&printable(&format!("After a recovery, the repository may have newer backups. This lists them all: {command}")));
                }
            }
            (None, _) => {
                let mut all = session.client.list_backups("").await?;
                if self.at.site.is_some() {
                    let volumes = self.at.list(&session.client, &VolumeQuery::default()).await?;
                    all.retain(|status| volumes.iter().any(|volume| volume.id == status.volume_id));
                }
                let text = || {
                    if all.is_empty() {
                        "No backups are scheduled".to_owned()
                    } else {
                        summary(&all, Reminder::Omitted, session.style).trim().to_owned()
                    }
                };
                show(self.json, &all, text)?;
            }
        }
        Ok(Exit::Ok)
    }

    async fn list_target(&self, session: &Session, name: &str, block: ApiBackup) -> anyhow::Result<()> {
        let policy = repository::policy(block)?;
        let mut secrets = self.secrets.read()?;
        for path in [policy.variable.clone(), policy.generated_variable()] {
            if secrets.password.is_empty()
                && let Ok(variable) = session.client.variable(&path).await
            {
                let stored = BackupSecrets::of_items(&variable.items.unwrap_or_default());
                secrets = if stored.access_key_id.is_empty() { BackupSecrets { password: stored.password, ..secrets } } else { stored };
            }
        }
        let site = self.at.site.as_deref().map(pannier_model::site::parse_name).transpose()?;
        if let Some(site) = &site
            && secrets.lacks_credentials(&policy.target)
            && let Ok(variable) = session.client.variable(&policy.site_variable(site)).await
        {
            secrets = BackupSecrets { password: secrets.password, ..BackupSecrets::of_items(&variable.items.unwrap_or_default()) };
        }
        let path = named_repository(site, session.client.namespace().unwrap_or("default"), name);
        secrets.password = PasswordScope::of_repository(&path).password(&secrets.password);
        let access = RepositoryAccess::new(&policy, path, secrets);
        let listed = repository::execute(access.clone(), WorkerTask::List).await;
        note_namesakes(access, session).await;
        let outcome = listed.map_err(|error| self.source.with_advice(error, session, self.at.site.as_deref(), name))?;
        let backups: Vec<Backup> = outcome.snapshots.iter().flatten().map(Backup::from).collect();
        show(self.json, &backups, || table(&backups, self.verbose, session.style))
    }
}

/// Names the repositories in which the volume may have gone on. A key that cannot list them gets no note.
async fn note_namesakes(access: RepositoryAccess, session: &Session) {
    let target = access.target.text().clone();
    let namespace = namespace_flag(session.client.namespace().unwrap_or("default"));
    let Ok(Ok(others)) = timeout(SEARCH_TIMEOUT, pannier_backup::namesakes(access)).await else { return };
    for other in others.iter().take(NAMED_REPOSITORIES) {
        let command = format!("pannier volume backups{namespace} -from {} {}", quoted(&target), repository::arguments_for(&target, other));
        note(&printable(&format!("A site's repository for this name may have newer backups: {command}")));
    }
    if others.len() > NAMED_REPOSITORIES {
        note(&format!("Further such repositories: {}", others.len() - NAMED_REPOSITORIES));
    }
}

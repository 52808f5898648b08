//! `operator backup ...`: scheduled backups of the cluster's state.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand};

use super::saved_images::SavedImages;
use crate::backups::repository::{self, GivenSecrets};
use crate::backups::run::BackupFlags;
use crate::backups::{details, table};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::progress::short;
use crate::stopped_agent::StateReader;
use crate::style::Style;
use crate::time;
use pannier_jobspec::json::types::ApiBackup;
use pannier_model::backup_policy::{BackupSecrets, CLUSTER_REPOSITORY, IMAGES_REPOSITORY, MEMBERS_FILE, SEAL_KEY_FILE, STATE_FILE};
use pannier_model::backup_worker::{RepositoryAccess, WorkerTask};
use pannier_model::volume_backup::BackupOutcome;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_wire::archive::{self, ArchiveMeta};
use pannier_wire::types::backup::{Backup, ClusterBackupRequest};

const SNAPSHOT_FILE: &str = "backup.snap";

#[derive(Subcommand)]
pub enum BackupCommand {
    Enable(Box<EnableArgs>),
    Disable(DisableArgs),
    Run(RunArgs),
    Status(StatusArgs),
    Fetch(FetchArgs),
}

impl BackupCommand {
    pub async fn run(self, reader: StateReader) -> Outcome {
        match self {
            Self::Enable(args) => args.run().await?,
            Self::Disable(args) => {
                args.connection.open()?.client.disable_cluster_backups().await?;
                print("The cluster's state is no longer saved. The backups at the target stay.")?;
            }
            Self::Run(args) => return args.flags.back_up(&args.connection.open()?.client, "", false).await,
            Self::Status(args) => {
                let session = args.connection.open()?;
                let status = session.client.backups("").await?;
                show(args.json, &status, || details(&status, false, session.style))?;
            }
            Self::Fetch(args) => args.run(reader).await?,
        }
        Ok(Exit::Ok)
    }
}

/// Save the cluster's state on a schedule, or change the settings
///
/// The backups include the key that opens all variables. Without a password, one is generated and shown once; later calls keep the password
/// and the credentials unless they are given. With one of the -keep flags, the others are 0.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator backup enable s3://acme-backups
  pannier operator backup enable -cron @hourly -keep-hourly 24 -keep-daily 30 /mnt/backups")]
pub struct EnableArgs {
    /// s3://BUCKET/PREFIX, https://HOST/BUCKET/PREFIX, or a directory that all servers have
    #[arg(value_name = "TARGET")]
    target: String,
    /// Region of the bucket, if it cannot be detected
    #[arg(long, value_name = "REGION")]
    bucket_region: Option<String>,
    /// Schedule, as for periodic jobs; daily by default
    #[arg(long, value_name = "SCHEDULE")]
    cron: Option<String>,
    /// Time zone of the schedule [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Keep so many of the newest backups [default: 3]
    #[arg(long, value_name = "COUNT")]
    keep_last: Option<i64>,
    /// Keep the last backup of so many hours
    #[arg(long, value_name = "COUNT")]
    keep_hourly: Option<i64>,
    /// The same for days [default: 7]
    #[arg(long, value_name = "COUNT")]
    keep_daily: Option<i64>,
    /// The same for weeks [default: 4]
    #[arg(long, value_name = "COUNT")]
    keep_weekly: Option<i64>,
    /// The same for months [default: 6]
    #[arg(long, value_name = "COUNT")]
    keep_monthly: Option<i64>,
    /// The same for years
    #[arg(long, value_name = "COUNT")]
    keep_yearly: Option<i64>,
    /// Accept lower -keep numbers than before, although they delete existing backups
    #[arg(long)]
    confirm_retention: bool,
    #[command(flatten)]
    secrets: GivenSecrets,
    #[command(flatten)]
    connection: Connection,
}

impl EnableArgs {
    async fn run(self) -> anyhow::Result<()> {
        let Self {
            target, bucket_region, cron, time_zone, keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, ..
        } = self;
        let client = self.connection.open()?.client;
        let BackupSecrets { password, access_key_id, secret_access_key, session_token } = self.secrets.read()?;
        let is_new = match client.backups("").await {
            Ok(_) => false,
            Err(error) if error.is_not_found() => true,
            Err(error) => return Err(error.into()),
        };
        let generated = (is_new && password.is_empty()).then(BackupSecrets::generate_password);
        let retention = ApiBackup { keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly, keep_yearly, ..ApiBackup::default() };
        let policy = ApiBackup { target: Some(target), region: bucket_region, cron, time_zone, ..retention };
        let password = generated.clone().unwrap_or(password);
        let request = ClusterBackupRequest { policy, password, access_key_id, secret_access_key, session_token };
        client.schedule_cluster_backups(&request, self.confirm_retention).await?;
        if let Some(password) = generated {
            print(&format!(
                "Password: {password}\nKeep it outside of the cluster now. It is not shown again, and nothing can be recovered without it."
            ))?;
        }
        Ok(print(
            "The cluster's state will be saved on its schedule. The target has not been tried: `pannier operator backup run` tries it now.",
        )?)
    }
}

/// End the scheduled backups of the cluster's state, and forget their password
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier operator backup disable")]
pub struct DisableArgs {
    #[command(flatten)]
    connection: Connection,
}

/// Save the cluster's state to its target now
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier operator backup run")]
pub struct RunArgs {
    #[command(flatten)]
    flags: BackupFlags,
    #[command(flatten)]
    connection: Connection,
}

/// List the backups of the cluster's state
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier operator backup status")]
pub struct StatusArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Download a backup of the cluster's state, without an agent
///
/// It writes backup.snap, for `operator snapshot restore`, and seal.key, which opens the variables in it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator backup fetch -password-file password.txt s3://acme-backups recovery
  pannier operator backup fetch -password-file password.txt s3://acme-backups")]
pub struct FetchArgs {
    /// Target of the backups
    #[arg(value_name = "TARGET")]
    target: String,
    /// New directory for the files; without it, the backups are listed
    #[arg(value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    /// Id of the backup [default: the newest]
    #[arg(long, value_name = "ID", requires = "directory")]
    backup: Option<String>,
    /// Region of the bucket, if it cannot be detected
    #[arg(long, value_name = "REGION")]
    bucket_region: Option<String>,
    #[command(flatten)]
    secrets: GivenSecrets,
}

impl FetchArgs {
    async fn run(self, reader: StateReader) -> anyhow::Result<()> {
        let repository = ClusterRepository::new(&self.target, self.bucket_region, &self.secrets)?;
        let Some(directory) = self.directory else {
            let listed = repository.execute(WorkerTask::List).await?.snapshots;
            return Ok(print(&table(&listed.iter().flatten().map(Backup::from).collect::<Vec<_>>(), false, Style::PLAIN))?);
        };
        let (meta, state, _) = repository.fetch(self.backup.as_deref(), &directory, reader).await?;
        atomic_file::write(&directory.join(SNAPSHOT_FILE), &archive::pack(&meta, &state)?, Mode::Private, Durability::Synced)?;
        fs::remove_file(directory.join(STATE_FILE))?;
        // With the key beside it, this file would let its reader issue certificates.
        if directory.join(MEMBERS_FILE).exists() {
            fs::remove_file(directory.join(MEMBERS_FILE))?;
        }
        let (id, time) = (short(&meta.id), time::at_text(Some(&meta.created)));
        Ok(print(&format!("Backup {id} of {time} written to {}: {SNAPSHOT_FILE} and {SEAL_KEY_FILE}", directory.display()))?)
    }
}

/// The backups of the cluster's state at a target.
pub(super) struct ClusterRepository<'a> {
    target: &'a str,
    access: RepositoryAccess,
}

impl<'a> ClusterRepository<'a> {
    pub fn new(target: &'a str, region: Option<String>, secrets: &GivenSecrets) -> anyhow::Result<Self> {
        let policy = repository::policy(ApiBackup { target: Some(target.to_owned()), region, ..ApiBackup::default() })?;
        Ok(Self { target, access: RepositoryAccess::new(&policy, CLUSTER_REPOSITORY.into(), secrets.read()?) })
    }

    /// Writes the files of a backup, by default the newest, to a new directory. Returns the state, and where its images are.
    pub async fn fetch(
        self,
        backup: Option<&str>,
        directory: &Path,
        reader: StateReader,
    ) -> anyhow::Result<(ArchiveMeta, Vec<u8>, SavedImages)> {
        let access = RepositoryAccess { repository: IMAGES_REPOSITORY.into(), ..self.access.clone() };
        DirBuilder::new().mode(0o700).create(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let task =
            WorkerTask::Restore { snapshot: backup.unwrap_or_default().into(), destination: directory.to_owned(), newest_known: None };
        let fetched = self.execute(task).await.inspect_err(|_| drop(pannier_files::removal::remove_tree(directory)))?;
        let backup = fetched.snapshot.context("no backup was restored")?;
        let state = fs::read(directory.join(STATE_FILE)).context("the backup has no state")?;
        let index = (reader.index)(&state).map_err(|reason| anyhow::anyhow!("the state in the backup cannot be read: {reason}"))?;
        let meta = ArchiveMeta { id: backup.id.to_string(), index, created: backup.time.rfc3339(), ..ArchiveMeta::default() };
        Ok((meta, state, SavedImages { access, state_time: backup.time }))
    }

    async fn execute(self, task: WorkerTask) -> anyhow::Result<BackupOutcome> {
        repository::execute(self.access, task).await.map_err(|error| repository::with_target_advice(error, self.target, CLUSTER_REPOSITORY))
    }
}

//! Follows a backup or a restore to its end.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;

use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::progress::short;
use crate::style::printable;
use crate::terminal::Stream;
use crate::time;
use pannier_client::{Client, ClientError};
use pannier_util::byte_size::human_size;
use pannier_util::progress::bar;
use pannier_wire::types::backup::{BackupRun, BackupStarted, BackupStatus};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The run goes on while an agent restarts or a leader is elected. The command waits this long for them.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a run reads or writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Target,
    /// The snapshots on the volume's own node.
    Local,
}

/// The flags of a command that starts a run.
#[derive(Args)]
pub struct Waiting {
    /// Return when it has started
    #[arg(long)]
    detach: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// The flags of a command that starts a backup.
#[derive(Args)]
pub struct BackupFlags {
    /// Read all saved data back afterwards, and check it
    #[arg(long)]
    verify: bool,
    /// Go on if the repository is missing, or has the backups of an earlier volume or cluster, or if the volume has become empty. A new
    /// volume that waits at such backups starts empty
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub waiting: Waiting,
}

impl Place {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Target => "backup",
            Self::Local => "local snapshot",
        }
    }

    pub async fn status(self, client: &Client, volume: &str) -> Result<BackupStatus, ClientError> {
        match self {
            Self::Target => client.backups(volume).await,
            Self::Local => client.local_snapshots(volume).await,
        }
    }
}

impl BackupFlags {
    /// `volume`: empty for the cluster's state.
    pub async fn back_up(&self, client: &Client, volume: &str, confirms_retention: bool) -> Outcome {
        let started = client.start_backup(volume, self.verify, self.force, confirms_retention).await?;
        let exit = self.waiting.follow(client, &started, Place::Target, None).await?;
        if !volume.is_empty()
            && !self.waiting.detach
            && let Err(error) = Box::pin(follow_related(client, &started)).await
        {
            note(&printable(&format!("Warning: cannot tell whether other volumes were saved with it: {error:#}")));
        }
        if self.verify && !self.waiting.detach && client.backups(volume).await?.damaged {
            bail!("the verification has found damaged files");
        }
        Ok(exit)
    }
}

impl Waiting {
    /// `retired_note` says where the replaced data is, if a restore leaves the volume on its node.
    pub async fn follow(&self, client: &Client, started: &BackupStarted, place: Place, retired_note: Option<String>) -> Outcome {
        if self.detach {
            let command = match started.volume_id.as_str() {
                "" => "operator backup status".to_owned(),
                id if place == Place::Local => format!("volume backups -local {}", short(id)),
                id => format!("volume backups {}", short(id)),
            };
            show(self.json, started, || format!("Started. `pannier {command}` shows the result."))?;
            return Ok(Exit::Ok);
        }
        let ended = wait(client, started, place, self.json).await;
        if Stream::Error.is_terminal() {
            write!(io::stderr(), "\r\x1b[K")?;
        }
        let status = ended?;
        let Some(result) = status.last_run.as_ref().filter(|result| result.start_time == started.start_time) else {
            bail!("it was replaced by a later run, or by new settings");
        };
        let subject = if status.name.is_empty() { "the cluster's state".to_owned() } else { format!("volume {:?}", status.name) };
        let noun = place.noun();
        let line = match &result.backup {
            Some(backup) if result.restore => {
                let is_new = status.left_copy.as_ref().is_some_and(|left| left.restore_time >= started.start_time);
                let replaced = if is_new { status.left_copy_note() } else { retired_note };
                let left = replaced.map(|note| format!("\n{}", printable(&note))).unwrap_or_default();
                format!("Restored {noun} {} of {} into {subject}{left}", short(&backup.id), time::at(backup.time))
            }
            Some(backup) => {
                let paused = super::paused_for(&status).map(|time| format!(", tasks paused for {time}")).unwrap_or_default();
                let (size, added) = (human_size(backup.bytes), human_size(backup.added_bytes));
                let files = if backup.files == 1 { "file" } else { "files" };
                format!("Saved {noun} {} of {subject}: {} {files}, {size}, {added} added{paused}", short(&backup.id), backup.files)
            }
            None if place == Place::Local && result.error.is_empty() => format!("Deleted the local snapshots of {subject}"),
            None => String::new(),
        };
        if self.json || !line.is_empty() {
            show(self.json, &status, || line)?;
        }
        match (result.error.as_str(), result.restore) {
            ("", _) => Ok(Exit::Ok),
            (error, true) if status.awaits_restore => {
                bail!("the restore has failed: {}\nNo task can use the empty {subject}: repeat the restore, or delete it", printable(error))
            }
            (error, true) => bail!("the restore has failed, and {subject} is unchanged: {}", printable(error)),
            (error, false) if status.damaged && result.backup.is_some() => {
                note(&format!("Warning: {}", printable(error)));
                Ok(Exit::Ok)
            }
            (error, false) if place == Place::Local => bail!("{}", printable(error)),
            (error, false) => bail!("the backup has failed: {}", printable(error)),
        }
    }
}

/// Waits for the backups that have started with this one, and tells their results.
async fn follow_related(client: &Client, started: &BackupStarted) -> anyhow::Result<()> {
    let start_time = started.start_time;
    for other in client.list_backups("").await? {
        let is_running = other.run.is_some_and(|run| run.start_time == start_time);
        let has_ended = other.last_run.is_some_and(|run| run.start_time == start_time);
        let is_related = is_running || has_ended;
        if !is_related || other.volume_id == started.volume_id {
            continue;
        }
        let status = wait(client, &BackupStarted { volume_id: other.volume_id, start_time }, Place::Target, true).await?;
        let Some(result) = status.last_run.filter(|result| result.start_time == start_time) else { continue };
        if let Some(backup) = &result.backup {
            note(&format!("Also saved backup {} of volume {:?}", short(&backup.id), status.name));
        }
        if !result.error.is_empty() {
            note(&format!("Warning: the backup of volume {:?} has failed: {}", status.name, printable(&result.error)));
        }
    }
    Ok(())
}

async fn wait(client: &Client, started: &BackupStarted, place: Place, is_quiet: bool) -> anyhow::Result<BackupStatus> {
    let (mut answered_at, mut step) = (Instant::now(), String::new());
    loop {
        match place.status(client, &started.volume_id).await {
            Ok(status) => {
                let Some(run) = status.run.as_ref().filter(|run| run.start_time == started.start_time) else { return Ok(status) };
                if !is_quiet && Stream::Error.is_terminal() {
                    write!(io::stderr(), "\r\x1b[K{}", progress_line(run))?;
                } else if !is_quiet && run.step != step {
                    note(&progress_line(run));
                }
                answered_at = Instant::now();
                step.clone_from(&run.step);
            }
            Err(error) if error.is_transient() && answered_at.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn progress_line(run: &BackupRun) -> String {
    let step = printable(&run.step);
    match (run.bytes, run.total_bytes) {
        (0, 0) => step,
        (done, 0) => format!("{step} {}", human_size(done)),
        (done, all) => format!("{step} {} {} of {}", bar(done, all), human_size(done), human_size(all)),
    }
}

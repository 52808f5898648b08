//! Reads a repository from this machine, without a cluster.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;

use pannier_helper::line_process::LineProcess;
use pannier_jobspec::json::types::ApiBackup;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets, BackupTarget};
use pannier_model::backup_repository::PasswordScope;
use pannier_model::backup_worker::{RepositoryAccess, WORKER_MODE, WorkerEvent, WorkerRequest, WorkerTask};
use pannier_model::volume_backup::BackupOutcome;
use pannier_util::shell::quoted;

/// A worker reports a missing repository with these words.
const NO_BACKUPS: &str = "there are no backups at";

/// The secrets that the user gives to a command. They are never arguments, which other users of the machine can see.
#[derive(Args)]
pub struct GivenSecrets {
    /// File with the password [default: the variable RESTIC_PASSWORD of the environment]. S3 needs AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY there
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

impl GivenSecrets {
    pub fn read(&self) -> anyhow::Result<BackupSecrets> {
        let variable = |name: &str| std::env::var(name).unwrap_or_default();
        let password = match &self.password_file {
            Some(path) => {
                let text = pannier_util::text_file::read(path).with_context(|| format!("cannot read {}", path.display()))?;
                Some(text.trim().to_owned()).filter(|text| !text.is_empty()).with_context(|| format!("{} is empty", path.display()))?
            }
            None => variable("RESTIC_PASSWORD"),
        };
        Ok(BackupSecrets {
            password,
            access_key_id: variable("AWS_ACCESS_KEY_ID"),
            secret_access_key: variable("AWS_SECRET_ACCESS_KEY"),
            session_token: variable("AWS_SESSION_TOKEN"),
        })
    }
}

pub fn policy(block: ApiBackup) -> anyhow::Result<BackupPolicy> {
    pannier_jobspec::json::backup::policy(block).map_err(|problems| anyhow!(problems.join("\n")))
}

/// A user may give the address of a repository as the target. If nothing was found there, the error says to drop the repository's `path`.
pub fn with_target_advice(error: anyhow::Error, target: &str, path: &str) -> anyhow::Error {
    let (text, suffix) = (format!("{error:#}"), format!("/{path}"));
    if target.trim_end_matches('/').ends_with(&suffix) && text.contains(NO_BACKUPS) {
        return anyhow!("{text}\nDrop {suffix:?} from the end of the target: pannier adds it.");
    }
    error
}

/// Says how to name the other repositories of a site, if nothing was found.
pub fn with_site_advice(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    if !text.contains(NO_BACKUPS) {
        return error;
    }
    anyhow!(
        "{text}\nA node that was not assigned to the site saves a volume as NAME@ID: give that name, as the target lists it. Backups from \
         before pannier 0.18 need no -site."
    )
}

/// The arguments that select a repository together with `-from`. `location` is its address below `target`.
pub fn arguments_for(target: &str, location: &str) -> String {
    let path = location.strip_prefix(&BackupTarget::of(target).location("")).unwrap_or(location);
    let site = PasswordScope::of_repository(path).site().map(|site| format!("-site {} ", quoted(site))).unwrap_or_default();
    format!("{site}{}", quoted(path.rsplit('/').next().unwrap_or_default()))
}

/// Runs a worker to its end.
pub async fn execute(access: RepositoryAccess, task: WorkerTask) -> anyhow::Result<BackupOutcome> {
    if access.secrets.password.is_empty() {
        bail!("the password is missing: use -password-file, or set RESTIC_PASSWORD");
    }
    if access.secrets.lacks_credentials(&access.target) {
        bail!("the credentials of the bucket are missing: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    }
    const FAILED: &str = "the backup process has failed";
    let mut worker = LineProcess::start(WORKER_MODE, serde_json::to_string(&WorkerRequest { access, task })?).await.context(FAILED)?;
    loop {
        if let WorkerEvent::Ended(outcome) = serde_json::from_str(&worker.receive().await.context(FAILED)?)? {
            if outcome.error.is_none() && outcome.verification.as_ref().is_some_and(|found| found.is_damaged) {
                crate::output::note(super::DAMAGE_WARNING);
            }
            return outcome.error.clone().map_or(Ok(*outcome), |error| Err(anyhow!("{error}")));
        }
    }
}

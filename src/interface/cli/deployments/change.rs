//! `deployment promote`, `pause`, `resume` and `fail`.

use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::{follow, resolve};
use pannier_wire::types::deployment::DeploymentUpdateResponse;
use pannier_wire::types::status::DeploymentStatus;

/// The arguments shared by all commands that change a deployment.
#[derive(Args)]
pub struct Target {
    /// Id of the deployment, or the beginning of it
    #[arg(value_name = "DEPLOYMENT")]
    deployment: String,
    /// Return as soon as the request is accepted, printing the evaluation's id
    #[arg(long)]
    detach: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Promote the canaries and replace the remaining allocations, or start the next stage of a deployment
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier deployment promote 0a1b2c3d
  pannier deployment promote -group web 0a1b2c3d")]
pub struct PromoteArgs {
    /// Promote only this group; may be repeated
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    #[command(flatten)]
    target: Target,
}

/// Let an urgent deployment ignore its windows; its stages and the holds of nodes still apply
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier deployment skip-windows 0a1b2c3d\n  pannier deployment skip-windows -site shop-17 0a1b2c3d")]
pub struct SkipWindowsArgs {
    /// Update only this site now; the others wait for their windows
    #[arg(long, value_name = "SITE")]
    site: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// Pause a deployment
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier deployment pause 0a1b2c3d")]
pub struct PauseArgs {
    #[command(flatten)]
    target: Target,
}

/// Resume a paused deployment
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier deployment resume 0a1b2c3d")]
pub struct ResumeArgs {
    #[command(flatten)]
    target: Target,
}

/// Fail a deployment; a job with auto_revert rolls back to its last stable version
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier deployment fail 0a1b2c3d")]
pub struct FailArgs {
    #[command(flatten)]
    target: Target,
}

impl PromoteArgs {
    pub async fn run(self) -> Outcome {
        let session = self.target.connection.open()?;
        let id = resolve::deployment(&session, &self.target.deployment).await?;
        let response = session.client.promote_deployment(&id, &self.group).await?;
        self.target.report_and_follow(&session, &id, &response, "promoted").await
    }
}

impl SkipWindowsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.target.connection.open()?;
        let id = resolve::deployment(&session, &self.target.deployment).await?;
        let response = session.client.skip_windows(&id, self.site.as_deref()).await?;
        let followed = if self.target.detach { id } else { continuation(&session, id).await? };
        let effect =
            self.site.as_ref().map_or_else(|| "passes over its windows".to_owned(), |site| format!("passes over the windows of {site}"));
        self.target.report_and_follow(&session, &followed, &response, &effect).await
    }
}

/// Finds the deployment that brings the version of a successful one to the nodes that have missed it. Without one, it returns `id`.
async fn continuation(session: &Session, id: String) -> anyhow::Result<String> {
    let named = session.client.deployment(&id).await?;
    if named.status != DeploymentStatus::Successful {
        return Ok(id);
    }
    let latest = session.client.in_namespace(&named.namespace).latest_deployment(&named.job_id).await?;
    Ok(latest.filter(|latest| latest.job_version == named.job_version).map_or(id, |latest| latest.id))
}

impl PauseArgs {
    pub async fn run(self) -> Outcome {
        let session = self.target.connection.open()?;
        let id = resolve::deployment(&session, &self.target.deployment).await?;
        session.client.pause_deployment(&id, true).await?;
        print(&format!("Deployment {id:?} paused"))?;
        Ok(Exit::Ok)
    }
}

impl ResumeArgs {
    pub async fn run(self) -> Outcome {
        let session = self.target.connection.open()?;
        let id = resolve::deployment(&session, &self.target.deployment).await?;
        let response = session.client.pause_deployment(&id, false).await?;
        self.target.report_and_follow(&session, &id, &response, "resumed").await
    }
}

impl FailArgs {
    pub async fn run(self) -> Outcome {
        let session = self.target.connection.open()?;
        let id = resolve::deployment(&session, &self.target.deployment).await?;
        let response = session.client.fail_deployment(&id).await?;
        print(&format!("Deployment {id:?} failed\nEvaluation ID: {}", response.eval_id))?;
        if let Some(version) = response.reverted_job_version {
            print(&format!("The job rolls back to version {version}"))?;
        }
        Ok(Exit::Ok)
    }
}

impl Target {
    async fn report_and_follow(&self, session: &Session, id: &str, response: &DeploymentUpdateResponse, what: &str) -> Outcome {
        print(&format!("Deployment {id:?} {what}\nEvaluation ID: {}", response.eval_id))?;
        if self.detach { Ok(Exit::Ok) } else { follow::deployment(session, id, self.verbose).await }
    }
}

//! `volume claim ...`: the claims that bind instances to their volumes.

use anyhow::bail;
use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::progress::short;
use crate::table::Table;
use crate::{resolve, stdin};

#[derive(Subcommand)]
pub enum ClaimCommand {
    List(ListArgs),
    Delete(DeleteArgs),
}

impl ClaimCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::List(args) => args.run().await,
            Self::Delete(args) => args.run().await,
        }
    }
}

/// List the claims of groups on sticky volumes
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume claim list
  pannier volume claim list -job shop")]
pub struct ListArgs {
    /// Only claims whose ids begin with this
    #[arg(value_name = "CLAIM")]
    prefix: Option<String>,
    /// Only claims of this job
    #[arg(long, value_name = "JOB")]
    job: Option<String>,
    /// Only claims of this group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Only claims on volumes of this name
    #[arg(long, value_name = "NAME")]
    volume_name: Option<String>,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let [prefix, job, group, volume] = [self.prefix, self.job, self.group, self.volume_name].map(Option::unwrap_or_default);
        let claims = session.client.list_volume_claims(&prefix, &job, &group, &volume).await?;
        let mut table = Table::new(["ID", "Namespace", "Job ID", "Task Group", "Volume ID", "Volume Name"]);
        for claim in &claims {
            let [id, volume] = [&claim.id, &claim.volume_id].map(|id| if self.verbose { id.as_str() } else { short(id) });
            table.row([id, &claim.namespace, &claim.job_id, &claim.task_group_name, volume, &claim.volume_name].map(Into::into));
        }
        show(self.json, &claims, || table.render_or("No claims", session.style))?;
        Ok(Exit::Ok)
    }
}

/// Delete a claim, so that its instance may start on another volume of the same name
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume claim delete 5e1f")]
pub struct DeleteArgs {
    /// Id of the claim, or the beginning of it
    #[arg(value_name = "CLAIM")]
    claim: String,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let claims = client.list_volume_claims(&self.claim, "", "", "").await?;
        let id = resolve::pick("claim", &self.claim, &claims.into_iter().map(|claim| claim.id).collect::<Vec<_>>())?;
        if !self.yes {
            match stdin::ask("The instance may then start on a volume with other data. Delete the claim?").await? {
                Some(true) => {}
                Some(false) => return Ok(Exit::Ok),
                None => bail!("there is no terminal to confirm this: add -yes to delete the claim"),
            }
        }
        client.delete_volume_claim(&id).await?;
        print(&format!("Deleted claim {id}"))?;
        Ok(Exit::Ok)
    }
}

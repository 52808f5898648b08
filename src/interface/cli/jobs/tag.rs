//! `job tag ...`: names of versions.

use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::resolve;
use pannier_wire::types::job::JobTagRequest;

#[derive(Subcommand)]
pub enum TagCommand {
    Apply(ApplyArgs),
    Unset(UnsetArgs),
}

impl TagCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Apply(args) => args.run().await,
            Self::Unset(args) => args.run().await,
        }
    }
}

/// Give a version of a job a name; named versions are not deleted
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job tag apply -name v1.2 web
  pannier job tag apply -name golden -version 3 -description \"runs well\" web")]
pub struct ApplyArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// The name
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Number of the version [default: the latest]
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// Description of the version
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
    #[command(flatten)]
    connection: Connection,
}

impl ApplyArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let version = match self.version {
            Some(version) => version,
            None => client.job(&id).await?.version,
        };
        client.tag_job_version(&id, &self.name, &JobTagRequest { version, description: self.description }).await?;
        print(&format!("Job {id:?} version {version} has the name {:?}", self.name))?;
        Ok(Exit::Ok)
    }
}

/// Remove the name of a job version
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier job tag unset -name v1.2 web")]
pub struct UnsetArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// The name
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    connection: Connection,
}

impl UnsetArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        client.untag_job_version(&id, &self.name).await?;
        print(&format!("No version of job {id:?} has the name {:?} any more", self.name))?;
        Ok(Exit::Ok)
    }
}

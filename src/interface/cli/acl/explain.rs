//! `acl explain`.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::resolve;

/// Say whether a token may do something, and which rule decides
///
/// The exit code is 0 if it is allowed, 2 if it is denied, and 1 after an error. Without a job, a capability of jobs is checked for all
/// jobs of the namespace. A denied request names the capability that it needs; `pannier docs access` lists them.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl explain -job shop register-job
  pannier acl explain -namespace team -variable db/password variables-read
  pannier acl explain -accessor 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8 -json node-write")]
pub struct ExplainArgs {
    /// The capability, such as read-job, alloc-exec, variables-read or node-write
    #[arg(value_name = "CAPABILITY")]
    capability: String,
    /// Ask about the token with this accessor id, or its beginning; needs a management token [default: the token in use]
    #[arg(long, value_name = "ID")]
    accessor: Option<String>,
    /// Ask about this job
    #[arg(long, value_name = "JOB")]
    job: Option<String>,
    /// Ask about this variable
    #[arg(long, value_name = "PATH")]
    variable: Option<String>,
    /// Ask about this node pool
    #[arg(long, value_name = "NAME")]
    node_pool: Option<String>,
    /// Ask about this host volume
    #[arg(long, value_name = "NAME")]
    host_volume: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ExplainArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let accessor = match &self.accessor {
            Some(prefix) => Some(resolve::token(&client, prefix).await?),
            None => None,
        };
        let flags = [
            ("accessor", &accessor),
            ("job", &self.job),
            ("variable", &self.variable),
            ("node_pool", &self.node_pool),
            ("host_volume", &self.host_volume),
        ];
        let parameters: Vec<(&str, &str)> = flags.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
        let explained = client.explain_acl(&self.capability, &parameters).await?;
        let (verdict, exit) = if explained.allowed { ("Allowed", Exit::Ok) } else { ("Denied", Exit::NotAchieved) };
        show(self.json, &explained, || {
            format!("{verdict}: {} for {}\nReason: {}", explained.capability, explained.resource, explained.reason)
        })?;
        Ok(exit)
    }
}

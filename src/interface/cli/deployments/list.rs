//! `deployment list`: all deployments.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::show;
use crate::progress::short;
use crate::table::{Cell, Table};
use pannier_client::Rows;
use pannier_wire::types::deployment::Deployment;

/// List deployments
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier deployment list
  pannier deployment list -filter 'Status == \"running\"'
  pannier deployment list -json")]
pub struct ListArgs {
    /// Show only deployments that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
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
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let rows = Rows { filter: self.filter.as_deref().unwrap_or_default(), ..Rows::default() };
        let mut deployments = session.client.list_deployments(rows).await?;
        nomad::sort(&mut deployments, |row| row.create_index);
        show(self.json, &deployments, || deployment_table(&deployments, self.verbose).render_or("No deployments found", session.style))?;
        Ok(Exit::Ok)
    }
}

/// Newest first.
pub fn deployment_table(deployments: &[Deployment], verbose: bool) -> Table {
    let mut newest_first: Vec<&Deployment> = deployments.iter().collect();
    newest_first.sort_by_key(|deployment| std::cmp::Reverse(deployment.create_index));
    let mut table = Table::new(["ID", "Job ID", "Job Version", "Status", "Description"]);
    for deployment in newest_first {
        table.row([
            if verbose { (&deployment.id).into() } else { short(&deployment.id).into() },
            (&deployment.job_id).into(),
            deployment.job_version.into(),
            Cell::status(&deployment.status),
            (&deployment.status_description).into(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::style::Style;

    #[test]
    fn newest_first() {
        let deployments: Vec<Deployment> = serde_json::from_value(serde_json::json!([
            {"ID": "aaaaaaaa-1", "JobID": "web", "JobVersion": 0, "Status": "successful", "StatusDescription": "done", "CreateIndex": 3},
            {"ID": "bbbbbbbb-1", "JobID": "web", "JobVersion": 1, "Status": "running", "StatusDescription": "on its way", "CreateIndex": 9},
        ]))
        .unwrap();
        let text = deployment_table(&deployments, false).render(Style::PLAIN);
        assert_eq!(text.lines().nth(1).unwrap(), "bbbbbbbb  web     1            running     on its way");
    }
}

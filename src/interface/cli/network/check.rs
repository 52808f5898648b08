//! `network check`: whether one service may and can reach another.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::style::{Style, printable};
use crate::table::{Cell, Table};
use pannier_wire::types::network::NetworkCheck;

/// Check whether a service or job may and can reach a service, and which step fails
///
/// The last step opens a TCP connection from a running allocation of the caller, and closes it again.
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  no step fails
  1  an error
  2  a step fails

Examples:
  pannier network check web postgres
  pannier network check billing/worker postgres:5432 -json")]
pub struct CheckArgs {
    /// The caller: a service or job, as NAME or NAMESPACE/NAME
    #[arg(value_name = "FROM")]
    from: String,
    /// The service, as NAME or NAMESPACE/NAME; with :PORT if it has several
    #[arg(value_name = "TO")]
    to: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl CheckArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let check = session.client.check_network(&self.from, &self.to).await?;
        show(self.json, &check, || render(&check, &self.from, &self.to, session.style))?;
        Ok(if check.failed_step().is_some() { Exit::NotAchieved } else { Exit::Ok })
    }
}

fn render(check: &NetworkCheck, from: &str, to: &str, style: Style) -> String {
    let mut table = Table::new(["Step", "Result", "Detail"]);
    for step in &check.steps {
        table.row([(&step.name).into(), Cell::status(&step.status), (&step.detail).into()]);
    }
    let summary = match (check.allowed, check.failed_step()) {
        (Some(false), _) => format!("{from} may not reach {to}."),
        (Some(true), Some(step)) => format!("{from} may reach {to}, but cannot: the step \"{}\" fails.", step.name),
        (None, Some(step)) => format!("{from} cannot reach {to}: the step \"{}\" fails.", step.name),
        (_, None) if check.connected == Some(true) => format!("{from} may and can reach {to}."),
        (_, None) => format!("{from} may reach {to}. No connection was tried."),
    };
    format!("{}\n\n{}", table.render(style), printable(&summary))
}

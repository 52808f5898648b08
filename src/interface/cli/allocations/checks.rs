//! `alloc checks`: the results of an allocation's health checks.

use std::collections::BTreeMap;

use clap::Args;

use super::task;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use crate::nomad;
use crate::output::show;
use crate::style::Style;
use crate::table::{Cell, Table};
use crate::time;
use pannier_wire::types::check::CheckResult;

/// Show the results of an allocation's health checks
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alloc checks 0a1b2c3d
  pannier alloc checks -job -json web")]
pub struct ChecksArgs {
    /// Id of the allocation, or the beginning of it; with -job, of a job
    #[arg(value_name = "ALLOCATION")]
    allocation: String,
    /// Use one of the running allocations of a job: the argument is the job's id
    #[arg(long)]
    job: bool,
    /// Show the full output of the checks
    #[arg(long)]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ChecksArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?.or_local_view(Scope::Local).await;
        let allocation = task::allocation(&session, &self.allocation, self.job).await?;
        let checks = session.client.allocation_checks(&allocation.id).await?;
        show(self.json, &checks, || self.render(&checks, session.style))?;
        Ok(Exit::Ok)
    }

    fn render(&self, checks: &BTreeMap<String, CheckResult>, style: Style) -> String {
        if nomad::is_active() {
            return nomad::allocation::checks(checks, style);
        }
        if checks.is_empty() {
            return "No checks run: the allocation's services have none, or its tasks do not run".to_owned();
        }
        let mut text = table(checks, style);
        if self.verbose {
            for check in checks.values().filter(|check| !check.output.is_empty()) {
                text.push_str(&format!("\n\n{}\n{}", style.bold(&check.check), check.output));
            }
        }
        text
    }
}

pub fn table(checks: &BTreeMap<String, CheckResult>, style: Style) -> String {
    let mut table = Table::new(["Service", "Task", "Check", "Mode", "Status", "At", "Output"]);
    for check in checks.values() {
        let output = check.output.lines().next().unwrap_or_default();
        let mut output: String = output.chars().take(60).collect();
        if check.status_code != 0 {
            output = format!("HTTP {}: {output}", check.status_code);
        }
        table.row([
            (&check.service).into(),
            if check.task.is_empty() { "(group)".into() } else { (&check.task).into() },
            (&check.check).into(),
            check.mode.as_str().into(),
            Cell::status(&check.health),
            time::at(check.timestamp.saturating_mul(1_000_000_000)).into(),
            output.into(),
        ]);
    }
    table.render(style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_is_shown_on_one_line() {
        let check = CheckResult {
            service: "web".into(),
            check: "alive".into(),
            mode: "healthiness".into(),
            health: "critical".into(),
            output: "connection refused\nmore".into(),
            timestamp: 1_700_000_000,
            ..CheckResult::default()
        };
        let text = table(&BTreeMap::from([("a".to_owned(), check)]), Style::PLAIN);
        assert!(text.contains("web      (group)  alive  healthiness  critical  2023-11-14T22:13:20Z  connection refused"), "{text}");
        let missing = CheckResult { status_code: 404, output: "<html>".into(), ..CheckResult::default() };
        assert!(table(&BTreeMap::from([("a".to_owned(), missing)]), Style::PLAIN).contains("HTTP 404: <html>"));
    }
}

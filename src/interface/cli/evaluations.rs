//! `eval ...`: show, list and delete evaluations.

use clap::{Args, Subcommand};

use super::connection::{Connection, Session};
use super::exit::{Exit, Outcome};
use super::output::{note, print, show};
use super::progress::short;
use super::style::Style;
use super::table::{Cell, Pairs, section};
use super::{follow, nomad, resolve, time};
use crate::jobs::failures;
use crate::jobs::status::evaluation_table;
use pannier_client::{Indexed, Rows};
use pannier_util::clock::Timestamp;
use pannier_wire::types::evaluation::{EvalDeleteRequest, Evaluation};

#[derive(Subcommand)]
pub enum EvalCommand {
    Status(StatusArgs),
    List(ListArgs),
    Delete(DeleteArgs),
}

impl EvalCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Status(args) => args.run().await,
            Self::List(args) => args.run().await,
            Self::Delete(args) => args.run().await,
        }
    }
}

/// Show an evaluation, and why instances could not be placed
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier eval status 0a1b2c3d
  pannier eval status -monitor 0a1b2c3d
  pannier eval status -json 0a1b2c3d")]
pub struct StatusArgs {
    /// Id of the evaluation, or the beginning of it
    #[arg(value_name = "EVALUATION")]
    pub evaluation: String,
    /// Follow the evaluation until it ends
    #[arg(long)]
    pub monitor: bool,
    /// Show ids in full
    #[arg(long)]
    pub verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: Connection,
}

impl StatusArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        self.show(&session).await
    }

    pub async fn show(&self, session: &Session) -> Outcome {
        let id = resolve::evaluation(session, &self.evaluation).await?;
        if self.monitor {
            return follow::evaluation(session, &id, self.verbose).await;
        }
        let evaluation = resolve::or_missing("evaluation", &id, session.client.evaluation(&id).await)?;
        if nomad::is_active() && !self.json {
            let placed = session.client.evaluation_allocations(&id).await?;
            print(&nomad::evaluation::render(&evaluation, &placed, self.verbose, session.style))?;
            return Ok(Exit::Ok);
        }
        show(self.json, &evaluation, || self.render(&evaluation, session.style, Timestamp::now()))?;
        Ok(Exit::Ok)
    }

    fn id<'a>(&self, id: &'a str) -> &'a str {
        if self.verbose { id } else { short(id) }
    }

    fn render(&self, evaluation: &Evaluation, style: Style, now: Timestamp) -> String {
        let mut facts = Pairs::default();
        facts.add("ID", self.id(&evaluation.id));
        facts.add("Create Time", time::ago(evaluation.create_time, now));
        facts.add("Modify Time", time::ago(evaluation.modify_time, now));
        facts.add("Status", Cell::status(&evaluation.status));
        facts.add("Status Description", &evaluation.status_description);
        facts.add("Type", evaluation.r#type.as_str());
        facts.add("Triggered By", evaluation.triggered_by.as_str());
        facts.add_some("Job ID", &evaluation.job_id);
        facts.add_some("Node ID", self.id(&evaluation.node_id));
        facts.add("Namespace", &evaluation.namespace);
        facts.add("Priority", evaluation.priority);
        facts.add("Placement Failures", !evaluation.failed_tg_allocs.is_empty());
        facts.add_some("Deployment ID", self.id(&evaluation.deployment_id));
        facts.add_some("Previous Eval", self.id(&evaluation.previous_eval));
        facts.add_some("Next Eval", self.id(&evaluation.next_eval));
        facts.add_some("Blocked Eval", self.id(&evaluation.blocked_eval));
        let mut text = format!("{}\n", facts.render(style));
        if !evaluation.failed_tg_allocs.is_empty() {
            text.push_str(&section(style, "Failed Placements", &failures::render(&evaluation.failed_tg_allocs)));
        }
        text
    }
}

/// List evaluations
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier eval list
  pannier eval list -job web -status blocked
  pannier eval list -filter 'TriggeredBy == \"node-drain\"' -per-page 20
  pannier eval list -json")]
pub struct ListArgs {
    /// Show only evaluations of this job
    #[arg(long, value_name = "JOB")]
    job: Option<String>,
    /// Show only evaluations with this status
    #[arg(long, value_name = "STATUS")]
    status: Option<String>,
    /// Show only evaluations that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Show at most this number of evaluations, oldest first
    #[arg(long, value_name = "NUMBER")]
    per_page: Option<u64>,
    /// Token for the next page, printed with the previous one
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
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
        let rows = Rows {
            filter: &self.filter(),
            per_page: self.per_page.unwrap_or_default(),
            next_token: self.page_token.as_deref().unwrap_or_default(),
            ..Rows::default()
        };
        let Indexed { value: mut evaluations, next_token, .. } = session.client.list_evaluations(rows).await?;
        nomad::sort(&mut evaluations, |row| row.create_index);
        let table = if nomad::is_active() { nomad::evaluation::table } else { evaluation_table };
        show(self.json, &evaluations, || table(&evaluations, self.verbose).render_or("No evaluations found", session.style))?;
        if !next_token.is_empty() {
            note(&format!("There are more results: continue with -page-token {next_token}"));
        }
        Ok(Exit::Ok)
    }

    /// All conditions as one expression.
    fn filter(&self) -> String {
        let job = self.job.as_ref().map(|job| format!("JobID == {job:?}"));
        let status = self.status.as_ref().map(|status| format!("Status == {status:?}"));
        let filter = self.filter.as_ref().map(|filter| format!("({filter})"));
        [job, status, filter].into_iter().flatten().collect::<Vec<_>>().join(" and ")
    }
}

/// Delete pending evaluations while the scheduler is paused
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator scheduler set-config -pause-eval-broker=true
  pannier eval delete 0a1b2c3d
  pannier eval delete -filter 'Status == \"blocked\"'")]
pub struct DeleteArgs {
    /// Id of the evaluation, or the beginning of it
    #[arg(value_name = "EVALUATION", required_unless_present = "filter", conflicts_with = "filter")]
    evaluation: Option<String>,
    /// Delete all evaluations that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut request = EvalDeleteRequest { filter: self.filter.unwrap_or_default(), ..EvalDeleteRequest::default() };
        if let Some(prefix) = &self.evaluation {
            request.eval_ids.push(resolve::evaluation(&session, prefix).await?);
        }
        let deleted = session.client.delete_evaluations(&request).await?;
        print(&format!("Evaluations deleted: {}", deleted.count))?;
        Ok(Exit::Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_placements_are_explained() {
        let evaluation: Evaluation = serde_json::from_value(serde_json::json!({
            "ID": "0a1b2c3d-1", "Status": "blocked", "PreviousEval": "ffffffff-1", "NodeID": "", "CreateTime": 1_000_000_000_i64,
            "FailedTGAllocs": {"web": {"NodesEvaluated": 2, "ConstraintFiltered": {"missing drivers": 2}}},
        }))
        .unwrap();
        let args = StatusArgs { evaluation: String::new(), monitor: false, verbose: false, json: false, connection: Connection::default() };
        let text = args.render(&evaluation, Style::PLAIN, Timestamp(2_000_000_000));
        for part in [
            "ID                 = 0a1b2c3d\n",
            "Create Time        = 1s ago",
            "Previous Eval      = ffffffff",
            "Constraint \"missing drivers\": 2 nodes",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("Node ID"));
    }
}

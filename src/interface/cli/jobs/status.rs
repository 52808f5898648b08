//! `job status`: all jobs, or one with its groups and allocations.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use serde_json::json;

use super::allocs::allocation_table;
use super::list::FinishedRuns;
use super::{children, offline};
use crate::connection::{Connection, Session};
use crate::deployments::render::{add_weights_of_job, render_deployment};
use crate::exit::{Exit, Outcome};
use crate::jobs::condition::{self, Problems};
use crate::jobs::failures;
use crate::jobs::steps::Steps;
use crate::local_view::Scope;
use crate::output::{print, print_json};
use crate::progress::{deployment_ended_or_waits, short};
use crate::style::{Paint, Style, printable};
use crate::table::{Cell, Pairs, Table, section};
use crate::{follow, ingress, nomad, resolve, time, usage_history, wrap};
use pannier_client::{Client, VolumeQuery};
use pannier_model::actor::ActorKind;
use pannier_model::condition::ConditionKind;
use pannier_model::project::PROJECT_KEY;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::evaluation::Evaluation;
use pannier_wire::types::fleet::JobFleet;
use pannier_wire::types::ingress::IngressRoute;
use pannier_wire::types::job::{JobCondition, JobListStub, JobSummary};
use pannier_wire::types::job_fields::{JobDocument, JobFields};
use pannier_wire::types::project::ProjectStatus;
use pannier_wire::types::scale::ScaleStatus;
use pannier_wire::types::status::{ConditionStatus, EvalStatus};
use pannier_wire::types::volume::HostVolume;

/// List jobs, or show one with its groups and allocations
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job status
  pannier job status web
  pannier job status -evals -verbose web
  pannier job status -stats -range 24h web
  pannier job status -json web")]
pub struct StatusArgs {
    /// Id of the job, or the beginning of it; all jobs without it
    #[arg(value_name = "JOB")]
    pub job: Option<String>,
    /// Show only the job itself
    #[arg(long)]
    pub short: bool,
    /// Show the job's evaluations
    #[arg(long)]
    pub evals: bool,
    /// Show allocations of an earlier job with the same id too
    #[arg(long)]
    pub all_allocs: bool,
    /// Show what the job's groups have used
    #[arg(long, requires = "job", conflicts_with = "short")]
    pub stats: bool,
    /// The time that -stats covers: an hour without it, at most 192h
    #[arg(long, value_name = "DURATION", requires = "stats")]
    pub range: Option<String>,
    /// Show all facts and allocations, ids in full, and all steps of a large workflow
    #[arg(long)]
    pub verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[arg(skip)]
    pub finished_runs: FinishedRuns,
    #[command(flatten)]
    pub connection: Connection,
}

/// Everything shown about one job.
struct JobReport {
    job: JobDocument,
    summary: JobSummary,
    evaluations: Vec<Evaluation>,
    allocations: Vec<AllocationListStub>,
    deployment: Option<Deployment>,
    /// Which version the current one has replaced automatically, and why, or the node that has gone back from it. Otherwise empty.
    rollback: String,
    /// The release that its Compose project runs.
    release: Option<u64>,
    /// What a periodic or parameterized job launched.
    children: Vec<JobListStub>,
    routes: Vec<IngressRoute>,
    volumes: Vec<HostVolume>,
    scaling: ScaleStatus,
    problems: Problems,
}

impl JobReport {
    /// Fills in `release` and `rollback`. A node's local view may lack releases and deployments.
    async fn add_history(&mut self, client: &Client) {
        let project = match self.job.json()["Meta"][PROJECT_KEY].as_str() {
            Some(name) => client.project(name).await.unwrap_or_default(),
            None => ProjectStatus::default(),
        };
        self.release = project.current_release;
        if let Some(revert) = offline::describe_revert(&self.allocations, self.job.version) {
            self.rollback = printable(&revert);
        } else if !self.job.stop && self.job.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::AutoRevert.name()) {
            self.rollback = if let Some(undone) = project.latest_release.filter(|release| release.rollback.is_some()) {
                let why = undone.failure.map(|failure| format!(": {}", failure.message)).unwrap_or_default();
                printable(&format!("release {} was rolled back{why}", undone.number))
            } else {
                let deployments = client.job_deployments(&self.job.id, false).await.unwrap_or_default();
                rollback(self.job.version.saturating_sub(1), &deployments)
            };
        }
    }
}

/// One line for each held node that still has an earlier version of the job.
fn awaited_holds(fleet: &JobFleet) -> String {
    let held = fleet.nodes.iter().filter(|node| node.state == "held" && node.job_version < fleet.job_version);
    let lines = held.map(|node| {
        let end = time::at_text(node.until.as_deref());
        printable(&format!("The deployment waits for the end of the hold on node {}, at {end}.", node.node_name))
    });
    lines.collect::<Vec<_>>().join("\n")
}

impl StatusArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?.or_local_view(Scope::overview(self.json)).await;
        let show = async |session: &Session| match &self.job {
            None => self.list(session).await,
            Some(prefix) => self.show(session, prefix).await,
        };
        session.show(show).await
    }

    async fn list(&self, session: &Session) -> Outcome {
        let jobs = session.client.list_jobs("").await?;
        if self.json {
            if nomad::is_active() {
                Box::pin(nomad::job::print_all(self, &session.client, &jobs)).await?;
            } else {
                print_json(&jobs)?;
            }
            return Ok(Exit::Ok);
        }
        print(&super::list::render(session, &jobs, self.finished_runs).await)?;
        if !nomad::is_active() {
            Box::pin(offline::note_all(&session.client, &jobs)).await;
        }
        Ok(Exit::Ok)
    }

    pub async fn show(&self, session: &Session, prefix: &str) -> Outcome {
        let resolve::JobTarget { client, id } = resolve::job(session, prefix).await?;
        let job = client.job(&id).await?;
        if nomad::is_active() && !self.stats {
            return Box::pin(nomad::job::show(self, &client, &job, session.style)).await.map(|()| Exit::Ok);
        }
        let mut report = JobReport {
            children: if job.is_template() { children::list(&client, &id).await? } else { Vec::new() },
            // A node's local view has no routes.
            routes: if job.has_ingress() { client.ingress_routes(&id).await.unwrap_or_default() } else { Vec::new() },
            volumes: match job.has_volumes() {
                true => client.list_volumes(&VolumeQuery { job: &id, ..VolumeQuery::default() }).await.unwrap_or_default(),
                false => Vec::new(),
            },
            scaling: match job.scaling_blocks().count() {
                0 => ScaleStatus::default(),
                _ => client.job_scale_status(&id).await.unwrap_or_default(),
            },
            job,
            summary: client.job_summary(&id).await?,
            evaluations: client.job_evaluations(&id).await?,
            allocations: client.job_allocations(&id, self.all_allocs).await?,
            deployment: client.latest_deployment(&id).await?,
            rollback: String::new(),
            release: None,
            problems: Problems::none(),
        };
        let range = self.range.as_deref().unwrap_or("1h");
        let range = pannier_wire::days::parse(range).with_context(|| format!("-range {range:?}: use a duration such as 30m or 7d"))?;
        let request = usage_history::request_of_groups(&id, range);
        let history = if self.stats { Some(usage_history::fetch(&client, &request).await?) } else { None };
        if self.json {
            let mut all = json!({
                "Job": report.job, "Summary": report.summary, "Evaluations": report.evaluations,
                "Allocations": report.allocations, "LatestDeployment": report.deployment, "Routes": report.routes,
                "Volumes": report.volumes, "Scaling": report.scaling.task_groups,
            });
            if let Some(history) = history {
                all["History"] = json!(history);
            }
            print_json(&all)?;
        } else {
            if let (Some(condition), false) = (&report.summary.condition, self.short) {
                report.problems = Problems::of(&client, condition).await;
            }
            if let Some(deployment) = &mut report.deployment {
                add_weights_of_job(deployment, &report.job);
            }
            Box::pin(report.add_history(&client)).await;
            let has_backups = report.job.has_volumes() && !self.short;
            let backups = if has_backups {
                crate::backups::overview(&client, &id, crate::backups::Reminder::Omitted, session.style).await
            } else {
                String::new()
            };
            let mut usage = String::new();
            if let Some(history) = history {
                let newest = usage_history::fetch(&client, &usage_history::request_of_groups(&id, Duration::ZERO)).await?;
                usage = section(session.style, "Usage", &usage_history::groups(&history, &newest, session.style));
            }
            let restarts = if self.short { String::new() } else { Box::pin(super::restart::monitor::overview(&client, &id)).await };
            let mut failures = if restarts.is_empty() { String::new() } else { section(session.style, "Restart", &restarts) };
            if !self.short && report.allocations.iter().any(|row| row.job_version < report.job.version && !row.client_status.is_terminal())
            {
                // A node's local view and earlier servers do not have the route.
                let holds = awaited_holds(&Box::pin(client.job_fleet(&id)).await.unwrap_or_default());
                if !holds.is_empty() {
                    failures += &section(session.style, "Holds", &holds);
                }
            }
            if report.job.has_volumes() && !self.short {
                let mut waits = client.conditions().await.unwrap_or_default();
                waits.retain(|wait| wait.kind == ConditionKind::SiteWaiting.name() && wait.jobs.iter().any(|job| job.id == id));
                if !waits.is_empty() {
                    failures += &section(session.style, "Sites", &super::list::other_problems(&waits, session.style));
                }
            }
            if !report.routes.is_empty() && !self.short {
                let mut conditions = client.conditions().await.unwrap_or_default();
                conditions.retain(|condition| condition.job_id == id && condition.namespace == report.routes[0].namespace);
                let shown_above = [ConditionKind::RestartHalted, ConditionKind::RolledBack].map(ConditionKind::name);
                conditions.retain(|condition| !shown_above.contains(&condition.kind.as_str()));
                let text = super::list::other_problems(&conditions, session.style);
                if !text.is_empty() {
                    failures += &section(session.style, "Conditions", &text);
                }
            }
            print(&(self.render(&report, session.style, Timestamp::now()) + &failures + &usage + &backups))?;
            if report.job.stop {
                Box::pin(offline::note_unconfirmed_stop(&client, &id)).await;
            }
        }
        Ok(Exit::Ok)
    }

    fn render(&self, report: &JobReport, style: Style, now: Timestamp) -> String {
        let mut facts = job_facts(&report.job, report.summary.condition.as_ref(), now);
        if let Some(number) = report.release {
            facts.add("Release", number);
        }
        facts.add_some("Rollback", &report.rollback);
        let is_brief = follow::shows_timeline(self.verbose) && !self.short;
        let mut text = match &report.summary.condition {
            Some(condition) if is_brief => heading(&report.job, condition, &facts, style),
            _ => format!("{}\n", facts.render(style)),
        };
        if self.short {
            return text;
        }
        if report.job.is_template() {
            text.push_str(&section(style, "Children Job Summary", &children::summary_table(&report.children).render(style)));
            if let Some(outcomes) = report.summary.children.as_ref().and_then(children::outcome_table) {
                text.push_str(&section(style, "Outcomes of All Runs", &outcomes.render(style)));
            }
            let table = children::table(&report.children, now);
            let has_had_runs = report.summary.children.as_ref().and_then(children::outcome_table).is_some();
            let if_empty = if has_had_runs { "All runs were garbage collected" } else { "No instances of this job were launched" };
            let listed = if table.is_empty() { if_empty.to_owned() } else { table.render(style) };
            text.push_str(&section(style, children::heading(&report.job), &listed));
            return text;
        }
        if !report.problems.is_empty() {
            text.push_str(&section(style, "Problems", &report.problems.render(None, style)));
        }
        let steps = Steps::of(&report.summary, self.verbose);
        if !steps.is_empty() {
            text.push_str(&section(style, "Steps", &steps.render(style, now)));
        }
        let shown = steps.shown_groups();
        if shown.is_none() && !is_brief {
            text.push_str(&section(style, "Summary", &summary_table(&report.summary).render(style)));
        }
        let scaling = super::scaling_events::latest_table(&report.job, &report.scaling);
        if !scaling.is_empty() {
            text.push_str(&section(style, "Scaling", &scaling.render(style)));
        }
        if !report.routes.is_empty() {
            text.push_str(&section(style, "Ingress", &ingress::render(&report.routes, style)));
        }
        if !report.volumes.is_empty() {
            text.push_str(&section(style, "Volumes", &crate::volumes::status::table(&report.volumes, self.verbose).render(style)));
        }
        let latest = report.evaluations.iter().max_by_key(|evaluation| evaluation.create_index);
        if self.evals {
            text.push_str(&section(style, "Evaluations", &evaluation_table(&report.evaluations, self.verbose).render(style)));
        }
        let is_waiting = report.summary.summary.values().any(|group| group.queued > 0);
        // The failures of an evaluation are shown only while instances are queued, because capacity may have been added since.
        if let Some(failing) = latest.filter(|evaluation| is_waiting && !evaluation.failed_tg_allocs.is_empty()) {
            text.push_str(&section(style, "Placement Failure", &failures::render(&failing.failed_tg_allocs)));
        }
        if let Some(deployment) = report.deployment.as_ref().filter(|deployment| !is_brief || is_worth_showing(deployment)) {
            text.push_str(&section(style, "Latest Deployment", &render_deployment(deployment, self.verbose, style)));
        }
        let of_shown: Option<Vec<_>> =
            shown.map(|groups| report.allocations.iter().filter(|row| groups.contains(&&row.task_group)).cloned().collect());
        let rows = of_shown.as_ref().unwrap_or(&report.allocations);
        if is_brief && !self.all_allocs {
            return format!("{text}\n{}\n", super::instance_table::table(rows, now).render_or("No instance runs", style));
        }
        let table = allocation_table(rows, self.verbose, now);
        let allocations = if table.is_empty() { "No allocations placed".to_owned() } else { table.render(style) };
        text.push_str(&section(style, "Allocations", &allocations));
        text
    }
}

/// The verdict, and the facts that only some jobs have.
fn heading(job: &JobFields, condition: &JobCondition, facts: &Pairs, style: Style) -> String {
    let verdict = match condition.status {
        ConditionStatus::Template if job.periodic.is_some() => "periodic".to_owned(),
        ConditionStatus::Template => "parameterized".to_owned(),
        _ => style.paint(Paint::for_status(condition.status.as_str()), &condition::sentence(condition)),
    };
    let line = wrap::after(&format!("{}  ", style.bold(&printable(&job.id))), &format!("{verdict}, version {}", job.version), style.width);
    let special = facts.arranged("Queue Position?|Next Periodic Launch?|Parent Job?|Release?|Rollback?|Followed Image?");
    if special.is_empty() { format!("{line}\n") } else { format!("{line}\n\n{}\n", special.render(style)) }
}

/// The verdict says how a deployment has ended, and the problems say why one makes no progress. Canaries and pauses need an operator.
fn is_worth_showing(deployment: &Deployment) -> bool {
    !deployment.status.is_terminal() && deployment_ended_or_waits(deployment)
}

fn rollback(version: u64, deployments: &[Deployment]) -> String {
    let failed = deployments.iter().find(|deployment| deployment.job_version == version);
    let why = failed.map(|deployment| format!(": {}", deployment.status_description)).unwrap_or_default();
    format!("version {version} was rolled back{why}")
}

pub fn job_facts(job: &JobFields, condition: Option<&JobCondition>, now: Timestamp) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("ID", &job.id);
    facts.add("Name", &job.name);
    facts.add("Submit Date", time::at(job.submit_time));
    if let Some(submitter) = &job.submitter {
        facts.add("Submitter", submitter.to_string());
    }
    facts.add("Type", job.r#type.as_str());
    facts.add("Priority", job.priority);
    facts.add("Datacenters", job.datacenters.join(","));
    facts.add("Namespace", &job.namespace);
    facts.add("Node Pool", &job.node_pool);
    facts.add("Status", if job.stop { format!("{} (stopped)", job.status).into() } else { Cell::status(&job.status) });
    if let Some(condition) = condition.filter(|condition| condition.status != ConditionStatus::Template) {
        facts.add("Condition", condition::sentence(condition));
        if let Some(position) = condition.queue_position {
            facts.add("Queue Position", position.to_string());
        }
    }
    facts.add_some("Status Description", &job.status_description);
    facts.add("Periodic", job.periodic.is_some());
    if let Some(next) = children::next_launch(job, now) {
        facts.add("Next Periodic Launch", next);
    }
    facts.add("Parameterized", job.parameterized_job.is_some());
    facts.add_some("Parent Job", &job.parent_id);
    facts.add("Version", job.version);
    for tag in &job.image_tags {
        facts.add("Followed Image", super::followed_tags::sentence(tag));
    }
    facts
}

pub fn summary_table(summary: &JobSummary) -> Table {
    let mut table = Table::new(["Task Group", "Queued", "Starting", "Running", "Failed", "Complete", "Lost", "Unknown"]);
    for (name, group) in &summary.summary {
        let counts = [group.queued, group.starting, group.running, group.failed, group.complete, group.lost, group.unknown];
        let [queued, starting, running, failed, complete, lost, unknown] = counts.map(Cell::from);
        table.row([name.into(), queued, starting, running, failed, complete, lost, unknown]);
    }
    table
}

pub fn evaluation_table(evaluations: &[Evaluation], verbose: bool) -> Table {
    let mut table = Table::new(["ID", "Priority", "Triggered By", "Job", "Status", "Placement Failures"]);
    for evaluation in evaluations {
        let id = if verbose { &evaluation.id } else { short(&evaluation.id) };
        let failures = if evaluation.status == EvalStatus::Blocked {
            "N/A - In Progress".into()
        } else {
            Cell::from(!evaluation.failed_tg_allocs.is_empty())
        };
        table.row([
            id.into(),
            evaluation.priority.into(),
            evaluation.triggered_by.as_str().into(),
            (&evaluation.job_id).into(),
            Cell::status(&evaluation.status),
            failures,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(json: serde_json::Value) -> JobDocument {
        serde_json::from_value(json).unwrap()
    }

    fn report() -> JobReport {
        JobReport {
            scaling: ScaleStatus::default(),
            job: job(json!({"ID": "web", "Name": "web", "Type": "service", "Priority": 50, "Datacenters": ["dc1", "dc2"], "Status": "running",
                        "Namespace": "default", "NodePool": "default", "SubmitTime": 1_700_000_000_000_000_000_i64, "Periodic": null})),
            summary: serde_json::from_value(json!({"JobID": "web", "Summary": {"front": {"Running": 2, "Queued": 1}}})).unwrap(),
            evaluations: serde_json::from_value(json!([
                {"ID": "e1", "CreateIndex": 5, "Status": "complete"},
                {"ID": "e2", "CreateIndex": 9, "Status": "blocked", "FailedTGAllocs": {"front": {"NodesEvaluated": 1, "DimensionExhausted": {"memory": 1}}}},
            ]))
            .unwrap(),
            allocations: Vec::new(),
            children: Vec::new(),
            routes: Vec::new(),
            rollback: String::new(),
            release: None,
            volumes: Vec::new(),
            problems: Problems::none(),
            deployment: Some(serde_json::from_value(json!({"ID": "d1d1d1d1-5", "Status": "running", "TaskGroups": {"front": {"DesiredTotal": 3}}})).unwrap()),
        }
    }

    fn args() -> StatusArgs {
        StatusArgs {
            job: None,
            short: false,
            evals: false,
            all_allocs: false,
            stats: false,
            range: None,
            verbose: false,
            json: false,
            finished_runs: FinishedRuns::Listed,
            connection: Connection::default(),
        }
    }

    #[test]
    fn a_job_is_shown_with_its_latest_failure() {
        let text = args().render(&report(), Style::PLAIN, Timestamp(0));
        for part in [
            "Submit Date   = 2023-11-14T22:13:20Z",
            "Datacenters   = dc1,dc2",
            "Periodic      = false",
            "Task Group  Queued  Starting  Running  Failed  Complete  Lost  Unknown\nfront       1       0         2        0",
            "Placement Failure\nTask Group \"front\" (failed to place 1 allocation):\n  * Dimension \"memory\" exhausted on 1 node",
            "Latest Deployment\nID          = d1d1d1d1\n",
            "No allocations placed",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        let brief = StatusArgs { short: true, ..args() }.render(&report(), Style::PLAIN, Timestamp(0));
        assert!(!brief.contains("Summary"));
    }

    #[test]
    fn a_periodic_job_is_shown_with_what_it_launched() {
        let mut periodic = report();
        periodic.job = job(json!({"ID": "backup", "Type": "batch", "Status": "running",
            "Periodic": {"Enabled": true, "Specs": ["0 3 * * *"], "SpecType": "cron", "TimeZone": "UTC"}}));
        let child = |id: &str, status: &str, seconds: i64| {
            let condition = json!({"Status": status, "FinishedAt": seconds * 1_000_000_000});
            json!({"ID": id, "Status": "dead", "SubmitTime": 10_800_000_000_000_i64, "JobSummary": {"Condition": condition}})
        };
        let children = json!([child("backup/2", "running", 0), child("backup/1", "failed", 10_802)]);
        periodic.children = serde_json::from_value(children).unwrap();
        let text = args().render(&periodic, Style::PLAIN, Timestamp(0));
        for part in [
            "Next Periodic Launch = 1970-01-01T03:00:00Z (3h from now)",
            "Children Job Summary\nPending  Running  Complete  Failed  Stopped\n0        1        0         1       0",
            "backup/1  failed   1970-01-01T03:00:00Z  2.0s",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("Allocations"));
        periodic.job = job(json!({"Periodic": {"Enabled": false, "Specs": ["0 3 * * *"]}}));
        assert!(!args().render(&periodic, Style::PLAIN, Timestamp(0)).contains("Next Periodic Launch"));
    }

    /// The schedule applies to the dispatched jobs, not to their parent.
    #[test]
    fn dispatched_jobs_with_a_schedule_are_counted_as_running() {
        let mut parent = report();
        parent.job = job(json!({"ID": "import", "Type": "batch", "Status": "running", "ParameterizedJob": {},
            "Periodic": {"Enabled": true, "Specs": ["0 3 * * *"], "SpecType": "cron", "TimeZone": "UTC"}}));
        let summary = json!({"Condition": {"Status": "template"}});
        let child = json!([{"ID": "import/dispatch-1", "Status": "running", "Periodic": true, "JobSummary": summary}]);
        parent.children = serde_json::from_value(child).unwrap();
        let text = args().render(&parent, Style::PLAIN, Timestamp(0));
        for part in [
            "Children Job Summary\nPending  Running  Complete  Failed  Stopped\n0        1        0         0       0",
            "Dispatched Jobs\nID                 Status   Submitted  Duration\nimport/dispatch-1  running",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
    }
}

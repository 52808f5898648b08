//! `job status` without a job: the problems of the cluster, and the table of jobs.

use std::collections::{BTreeMap, BTreeSet};

use crate::connection::Session;
use crate::jobs::condition::{self, Problems};
use crate::jobs::failures::plural;
use crate::progress::short;
use crate::style::{Paint, Style, printable};
use crate::table::{Cell, Table};
use crate::{batches, nomad, time};
use pannier_model::condition::ConditionKind;
use pannier_model::newest_runs::NewestRuns;
use pannier_util::clock::Timestamp;
use pannier_util::shell::namespace_flag;
use pannier_wire::types::agent::ServerMembers;
use pannier_wire::types::alert::Condition;
use pannier_wire::types::job::JobListStub;
use pannier_wire::types::node::{NodeListStub, REVOKED};
use pannier_wire::types::run::Batch;
use pannier_wire::types::status::{ConditionStatus, JobStatus, JobType, MemberStatus, NodeStatus};

/// Maximum number of jobs, and of nodes, whose problems are shown above the job list.
const MAX_LISTED: usize = 10;

/// A job that is still starting this many seconds after it was submitted is listed as a problem, for instance because a template's data is
/// missing.
const USUAL_START: i64 = 60;

/// How the table shows finished runs.
#[derive(Debug, Clone, Copy, Default)]
pub enum FinishedRuns {
    #[default]
    Listed,
    Counted,
}

pub async fn render(session: &Session, jobs: &[JobListStub], finished_runs: FinishedRuns) -> String {
    let namespace = session.client.namespace();
    if nomad::is_active() {
        return render_table(jobs, namespace, session.style);
    }
    let batches = unfinished_batches(session, jobs).await;
    let table = match finished_runs {
        FinishedRuns::Listed => render_table(jobs, namespace, session.style),
        FinishedRuns::Counted => render_overview(jobs, &batches, namespace, session.style),
    };
    let backups = crate::backups::overview(&session.client, "", crate::backups::Reminder::Shown, session.style);
    let of_jobs = async {
        // Jobs are listed even if conditions cannot be.
        let conditions = session.client.conditions().await.unwrap_or_default();
        let of_jobs = problems_of(session, jobs, &conditions).await;
        // Causes come first: machines and volumes, then failing instances.
        let last = [ConditionKind::ProcessKilled, ConditionKind::RouteFailing, ConditionKind::RolledBack].map(ConditionKind::name);
        let (after, before): (Vec<_>, Vec<_>) = conditions.iter().cloned().partition(|row| last.contains(&row.kind.as_str()));
        ([other_problems(&before, session.style), of_jobs, other_problems(&after, session.style)], conditions)
    };
    let (servers, nodes, (others, conditions), backups) =
        tokio::join!(session.client.server_members(), session.client.list_nodes(""), Box::pin(of_jobs), backups);
    // Jobs are listed even if machines cannot be.
    let servers = server_problems(&servers.unwrap_or_default(), &conditions, session.style);
    let nodes = nodes.unwrap_or_default();
    let nodes = match nodes.first() {
        Some(own) if session.client.is_local_view() && own.status == NodeStatus::Disconnected => lost_link(own, session.style),
        _ => node_problems(&nodes, &conditions, session.style),
    };
    let problems =
        [servers, nodes].into_iter().chain(others).chain([batch_problems(&batches, session.style)]).filter(|text| !text.is_empty());
    let problems = problems.collect::<Vec<_>>().join("\n");
    let heading = session.style.bold("Problems");
    let table = if backups.is_empty() { table } else { format!("{table}\n{backups}") };
    if problems.is_empty() { table } else { format!("{heading}\n{problems}\n\n{table}") }
}

fn render_table(jobs: &[JobListStub], namespace: Option<&str>, style: Style) -> String {
    job_table(jobs, namespace == Some("*")).render_or("No running jobs", style)
}

/// Empty if the token may not read batches.
async fn unfinished_batches(session: &Session, jobs: &[JobListStub]) -> Vec<Batch> {
    if !jobs.iter().any(|job| job.batch_index.is_some() && job.status != JobStatus::Dead) {
        return Vec::new();
    }
    let mut batches = session.client.batches("").await.unwrap_or_default();
    batches.retain(|batch| !batch.status.has_ended());
    batches
}

fn batch_problems(batches: &[Batch], style: Style) -> String {
    let lines = batches.iter().filter(|batch| batch.unplaceable).take(MAX_LISTED).map(|batch| {
        let title = style.paint(Paint::Bad, &printable(&format!("Batch {} has runs that fit no node", batch.id)));
        format!("{title}\n  {}", batches::render::command("status", &batch.namespace, &batch.id))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The table of the other jobs, that of the unfinished batches, a line that counts the finished runs, and one for each namespace in which
/// some of them have failed.
fn render_overview(jobs: &[JobListStub], batches: &[Batch], namespace: Option<&str>, style: Style) -> String {
    let (finished, mut shown): (Vec<JobListStub>, Vec<JobListStub>) = jobs.iter().cloned().partition(is_finished_run);
    shown.retain(|job| batches.is_empty() || job.batch_index.is_none());
    let of_jobs = (batches.is_empty() || !shown.is_empty()).then(|| render_table(&shown, namespace, style));
    let of_batches = (!batches.is_empty()).then(|| format!("{}\n{}", style.bold("Batches"), batches::render::table(batches).render(style)));
    let table = of_jobs.into_iter().chain(of_batches).collect::<Vec<_>>().join("\n\n");
    let count = finished.len();
    if count == 0 {
        return table;
    }
    let flag = namespace.map(namespace_flag).unwrap_or_default();
    let mut lines = vec![table, format!("`pannier job status{flag}` also lists {count} finished run{}.", plural(count as u64))];
    let mut failures: BTreeMap<&str, usize> = BTreeMap::new();
    for run in finished.iter().filter(|run| has_failed(run)) {
        *failures.entry(run.namespace.as_str()).or_default() += 1;
    }
    for (name, failed) in failures {
        lines.push(format!("{failed} of them failed: see `pannier job runs{} -status failed`.", namespace_flag(name)));
    }
    lines.join("\n")
}

/// Whether it is a batch job that has ended, however it was started.
fn is_finished_run(job: &JobListStub) -> bool {
    let is_run = job.r#type == JobType::Batch && !job.periodic && !job.parameterized_job;
    job.ended_run().is_some() || (is_run && job.status == JobStatus::Dead)
}

fn has_failed(job: &JobListStub) -> bool {
    let condition = job.job_summary.as_ref().and_then(|summary| summary.condition.as_ref());
    condition.is_some_and(|condition| condition.status == ConditionStatus::Failed)
}

/// The conditions of the machines that are in maintenance, unless their absence has raised an alert.
fn planned_absences(conditions: &[Condition]) -> impl Iterator<Item = &Condition> {
    let outages = [ConditionKind::NodeDown, ConditionKind::ServerDown].map(ConditionKind::name);
    let is_missed = move |name: &str| conditions.iter().any(|row| row.name == name && !row.minor && outages.contains(&row.kind.as_str()));
    conditions.iter().filter(move |row| row.kind == ConditionKind::NodeMaintenance.name() && !is_missed(&row.name))
}

/// Reports failed servers, and a cluster of two servers, which tolerates no failure.
fn server_problems(ServerMembers { members, server_name, .. }: &ServerMembers, conditions: &[Condition], style: Style) -> String {
    let bad = |text: &str| style.paint(Paint::Bad, &printable(text));
    // A member's name ends with its region.
    let is_planned = |name: &str| name.rsplit_once('.').is_some_and(|(name, _)| planned_absences(conditions).any(|row| row.name == name));
    let failed_servers = members.iter().filter(|member| member.status == MemberStatus::Failed && !is_planned(&member.name));
    let failed_servers: Vec<String> = failed_servers.map(|member| bad(&member.describe_failure(server_name))).collect();
    if failed_servers.is_empty() && members.len() == 2 {
        let problem = bad("the cluster has only 2 servers and stops if one fails: start the missing one, or add another");
        return format!("{problem}\n  pannier token join create -role server");
    }
    failed_servers.join("\n")
}

/// The problem of the node whose agent serves the local view.
fn lost_link(node: &NodeListStub, style: Style) -> String {
    let why = if node.status_description.is_empty() { String::new() } else { format!(": {}", node.status_description) };
    let line = printable(&format!("node {} at {} is disconnected{why}; its agent runs, but reaches no server", node.name, node.address));
    format!("{}\n  pannier doctor", style.paint(Paint::Bad, &line))
}

/// Nodes that do not answer or report a problem.
fn node_problems(nodes: &[NodeListStub], conditions: &[Condition], style: Style) -> String {
    let is_unreachable = |node: &NodeListStub| node.suspect || matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected);
    let is_planned = |node: &NodeListStub| is_unreachable(node) && planned_absences(conditions).any(|row| row.node_id == node.id);
    // The condition of a filling disk repeats the node's own words.
    let has_own_problem = |node: &NodeListStub| {
        let is_repeated = |row: &Condition| row.node_id == node.id && !row.minor && row.cause.starts_with(&*node.status_description);
        !node.status_description.is_empty() && !conditions.iter().any(is_repeated)
    };
    let is_up = |node: &NodeListStub| !node.suspect && matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing);
    let troubled = nodes.iter().filter(|node| !is_up(node) || has_own_problem(node));
    let lines = troubled.filter(|node| !is_planned(node)).take(MAX_LISTED).map(|node| {
        let why = if node.status_description.is_empty() { String::new() } else { format!(": {}", node.status_description) };
        let status = if node.suspect { "suspect".to_owned() } else { node.status.to_string() };
        let is_successor = |other: &NodeListStub| other.name == node.name && other.create_index > node.create_index;
        let for_site = format!(". `pannier site status {}` shows whether its site needs another node", node.site);
        let (advice, commands): (_, &[_]) = if node.status_description == REVOKED && !node.site.is_empty() {
            (". Unless that is done, give its site another node with `pannier site replace SITE`", &["node status"])
        } else if node.status_description == REVOKED {
            (". Remove it; the machine can join again after `pannier node reset-identity`", &["node purge"])
        } else if node.awaited && !node.site.is_empty() {
            (for_site.as_str(), &["node status"])
        } else if node.awaited {
            (". If it is lost, fail over or restore its volumes and remove it", &["volume status -node", "node purge"])
        } else if node.status == NodeStatus::Down && nodes.iter().any(is_successor) {
            ("; a newer node has its name. If that replaces it, remove the old one", &["node purge"])
        } else if is_unreachable(node) {
            ("; start its agent, or check its connection to the servers", &["node status"])
        } else {
            ("", &["node status"])
        };
        let line = printable(&format!("node {} at {} is {status}{why}{advice}", node.name, node.address));
        let commands = commands.iter().map(|command| format!("  pannier {command} {}", short(&node.id)));
        std::iter::once(style.paint(Paint::Bad, &line)).chain(commands).collect::<Vec<_>>().join("\n")
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The conditions that the status of no job or node shows. They matter even while all instances run.
pub fn other_problems(conditions: &[Condition], style: Style) -> String {
    use ConditionKind::*;
    let kinds = [
        VolumeConflict,
        VolumeUnavailable,
        VolumeFailedOver,
        StandbyFailing,
        BackupFailed,
        RestoreFailed,
        MoveFailed,
        NodeCloned,
        DiskFilling,
        MemoryLow,
        ProcessKilled,
        DrainBlocked,
        LogDeliveryFailing,
        AddressFailing,
        SyncFailed,
        ApprovalNeeded,
        RestartHalted,
        NodeReverted,
        WindowsMissed,
        PortBlocked,
        OpenToLocalUsers,
        StartsFailing,
        SiteWaiting,
        NodeOutdated,
        DeploymentFailed,
        RolledBack,
    ]
    .map(ConditionKind::name);
    let even_if_minor = [RouteFailing, NodeMaintenance, HostMaintenance, DataUnprotected].map(ConditionKind::name);
    let mut found = conditions.iter().filter(|condition| {
        let is_failed_upgrade = condition.kind == DeploymentFailed.name() && condition.job_id.is_empty();
        is_failed_upgrade
            || condition.stands_for_runs()
            || even_if_minor.contains(&condition.kind.as_str())
            || (kinds.contains(&condition.kind.as_str()) && !condition.minor)
    });
    let mut lines = Vec::new();
    for condition in found.by_ref().take(MAX_LISTED) {
        lines.push(style.paint(Paint::Bad, &printable(&condition.title)));
        // The section `Backups` has the cause of a failed backup.
        let cause = (condition.kind != BackupFailed.name()).then_some(&condition.cause);
        lines.extend(cause.into_iter().chain(&condition.commands).map(|line| format!("  {}", printable(line))));
    }
    lines.extend(found.next().map(|_| "`pannier alert list` shows more of these".to_owned()));
    lines.join("\n")
}

/// The jobs whose problems still matter. Of the runs that have ended, those are the newest ones of each job that is not stopped.
/// [`other_problems`] shows a condition in place of the ended runs of batches and of images.
fn current(jobs: &[JobListStub]) -> Vec<&JobListStub> {
    let parents = jobs.iter().filter(|job| !job.stop && (job.periodic || job.parameterized_job));
    let parents: BTreeSet<_> = parents.map(|job| (&job.namespace, &job.id)).collect();
    let runs = jobs.iter().filter(|job| !job.stop && parents.contains(&(&job.namespace, &job.parent_id)));
    let newest = NewestRuns::among(runs.filter_map(JobListStub::ended_run));
    jobs.iter().filter(|job| job.ended_run().is_none_or(|run| run.batch_index.is_none() && newest.contains(&run))).collect()
}

/// The problems of all these jobs, in the order of their conditions: causes come first.
async fn problems_of(session: &Session, jobs: &[JobListStub], conditions: &[Condition]) -> String {
    let mut texts = Vec::new();
    let places: BTreeMap<_, _> = conditions.iter().enumerate().rev().map(|(place, row)| ((&row.namespace, &row.job_id), place)).collect();
    let mut jobs = current(jobs);
    jobs.sort_by_cached_key(|job| places.get(&(&job.namespace, &job.id)).copied().unwrap_or(usize::MAX));
    let mut shown_batches = BTreeSet::new();
    for job in jobs {
        let condition = job.job_summary.as_ref().and_then(|summary| summary.condition.as_ref());
        let is_new = Timestamp::now().seconds() - Timestamp(job.submit_time).seconds() < USUAL_START;
        let is_usual = |status: &ConditionStatus| *status == ConditionStatus::Waiting || (*status == ConditionStatus::Starting && is_new);
        let Some(condition) = condition.filter(|condition| !condition.problems.is_empty() && !is_usual(&condition.status)) else {
            continue;
        };
        // It is normal that runs of a batch wait for room. For other problems, one run stands for its batch.
        if job.batch_index.is_some_and(|batch| condition.status == ConditionStatus::Unplaced || !shown_batches.insert(batch)) {
            continue;
        }
        if texts.len() == MAX_LISTED {
            texts.push("More jobs have problems: `pannier job status JOB` shows those of one".to_owned());
            break;
        }
        texts.push(Problems::of(&session.client, condition).await.render(Some(&job.id), session.style));
    }
    texts.join("\n")
}

pub fn job_table(jobs: &[JobListStub], with_namespace: bool) -> Table {
    if with_namespace {
        let mut table = Table::new(["ID", "Namespace", "Type", "Priority", "Status", "Submit Date"]);
        for job in jobs {
            let submitted = time::at(job.submit_time);
            table.row([(&job.id).into(), (&job.namespace).into(), kind(job).into(), job.priority.into(), status(job), submitted.into()]);
        }
        return table;
    }
    let mut table = Table::new(["ID", "Type", "Priority", "Status", "Submit Date"]);
    for job in jobs {
        table.row([(&job.id).into(), kind(job).into(), job.priority.into(), status(job), time::at(job.submit_time).into()]);
    }
    table
}

fn kind(job: &JobListStub) -> String {
    let mut kind = job.r#type.to_string();
    if job.periodic {
        kind.push_str("/periodic");
    }
    if job.parameterized_job {
        kind.push_str("/parameterized");
    }
    kind
}

fn status(job: &JobListStub) -> Cell {
    let condition = job.job_summary.as_ref().and_then(|summary| summary.condition.as_ref());
    match condition {
        _ if job.stop => format!("{} (stopped)", job.status).into(),
        Some(condition) if condition.status != ConditionStatus::Template && !nomad::is_active() => {
            Cell::status(&condition.status).with_text(&condition::brief(condition))
        }
        _ => Cell::status(&job.status),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::style::Style;

    #[test]
    fn of_the_runs_that_have_ended_only_the_newest_can_be_a_problem() {
        let jobs: Vec<JobListStub> = serde_json::from_value(json!([
            {"ID": "a", "Periodic": true, "Status": "running"},
            {"ID": "a/1", "ParentID": "a", "Status": "running", "CreateIndex": 1},
            {"ID": "a/2", "ParentID": "a", "Status": "dead", "CreateIndex": 2},
            {"ID": "a/3", "ParentID": "a", "Status": "dead", "CreateIndex": 3},
            {"ID": "b", "Periodic": true, "Status": "dead", "Stop": true},
            {"ID": "b/1", "ParentID": "b", "Status": "dead", "CreateIndex": 4},
        ]))
        .unwrap();
        assert_eq!(current(&jobs).iter().map(|job| &job.id).collect::<Vec<_>>(), ["a", "a/1", "a/3", "b"]);
    }

    #[test]
    fn a_condition_takes_the_place_of_the_ended_runs_of_batches_and_images() {
        let jobs: Vec<JobListStub> = serde_json::from_value(json!([
            {"ID": "a", "ParameterizedJob": true, "Status": "running"},
            {"ID": "a/1", "ParentID": "a", "Status": "dead", "BatchIndex": 1},
            {"ID": "a/unplaced", "ParentID": "a", "Status": "pending", "BatchIndex": 1},
            {"ID": "in-batch", "ImageRun": true, "Status": "dead", "BatchIndex": 2},
            {"ID": "single", "ImageRun": true, "Status": "dead"},
            {"ID": "unplaced", "ImageRun": true, "Status": "pending"},
            {"ID": "from-file", "Type": "batch", "Status": "dead"},
        ]))
        .unwrap();
        assert_eq!(current(&jobs).iter().map(|job| &job.id).collect::<Vec<_>>(), ["a", "a/unplaced", "unplaced", "from-file"]);
        let is_shown = |parent: &str, allocation: &str| {
            let condition =
                Condition { kind: "run-failed".into(), job_id: parent.into(), alloc_id: allocation.into(), ..Default::default() };
            !other_problems(&[condition], Style::PLAIN).is_empty()
        };
        assert!(is_shown("a", ""));
        assert!(is_shown(pannier_model::run::IMAGE_RUNS, "0a1b"));
        assert!(!is_shown("a", "0a1b"), "a single dispatch is listed as a job");
    }

    #[test]
    fn a_rollback_is_a_problem_although_its_job_runs() {
        let title = "Project shop was rolled back".to_owned();
        let cause = "release 8 failed".to_owned();
        let condition = Condition { kind: "rolled-back".into(), job_id: "shop".into(), title, cause, ..Default::default() };
        assert_eq!(other_problems(&[condition], Style::PLAIN), "Project shop was rolled back\n  release 8 failed");
    }

    #[test]
    fn finished_batch_jobs_are_counted_with_their_failures() {
        let jobs: Vec<JobListStub> = serde_json::from_value(json!([
            {"ID": "good", "Namespace": "ops", "Type": "batch", "Status": "dead"},
            {"ID": "bad", "Namespace": "ops", "Type": "batch", "Status": "dead", "JobSummary": {"Condition": {"Status": "failed"}}},
        ]))
        .unwrap();
        let text = render_overview(&jobs, &[], None, Style::PLAIN);
        let failures = "1 of them failed: see `pannier job runs -namespace ops -status failed`.";
        assert_eq!(text.lines().collect::<Vec<_>>(), ["No running jobs", "`pannier job status` also lists 2 finished runs.", failures]);
    }

    #[test]
    fn finished_runs_are_counted_and_all_other_jobs_are_listed() {
        let jobs: Vec<JobListStub> = serde_json::from_value(json!([
            {"ID": "a", "Periodic": true, "Status": "running"},
            {"ID": "a/1", "ParentID": "a", "Status": "dead"},
            {"ID": "a/2", "ParentID": "a", "Status": "running"},
            {"ID": "image-run", "ImageRun": true, "Status": "dead"},
            {"ID": "stopped", "Status": "dead", "Stop": true},
        ]))
        .unwrap();
        let text = render_overview(&jobs, &[], Some("*"), Style::PLAIN);
        let (table, last_line) = text.rsplit_once('\n').unwrap();
        let ids: Vec<&str> = table.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(ids, ["a", "a/2", "stopped"]);
        assert_eq!(last_line, "`pannier job status -namespace '*'` also lists 2 finished runs.");
        assert_eq!(render_overview(&[], &[], None, Style::PLAIN), "No running jobs");
    }

    #[test]
    fn a_replaced_node_is_to_be_purged_and_one_in_maintenance_may_be_off() {
        let nodes: Vec<NodeListStub> = serde_json::from_value(json!([
            {"ID": "old", "Name": "a", "Status": "down", "CreateIndex": 1},
            {"ID": "new", "Name": "a", "Status": "ready", "CreateIndex": 2},
            {"ID": "off", "Name": "b", "Status": "down", "CreateIndex": 3},
        ]))
        .unwrap();
        assert!(node_problems(&nodes, &[], Style::PLAIN).contains("start its agent"));
        let conditions = [Condition { kind: "node-maintenance".into(), node_id: "off".into(), minor: true, ..Default::default() }];
        let text = node_problems(&nodes, &conditions, Style::PLAIN);
        assert!(text.ends_with("pannier node purge old") && !text.contains("start its agent"), "{text}");
        assert!(!other_problems(&conditions, Style::PLAIN).is_empty());
    }

    #[test]
    fn the_list_shows_job_kinds_and_stopped_jobs() {
        let jobs: Vec<JobListStub> = serde_json::from_value(json!([
            {"ID": "cron", "Type": "batch", "Periodic": true, "Priority": 50, "Status": "dead", "Stop": true, "Namespace": "ops"},
        ]))
        .unwrap();
        let text = job_table(&jobs, true).render(Style::PLAIN);
        assert_eq!(text.lines().nth(1).unwrap(), "cron  ops        batch/periodic  50        dead (stopped)  N/A");
    }
}

//! The main numbers of the overview, and its lists of recent deployments and backups.

use std::collections::BTreeSet;
use std::ops::Bound::Unbounded;

use maud::{Html, html};

use super::{nodes, volumes};
use crate::charts::current;
use crate::charts::usage::{self, Usage};
use crate::components::{self, Severity, figure};
use crate::failing_jobs::{counted_as, fails_requests, is_failing, with_failed_runs, without_earlier_runs};
use crate::page_context::PageContext;
use pannier_api::VisibleState;
use pannier_auth::{Capability, Resource};
use pannier_model::project_release::ReleasePhase;
use pannier_model::{Deployment, DeploymentStatus, NodeStatus};
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_wire::types::alert::Condition;
use pannier_wire::types::backup::BackupStatus;
use pannier_wire::types::history::Metric;
use pannier_wire::types::status::ConditionStatus;

/// Rows in each list.
const MAX_RECENT: usize = 4;

/// Features that the cluster does not use have no figure.
pub fn figures(context: &PageContext, conditions: &[Condition], usage: &Usage) -> Html {
    let state = &context.state;
    // Without a leader, nobody notices that a node or an instance has failed.
    let is_current = context.lost_contact.is_none();
    let figures = html! {
        @if is_current && state.allows(Capability::NodeRead, Resource::Any) { (of_nodes(state)) }
        @if is_current && state.allows(Capability::ReadJob, Resource::Any) { (of_jobs(state, conditions)) }
        (of_requests(usage))
        (of_backups(state))
        (of_certificates(state))
    };
    html! { @if !components::is_empty(&figures) { section { dl class="card cells figures" { (figures) } } } }
}

fn of_nodes(state: &VisibleState) -> Html {
    let ready = state.nodes().filter(|node| node.status == NodeStatus::Ready && !node.is_suspect).count();
    let silent: Vec<_> = state.nodes().filter(|node| nodes::is_silent(node)).collect();
    let note = match silent[..] {
        [] => html! { (state.nodes().filter(|node| node.is_placeable()).count()) " open for new work" },
        [node] if node.is_suspect => Severity::Attention.label(&format!("{} suspect", node.name)),
        [node] => Severity::Bad.label(&format!("{} {}", node.name, node.status.name())),
        _ => Severity::Bad.label(&format!("{} do not answer", silent.len())),
    };
    figure("Nodes", &ready, &format!("of {} ready", state.nodes().count()), &note)
}

fn of_jobs(state: &VisibleState, conditions: &[Condition]) -> Html {
    let mut failing_jobs = with_failed_runs(conditions);
    let mut active_jobs = failing_jobs.clone();
    let mut all_jobs = failing_jobs.clone();
    let [mut running, mut wanted, mut canaries, mut unknown] = [0_u64; 4];
    for job in without_earlier_runs(state) {
        let condition = state.job_condition(job);
        let fails = is_failing(&condition.status) || fails_requests(conditions, job);
        let is_active = fails || matches!(condition.status, ConditionStatus::Running | ConditionStatus::Starting);
        all_jobs.insert(counted_as(job));
        if !is_active {
            continue;
        }
        active_jobs.insert(counted_as(job));
        if fails {
            failing_jobs.insert(counted_as(job));
        }
        running += u64::from(condition.running_without_canaries());
        wanted += u64::from(condition.wanted.saturating_sub(condition.complete));
        canaries += u64::from(condition.canaries);
        unknown += u64::from(state.unknown_instances(job));
    }
    let jobs = active_jobs.len();
    let failing = failing_jobs.len();
    let idle = all_jobs.len() - jobs;
    let of_jobs = if failing > 0 {
        Severity::Bad.label(&format!("{failing} failing"))
    } else {
        html! { (idle) " idle or ended" }
    };
    let of_instances = html! {
        @if running < wanted { (wanted - running) " failing or starting" @if unknown > 0 { ", " (unknown) " unknown" } }
        @else if unknown > 0 { (unknown) " unknown" }
        @else if canaries > 0 { "and " (canaries) " as canary" }
        @else { "none is missing" }
    };
    html! {
        (figure("Jobs", &(jobs - failing), &format!("of {jobs} healthy"), &of_jobs))
        (figure("Instances", &running, &format!("of {} healthy", wanted + unknown), &of_instances))
    }
}

fn of_requests(usage: &Usage) -> Html {
    let now = |metric| current(&usage::values(usage.history.series.first(), metric));
    let Some(requests) = now(Metric::Requests).filter(|requests| *requests > 0.0) else { return html! {} };
    let share = now(Metric::Errors).unwrap_or(0.0) * 100.0 / requests;
    let note = if share >= 1.0 {
        Severity::Attention.label("answered with 5xx")
    } else {
        html! { "answered with 5xx" }
    };
    figure("Failed requests", &format!("{share:.1}"), "%", &note)
}

fn newest_backup(status: &BackupStatus) -> i64 {
    status.backups.last().map_or(0, |backup| backup.time)
}

/// The total has every volume, and the cluster's state if that has a schedule.
fn of_backups(state: &VisibleState) -> Html {
    let all = state.backups();
    let Some(newest) = all.iter().map(newest_backup).max() else { return html! {} };
    let listed: BTreeSet<&str> = all.iter().map(|status| status.volume_id.as_str()).collect();
    let unlisted = state.volumes().filter(|volume| !volume.is_deleted() && !listed.contains(volume.id.to_string().as_str())).count();
    let failing = all.iter().filter(|status| status.problem().is_some()).count();
    let saved = all.iter().filter(|status| status.problem().is_none() && !status.backups.is_empty()).count();
    let note = html! {
        @if failing > 0 { (Severity::Bad.label(&format!("{failing} failing"))) }
        @else if unlisted > 0 { (Severity::Attention.label(&format!("{} without a backup", components::count(unlisted, "volume")))) }
        @else if newest > 0 { "newest " (components::time(Timestamp(newest))) }
        @else { "none is due yet" }
    };
    figure("Backups", &saved, &format!("of {} saved", all.len() + unlisted), &note)
}

fn of_certificates(state: &VisibleState) -> Html {
    let mut routes = state.ingress_routes(&|_| true);
    routes.retain(|route| route.certificate.is_some());
    routes.dedup_by(|one, other| one.host == other.host);
    let valid = || routes.iter().filter_map(|route| route.certificate.as_ref()).filter(|certificate| certificate.status == "valid");
    let first_end = valid().filter_map(|certificate| Timestamp::from_rfc3339(certificate.expires_at.as_ref()?)).min();
    let note = html! { @if let Some(end) = first_end { "first expiry " (components::future_time(end)) } };
    html! { @if !routes.is_empty() { (figure("Certificates", &valid().count(), &format!("of {} valid", routes.len()), &note)) } }
}

/// Whether the deployment belongs to a release that has failed. Its own status does not tell: the rollback cancels it, or it has
/// succeeded before the failure.
fn is_of_failed_release(context: &PageContext, deployment: &Deployment) -> bool {
    let key = &deployment.job.key;
    let Some(number) = context.state.version_name(key, deployment.job.version).release() else { return false };
    let whole = context.site.store.load();
    let Some(project) = whole.job(key).and_then(|job| job.project_key()) else { return false };
    let phase = whole.releases_of_project(&project).find(|release| release.number == number).map(|release| release.phase);
    matches!(phase, Some(ReleasePhase::GoingBack | ReleasePhase::RolledBack | ReleasePhase::Failed))
}

pub fn recent_deployments(context: &PageContext) -> Html {
    let state = &context.state;
    let rows = html! {
        @for row in state.deployments_by_creation((Unbounded, Unbounded)).rev().take(MAX_RECENT) {
            @let (healthy, total) = row.groups.values().fold((0, 0), |sum, group| (sum.0 + group.healthy, sum.1 + group.desired_total));
            tr {
                td { (components::job_name(&row.job.key)) span class="quiet" { " " (state.version_name(&row.job.key, row.job.version).short()) } }
                td {
                    @if is_of_failed_release(context, row) { (components::state("failed")) }
                    @else if row.status == DeploymentStatus::Running { (Severity::Busy.label(&format!("{healthy} of {total} updated"))) }
                    @else { (components::state(row.status.name())) }
                }
                td class="number" { (components::time(row.modify_time)) }
            }
        }
    };
    let headings = html! { th { "Job" } th { "Outcome" } th class="number" { "When" } };
    list("Recent deployments", &html! { a href="/ui/events?kind=deployments" { "All deployments" } }, &headings, &rows)
}

pub fn recent_backups(state: &VisibleState) -> Html {
    let all = state.backups();
    let mut newest = std::collections::BTreeMap::new();
    newest.extend(all.iter().enumerate().map(|(at, status)| ((newest_backup(status), at), status)));
    let rows = html! {
        @for status in newest.values().rev().take(MAX_RECENT) {
            @let last = status.backups.last();
            tr {
                td {
                    @if status.volume_id.is_empty() { b { "Cluster state" } }
                    @else { a class="name" href={ (volumes::ADDRESS) "/" (status.volume_id) } { (status.title()) } }
                }
                td { (components::state(if status.problem().is_some() { "failed" } else if last.is_some() { "saved" } else { "scheduled" })) }
                td class="number wide" { @if let Some(last) = last { (human_size(last.bytes)) } }
                td class="number" { @if let Some(last) = last { (components::time(Timestamp(last.time))) } }
            }
        }
    };
    let headings = html! { th { "Data" } th { "Outcome" } th class="number wide" { "Size" } th class="number" { "When" } };
    let link = html! { @if state.allows(Capability::HostVolumeRead, Resource::Any) { a href=(volumes::ADDRESS) { "All volumes" } } };
    list("Recent backups", &link, &headings, &rows)
}

/// Empty without rows.
fn list(heading: &str, link: &Html, headings: &Html, rows: &Html) -> Html {
    html! { @if !components::is_empty(rows) { (components::section(heading, "", link, &components::table(headings, rows))) } }
}

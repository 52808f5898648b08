//! What became of the versions of a job: which failed, which was a rollback, what each changed, and who submitted it.
//!
//! The page offers no rollback to a version that failed or was not healthy; `pannier job revert` can do that.

use std::sync::Arc;

use maud::{Html, html};

use crate::charts::Marker;
use crate::components::{self, Severity};
use pannier_api::VisibleState;
use pannier_model::actor::ActorKind;
use pannier_model::{DeploymentStatus, Job, JobKey, Text};
use pannier_state::jobs::projects::VersionName;

/// Number of versions on the job's page.
const MAX_SHOWN: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Deploying,
    Stable,
    Failed,
    /// It failed, and an earlier version was restored.
    RolledBack,
    /// Its deployment was cancelled before an instance was healthy, or with unhealthy ones.
    NotHealthy,
    Stopped,
    /// The newest version, without a verdict.
    Current,
    Replaced,
}

pub struct Version {
    pub job: Arc<Job>,
    pub name: VersionName,
    pub outcome: Outcome,
    /// Why it failed. May be empty.
    pub cause: Text,
    /// The earlier version that this one has restored.
    pub restores: Option<u64>,
    /// The main difference to the version before it, in a few words.
    pub change: String,
}

impl Version {
    pub fn is_broken(&self) -> bool {
        matches!(self.outcome, Outcome::Failed | Outcome::RolledBack | Outcome::NotHealthy)
    }

    pub fn state(&self) -> Html {
        let (severity, word) = match self.outcome {
            Outcome::Deploying => (Severity::Busy, "deploying"),
            Outcome::Stable => (Severity::Good, "stable"),
            Outcome::Failed => (Severity::Bad, "failed"),
            Outcome::RolledBack => (Severity::Bad, "failed, rolled back"),
            Outcome::NotHealthy => (Severity::Attention, "not healthy"),
            Outcome::Stopped => (Severity::Over, "stopped"),
            Outcome::Current => (Severity::Good, "current"),
            Outcome::Replaced => (Severity::Over, "replaced"),
        };
        severity.label(word)
    }

    /// Names are quoted, so that a token cannot imitate another kind of caller.
    pub fn submitter(&self) -> String {
        let Some(actor) = &self.job.submitter else { return "not recorded".to_owned() };
        match actor.kind {
            ActorKind::AutoRevert => "automatic".to_owned(),
            ActorKind::Local => "local user".to_owned(),
            ActorKind::Source if actor.has_parked_routes() => format!("source {:?}, before a handover of routes", &*actor.name),
            ActorKind::Source => format!("source {:?}, commit {:.8}", &*actor.name, actor.commit.as_deref().unwrap_or_default()),
            kind if actor.name.is_empty() => kind.name().replace('-', " "),
            kind => format!("{} {:?}", kind.name(), &*actor.name),
        }
    }
}

/// The stored versions, newest first.
pub fn of(state: &VisibleState, key: &JobKey) -> Vec<Version> {
    let jobs = state.job_versions(key);
    let mut versions: Vec<Version> = Vec::new();
    for (position, job) in jobs.iter().enumerate() {
        let older = &jobs[position + 1..];
        let (mut outcome, cause) = outcome(state, job, position == 0);
        if outcome == Outcome::Failed && versions.last().is_some_and(|next| next.restores.is_some() || is_automatic(&next.job)) {
            outcome = Outcome::RolledBack;
        }
        let restores = job.revert().map(|revert| revert.target).or_else(|| restored(job, older));
        let change = match (restores, older.first()) {
            (Some(number), _) => format!("rollback to {}", state.version_name(key, number).short()),
            _ if is_automatic(job) => "rollback".to_owned(),
            (None, Some(before)) if before.version + 1 == job.version => change(before, job),
            _ => if job.version == 0 { "first version" } else { "" }.to_owned(),
        };
        let name = state.version_name(key, job.version);
        versions.push(Version { job: Arc::clone(job), name, outcome, cause, restores, change });
    }
    versions
}

fn is_automatic(job: &Job) -> bool {
    job.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::AutoRevert)
}

fn outcome(state: &VisibleState, job: &Job, is_newest: bool) -> (Outcome, Text) {
    let own = state.deployments_of_job(&job.key).filter(|row| row.job.modify_index == job.job_modify_index);
    let deployment = own.max_by_key(|row| row.create_index);
    let outcome = match deployment.map(|row| (row.status, &row.groups)) {
        _ if job.stop => Outcome::Stopped,
        Some((status, _)) if status.is_active() => Outcome::Deploying,
        _ if job.stable => Outcome::Stable,
        Some((DeploymentStatus::Failed, _)) => Outcome::Failed,
        Some((DeploymentStatus::Cancelled, groups))
            if groups.values().any(|group| group.unhealthy > 0 || group.placed > 0 && group.healthy == 0) =>
        {
            Outcome::NotHealthy
        }
        None if has_only_failed(state, job) => Outcome::Failed,
        _ if is_newest => Outcome::Current,
        _ => Outcome::Replaced,
    };
    (outcome, deployment.filter(|_| outcome == Outcome::Failed).map(|row| row.status_description.clone()).unwrap_or_default())
}

/// For jobs without deployments, such as batch jobs.
fn has_only_failed(state: &VisibleState, job: &Job) -> bool {
    let mut own = state.allocations_of_job(&job.key).filter(|row| row.job.modify_index == job.job_modify_index).peekable();
    own.peek().is_some() && own.all(|row| row.has_failed())
}

/// A start after a stop, and a count that returns to an earlier value, are no rollbacks.
fn restored(job: &Job, older: &[Arc<Job>]) -> Option<u64> {
    let (before, earlier) = older.split_first()?;
    let mut rescaled = Job::clone(before);
    for group in rescaled.groups.iter_mut() {
        group.count = job.group(&group.name).map_or(group.count, |now| now.count);
    }
    let is_change = is_automatic(job) || !(job.stop || before.stop || rescaled.same_specification(job));
    earlier.iter().find(|other| is_change && other.same_specification(job)).map(|other| other.version)
}

/// It names no values but images and counts, because others may be secret.
fn change(before: &Job, job: &Job) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut add = |is_changed: bool, text: &str| {
        if is_changed && !parts.iter().any(|part| part == text) {
            parts.push(text.to_owned());
        }
    };
    add(job.stop != before.stop, if job.stop { "stopped" } else { "started" });
    add(job.periodic != before.periodic, "schedule");
    for group in job.groups.iter() {
        let Some(old) = before.group(&group.name) else {
            add(true, &format!("new group {}", group.name));
            continue;
        };
        for (task, old) in group.tasks.iter().filter_map(|task| Some((task, old.task(&task.name)?))) {
            let image = task.config.text("image");
            add(image != old.config.text("image"), &format!("image {}", crate::pages::jobs::facts::split_image(image).1));
            add(image == old.config.text("image") && task.config != old.config, "config");
            add(task.resources != old.resources, "resources");
            add(task.env != old.env, "environment");
            add(task.templates != old.templates, "templates");
        }
        add(group.variable_mark() != old.variable_mark(), "variables");
        add(group.count != old.count, &format!("{} {} → {}", group.name, old.count, group.count));
    }
    match parts.len() {
        0 if job.same_specification(before) => "deployed again".to_owned(),
        0 => "settings".to_owned(),
        1 | 2 => parts.join(", "),
        _ => format!("{}, and more", parts[..2].join(", ")),
    }
}

pub fn markers(versions: &[Version]) -> Vec<Marker> {
    let marker = |version: &Version| Marker { at: version.job.submit_time, label: version.name.short(), is_failure: version.is_broken() };
    versions.iter().map(marker).collect()
}

/// The table on the job's page.
pub fn section(job: &Job, versions: &[Version]) -> Html {
    let address = format!("{}/versions", components::job_address(&job.key));
    let headings =
        html! { th { "Version" } th { "Outcome" } th class="text" { "Change" } th class="wide" { "By" } th class="number" { "When" } };
    let rows = html! {
        @for version in versions.iter().take(MAX_SHOWN) {
            tr {
                td { a class="name" href={ (address) "#v" (version.job.version) } { (version.name.short()) } }
                td { (version.state()) }
                td class="text" { (version.change) }
                td class="wide wraps" { (version.submitter()) }
                td class="number quiet" { (components::time(version.job.submit_time)) }
            }
        }
    };
    components::section(
        "Versions",
        "",
        &html! { @if versions.len() > 1 { a href=(address) { "Compare" } } },
        &components::table(&headings, &rows),
    )
}

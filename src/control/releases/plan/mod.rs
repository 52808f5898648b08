//! Plans a release in two parts. [`draft`] makes the jobs that should run. The caller checks and completes them as it does for any
//! registration. [`Draft::finish`] then compares them with those that run.
//!
//! A dry run fails for all that a release would refuse, and if a changed service would find no node, capacity, port or volume. While a node
//! is away, the latter is only a warning. A token that may plan but not deploy gets warnings about its permissions.

mod commands;
mod comparison;
pub(crate) mod ended;
mod files;
mod guards;
mod live_copies;
mod messages;
mod networks;
mod orphans;
mod record;
mod rollback;
mod steps;
mod values;

use std::collections::{BTreeMap, BTreeSet};

pub use self::guards::PortMove;
pub use self::live_copies::{Neighbour, writable_binds};
pub use self::messages::{Note, Refusal};
pub(crate) use self::orphans::excludes;
pub use self::rollback::rollback_refusal;
pub use self::values::{has_copy_of_value, item_with_value};
use crate::{Change, Deployed, Submission, SubmittedJob, VariableWrite, Writes, edit};
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ReleasePhase, ServiceChange};
use pannier_model::variable::Items;
use pannier_model::{Job, Text};
use pannier_util::clock::Timestamp;

pub struct Draft<'a> {
    deployed: &'a Deployed,
    submission: &'a Submission,
    now: Timestamp,
    cause: ReleaseCause,
    /// All jobs that run afterwards.
    jobs: Vec<SubmittedJob>,
    variables: Vec<VariableWrite>,
    /// The services whose stopped containers start.
    started: BTreeSet<Text>,
    /// The services that try again if they have failed.
    retried: BTreeSet<Text>,
    neighbours: Vec<Neighbour<'a>>,
    notes: Vec<Note>,
}

pub struct Plan {
    pub changes: BTreeMap<Text, ServiceChange>,
    /// All jobs that run afterwards.
    pub jobs: Vec<Job>,
    pub notes: Vec<Note>,
    /// If there is any, `writes` is empty.
    pub refusals: Vec<Refusal>,
    pub writes: Writes,
}

/// # Errors
/// When the submission makes no sense for this project. Other refusals are a part of the [`Plan`].
pub fn draft<'a>(deployed: &'a Deployed, submission: &'a Submission, now: Timestamp) -> Result<Draft<'a>, Refusal> {
    let mut draft = Draft {
        deployed,
        submission,
        now,
        cause: ReleaseCause::Start,
        jobs: deployed.running().map(|running| SubmittedJob { job: Job::clone(&running.job), source: None }).collect(),
        variables: Vec::new(),
        started: BTreeSet::new(),
        retried: BTreeSet::new(),
        neighbours: Vec::new(),
        notes: Vec::new(),
    };
    if let Some(open) = deployed.latest().filter(|latest| latest.phase == ReleasePhase::RollingOut && deployed.is_released()) {
        // That release has removed the others, which only wait for their stop.
        draft.jobs.retain(|submitted| open.jobs.contains_key(&submitted.job.key.id));
    }
    if let Some(values) = submission.values() {
        draft.store_values(values);
    }
    draft.cause = match &submission.change {
        Change::Files(files) => draft.apply_files(files)?,
        Change::Values(values) => draft.set_values(values),
        Change::Scale(counts) => draft.scale(counts)?,
        Change::Start(services) => draft.start(services)?,
        Change::Remove(services) => draft.remove(services)?,
        Change::Rollback { target, .. } => draft.restore(*target)?,
        Change::Image(job) => draft.replace_job(job)?,
    };
    let undone_values = draft.undone_values();
    draft.notes.extend(undone_values.map(Note::ValuesGoBack));
    draft.jobs.retain(|submitted| !submitted.job.groups.is_empty());
    Ok(draft)
}

impl Draft<'_> {
    /// All jobs that run afterwards, for the caller to check and complete. The main job comes last, because it may depend on others.
    pub fn jobs_mut(&mut self) -> impl Iterator<Item = &mut Job> {
        self.jobs.sort_by_key(|submitted| submitted.job.key == self.deployed.key);
        self.jobs.iter_mut().map(|submitted| &mut submitted.job)
    }

    pub fn finish(mut self) -> Plan {
        self.keep_ports_without_range();
        self.stop_first_without_spare_port();
        self.adjust_to_running();
        self.replace_followers_at_sites();
        let comparison = self.compare();
        let restarts = self.network_restarts(&comparison);
        self.notes.extend(restarts);
        let mut refusals = self.refusals();
        refusals.extend(self.short_ranges());
        refusals.extend(self.ended_dependencies(&comparison));
        refusals.extend(self.orphans_in_the_way());
        self.note_finished_steps(&comparison.changes);
        if comparison.retries {
            self.notes.push(Note::Retry);
        }
        let changes = comparison.changes.clone();
        let writes = if refusals.is_empty() { self.record(comparison) } else { Writes::default() };
        if writes.need_turn(self.deployed) {
            self.notes.extend(self.deployed.running_step().map(Note::Waits));
        }
        Plan { changes, jobs: self.jobs.into_iter().map(|submitted| submitted.job).collect(), notes: self.notes, refusals, writes }
    }

    /// Writes a variable if it differs, and marks its service.
    fn set_variable(&mut self, path: &Text, items: &Items) {
        let stored = self.deployed.variables.get(path);
        let mut mark = stored.map_or(0, |stored| stored.modify_index);
        // The variables of a project without jobs may be deleted at any moment, and the write notices that.
        if (self.deployed.jobs.is_empty() && !self.deployed.releases.is_empty()) || stored.is_none_or(|stored| stored.items != *items) {
            self.variables.push(VariableWrite { path: path.clone(), items: items.clone(), check_index: mark });
            mark = 0;
        }
        for SubmittedJob { job, .. } in &mut self.jobs {
            let Some(service) = path.strip_prefix(&job.variable_path("")) else { continue };
            if let Some(group) = job.groups.iter_mut().find(|group| *group.name == *service) {
                edit::mark_variable(group, mark);
            }
        }
    }
}

impl Plan {
    /// The release that it adds.
    pub fn release(&self) -> Option<&ProjectRelease> {
        self.writes.releases.last()
    }
}

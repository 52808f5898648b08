//! Decides what a sync writes and prunes, and what the status of the source is.
//!
//! A source is `drifted` while anything differs from its files, and `unplaced` if all jobs are synced but one cannot be placed. It is
//! `failed` after a release has failed without a rollback, until one succeeds; `source sync` then waits up to 30 seconds for the next
//! release. A batch job that has ended and was removed is no drift.
//!
//! A scheduled or global service that leaves its Compose file is stopped also without `-prune`. A sync fails, and prunes nothing, if a
//! job's file is skipped, or if the branch or tag was deleted. A renamed job waits for its volume until the old job is stopped or pruned.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::{Failure, handover, shortened};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_gitops::directory::Skipped;
use pannier_gitops::plan::{Action, Kind, Step};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::job_report::{JobHealth, ProblemKind};
use pannier_model::security::Digest;
use pannier_model::source::{PendingInput, Source, SourceJob, SourceJobState, SourceStatus, SyncFailure, SyncOptions, SyncStage};
use pannier_model::{Job, JobKey, Text};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Bytes of the diff of one job, and of all diffs of a source. Larger ones are not stored.
const MAX_DIFF: usize = 16 << 10;
const MAX_DIFFS: usize = 256 << 10;

/// The step of a plan, with the digest of its object's input.
pub(super) type Planned<'a> = (&'a Step, Digest);

pub(super) struct Facts<'a> {
    /// At least as new as the plan, so that it has every revert that the plan has seen.
    pub state: &'a State,
    pub source: &'a Source,
    pub principal: &'a Principal,
    pub commit: &'a Text,
    pub skipped: &'a [Skipped],
    pub options: SyncOptions,
}

pub(super) struct Decision<'a> {
    /// The status before the writes: their jobs are `Pending`.
    pub status: SourceStatus,
    /// Of a Compose project, it has all steps or none.
    pub writes: Vec<Planned<'a>>,
    /// The ids of the jobs to stop.
    pub prunes: Vec<Text>,
    /// Why each reverted project has gone back.
    pub rollbacks: Vec<String>,
}

impl Facts<'_> {
    /// # Errors
    /// Nothing may be written.
    pub(super) fn decide<'a>(&self, steps: &[Planned<'a>]) -> Result<Decision<'a>, Failure> {
        let before = &self.source.status;
        let (applied, failure, notes) = (before.applied.clone(), before.failure.clone(), before.notes.clone());
        let status = SourceStatus { applied, failure, notes, ..SourceStatus::default() };
        let mut decision = Decision { status, writes: Vec::new(), prunes: Vec::new(), rollbacks: Vec::new() };
        let mut errors: Vec<String> = steps.iter().filter_map(|(step, _)| self.refusal(step)).collect();
        let mut room = MAX_DIFFS;
        for unit in steps.chunk_by(|(one, _), (other, _)| one.is_written_with(other)) {
            let (first, _) = unit[0];
            let is_written = match (&first.project, first.kind) {
                (Some(project), _) => self.add_project(&mut decision, project, unit, &mut room),
                (None, Kind::Job) => self.add_job(&mut decision.status.jobs, unit[0], &mut room),
                (None, _) => self.add_object(&mut decision.status, unit[0]),
            };
            if is_written {
                decision.writes.extend_from_slice(unit);
            }
        }
        self.add_orphans(&mut decision, &mut errors);
        errors.extend(self.empty_volumes(&decision));
        errors.extend(self.unplaced_successors(&decision));
        errors.extend(self.partial_swap(steps, &decision));
        if errors.is_empty() { Ok(decision) } else { Err(Failure::new(SyncStage::Plan, &errors.join("\n"))) }
    }

    pub(super) fn key(&self, id: &str) -> JobKey {
        JobKey::new(self.source.namespace.clone(), id)
    }

    fn other_source_of(&self, key: &JobKey) -> Option<&Source> {
        self.state.source_of(key).map(|other| &**other).filter(|other| other.name != self.source.name)
    }

    fn refusal(&self, step: &Step) -> Option<String> {
        let (file, namespace) = (&step.file, &self.source.namespace);
        if !step.namespace.is_empty() && *step.namespace != **namespace {
            return Some(format!("{file}: {} is not in the source's namespace {namespace}; give it a source of its own", step.subject()));
        }
        let other = self.other_source_of(&self.key(&step.name)).filter(|_| step.kind == Kind::Job)?;
        Some(format!("{file}: {}", other.claim_conflict(&step.name)))
    }

    /// The errors for writes that would replace data by an empty volume. The way on comes first, because a long message is shortened.
    fn empty_volumes(&self, decision: &Decision<'_>) -> Vec<String> {
        let mut lines = Vec::new();
        for (step, _) in decision.writes.iter().filter(|_| !self.options.start_empty) {
            lines.extend(step.empty_volumes.iter().map(|message| format!("{}: {message}", step.file)));
        }
        if !lines.is_empty() {
            let name = &self.source.name;
            lines.insert(
                0,
                format!("a job would start without its data; if that is meant, run `pannier source sync -switch-volumes {name}`"),
            );
            lines.extend(decision.prunes.iter().map(|id| format!("the job {id:?} would be pruned")));
        }
        lines
    }

    /// The errors for new jobs that cannot be placed, if running jobs would be pruned for them.
    fn unplaced_successors(&self, decision: &Decision<'_>) -> Vec<String> {
        let is_active = |id: &str| self.state.job(&self.key(id)).is_some_and(|job| !job.stop);
        let runs = |id: &&Text| self.state.allocations_of_job(&self.key(id)).any(|row| !row.is_terminal());
        let Some(old) = decision.prunes.iter().find(runs).filter(|_| !self.options.force) else { return Vec::new() };
        let unplaced = decision.writes.iter().map(|(step, _)| *step).filter(|step| !step.unplaced.is_null());
        let error = |step: &Step| {
            format!(
                "{}: {} cannot be placed, so the job {:?} is not pruned; `pannier apply -dry-run` shows why, and `pannier source sync \
                 -force {}` goes on anyway",
                step.file,
                step.subject(),
                step.replaces.first().map_or(&**old, String::as_str),
                self.source.name
            )
        };
        unplaced.filter(|step| !step.replaces.is_empty() || !is_active(&step.name)).map(error).collect()
    }

    /// Jobs can swap routes only if all of them are written.
    fn partial_swap(&self, steps: &[Planned<'_>], decision: &Decision<'_>) -> Option<String> {
        let is_written = |step: &Step| decision.writes.iter().any(|(written, _)| written.name == step.name && written.swaps_routes);
        let mut swapping = steps.iter().map(|(step, _)| *step).filter(|step| step.swaps_routes);
        if !swapping.clone().any(is_written) {
            return None;
        }
        let (step, name) = (swapping.find(|step| !is_written(step))?, &self.source.name);
        Some(format!(
            "{}: {} differs from its file, and has a route of another job: run `pannier source sync -force {name}`",
            step.file,
            step.subject()
        ))
    }

    /// Returns whether the job is registered.
    fn add_job(&self, jobs: &mut BTreeMap<Text, SourceJob>, (step, digest): Planned<'_>, room: &mut usize) -> bool {
        let key = self.key(&step.name);
        let mut record = self.record_of(step, digest);
        let is_new = record.digest != Some(digest);
        let is_reverted = record.state == SourceJobState::Reverted || self.newer_version(&key, &record, &is_revert).is_some();
        let has_failed = self.state.job(&key).is_some_and(|job| self.state.failed_deployment_of(job).is_some());
        let state = match step.action {
            _ if !differs(step) && has_failed && self.options.redeploys => SourceJobState::Pending,
            _ if !differs(step) => SourceJobState::Synced,
            _ if is_new => SourceJobState::Pending,
            Action::Create if record.runs_once => SourceJobState::Synced,
            _ if self.options.force => SourceJobState::Pending,
            _ if is_reverted => SourceJobState::Reverted,
            _ if self.source.settings.corrects_drift => SourceJobState::Pending,
            Action::Create => SourceJobState::Missing,
            Action::None | Action::Update => SourceJobState::Drifted,
        };
        if !differs(step) && (is_new || is_reverted) {
            record.set_applied(digest, self.commit, step.check_index, self.state.job(&key).map(|job| &**job));
        }
        record.pending = self.pending_input(state, digest);
        jobs.insert(key.id, SourceJob { file: step.file.as_str().into(), state, diff: stored_diff(step, state, room), ..record });
        state == SourceJobState::Pending
    }

    /// What the source knows of the job of this step.
    pub(super) fn record_of(&self, step: &Step, digest: Digest) -> SourceJob {
        match self.source.status.jobs.get(step.name.as_str()).filter(|record| record.state != SourceJobState::Orphaned) {
            Some(record) => self.recovered(&self.key(&step.name), record, Some(digest)),
            None => SourceJob { job_index: step.check_index, ..SourceJob::default() },
        }
    }

    /// The record with the version that a leader has registered, if it died before it could store that.
    fn recovered(&self, key: &JobKey, record: &SourceJob, digest: Option<Digest>) -> SourceJob {
        let mut record = record.clone();
        let is_own = |actor: &Actor| actor.kind == ActorKind::Source && actor.name == self.source.name;
        if let Some(job) = self.newer_version(key, &record, &is_own) {
            let commit = job.submitter.as_ref().and_then(|actor| actor.applied_commit().cloned()).unwrap_or_default();
            record.set_applied(self.input_of(&key.id, &commit, digest), &commit, job.job_modify_index, Some(&job));
        }
        record
    }

    pub(super) fn pending_input(&self, state: SourceJobState, digest: Digest) -> Option<PendingInput> {
        (state == SourceJobState::Pending).then(|| PendingInput { commit: self.commit.clone(), digest })
    }

    /// The digest of the input that an earlier sync of `commit` has applied to a job. `current` is that of this sync's input.
    /// If it is not known, the result is a digest that no input has.
    pub(super) fn input_of(&self, id: &Text, commit: &Text, current: Option<Digest>) -> Digest {
        let pending = self.source.status.jobs.get(id).and_then(|record| record.pending.as_ref());
        match (pending, current) {
            (Some(pending), _) if pending.commit == *commit => pending.digest,
            (_, Some(current)) if commit == self.commit => current,
            _ => Digest::default(),
        }
    }

    /// The newest version of the job that is newer than the record, and has such a submitter.
    fn newer_version(&self, key: &JobKey, record: &SourceJob, is_meant: &dyn Fn(&Actor) -> bool) -> Option<Arc<Job>> {
        let mut newer = self.state.job_versions(key).into_iter().take_while(|job| job.job_modify_index > record.job_index);
        newer.find(|job| !job.stop && job.submitter.as_deref().is_some_and(is_meant))
    }

    /// Returns whether the object is written.
    fn add_object(&self, status: &mut SourceStatus, (step, digest): Planned<'_>) -> bool {
        let subject = Text::from(step.subject());
        let known = self.source.status.objects.get(&subject).copied();
        // Two sources would correct each other for ever.
        let is_shared =
            self.state.objects::<Source>().any(|other| other.name != self.source.name && other.status.objects.contains_key(&subject));
        let is_written =
            differs(step) && (known != Some(digest) || self.options.force || (self.source.settings.corrects_drift && !is_shared));
        if differs(step) && !is_written {
            status.drifted_objects.push(subject.clone());
        }
        if let Some(digest) = if is_written { known } else { Some(digest) } {
            status.objects.insert(subject, digest);
        }
        is_written
    }

    /// Adds the jobs whose files are gone. Those that have ended, or are no longer the source's, are forgotten.
    fn add_orphans(&self, decision: &mut Decision<'_>, errors: &mut Vec<String>) {
        let (before, jobs) = (&self.source.status.jobs, &mut decision.status.jobs);
        let (has_files, keeps_one) = (!jobs.is_empty(), before.keys().any(|id| jobs.contains_key(id)));
        for (id, record) in before {
            let key = self.key(id);
            let Some(job) = self.state.job(&key).filter(|_| !jobs.contains_key(id)) else { continue };
            let record = self.recovered(&key, record, None);
            if !record.is_running_as(job) || self.other_source_of(&key).is_some() {
                continue;
            }
            let may_stop = authorize(self.principal, Capability::DeregisterJob, Resource::Job(&key));
            if self.source.settings.prunes {
                decision.prunes.push(id.clone());
                // A typing error such as `sevrices:` makes a file look like one of another kind.
                for Skipped { file, reason } in self.skipped.iter().filter(|skipped| Path::new(&*record.file).starts_with(&skipped.file)) {
                    errors.push(format!("{file} no longer gives the job {id:?} ({reason}): correct it, or delete it to prune the job"));
                }
                if !may_stop {
                    errors.push(format!("the job {id:?} cannot be pruned: the source's owner needs deregister-job for it"));
                }
            }
            jobs.insert(id.clone(), SourceJob { state: SourceJobState::Orphaned, diff: Text::default(), ..record });
        }
        let (count, name) = (decision.prunes.len(), &self.source.name);
        if count > 0 && !has_files {
            errors.push("the directory has no job, and a source never prunes all: restore the files, or stop the jobs yourself".to_owned());
        } else if count > 1 && !keeps_one && !self.options.force {
            errors.push(format!("all {count} jobs of the source would be pruned: confirm that with `pannier source sync -force {name}`"));
        }
    }
}

/// The job that replaces `old`, as after a rename, while `old` has to go on because that job is not healthy yet.
pub(super) fn awaited_successor<'a>(state: &'a State, status: &SourceStatus, old: &JobKey, now: Timestamp) -> Option<&'a Job> {
    let (record, old) = (status.jobs.get(&old.id)?, state.job(old)?);
    if !handover::may_overlap(state, old) {
        return None;
    }
    // After a revert of a rename, the successor is a job that was stopped.
    let is_newer = |job: &Job| {
        job.create_index > record.job_index
            || state.job_versions(&job.key).iter().any(|version| version.stop && version.job_modify_index > record.job_index)
    };
    let is_unready = |job: &Job| {
        let condition = state.condition(job, now);
        // It may need the ports or the room of the old job.
        let lacks_place = condition.problems.iter().any(|problem| problem.kind == ProblemKind::Unplaced);
        let is_unwell = matches!(condition.health, JobHealth::Starting | JobHealth::Unhealthy | JobHealth::Restarting | JobHealth::Failed);
        !lacks_place && (is_unwell || handover::is_unproven(state, job, now))
    };
    let ids = status.jobs.iter().filter(|(_, other)| other.state != SourceJobState::Orphaned).map(|(id, _)| id);
    let mut jobs = ids.filter_map(|id| state.job(&JobKey::new(old.key.namespace.clone(), id.clone()))).map(|job| &**job);
    jobs.find(|job| job.job_type == old.job_type && job.runs_the_same_as(old) && is_newer(job) && is_unready(job))
}

pub(super) fn is_revert(actor: &Actor) -> bool {
    actor.kind == ActorKind::AutoRevert || actor.is_revert
}

/// The diff for the record of a job in this state. `room` is the number of bytes that are left for diffs.
pub(super) fn stored_diff(step: &Step, state: SourceJobState, room: &mut usize) -> Text {
    let has_diff =
        matches!(state, SourceJobState::Drifted | SourceJobState::Reverted) && step.action == Action::Update && !step.diff.is_null();
    let diff = has_diff.then(|| step.diff.to_string()).filter(|diff| diff.len() <= MAX_DIFF.min(*room)).unwrap_or_default();
    *room -= diff.len();
    diff.into()
}

pub(super) fn differs(step: &Step) -> bool {
    step.action != Action::None || step.variables.iter().any(|variable| variable.action != Action::None)
}

/// The failure to store. If it is the earlier one again, that is returned as it is, so that nothing is written. Numbers do not count:
/// messages contain durations and ports.
pub(super) fn next_failure(earlier: Option<&SyncFailure>, failure: &Failure, commit: Option<Text>, now: Timestamp) -> SyncFailure {
    let message = Text::from(shortened(&mut failure.message.lines()).join("\n"));
    let words = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
    let cause = failure.cause.clone();
    match earlier {
        Some(earlier) if earlier.stage == failure.stage && earlier.commit == commit && words(&earlier.message) == words(&message) => {
            SyncFailure { cause, ..earlier.clone() }
        }
        _ => SyncFailure { stage: failure.stage, commit, message, since: earlier.map_or(now, |earlier| earlier.since), cause },
    }
}

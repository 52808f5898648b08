//! The conditions of jobs. They are the problems that `job status` shows, and what has happened to deployments and scheduled runs.
//!
//! Reboots and requested restarts do not count for `restart-loop`. Jobs that a dead node leaves without capacity are minor conditions, and
//! so is the failed deployment of a crashing job without a stable version. The runs of images in a namespace count as the job `run-*`,
//! whose alerts are only warnings.
//!
//! The alert of a batch fires when its first run has failed for good, and stays open during a retry. For a parameterized job, it also ends
//! when a later batch succeeds. If several batches have failures, it counts them, and describes the newest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Conditions, batches, condition, scheduled_runs};
use pannier_model::actor::ActorKind;
use pannier_model::condition::Importance::{Effect, Harmless, Serious};
use pannier_model::condition::{Condition, ConditionKind, Subject};
use pannier_model::event_cause::EventCause;
use pannier_model::follow_image::TagStatus;
use pannier_model::node_revert::{short_list, site_and_name};
use pannier_model::restart::Slot;
use pannier_model::run::IMAGE_RUNS;
use pannier_model::{Allocation, DeploymentStatus, Job, JobKey, JobStatus, Task, TaskState, event_kind};
use pannier_state::State;
use pannier_state::condition::{ConditionDetails, Example, JobHealth, JobProblem, ProblemKind};
use pannier_state::problems::explanation::{job_command, project_at_sites, status_command};
use pannier_state::problems::order::needed_groups;
use pannier_util::clock::Timestamp;

/// How long a rollback, a late run or a failed batch of images is listed. None of them needs a repair that would end it.
pub(super) const EVENT_SHOWN: Duration = Duration::from_secs(3600);

/// How long the loss of an image's `VOLUME` or of a sticky disk is listed.
const LOSS_SHOWN: Duration = Duration::from_secs(24 * 3600);

/// A scheduled run that has not started after this time is missed.
const LAUNCH_DELAY: Duration = Duration::from_secs(60);

/// The crashes of an instance and of its predecessor count as one series if they are closer than this.
const CRASH_SERIES: Duration = Duration::from_secs(60);

/// A machine is expected to be off this long after it has stopped a task.
const SHUTDOWN_TIME: Duration = Duration::from_secs(45);

const SECOND: Duration = Duration::from_secs(1);

/// A run counts as the job that launched it.
pub(super) fn subject_of(job: &Job) -> JobKey {
    job.launcher().unwrap_or_else(|| job.key.clone())
}

/// Otherwise it is a warning. The run of an image is a single call, whose caller gets the outcome.
pub fn is_critical(condition: &Condition) -> bool {
    let is_about_image_runs = matches!(&condition.subject, Subject::Job(key) if *key.id == *IMAGE_RUNS);
    condition.kind.is_critical() && !is_about_image_runs
}

pub(super) fn name_of(key: &JobKey) -> String {
    if &*key.namespace == "default" { key.id.to_string() } else { format!("{} in {}", key.id, key.namespace) }
}

pub(super) fn about_job(state: &State, kind: ConditionKind, key: &JobKey, predicate: &str, cause: &str, commands: &[String]) -> Condition {
    let title = match state.job(key).and_then(|job| project_at_sites(job)) {
        Some(project) => format!("Project {} {predicate}", name_of(&project)),
        None => format!("Job {} {predicate}", name_of(key)),
    };
    condition(kind, Subject::Job(key.clone()), &key.id, &title, cause, commands)
}

/// `displaced` are the jobs that lack instances because of dead nodes.
pub(super) fn add(found: &mut Conditions, state: &State, displaced: &BTreeSet<JobKey>, now: Timestamp) {
    // Of the runs that have ended, only the newest one counts.
    let mut last_runs: BTreeMap<JobKey, &Job> = BTreeMap::new();
    for job in state.sampled_jobs().filter(|job| !job.stop && !job.is_template()) {
        match job.launcher().filter(|_| job.status == JobStatus::Dead) {
            Some(parent) => {
                let last = last_runs.entry(parent).or_insert(job);
                if job.create_index > last.create_index {
                    *last = job;
                }
            }
            None => add_problems(found, state, job, displaced.contains(&job.key), now),
        }
        for condition in [rollback(state, job, now), lost_data(state, job, now), unprotected_data(state, job)].into_iter().flatten() {
            found.add(condition);
        }
    }
    for (parent, run) in last_runs {
        if run.is_image_run() || state.job(&parent).is_some_and(|parent| !parent.stop) {
            add_problems(found, state, run, false, now);
        }
    }
    mark_queues_of_image_runs(found, state);
}

/// As for dispatched runs, it is normal that some wait while others run.
fn mark_queues_of_image_runs(found: &mut Conditions, state: &State) {
    for job in state.sampled_jobs().filter(|job| job.status == JobStatus::Running && job.is_image_run()) {
        if let Some(waiting) = found.all.get_mut(&(Subject::Job(subject_of(job)), ConditionKind::NoCapacity)) {
            waiting.importance = Harmless;
        }
    }
}

/// Whether the job is a command whose caller gets the exit code.
fn is_attached_command(job: &Job) -> bool {
    job.one_off_of().is_some() && job.groups.iter().flat_map(|group| &group.tasks).any(|task| task.config.is_true("wait_for_exec"))
}

fn add_problems(found: &mut Conditions, state: &State, job: &Job, is_displaced: bool, now: Timestamp) {
    let mut details = state.condition_details(job, now);
    let mut problems = std::mem::take(&mut details.condition.problems);
    if job.batch_item().is_some() || is_attached_command(job) {
        // The batch reports the failures of its runs when they are final. The caller of `compose run` gets the exit code.
        problems.retain(|problem| !matches!(problem.kind, ProblemKind::Failed | ProblemKind::Restarting));
    }
    let has = |kinds: &[ProblemKind]| problems.iter().any(|problem| kinds.contains(&problem.kind));
    let crashes = has(&[ProblemKind::Failed, ProblemKind::Restarting]);
    let explanations = state.explain(job, &problems, now);
    for (problem, explanation) in problems.iter().zip(&explanations) {
        let example = problem.example.as_ref();
        let failed_run = scheduled_runs::explain(state, job, problem);
        let (kind, predicate, importance) = match problem.kind {
            ProblemKind::Failed | ProblemKind::Restarting if example.is_some_and(|example| ran_out_of_memory(state, example)) => {
                (ConditionKind::OutOfMemory, "ran out of memory", Serious)
            }
            ProblemKind::Restarting if example.is_some_and(|example| is_first_crash(state, job, example)) => {
                (ConditionKind::RestartLoop, "was restarted", Harmless)
            }
            ProblemKind::Restarting => (ConditionKind::RestartLoop, "keeps restarting", Serious),
            ProblemKind::Failed if failed_run.is_some() || (job.launcher().is_some() && problem.next_try.is_none()) => {
                (ConditionKind::RunFailed, "has a failed run", Serious)
            }
            ProblemKind::Failed => (ConditionKind::JobFailed, "has failed instances", Serious),
            ProblemKind::Unplaced if is_in_queue(state, job) => (ConditionKind::NoCapacity, "has runs that wait for capacity", Harmless),
            ProblemKind::Unplaced => (ConditionKind::NoCapacity, "cannot be placed", Effect.when(is_displaced)),
            ProblemKind::Unhealthy if example.is_some_and(|example| is_write_blocked(state, example)) => {
                (ConditionKind::ChecksFailing, "has a paused guest", Serious)
            }
            ProblemKind::Unhealthy => (ConditionKind::ChecksFailing, "fails its checks", Effect.when(crashes)),
            // An earlier message about its cause does not say that the deployment has ended, or that there is a way back.
            ProblemKind::Deployment { stable: Some(_), is_rollback: false, .. } => {
                (ConditionKind::DeploymentFailed, "has a failed deployment", Serious)
            }
            ProblemKind::Deployment { .. } => {
                let has_cause = crashes || has(&[ProblemKind::Unplaced, ProblemKind::Unhealthy]);
                (ConditionKind::DeploymentFailed, "has a failed deployment", Effect.when(has_cause))
            }
            ProblemKind::Starting if example.is_some_and(|example| is_stuck_in_shutdown(state, example, now)) => {
                (ConditionKind::JobFailed, "waits for a shutdown that does not end", Serious)
            }
            // The condition of the node lists the job.
            ProblemKind::Disconnected | ProblemKind::Starting => continue,
        };
        let (mut text, mut commands) =
            failed_run.unwrap_or_else(|| (cause(state, &details, problem, &explanation.message), explanation.commands.clone()));
        // A job has one condition of each kind, which must not hide the group that this one needs.
        let needed = if job.job_type.is_batch() { BTreeSet::new() } else { needed_groups(job, &problem.group) };
        if let Some((root, of_root)) = problems.iter().zip(&explanations).find(|(other, _)| needed.contains(&other.group)) {
            text = format!("{}; it is needed by {text}", cause(state, &details, root, &of_root.message));
            commands = [of_root.commands.clone(), commands].concat();
        }
        if commands.is_empty() {
            commands.push(status_command(job));
        }
        found.add(Condition {
            instance: example.map(|example| (example.allocation, example.task.clone())),
            importance,
            ..about_job(state, kind, &subject_of(job), predicate, &text, &commands)
        });
    }
}

/// Describes one of the job's problems. It names the affected nodes if one of them has a site.
pub(super) fn cause(state: &State, details: &ConditionDetails, problem: &JobProblem, message: &str) -> String {
    let nodes: Vec<_> = details.nodes_with(problem).into_iter().filter_map(|id| state.node(id)).collect();
    let group = if nodes.iter().any(|node| node.site().is_some()) {
        format!("{} on {}: ", problem.group, short_list(nodes.iter().map(|node| site_and_name(node)).collect()))
    } else if problem.group.is_empty() {
        String::new()
    } else {
        format!("{}: ", problem.group)
    };
    let count = if problem.count > 1 { format!("{} instances ", problem.count) } else { String::new() };
    format!("{group}{count}{message}")
}

/// Whether the instance has crashed only once. Each release resets the count of restarts, so its earlier allocations count too.
fn is_first_crash(state: &State, job: &Job, example: &Example) -> bool {
    if example.restarts > 1 {
        return false;
    }
    let Some(own) = state.allocation(example.allocation) else { return true };
    let Some(crashed_at) = last_crash(own) else { return true };
    let slot = Slot::of(job, own);
    let earlier = state.allocations_of_job(&job.key).filter(|other| (job.create_index..own.create_index).contains(&other.create_index));
    let predecessors = earlier.filter(|other| own.history.previous == Some(other.id) || Slot::of(job, other) == slot);
    predecessors.filter_map(|other| last_crash(other)).all(|at| crashed_at.since(at) >= CRASH_SERIES)
}

/// When a failure has last caused the restart of a task.
fn last_crash(allocation: &Allocation) -> Option<Timestamp> {
    let crashed = allocation.task_states.values().filter(|task| task.failures_in_a_row().is_some_and(|count| count > 0));
    crashed.flat_map(|task| &task.events).filter(|event| *event.kind == *event_kind::RESTARTING).map(|event| event.time).max()
}

/// Whether the task has stopped for a shutdown long ago. Its node still answers, and so has no condition.
fn is_stuck_in_shutdown(state: &State, example: &Example, now: Timestamp) -> bool {
    let Some(row) = state.allocation(example.allocation) else { return false };
    let last = row.task_states.get(&example.task).and_then(|task| task.events.last());
    last.is_some_and(|event| *event.kind == *event_kind::KILLING && now.since(event.time.min(row.modify_time)) > SHUTDOWN_TIME)
}

fn ran_out_of_memory(state: &State, example: &Example) -> bool {
    let task = state.allocation(example.allocation).and_then(|row| row.task_states.get(&example.task));
    let last_exit = task.and_then(|task| task.events.iter().rfind(|event| &*event.kind == event_kind::TERMINATED));
    last_exit.and_then(|event| event.details.get("oom_killed")).is_some_and(|value| &**value == "true")
}

fn is_write_blocked(state: &State, example: &Example) -> bool {
    let task = state.allocation(example.allocation).and_then(|row| row.task_states.get(&example.task));
    task.is_some_and(TaskState::is_write_blocked)
}

/// A dispatched run that waits while others of its job run is normal.
fn is_in_queue(state: &State, job: &Job) -> bool {
    job.dispatched && job.parent().is_some_and(|parent| state.child_counts(&parent).running > 0)
}

fn rollback(state: &State, job: &Job, now: Timestamp) -> Option<Condition> {
    job.submitter
        .as_ref()
        .filter(|submitter| submitter.kind == ActorKind::AutoRevert && now.waited_since(job.submit_time) < EVENT_SHOWN)?;
    let failed =
        state.deployments_of_job(&job.key).find(|row| row.status == DeploymentStatus::Failed && row.job.version + 1 == job.version)?;
    let cause = format!("the deployment of {} failed ({})", state.version_name(&job.key, failed.job.version), failed.status_description);
    let commands = [status_command(job)];
    Some(Condition {
        since: Some(job.submit_time),
        ..about_job(state, ConditionKind::RolledBack, &job.key, "was rolled back", &cause, &commands)
    })
}

/// The `VOLUME` of an image, in a job whose other data has a backup or a standby. It starts no alert, because it may be only a cache.
fn unprotected_data(state: &State, job: &Job) -> Option<Condition> {
    job.groups.iter().flat_map(|group| group.volumes.values()).find(|volume| volume.backup.is_some() || volume.standby.is_some())?;
    let mut places: BTreeSet<String> = BTreeSet::new();
    for row in state.allocations_of_job(&job.key).filter(|row| !row.is_server_terminal() && !row.is_client_terminal()) {
        for event in row.task_states.values().flat_map(|task| &task.events) {
            places.extend(event.unmounted_paths().map(|paths| format!("{paths} of {}", row.group)));
        }
    }
    if places.is_empty() {
        return None;
    }
    let cause = format!(
        "the image's VOLUME {} would start empty after the loss of its node. Copy its files into a named volume and mount that there, \
         or mount a tmpfs if they are not needed",
        Vec::from_iter(places).join(", ")
    );
    let commands = ["pannier docs backup".to_owned()];
    let unprotected = about_job(state, ConditionKind::DataUnprotected, &job.key, "has data without a backup or standby", &cause, &commands);
    Some(Condition { importance: Harmless, ..unprotected })
}

fn lost_data(state: &State, job: &Job, now: Timestamp) -> Option<Condition> {
    job.groups.iter().find(|group| group.ephemeral_disk.sticky || group.tasks.iter().any(Task::keeps_volumes))?;
    let (row, event) = state.allocations_of_job(&job.key).find_map(|row| {
        let mut events = row.task_states.values().flat_map(|task| &task.events);
        let is_recent = |time: Timestamp| row.create_index >= job.create_index && now.waited_since(time.max(row.create_time)) < LOSS_SHOWN;
        Some((row, events.find(|event| is_recent(event.time) && event.reports_lost_data())?))
    })?;
    let is_lost = EventCause::of(event) == Some(EventCause::ImageVolumeLost);
    let cause = match is_lost {
        true => format!(
            "{} began empty on {}, because its former node could not send the image's VOLUME. If that node returns, it keeps the files: \
             `pannier volume copies` lists them once their allocation is collected",
            row.group, row.node_name
        ),
        false => format!("{} on {}: {}", row.group, row.node_name, event.message.trim_start_matches("Warning: ")),
    };
    let lost = about_job(
        state,
        ConditionKind::VolumeUnavailable,
        &job.key,
        if is_lost { "has lost data" } else { "may lack data" },
        &cause,
        &[status_command(job)],
    );
    Some(Condition { since: Some(event.time), ..lost })
}

pub(super) fn add_images(found: &mut Conditions, state: &State, now: Timestamp) {
    for job in state.sampled_jobs().filter(|job| !job.stop && !job.image_tags.is_empty()) {
        let commands = [status_command(job)];
        let mut available: Vec<String> = Vec::new();
        for (image, tag) in job.followed_images().filter_map(|image| Some((image, job.image_tag(image.name)?))) {
            let newest = format!("{}@{}", tag.name, tag.digest);
            if image.status(tag) == TagStatus::Available && !available.contains(&newest) {
                available.push(newest);
            }
            if let Some((since, cause)) = &tag.failure {
                // One failed check is no alert. The second one follows after two intervals.
                let importance = Harmless.when(now.waited_since(*since) < image.settings.interval.saturating_mul(3));
                let cause = format!("{}: {cause}", tag.name);
                let failing = about_job(state, ConditionKind::ImageCheckFailing, &job.key, "cannot check its image", &cause, &commands);
                found.add(Condition { since: Some(*since), importance, ..failing });
            }
        }
        if !available.is_empty() {
            let cause = format!("to deploy it, name it in the job's file: {}", available.join(", "));
            found.add(about_job(state, ConditionKind::ImageAvailable, &job.key, "has a new image", &cause, &commands));
        }
    }
}

pub(super) fn add_missed_runs(found: &mut Conditions, state: &State, now: Timestamp) {
    for (job, settled) in state.periodic_jobs() {
        if let Some((at, reason)) = missed_run(state, job, settled, now) {
            let commands = [status_command(job), job_command("periodic force", &job.key)];
            found.add(Condition {
                since: Some(at),
                ..about_job(state, ConditionKind::RunMissed, &job.key, "missed a run", reason, &commands)
            });
        }
    }
}

/// The launches of the job are done up to `settled`.
fn missed_run(state: &State, job: &Job, settled: Timestamp, now: Timestamp) -> Option<(Timestamp, &'static str)> {
    let periodic = job.periodic.as_ref().filter(|periodic| periodic.enabled)?;
    if let Some(due) = periodic.next_launch(settled).filter(|due| now.since(*due) > LAUNCH_DELAY) {
        return Some((due, "the run could not be started; the leader's log has the reason"));
    }
    // Nothing was due since the job was registered, or since the clock was set back.
    if settled <= job.submit_time || settled.is_ahead_of(now) {
        return None;
    }
    let overlaps = |run: &Job| run.submit_time < settled && state.unfinished_status(run).is_some();
    if periodic.prohibit_overlap && state.children(&job.key).any(|run| overlaps(run)) {
        return Some((settled, "it was skipped because an earlier run has not ended (prohibit_overlap)"));
    }
    // A launch for several missed times is settled at its own time, not at one of the schedule.
    let is_late = now.since(settled) < EVENT_SHOWN && periodic.next_launch(settled - SECOND) != Some(settled);
    is_late.then_some((settled, "the cluster had no leader at several scheduled times; one run was started for all of them"))
}

pub(super) fn end_note(state: &State, key: &JobKey, condition: &Condition, now: Timestamp) -> Option<&'static str> {
    if *key.id == *IMAGE_RUNS && batches::is_about_batch(condition) {
        return Some("the batch ended an hour ago, or it was retried successfully, cancelled or deleted");
    }
    if *key.id == *IMAGE_RUNS {
        return Some("the newest runs do not have this problem, or were removed");
    }
    let Some(job) = state.job(key) else { return Some("the job was removed") };
    if job.stop {
        return Some("the job was stopped");
    }
    if condition.kind == ConditionKind::VolumeUnavailable {
        return Some("it is no longer listed, but the data has not come back");
    }
    if batches::is_about_batch(condition) && batches::was_cancelled(state, key) {
        return Some("the batch was cancelled");
    }
    let is_undecided = match condition.key().1 {
        // A failed run is collected after some hours. The job has recovered when another run has succeeded.
        ConditionKind::RestartLoop if job.is_scheduled() => !state.children(key).any(|run| run.status == JobStatus::Dead && !run.stop),
        ConditionKind::RestartLoop | ConditionKind::ChecksFailing => {
            !matches!(state.condition(job, now).health, JobHealth::Running | JobHealth::Complete | JobHealth::Asleep | JobHealth::Template)
        }
        _ => false,
    };
    (!is_undecided).then_some("")
}

//! The condition of a batch with failed runs. It takes the place of the conditions of these runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Conditions;
use super::jobs::{EVENT_SHOWN, about_job};
use pannier_model::JobKey;
use pannier_model::batch::Batch;
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::run::{RunCause, RunFailure};
use pannier_state::State;
use pannier_state::problems::explanation::{job_command, namespace_flag};
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;

pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    let mut by_parent: BTreeMap<&JobKey, Vec<&Batch>> = BTreeMap::new();
    for batch in state.batches().filter(|batch| is_relevant(state, batch)) {
        by_parent.entry(&batch.parent).or_default().push(batch);
    }
    for batches in by_parent.values() {
        if let Some(condition) = condition_of(state, &failing(batches, now)) {
            found.add(condition);
        }
    }
}

/// The batch that a condition describes, if that was listed for the same state and time.
pub fn described_batch<'a>(state: &'a State, condition: &Condition, now: Timestamp) -> Option<&'a Batch> {
    let Subject::Job(parent) = &condition.subject else { return None };
    if !is_about_batch(condition) {
        return None;
    }
    let batches: Vec<&Batch> =
        state.batches().map(|batch| &**batch).filter(|batch| batch.parent == *parent && is_relevant(state, batch)).collect();
    failing(&batches, now).first().copied()
}

/// Cancelled batches do not count, nor do those of a stopped job, or of an earlier job with the same name.
fn is_relevant(state: &State, batch: &Batch) -> bool {
    let has_parent = || state.job(&batch.parent).is_some_and(|parent| !parent.stop && batch.create_index >= parent.create_index);
    !batch.is_cancelled && (batch.is_of_images || has_parent())
}

/// `batches` have the same parent. The newest one with failed runs comes first.
fn failing<'a>(batches: &[&'a Batch], now: Timestamp) -> Vec<&'a Batch> {
    let successful = batches.iter().filter(|batch| batch.counts.succeeded == batch.counts.total());
    let last_success = successful.map(|batch| batch.submitted_at).max();
    let mut failing: Vec<&Batch> = batches.iter().copied().filter(|batch| is_failing(batch, last_success, now)).collect();
    failing.sort_by_key(|batch| Reverse((batch.counts.failed > 0, batch.create_index)));
    failing
}

/// Describes the first batch, and counts the others.
fn condition_of(state: &State, failing: &[&Batch]) -> Option<Condition> {
    let batch = failing.first()?;
    let failure = batch.last_failure.as_ref()?;
    let namespace = &batch.parent.namespace;
    let command = |verb: &str| format!("pannier batch {verb}{} {}", namespace_flag(namespace), quoted(&batch.id));
    let failed_run = JobKey::new(namespace.clone(), failure.run.clone());
    let mut commands = vec![command("status"), job_command("result", &failed_run), command("retry"), command("cancel")];
    let mut text = cause(batch, failure);
    let count = failing.iter().filter(|batch| batch.counts.failed > 0).count();
    if count > 1 {
        text = format!("{count} batches have failed runs. In the newest, {text}");
        commands.push(format!("pannier batch list{}", namespace_flag(namespace)));
    }
    let condition = about_job(state, ConditionKind::RunFailed, &batch.parent, "has failed runs in a batch", &text, &commands);
    Some(Condition { importance: Importance::Harmless.when(batch.counts.failed == 0), ..condition })
}

/// `last_success` is when the newest successful batch of the same job was submitted. Such a batch is a retry by hand.
fn is_failing(batch: &Batch, last_success: Option<Timestamp>, now: Timestamp) -> bool {
    match batch.finished_at {
        // A retry resets the count of failures, but has not succeeded yet.
        None => batch.last_failure.is_some(),
        // Batches of images share no job, so the success of one says nothing about another.
        Some(end) if batch.is_of_images => batch.counts.failed > 0 && now.waited_since(end) < EVENT_SHOWN,
        Some(end) => batch.counts.failed > 0 && last_success.is_none_or(|submitted| submitted <= end),
    }
}

fn cause(batch: &Batch, last: &RunFailure) -> String {
    let counts = batch.counts;
    let halt = if batch.is_halted { format!(", {} cancelled; the batch has halted", counts.cancelled) } else { String::new() };
    let others = format!("{} succeeded, {} unfinished{halt}", counts.succeeded, counts.unfinished());
    let Some(causes) = list_causes(&batch.failures) else {
        return format!("the failed runs of {} were retried; {others}", batch.id);
    };
    let failed = format!("{} of {} runs of {} failed", counts.failed, counts.total(), batch.id);
    let dismissal = if batch.has_ended() { " The batch has ended, so `batch cancel` only dismisses this alert." } else { "" };
    format!("{failed} ({causes}), {others}.{dismissal} The last failure: {}", last.message)
}

/// The most frequent cause comes first. `None` without failures.
fn list_causes(failures: &BTreeMap<RunCause, u32>) -> Option<String> {
    let mut causes: Vec<_> = failures.iter().filter(|(_, count)| **count > 0).collect();
    causes.sort_by_key(|(_, count)| Reverse(**count));
    let texts: Vec<String> = causes.into_iter().map(|(cause, count)| format!("{count} {}", predicate(*cause))).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

fn predicate(cause: RunCause) -> &'static str {
    match cause {
        RunCause::ExitCode => "exited with an error",
        RunCause::Signal => "ended by a signal",
        RunCause::TimedOut => "timed out",
        RunCause::OutOfMemory => "ran out of memory",
        RunCause::StartFailed => "could not start",
        RunCause::NodeLost => "on a lost node",
        RunCause::DependencyFailed => "after a failed dependency",
        RunCause::Cancelled | RunCause::Other => "for an unknown reason",
    }
}

/// The condition of a single run names its instance.
pub(super) fn is_about_batch(condition: &Condition) -> bool {
    condition.kind == ConditionKind::RunFailed && condition.instance.is_none()
}

/// Whether the job's batch that has changed last is cancelled.
pub(super) fn was_cancelled(state: &State, parent: &JobKey) -> bool {
    let own = state.batches().filter(|batch| batch.parent == *parent);
    own.max_by_key(|batch| batch.modify_index).is_some_and(|batch| batch.is_cancelled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::run::RunCounts;

    #[test]
    fn a_failed_batch_of_images_is_listed_for_an_hour_although_another_succeeds() {
        let mut state = State::default();
        state.add_to_sweep("batch-1", 0..1, None, Timestamp(0));
        let ended = |counts: RunCounts, at: Timestamp| Batch {
            is_of_images: true,
            submitted_at: at,
            finished_at: Some(at),
            counts,
            ..Batch::clone(state.batches().next().unwrap())
        };
        let failed = ended(RunCounts { failed: 1, ..RunCounts::default() }, Timestamp(1));
        let successful = ended(RunCounts { succeeded: 1, ..RunCounts::default() }, Timestamp(2));
        assert_eq!(failing(&[&failed, &successful], Timestamp(3)), [&failed]);
        assert!(failing(&[&failed, &successful], Timestamp(3) + EVENT_SHOWN).is_empty());
    }

    #[test]
    fn every_cause_is_listed_and_the_most_frequent_comes_first() {
        let failures = BTreeMap::from([(RunCause::ExitCode, 1), (RunCause::Signal, 0), (RunCause::TimedOut, 3)]);
        assert_eq!(list_causes(&failures).unwrap(), "3 timed out, 1 exited with an error");
        assert_eq!(list_causes(&BTreeMap::new()), None);
    }
}

//! Finds the timers that no allocation waits for any more. They are due at once, because an open evaluation keeps a run from ending.
//!
//! The leader decides this, and not `apply`: servers of all versions have to derive the same status from the same log.

use std::collections::{BTreeMap, BTreeSet};

use pannier_model::{AllocClientStatus, Allocation, EvalId, EvalStatus, EvalTrigger, Evaluation, Job, JobKey, JobStatus, JobType};
use pannier_state::{Change, State};

/// Whether the evaluation waits for the end of `lost_after`, or for the time at which a failed allocation is rescheduled.
pub(super) fn is_for_allocations(evaluation: &Evaluation) -> bool {
    let is_timer = evaluation.status == EvalStatus::Pending && evaluation.wait_until.is_some();
    is_timer && matches!(evaluation.trigger, EvalTrigger::AllocFailure | EvalTrigger::MaxDisconnectTimeout)
}

/// The job whose timers may be obsolete after this change.
pub(super) fn affected_job(change: &Change) -> Option<&JobKey> {
    match change {
        Change::Allocation { before: Some(before), after: Some(after), .. } => {
            let has_changed = before.client_status != after.client_status || before.desired_status != after.desired_status;
            let is_successful_replacement = after.history.previous.is_some() && after.ran_successfully();
            (has_changed && (before.history.follow_up_eval.is_some() || is_successful_replacement)).then_some(&after.job.key)
        }
        Change::Job { key, before: Some(_), after: Some(after), .. } if after.status == JobStatus::Pending => Some(key),
        _ => None,
    }
}

pub(super) fn obsolete(state: &State, key: &JobKey) -> Vec<EvalId> {
    let timers: Vec<_> = state.open_evaluations_of_job(key).filter(|row| is_for_allocations(row)).collect();
    if timers.is_empty() {
        return Vec::new();
    }
    let Some(job) = state.job(key) else { return Vec::new() };
    let mut newest = BTreeMap::new();
    for row in state.allocations_of_job(key) {
        let known = newest.entry((&row.group, row.index)).or_insert(row);
        if row.create_index > known.create_index {
            *known = row;
        }
    }
    let mut for_return = BTreeSet::new();
    let mut for_retry = BTreeSet::new();
    for row in state.allocations_of_job(key).filter(|row| !row.is_server_terminal()) {
        let newest = newest[&(&row.group, row.index)];
        // The timer makes an unknown allocation lost. A run need not wait for that once a replacement has done the work.
        let is_done =
            job.job_type == JobType::Batch && row.history.next.is_some() && newest.ran_successfully() && !newest.is_server_terminal();
        if row.client_status == AllocClientStatus::Unknown && !is_done {
            for_return.extend(row.history.follow_up_eval);
        } else if may_be_retried(job, row) && newest.create_index == row.create_index {
            for_retry.extend(row.history.follow_up_eval);
        }
    }
    let overtaken = of_replaced_allocations(state, key);
    let is_awaited = |timer: &Evaluation| match timer.trigger {
        EvalTrigger::MaxDisconnectTimeout => for_return.contains(&timer.id),
        _ if job.job_type.is_batch() => for_retry.contains(&timer.id),
        _ => !overtaken.contains(&timer.id),
    };
    timers.into_iter().filter(|timer| !is_awaited(timer)).map(|timer| timer.id).collect()
}

/// The timers whose allocations were all replaced before their time.
fn of_replaced_allocations(state: &State, key: &JobKey) -> BTreeSet<EvalId> {
    let mut are_replaced = BTreeMap::new();
    for row in state.allocations_of_job(key) {
        if let Some(timer) = row.history.follow_up_eval {
            *are_replaced.entry(timer).or_insert(true) &= row.history.next.is_some();
        }
    }
    are_replaced.into_iter().filter(|(_, are_all)| *are_all).map(|(timer, _)| timer).collect()
}

fn may_be_retried(job: &Job, row: &Allocation) -> bool {
    let is_unreplaced_failure = row.client_status == AllocClientStatus::Failed && row.history.next.is_none();
    is_unreplaced_failure && job.group(&row.group).is_some_and(|group| row.has_attempts_left(&group.reschedule))
}

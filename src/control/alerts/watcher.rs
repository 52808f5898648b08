//! Decides when the alerts of one channel begin and end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::conditions::{Conditions, Observations, end_note, one_line, restore_note};
use pannier_model::alert::{Alert, AlertChannel, AlertEnd, AlertRecord, AlertTarget};
use pannier_model::condition::{Condition, ConditionKey, ConditionKind, Importance, Subject};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// The record is written as a whole, so the alerts about jobs in it are limited. Further ones begin when others have ended.
const MAX_ALERTS: usize = 1000;

/// Of the jobs that a condition affects, the record keeps only this many. Messages have all of them while the condition lasts.
const MAX_STORED_JOBS: usize = 30;

/// A dead server may be removed after a minute, and its condition with it. With a longer wait it would never be reported.
const MAX_SERVER_WAIT: Duration = Duration::from_secs(30);

/// Measures how long conditions last. A new leader measures again, which delays an alert but does not lose it.
#[derive(Default)]
pub struct Watcher {
    /// The serious conditions that were present within the waiting time.
    present: BTreeMap<ConditionKey, Seen>,
    /// The alerts whose conditions are gone.
    absent: BTreeMap<ConditionKey, Seen>,
    observed_at: Timestamp,
}

#[derive(Clone, Copy)]
struct Seen {
    first: Timestamp,
    last: Timestamp,
    /// Without the gaps. A crashing task runs for a moment after each start, and that must not begin the wait again.
    lasted: Duration,
}

impl Watcher {
    pub fn observe(&mut self, channel: &AlertChannel, conditions: &Conditions, now: Timestamp) {
        let previous = std::mem::replace(&mut self.observed_at, now);
        let note = |times: &mut BTreeMap<ConditionKey, Seen>, key| {
            let seen = times.entry(key).or_insert(Seen { first: now, last: now, lasted: Duration::ZERO });
            if seen.last == previous {
                seen.lasted += now.since(previous);
            }
            seen.last = now;
        };
        for condition in conditions.iter().filter(|condition| is_alarming(channel, condition)) {
            note(&mut self.present, condition.key());
        }
        for key in channel.record.alerts.iter().map(|alert| alert.condition.key()).filter(|key| conditions.get(key).is_none()) {
            note(&mut self.absent, key);
        }
        self.present.retain(|_, seen| seen.last == now || now.waited_since(seen.last) < channel.wait);
        self.absent.retain(|_, seen| seen.last == now);
    }

    /// The record after the last [`Self::observe`]. `None` if it has not changed.
    ///
    /// When an alert begins, so do the others that have lasted for half of their time. They are then one message. Ends are grouped alike.
    pub fn update(
        &self,
        channel: &AlertChannel,
        conditions: &Conditions,
        state: &State,
        observations: &Observations,
    ) -> Option<AlertRecord> {
        let now = self.observed_at;
        let mut alerts = channel.record.alerts.clone();
        let mut ending = Vec::new();
        for alert in &mut alerts {
            // The later rollback begins its own alert once this one has left the record. So an incident is resolved before the next opens.
            if let Some(at) = later_rollback(alert, conditions, state) {
                alert.end.get_or_insert_with(|| AlertEnd { at, note: "the next rollback".into() });
                continue;
            }
            match self.absent.get(&alert.condition.key()) {
                None => alert.end = None,
                Some(seen) if alert.end.is_none() && seen.lasted >= channel.wait / 2 => {
                    ending.extend(end_note(state, observations, &alert.condition, now).map(|note| (alert, *seen, note)));
                }
                Some(_) => {}
            }
        }
        if ending.iter().any(|(_, seen, _)| seen.lasted >= channel.wait) {
            for (alert, seen, note) in ending {
                let note = restore_note(state, alert).map_or_else(|| note.into(), |note| one_line(&note).into());
                alert.end = Some(AlertEnd { at: seen.first, note });
            }
        }
        alerts.retain(|alert| alert.end.is_none() || has_last_message(channel, alert, state, now));

        let mut unknown = self.present.clone();
        for alert in &alerts {
            unknown.remove(&alert.condition.key());
        }
        let wait = |condition: &Condition| match condition.kind {
            kind if kind.is_immediate() => Duration::ZERO,
            ConditionKind::ServerDown => channel.wait.min(MAX_SERVER_WAIT),
            _ => channel.wait,
        };
        let beginning: Vec<(&Condition, &Seen)> = conditions
            .iter()
            .filter_map(|condition| Some((condition, unknown.get(&condition.key())?)))
            .filter(|(condition, seen)| seen.last == now && seen.lasted >= wait(condition) / 2 && !state.is_silenced(condition, now))
            .collect();
        if beginning.iter().any(|(condition, seen)| seen.lasted >= wait(condition)) {
            for (condition, seen) in beginning {
                if alerts.len() < MAX_ALERTS || !matches!(condition.subject, Subject::Job(_)) {
                    let mut condition = narrowed(channel, condition);
                    condition.jobs.truncate(MAX_STORED_JOBS);
                    alerts.push(Alert { began_at: condition.since.unwrap_or(seen.first), condition, sent_at: None, end: None });
                }
            }
        }
        if alerts == channel.record.alerts {
            return None;
        }
        // Without alerts there is no next attempt that could clear a failure.
        let failure = channel.record.failure.clone().filter(|_| !alerts.is_empty());
        Some(AlertRecord { alerts, changed_at: now, sent: channel.record.sent.clone(), failure, deferred: channel.record.deferred.clone() })
    }
}

/// The time of the rollback that is listed in place of the alert's, if it has undone a later release or version.
///
/// Only rollbacks count, because each follows a new submission. Backups, runs and tasks fail again by themselves, so they stay one alert.
fn later_rollback(alert: &Alert, conditions: &Conditions, state: &State) -> Option<Timestamp> {
    let (Subject::Job(key), ConditionKind::RolledBack) = (&alert.condition.subject, alert.condition.kind) else { return None };
    let since = conditions.get(&alert.condition.key())?.since?;
    // Each phase and each retry of a project's rollback moves `since`, so the submission identifies its release.
    let project = state.job(key).and_then(|job| job.project_key());
    let release = project.and_then(|project| state.latest_release(&project));
    let submitted_at = release.map_or(since, |release| release.submitted_at);
    (alert.began_at < submitted_at && submitted_at <= since).then_some(since)
}

/// Whether the condition starts an alert in this channel.
pub(crate) fn is_alarming(channel: &AlertChannel, condition: &Condition) -> bool {
    let least = if channel.filter.kinds.contains(&condition.kind) { Importance::Effect } else { Importance::Serious };
    condition.importance >= least && is_routed(channel, condition)
}

/// A channel is not told about itself: a failing repair job would otherwise start itself again.
pub(crate) fn is_routed(channel: &AlertChannel, condition: &Condition) -> bool {
    let is_own = match (&condition.subject, &channel.target) {
        (_, AlertTarget::Heartbeat { .. }) => return false,
        (Subject::Channel(name), _) => *name == channel.name,
        (Subject::Job(key), AlertTarget::Job(own)) => key == own,
        _ => false,
    };
    !is_own && channel.filter.is_affected_by(condition)
}

/// A channel for some jobs does not learn the names of the others.
pub(crate) fn narrowed(channel: &AlertChannel, condition: &Condition) -> Condition {
    let mut condition = condition.clone();
    if channel.filter.nodes.is_empty() {
        condition.jobs.retain(|key| channel.filter.has_job(key));
    }
    condition
}

/// Whether the channel is still to be told about an alert that has ended.
fn has_last_message(channel: &AlertChannel, alert: &Alert, state: &State, now: Timestamp) -> bool {
    match alert.sent_at {
        // There is nothing left to repair.
        _ if matches!(channel.target, AlertTarget::Job(_)) => false,
        None => !state.is_silenced(&alert.condition, now),
        // A rollback was over when it was reported.
        Some(_) => alert.condition.kind != ConditionKind::RolledBack || channel.target.has_incidents(),
    }
}

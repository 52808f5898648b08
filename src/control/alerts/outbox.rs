//! Decides what a channel is sent next, and records the outcome.
//!
//! Alerts that the limit delays come in one later message. A new `node-down` or `server-down` passes the limit, unless the channel
//! dispatches a job. A failed delivery is retried with a backoff from 1 second to 5 minutes, or after `Retry-After`; a successful test ends
//! the pause. An alert that has ended meanwhile is still reported, and one that was sent reports its end also during a silence.

use std::collections::BTreeSet;
use std::time::Duration;

use super::conditions::{Conditions, one_line};
use super::watcher::{is_alarming, is_routed, narrowed};
use super::{Failure, Message, mail};
use pannier_model::Text;
use pannier_model::alert::{Alert, AlertChannel, AlertRecord, AlertTarget, DeferredMail};
use pannier_model::condition::ConditionKind;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// The size limit of a dispatch's payload, in bytes.
const MAX_PAYLOAD: usize = 16 * 1024;

/// Beyond this number, the oldest deferred mail of a channel is given up.
pub const MAX_DEFERRED: usize = 20;

/// RFC 5321 advises to give up after 4 to 5 days.
const MAIL_LIFETIME: Duration = Duration::from_secs(4 * 24 * 3600);

/// After this many messages in a row beyond a channel's limit, the recoveries of machines wait.
const MAX_EXTRA_MESSAGES: usize = 10;

/// The message that is due: dead machines, other new alerts, reminders, then ends. At the channel's limit, all but the first wait.
///
/// A machine's recovery passes too, up to `MAX_EXTRA_MESSAGES`. Then its alert stays open, so further failures need no message.
/// A recovery takes the waiting alerts along, because it counts for the limit and would delay them further.
pub fn next_message(channel: &AlertChannel, conditions: &Conditions, state: &State, now: Timestamp) -> Option<Message> {
    let mut message = due_message(channel, conditions, state, now)?;
    let has_recovery = message.alerts.iter().any(|alert| is_passing_recovery(channel, alert));
    if is_at_limit(channel, now) && !has_recovery {
        message.alerts.retain(|alert| passes_limit(channel, alert));
        // A receiver must not take the whole message for a repetition of this part.
        message.id.push_str("-urgent");
    }
    (!message.alerts.is_empty()).then_some(message)
}

fn is_urgent(alert: &Alert) -> bool {
    alert.sent_at.is_none() && alert.end.is_none() && is_machine_down(alert)
}

fn is_machine_down(alert: &Alert) -> bool {
    matches!(alert.condition.kind, ConditionKind::NodeDown | ConditionKind::ServerDown)
}

fn is_passing_recovery(channel: &AlertChannel, alert: &Alert) -> bool {
    alert.end.is_some() && passes_limit(channel, alert)
}

/// A dispatched job may restart or replace machines, so its limit has no exception.
fn passes_limit(channel: &AlertChannel, alert: &Alert) -> bool {
    if matches!(channel.target, AlertTarget::Job(_)) {
        return false;
    }
    let is_recovery = is_machine_down(alert) && alert.sent_at.is_some() && alert.end.is_some();
    let extra_messages = channel.record.sent.len().saturating_sub(channel.limit as usize);
    is_urgent(alert) || (is_recovery && extra_messages < MAX_EXTRA_MESSAGES)
}

/// Until when the channel's limit delays a message that is due. `None` if it delays none.
pub fn delayed_until(channel: &AlertChannel, conditions: &Conditions, state: &State, now: Timestamp) -> Option<Timestamp> {
    let oldest_counted = *channel.record.sent.iter().nth_back((channel.limit as usize).checked_sub(1)?)?;
    let has_to_wait = |message: Message| message.alerts.iter().any(|alert| !passes_limit(channel, alert));
    let is_delayed = is_at_limit(channel, now) && due_message(channel, conditions, state, now).is_some_and(has_to_wait);
    is_delayed.then(|| oldest_counted + channel.limit_period)
}

fn is_at_limit(channel: &AlertChannel, now: Timestamp) -> bool {
    channel.record.sent.iter().filter(|at| now.waited_since(**at) < channel.limit_period).count() >= channel.limit as usize
}

fn due_message(channel: &AlertChannel, conditions: &Conditions, state: &State, now: Timestamp) -> Option<Message> {
    let record = &channel.record;
    let (mut new, mut reminders, mut ended) = (Vec::new(), Vec::new(), Vec::new());
    let mut needs_reminder = false;
    for alert in &record.alerts {
        let current = conditions.get(&alert.condition.key()).filter(|current| is_alarming(channel, current));
        let shown =
            || Alert { condition: current.map_or_else(|| alert.condition.clone(), |found| narrowed(channel, found)), ..alert.clone() };
        match alert.sent_at.map(|at| now.waited_since(at)) {
            _ if alert.end.is_some() => ended.push(alert.clone()),
            _ if state.is_silenced(current.unwrap_or(&alert.condition), now) => {}
            None => new.push(shown()),
            // Reminders that are due soon come with the first one.
            Some(age) if current.is_some() && !channel.repeat.is_zero() && age >= channel.repeat / 2 => {
                needs_reminder |= age >= channel.repeat;
                reminders.push(shown());
            }
            Some(_) => {}
        }
    }
    new.sort_by_key(|alert| !is_urgent(alert));
    if needs_reminder {
        new.append(&mut reminders);
    }
    new.append(&mut ended);
    if is_at_limit(channel, now) {
        new.sort_by_key(|alert| !passes_limit(channel, alert));
    }
    if new.is_empty() {
        return None;
    }
    let mut message = Message { id: record.changed_at.0.to_string(), channel: channel.name.clone(), alerts: new };
    if matches!(channel.target, AlertTarget::Job(_)) {
        message.shorten_to(MAX_PAYLOAD);
    }
    // An event is about one incident, and each event has its own outcome.
    if channel.target.has_incidents() {
        message.alerts.truncate(1);
    }
    Some(message)
}

/// The record after an attempt. A heartbeat is a message without alerts. `None` if the record stays as it is.
pub fn record_attempt(channel: &AlertChannel, message: &Message, failure: Option<&Failure>, now: Timestamp) -> Option<AlertRecord> {
    let mut record = AlertRecord { failure: failure.map(|failure| one_line(&failure.reason).into()), ..channel.record.clone() };
    if failure.is_none_or(Failure::is_partial) && !message.alerts.is_empty() {
        let mut keys = BTreeSet::new();
        keys.extend(message.alerts.iter().map(|alert| alert.condition.key()));
        record.alerts.retain_mut(|alert| {
            if !keys.contains(&alert.condition.key()) {
                return true;
            }
            alert.sent_at = Some(now);
            alert.end.is_none()
        });
        // At the limit, old times stay: they count the extra messages until a regular one is sent.
        if !is_at_limit(channel, now) {
            record.sent.retain(|at| now.waited_since(*at) < channel.limit_period);
        }
        record.sent.push(now);
        record.changed_at = now;
        record.deferred.retain(|earlier| earlier.id != message.id);
        record.deferred.extend(failure.and_then(|failure| deferred_mail(message, failure, now)));
        if record.deferred.len() > MAX_DEFERRED {
            record.deferred.remove(0);
        }
    }
    (record != channel.record).then_some(record)
}

/// The mail for the recipients that `failure` has deferred, if there are any.
pub fn deferred_mail(message: &Message, failure: &Failure, now: Timestamp) -> Option<DeferredMail> {
    let recipients = failure.deferred();
    let is_temporary = recipients.len() == failure.refused.len();
    (!recipients.is_empty()).then(|| DeferredMail {
        id: message.id.clone(),
        title: message.title(),
        text: message.text(mail::MAX_TEXT, str::to_owned),
        recipients,
        deferred_at: now,
        failure: is_temporary.then(|| one_line(&failure.reason).into()),
    })
}

/// The recipients that must get an earlier mail before the one with this id.
pub fn waiting_recipients(record: &AlertRecord, id: &str) -> Vec<Text> {
    record.deferred.iter().take_while(|mail| mail.id != id).flat_map(|mail| mail.recipients.iter().cloned()).collect()
}

/// The mail after another attempt. It has no recipients if it was delivered or is given up.
pub fn after_retry(mut mail: DeferredMail, failure: Option<&Failure>, now: Timestamp) -> DeferredMail {
    match failure {
        None => mail.recipients.clear(),
        Some(_) if now.waited_since(mail.deferred_at) >= MAIL_LIFETIME => (mail.recipients, mail.failure) = (Vec::new(), None),
        Some(failure) if failure.is_partial() => {
            mail.recipients = failure.deferred();
            if mail.recipients.len() < failure.refused.len() {
                mail.failure = None;
            }
        }
        Some(_) => {}
    }
    mail
}

/// The record with the result of [`after_retry`]. `None` if the record stays as it is.
pub fn record_retry(channel: &AlertChannel, mail: &DeferredMail) -> Option<AlertRecord> {
    let mut record = channel.record.clone();
    if let Some(stored) = record.deferred.iter_mut().find(|stored| stored.id == mail.id) {
        stored.clone_from(mail);
    }
    record.deferred.retain(|stored| !stored.recipients.is_empty());
    if mail.recipients.is_empty() && record.failure == mail.failure {
        record.failure = None;
    }
    (record != channel.record).then_some(record)
}

/// What a channel with new settings keeps of its record: the alerts and mails that it is still meant to get.
pub fn inherited(channel: &AlertChannel, earlier: &AlertRecord) -> AlertRecord {
    let alerts = earlier.alerts.iter().filter(|alert| is_routed(channel, &alert.condition));
    let alerts = alerts.map(|alert| Alert { condition: narrowed(channel, &alert.condition), ..alert.clone() }).collect();
    let mut deferred = earlier.deferred.clone();
    deferred.retain_mut(|mail| {
        mail.recipients.retain(|recipient| matches!(&channel.target, AlertTarget::Mail(target) if target.to.contains(recipient)));
        !mail.recipients.is_empty()
    });
    AlertRecord { alerts, changed_at: earlier.changed_at, sent: earlier.sent.clone(), failure: None, deferred }
}

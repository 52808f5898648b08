//! Decides what a channel has been told after its settings were replaced, by a user or by the restore of a snapshot.

use std::time::Duration;

use super::outbox::inherited;
use super::watcher::is_routed;
use pannier_model::alert::{AlertChannel, AlertRecord, AlertTarget};

/// New settings for a channel that exists.
pub struct Replacement<'a> {
    pub earlier: &'a AlertChannel,
    pub channel: &'a AlertChannel,
    /// The secret of a webhook is its address.
    pub has_same_secret: bool,
}

impl Replacement<'_> {
    /// The record for the new settings. With a new receiver, the open alerts are sent again.
    pub fn record(&self) -> AlertRecord {
        let record = inherited(self.channel, &self.earlier.record);
        if self.has_new_receiver() { with_unsent_alerts(record) } else { record }
    }

    /// As [`Self::record`], for settings from a snapshot. Their own record is outdated, so it is used only for another destination.
    pub fn restored_record(&self) -> AlertRecord {
        let (target, earlier) = (&self.channel.target, self.earlier);
        let is_mail = matches!((target, &earlier.target), (AlertTarget::Mail(_), AlertTarget::Mail(_)));
        if self.has_new_receiver() && !is_mail {
            return record_from_snapshot(self.channel);
        }
        AlertRecord { failure: earlier.record.failure.clone().filter(|_| *target == earlier.target), ..self.record() }
    }

    /// The number of open incidents that the channel will not resolve.
    pub fn abandoned_incidents(&self) -> usize {
        self.earlier.open_incidents().filter(|alert| self.has_new_receiver() || !is_routed(self.channel, &alert.condition)).count()
    }

    fn has_new_receiver(&self) -> bool {
        match (&self.channel.target, &self.earlier.target) {
            (AlertTarget::Mail(new), AlertTarget::Mail(old)) => new.to.iter().any(|recipient| !old.to.contains(recipient)),
            (new, old) => new != old || !self.has_same_secret,
        }
    }
}

/// The record of a restored channel if nothing is known about the messages since the snapshot.
pub fn record_from_snapshot(saved: &AlertChannel) -> AlertRecord {
    // Receivers drop a message whose id they have seen, and this id may have been used after the snapshot.
    let changed_at = saved.record.changed_at + Duration::from_nanos(1);
    with_unsent_alerts(AlertRecord { changed_at, deferred: Vec::new(), ..saved.record.clone() })
}

fn with_unsent_alerts(mut record: AlertRecord) -> AlertRecord {
    for alert in record.alerts.iter_mut().filter(|alert| alert.end.is_none()) {
        alert.sent_at = None;
    }
    record
}

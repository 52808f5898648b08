//! What a channel is sent after new settings, and after the restore of a snapshot.

use super::*;
use crate::replacement::{Replacement, record_from_snapshot};
use crate::targets;
use pannier_model::alert::Alert;

/// A channel that was told about one open alert.
fn told(target: AlertTarget) -> AlertChannel {
    let mut state = cluster(&["web"]);
    fail(&mut state, "web");
    let condition = Conditions::list(&state, &Observations::default(), at(1)).iter().next().unwrap().clone();
    let alerts = vec![Alert { condition, began_at: at(1), sent_at: Some(at(2)), end: None }];
    AlertChannel { target, record: AlertRecord { alerts, changed_at: at(2), ..AlertRecord::default() }, ..channel() }
}

fn pagerduty() -> AlertTarget {
    AlertTarget::Webhook { origin: "".into(), format: WebhookFormat::PagerDuty }
}

fn mail_to(names: &[&str]) -> AlertTarget {
    let to: Vec<String> = names.iter().map(|name| format!("{name}@example.org")).collect();
    targets::mail("smtp+plain://mail.example.org", "", "", &to).unwrap()
}

#[test]
fn only_a_new_receiver_gets_the_open_alerts_again() {
    for (old, target, has_same_secret, expected) in [
        (pagerduty(), pagerduty(), true, (false, 0)),
        (pagerduty(), pagerduty(), false, (true, 1)),
        (channel().target, pagerduty(), true, (true, 0)),
        (mail_to(&["ann", "bob"]), mail_to(&["ann"]), false, (false, 0)),
        (mail_to(&["ann", "bob"]), mail_to(&["ann", "dan"]), true, (true, 0)),
    ] {
        let (earlier, new) = (told(old), AlertChannel { target, ..channel() });
        let replacement = Replacement { earlier: &earlier, channel: &new, has_same_secret };
        assert_eq!((replacement.record().alerts[0].sent_at.is_none(), replacement.abandoned_incidents()), expected, "{:?}", new.target);
    }
}

#[test]
fn a_narrower_selection_abandons_incidents() {
    let earlier = told(pagerduty());
    let new = AlertChannel { filter: AlertFilter { jobs: vec!["db".into()], ..AlertFilter::default() }, ..earlier.clone() };
    assert_eq!(Replacement { earlier: &earlier, channel: &new, has_same_secret: true }.abandoned_incidents(), 1);
}

#[test]
fn a_restore_keeps_what_the_same_receiver_was_told() {
    let (firing, quiet) = (told(pagerduty()), AlertChannel { target: pagerduty(), ..channel() });
    for (saved, current) in [(&firing, &quiet), (&quiet, &firing)] {
        assert_eq!(Replacement { earlier: current, channel: saved, has_same_secret: true }.restored_record(), current.record);
    }
    let record = Replacement { earlier: &quiet, channel: &firing, has_same_secret: false }.restored_record();
    assert_eq!(record, record_from_snapshot(&firing));
    assert!(record.alerts[0].sent_at.is_none() && record.changed_at != firing.record.changed_at);
}

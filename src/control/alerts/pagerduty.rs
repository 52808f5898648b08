//! The events of PagerDuty's Events API v2. A `trigger` opens an incident, and a `resolve` with the same `dedup_key` closes it.
//!
//! An alert has the severity `critical` or `warning`. A test triggers and resolves an incident with the severity `info`.

use serde_json::{Value, json};

use super::Message;
use super::conditions::is_critical;
use super::message::alert_json;
use pannier_model::alert::Alert;
use pannier_model::condition::Subject;

const MAX_SUMMARY: usize = 1024;
const MAX_KEY: usize = 255;

/// The bodies of the requests, in their order. A test, and an alert that has ended before it was sent, open an incident and close it.
pub(crate) fn events(routing_key: &str, message: &Message) -> Vec<String> {
    let trigger = |key: &str, payload: Value| {
        json!({"routing_key": routing_key, "event_action": "trigger", "dedup_key": key, "client": "pannier", "payload": payload})
            .to_string()
    };
    let resolve = |key: &str| json!({"routing_key": routing_key, "event_action": "resolve", "dedup_key": key}).to_string();
    if message.alerts.is_empty() {
        let key = format!("pannier/{}/test", message.id);
        return vec![trigger(&key, json!({"summary": message.title(), "source": "pannier", "severity": "info"})), resolve(&key)];
    }
    let mut events = Vec::new();
    for alert in &message.alerts {
        let key = dedup_key(alert);
        if alert.end.is_none() || alert.sent_at.is_none() {
            events.push(trigger(&key, payload(alert)));
        }
        if alert.end.is_some() {
            events.push(resolve(&key));
        }
    }
    events
}

fn payload(alert: &Alert) -> Value {
    let condition = &alert.condition;
    let summary = format!("{}: {}", condition.title, condition.cause);
    let summary = &summary[..summary.floor_char_boundary(MAX_SUMMARY)];
    let severity = if is_critical(condition) { "critical" } else { "warning" };
    json!({
        "summary": summary,
        "source": subject(alert),
        "severity": severity,
        "timestamp": alert.began_at.rfc3339(),
        "class": condition.kind.name(),
        "custom_details": alert_json(alert),
    })
}

/// It is the same from an alert's beginning to its end, also in later releases. The time tells clusters with the same names apart.
fn dedup_key(alert: &Alert) -> String {
    let (_, kind) = alert.condition.key();
    let mut key = format!("pannier/{}/{}/{}", alert.began_at.0, kind.name(), subject(alert));
    key.truncate(key.floor_char_boundary(MAX_KEY));
    key
}

fn subject(alert: &Alert) -> String {
    match &alert.condition.subject {
        Subject::Cluster => "cluster".to_owned(),
        Subject::Node(id) => id.to_string(),
        Subject::Server(name) | Subject::Host(name) | Subject::Channel(name) => name.to_string(),
        Subject::Job(key) => format!("{}/{}", key.namespace, key.id),
        Subject::Volume { namespace, id } => format!("{namespace}/{id}"),
        Subject::Source { namespace, name } => format!("{namespace}/{name}"),
    }
}

//! The channels that alerts are sent to, with the record of what was sent, and silences.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::actor::Actor;
use crate::condition::{Condition, ConditionKind, Subject};
use crate::variable::SealedItems;
use crate::{JobKey, Text};
use pannier_util::clock::Timestamp;
use pannier_util::glob;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertChannel {
    pub name: Text,
    pub target: AlertTarget,
    /// The URL of a webhook or heartbeat, or the password of a mail server.
    pub secret: Option<SealedItems>,
    pub filter: AlertFilter,
    /// How long a condition must last before its alert begins, and be gone before it ends.
    pub wait: Duration,
    /// The time between reminders; zero: none. For a heartbeat, the time between requests.
    pub repeat: Duration,
    /// At most `limit` messages are sent within `limit_period`.
    pub limit: u32,
    pub limit_period: Duration,
    pub creator: Option<Arc<Actor>>,
    /// When these settings were stored.
    pub configured_at: Timestamp,
    pub record: AlertRecord,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertTarget {
    /// `origin` is the scheme, host and port of the secret URL.
    Webhook {
        origin: Text,
        format: WebhookFormat,
    },
    Mail(MailTarget),
    /// A parameterized job.
    Job(JobKey),
    /// It gets no alerts, but a request at regular times.
    Heartbeat {
        origin: Text,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookFormat {
    Json,
    Slack,
    Discord,
    Ntfy,
    Teams,
    Telegram,
    PagerDuty,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailTarget {
    pub host: Text,
    pub port: u16,
    pub security: MailSecurity,
    /// Empty: no authentication.
    pub user: Text,
    pub from: Text,
    pub to: Vec<Text>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MailSecurity {
    StartTls,
    Tls,
    Plain,
}

/// Selects conditions. Names are patterns with `*`. A field that is empty selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertFilter {
    pub namespace: Text,
    pub jobs: Vec<Text>,
    /// Names of nodes and servers.
    pub nodes: Vec<Text>,
    pub kinds: Vec<ConditionKind>,
}

/// What a channel was told, and what it is still to be told. A new leader continues from here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertRecord {
    pub alerts: Vec<Alert>,
    /// The last change of `alerts`. It identifies the next message.
    pub changed_at: Timestamp,
    /// The times of the newest messages, oldest first, for the limit.
    pub sent: Vec<Timestamp>,
    /// Why the last attempt has failed.
    pub failure: Option<Text>,
    /// Oldest first.
    #[serde(default)]
    pub deferred: Vec<DeferredMail>,
}

/// A mail that some recipients have got, and that the mail server has refused temporarily for others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredMail {
    /// The id of its message.
    pub id: String,
    pub title: String,
    pub text: String,
    /// Those that are still to get it.
    pub recipients: Vec<Text>,
    pub deferred_at: Timestamp,
    /// The failure of the channel that ends with the delivery. `None` if a recipient will never get the mail.
    pub failure: Option<Text>,
}

/// A condition that has lasted for its waiting time. It stays in the record until its end was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub condition: Condition,
    pub began_at: Timestamp,
    /// The last message that had it.
    pub sent_at: Option<Timestamp>,
    pub end: Option<AlertEnd>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertEnd {
    pub at: Timestamp,
    /// Empty if the subject works again. Else, for example, `the job was stopped`.
    pub note: Text,
}

/// For a time, no channel is told about the conditions that the filter covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub id: Text,
    pub filter: AlertFilter,
    pub until: Timestamp,
    pub comment: Text,
    pub creator: Option<Arc<Actor>>,
    pub create_index: u64,
    pub modify_index: u64,
    /// `None` below format level 10.
    #[serde(default)]
    pub created_at: Option<Timestamp>,
}

impl Silence {
    pub const LONGEST: Duration = Duration::from_secs(366 * 24 * 3600);

    /// One that begins in the future was added under a wrong clock.
    pub fn is_active(&self, now: Timestamp) -> bool {
        now < self.until && !self.created_at.unwrap_or(self.until - Self::LONGEST).is_ahead_of(now)
    }
}

impl AlertChannel {
    /// The alerts for which the receiver has an open incident.
    pub fn open_incidents(&self) -> impl Iterator<Item = &Alert> {
        self.record.alerts.iter().filter(|alert| self.target.has_incidents() && alert.sent_at.is_some())
    }
}

impl AlertTarget {
    /// Whether it keeps an incident open for each alert, until it is told the end.
    pub fn has_incidents(&self) -> bool {
        matches!(self, Self::Webhook { format: WebhookFormat::PagerDuty, .. })
    }
}

impl WebhookFormat {
    pub const ALL: [Self; 7] = [Self::Json, Self::Slack, Self::Discord, Self::Ntfy, Self::Teams, Self::Telegram, Self::PagerDuty];

    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Ntfy => "ntfy",
            Self::Teams => "teams",
            Self::Telegram => "telegram",
            Self::PagerDuty => "pagerduty",
        }
    }
}

impl AlertFilter {
    /// Whether it selects the subject of the condition.
    pub fn covers(&self, condition: &Condition) -> bool {
        let is_unscoped = self.namespace.is_empty() && self.jobs.is_empty();
        let has_subject = match &condition.subject {
            Subject::Job(key) => self.has_job(key),
            Subject::Volume { namespace, .. } | Subject::Source { namespace, .. } => {
                self.nodes.is_empty() && self.jobs.is_empty() && self.has_namespace(namespace)
            }
            Subject::Node(_) | Subject::Server(_) => is_unscoped && is_listed(&self.nodes, &condition.name),
            Subject::Cluster | Subject::Host(_) | Subject::Channel(_) => is_unscoped && self.nodes.is_empty(),
        };
        has_subject && self.has_kind(condition.kind)
    }

    /// Whether it selects the subject, or one of the affected jobs.
    pub fn is_affected_by(&self, condition: &Condition) -> bool {
        self.covers(condition) || (self.has_kind(condition.kind) && condition.jobs.iter().any(|key| self.has_job(key)))
    }

    pub fn has_job(&self, key: &JobKey) -> bool {
        self.nodes.is_empty() && self.has_namespace(&key.namespace) && is_listed(&self.jobs, &key.id)
    }

    fn has_namespace(&self, namespace: &str) -> bool {
        self.namespace.is_empty() || glob::matches(&self.namespace, namespace)
    }

    fn has_kind(&self, kind: ConditionKind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }
}

fn is_listed(patterns: &[Text], name: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| glob::matches(pattern, name))
}

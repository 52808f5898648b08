//! The conditions of the cluster, and the channels and silences of alerts. Times are Unix times in nanoseconds, and durations are texts
//! such as `30s`.

use serde::{Deserialize, Serialize};

use super::actor::Actor;
use pannier_model::Text;
use pannier_model::condition::ConditionKind;
use pannier_model::run::IMAGE_RUNS;

/// Something that is wrong in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Condition {
    /// Such as `node-down` or `restart-loop`.
    pub kind: String,
    /// `false` for a warning.
    pub critical: bool,
    /// A sentence without a full stop, such as `Node n2 is down`.
    pub title: String,
    pub cause: String,
    /// The commands that help next.
    pub commands: Vec<String>,
    /// This field and the next three identify the subject. What does not apply is empty.
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    #[serde(rename = "VolumeID")]
    pub volume_id: String,
    /// The name of the job, node, server, volume, host or channel.
    pub name: String,
    /// One affected instance.
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    pub task: String,
    /// The batch whose failed runs it describes.
    #[serde(rename = "BatchID", skip_serializing_if = "String::is_empty")]
    pub batch_id: String,
    /// The jobs that it affects, if the subject is no job.
    pub jobs: Vec<AffectedJob>,
    /// Another condition explains it, or it is harmless so far. It starts no alert.
    pub minor: bool,
    /// 0 if it is not known.
    pub since: i64,
    pub silenced: bool,
    /// The channels that were told.
    pub sent_to: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AffectedJob {
    pub namespace: String,
    #[serde(rename = "ID")]
    pub id: String,
}

/// Selects conditions. Names are patterns with `*`. A field that is empty selects everything.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertFilter {
    pub namespace: String,
    pub jobs: Vec<String>,
    /// Names of nodes and servers.
    pub nodes: Vec<String>,
    pub kinds: Vec<String>,
}

/// The settings of a channel. It has exactly one of `Webhook`, `MailTo`, `Job` and `Heartbeat`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertChannelRequest {
    /// A URL. It is stored encrypted, and never returned.
    pub webhook: String,
    /// `json`, `slack`, `discord`, `ntfy`, `teams`, `telegram` or `pagerduty`. If it is empty, the URL's host decides.
    pub format: String,
    /// For `telegram`: the id of a chat, or `@name` of a channel.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub chat: String,
    /// For `pagerduty`: the key of an integration. It is stored encrypted, and never returned.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub routing_key: String,
    pub mail_to: Vec<String>,
    /// By default the first recipient.
    pub mail_from: String,
    /// `smtp://host:port` for STARTTLS, `smtps://` for TLS, or `smtp+plain://`.
    pub mail_server: String,
    pub mail_user: String,
    /// It is stored encrypted, and never returned.
    pub mail_password: String,
    /// A parameterized job that gets alerts as its payload.
    pub job: String,
    pub job_namespace: String,
    /// A URL that is requested regularly. It is stored encrypted, and never returned.
    pub heartbeat: String,
    pub filter: AlertFilter,
    /// How long a condition must last. Empty for the default, as the next two.
    pub wait: String,
    /// The time between reminders, or between heartbeats.
    pub repeat: String,
    /// The most messages in a time, such as `10/10m`.
    pub limit: String,
    /// A channel with this name may exist.
    pub replace: bool,
}

/// A channel, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertChannel {
    pub name: String,
    /// The format of a webhook, or `mail`, `job` or `heartbeat`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// For people. Of a URL it has only scheme, host and port.
    pub target: String,
    pub filter: AlertFilter,
    pub wait: String,
    pub repeat: String,
    pub limit: String,
    pub creator: Option<Actor>,
    /// The last message; 0: none.
    pub sent_time: i64,
    /// The alerts whose beginning or end is still to be sent, and the mails that some recipients are still to get.
    pub unsent: u64,
    /// Why the last attempt has failed.
    pub error: String,
    /// The incidents that it has opened at PagerDuty, and not resolved yet.
    pub open_incidents: u64,
    /// Only in the response to a replacement: the open incidents of the earlier settings that the channel will not resolve.
    pub abandoned_incidents: u64,
}

/// For a time, no channel is told about some conditions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Silence {
    #[serde(rename = "ID")]
    pub id: String,
    pub filter: AlertFilter,
    pub end_time: i64,
    pub comment: String,
    pub creator: Option<Actor>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Duration"])))]
pub struct SilenceRequest {
    pub filter: AlertFilter,
    pub duration: String,
    pub comment: String,
}

impl Condition {
    /// Whether it reports failed runs of a batch or of images. These runs are a problem only while such a condition lasts.
    pub fn stands_for_runs(&self) -> bool {
        let is_of_images = self.job_id == IMAGE_RUNS;
        let is_run_failure = self.kind == ConditionKind::RunFailed.name();
        // The condition of a single run names its instance.
        let is_failed_batch = is_run_failure && self.alloc_id.is_empty();
        let is_failed_image_run = is_of_images && (is_run_failure || self.kind == ConditionKind::OutOfMemory.name());
        !self.minor && (is_failed_batch || is_failed_image_run)
    }

    /// What has become of it, in a few words.
    pub fn alert_status(&self) -> String {
        match &self.sent_to[..] {
            _ if self.silenced => "silenced".to_owned(),
            [] if self.minor => "minor".to_owned(),
            [] => "not sent".to_owned(),
            channels => format!("sent to {}", channels.join(", ")),
        }
    }
}

impl AlertChannel {
    pub fn status(&self) -> &'static str {
        match self.unsent {
            _ if !self.error.is_empty() => "failed",
            0 => "ready",
            _ => "pending",
        }
    }
}

impl AlertFilter {
    /// Such as `namespace shop; job web, db`.
    pub fn describe(&self) -> String {
        let parts = [
            ("namespace", self.namespace.clone()),
            ("job", self.jobs.join(", ")),
            ("node", self.nodes.join(", ")),
            ("kind", self.kinds.join(", ")),
        ];
        let parts: Vec<String> =
            parts.iter().filter(|(_, names)| !names.is_empty()).map(|(noun, names)| format!("{noun} {names}")).collect();
        if parts.is_empty() { "everything".to_owned() } else { parts.join("; ") }
    }
}

impl From<&pannier_model::alert::AlertFilter> for AlertFilter {
    fn from(filter: &pannier_model::alert::AlertFilter) -> Self {
        let strings = |names: &[Text]| names.iter().map(ToString::to_string).collect();
        let kinds = filter.kinds.iter().map(|kind| kind.name().to_owned()).collect();
        Self { namespace: filter.namespace.to_string(), jobs: strings(&filter.jobs), nodes: strings(&filter.nodes), kinds }
    }
}

impl From<&pannier_model::alert::Silence> for Silence {
    fn from(silence: &pannier_model::alert::Silence) -> Self {
        Self {
            id: silence.id.to_string(),
            filter: (&silence.filter).into(),
            end_time: silence.until.0,
            comment: silence.comment.to_string(),
            creator: silence.creator.as_deref().map(Actor::from),
        }
    }
}

//! Selects conditions, alert channels and silences. A principal sees a condition if it may see the subject or an affected job.

use std::collections::BTreeMap;

use super::VisibleState;
use crate::alerts::{channels, only_namespace};
use pannier_alerts::conditions::{Conditions, Observations, described_batch, is_critical};
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_model::alert::{AlertChannel, Silence};
use pannier_model::condition::{Condition, ConditionKey, Subject};
use pannier_util::clock::Timestamp;
use pannier_wire::types::alert as api;
use pannier_wire::types::alert::AffectedJob;

impl VisibleState {
    /// Without what only the leader knows: the health of servers, and the usage of disks. Causes come first.
    pub fn conditions(&self) -> Vec<api::Condition> {
        self.observed_conditions(&Observations::default())
    }

    pub(crate) fn observed_conditions(&self, observations: &Observations) -> Vec<api::Condition> {
        let now = Timestamp::now();
        // When each alert began, and the channels that were told.
        let mut alerts: BTreeMap<ConditionKey, (Timestamp, Vec<String>)> = BTreeMap::new();
        for channel in self.state.objects::<AlertChannel>() {
            // An alert that has ended is about an earlier event than the condition with its key.
            for alert in channel.record.alerts.iter().filter(|alert| alert.end.is_none()) {
                let (_, names) = alerts.entry(alert.condition.key()).or_insert((alert.began_at, Vec::new()));
                names.extend(alert.sent_at.map(|_| channel.name.to_string()));
            }
        }
        let mut shown = Vec::new();
        for condition in Conditions::list(&self.state, observations, now).iter() {
            let Some(mut row) = self.describe_condition(condition) else { continue };
            let (began_at, sent_to) = alerts.remove(&condition.key()).unwrap_or_default();
            (row.since, row.sent_to, row.silenced) =
                (condition.since.unwrap_or(began_at).0, sent_to, self.state.is_silenced(condition, now));
            if let Some(batch) = described_batch(&self.state, condition, now) {
                row.batch_id = batch.id.to_string();
            }
            shown.push(row);
        }
        shown
    }

    fn describe_condition(&self, condition: &Condition) -> Option<api::Condition> {
        let lists = |key: &JobKey| self.allows(Capability::ListJobs, Resource::Job(key));
        let affected = |key: &JobKey| AffectedJob { namespace: key.namespace.to_string(), id: key.id.to_string() };
        let (alloc_id, task) = condition.instance.as_ref().map(|(id, task)| (id.to_string(), task.to_string())).unwrap_or_default();
        let mut row = api::Condition {
            kind: condition.kind.name().to_owned(),
            critical: is_critical(condition),
            title: condition.title.clone(),
            cause: condition.cause.clone(),
            commands: condition.commands.clone(),
            name: condition.name.to_string(),
            alloc_id,
            task,
            jobs: condition.jobs.iter().filter(|key| lists(key)).map(affected).collect(),
            minor: condition.is_minor(),
            ..api::Condition::default()
        };
        let is_visible = match &condition.subject {
            Subject::Job(key) => {
                (row.namespace, row.job_id) = (key.namespace.to_string(), key.id.to_string());
                lists(key)
            }
            Subject::Node(id) => {
                row.node_id = id.to_string();
                self.node(*id).is_some() || !row.jobs.is_empty()
            }
            Subject::Volume { namespace, id } => {
                (row.namespace, row.volume_id) = (namespace.to_string(), id.to_string());
                self.allows(Capability::HostVolumeRead, Resource::Namespace(namespace))
            }
            Subject::Source { namespace, .. } => {
                row.namespace = namespace.to_string();
                self.allows(Capability::SourceRead, Resource::Namespace(namespace))
            }
            Subject::Host(_) => {
                self.allows(Capability::AgentRead, Resource::Cluster) || condition.jobs.iter().any(|key| self.reads_job(key))
            }
            Subject::Cluster | Subject::Server(_) | Subject::Channel(_) => self.is_operator(),
        };
        is_visible.then_some(row)
    }

    /// Empty unless the principal is an operator.
    pub fn alert_channels(&self) -> Vec<api::AlertChannel> {
        self.state.objects::<AlertChannel>().filter(|_| self.is_operator()).map(|channel| channels::describe(channel)).collect()
    }

    /// The silences that have not ended.
    pub fn silences(&self) -> Vec<api::Silence> {
        let is_visible = |silence: &Silence| {
            let Some(namespace) = only_namespace(&silence.filter) else { return self.is_operator() };
            let jobs = &silence.filter.jobs;
            self.is_operator()
                || self.allows(Capability::ReadJob, Resource::Namespace(namespace))
                || (!jobs.is_empty() && jobs.iter().all(|job| self.reads_job(&JobKey::new(namespace, job.clone()))))
        };
        let now = Timestamp::now();
        self.state
            .objects::<Silence>()
            .filter(|silence| silence.is_active(now) && is_visible(silence))
            .map(|silence| (&**silence).into())
            .collect()
    }

    fn is_operator(&self) -> bool {
        self.allows(Capability::OperatorRead, Resource::Cluster)
    }
}

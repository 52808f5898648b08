//! Evaluations, with all fields and as stubs in related ones.

use super::{counts, optional_id};
use crate::types::evaluation::{Evaluation, EvaluationStub};
use pannier_util::clock::Timestamp;

impl From<&pannier_model::Evaluation> for Evaluation {
    fn from(eval: &pannier_model::Evaluation) -> Self {
        Self {
            id: eval.id.to_string(),
            priority: eval.priority.into(),
            r#type: eval.job_type.into(),
            triggered_by: eval.trigger.into(),
            namespace: eval.job.namespace.to_string(),
            job_id: eval.job.id.to_string(),
            job_modify_index: eval.job_modify_index,
            node_id: optional_id(eval.node_id),
            deployment_id: optional_id(eval.deployment_id),
            status: eval.status.into(),
            status_description: eval.status_description.to_string(),
            wait_until: eval.wait_until.map(Timestamp::rfc3339),
            next_eval: optional_id(eval.next),
            previous_eval: optional_id(eval.previous),
            blocked_eval: optional_id(eval.blocked),
            failed_tg_allocs: eval.failed_groups.iter().map(|(group, metrics)| (group.to_string(), (&**metrics).into())).collect(),
            quota_limit_reached: eval.exhausted_quotas().next().map(|exhausted| exhausted.quota.to_string()).unwrap_or_default(),
            queued_allocations: counts(&eval.queued),
            snapshot_index: eval.snapshot_index,
            create_index: eval.create_index,
            modify_index: eval.modify_index,
            create_time: eval.create_time.0,
            modify_time: eval.modify_time.0,
            ..Self::default()
        }
    }
}

impl From<&pannier_model::Evaluation> for EvaluationStub {
    fn from(eval: &pannier_model::Evaluation) -> Self {
        Self {
            id: eval.id.to_string(),
            priority: eval.priority.into(),
            r#type: eval.job_type.into(),
            triggered_by: eval.trigger.into(),
            namespace: eval.job.namespace.to_string(),
            job_id: eval.job.id.to_string(),
            node_id: optional_id(eval.node_id),
            deployment_id: optional_id(eval.deployment_id),
            status: eval.status.into(),
            status_description: eval.status_description.to_string(),
            wait_until: eval.wait_until.map(Timestamp::rfc3339),
            next_eval: optional_id(eval.next),
            previous_eval: optional_id(eval.previous),
            blocked_eval: optional_id(eval.blocked),
            create_index: eval.create_index,
            modify_index: eval.modify_index,
            create_time: eval.create_time.0,
            modify_time: eval.modify_time.0,
        }
    }
}

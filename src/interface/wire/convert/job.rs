//! The API's form of the parts of a job.

use super::{optional_id, strings};
use crate::types::job::{DesiredUpdates, JobDeregisterResponse, JobRegisterResponse, JobSubmission, JobVersionTag, TaskGroupSummary};
use crate::types::status;
use pannier_model::Text;
use pannier_model::job_report::{ChangeCounts, GroupSummary, ProblemKind, Registered, Submission};
use pannier_model::version_tag::VersionTag;

impl From<ProblemKind> for status::ProblemKind {
    fn from(kind: ProblemKind) -> Self {
        match kind {
            ProblemKind::Deployment { .. } => Self::Deployment,
            ProblemKind::Failed => Self::Failed,
            ProblemKind::Restarting => Self::Restarting,
            ProblemKind::Unplaced => Self::Unplaced,
            ProblemKind::Unhealthy => Self::Unhealthy,
            ProblemKind::Disconnected => Self::Disconnected,
            ProblemKind::Starting => Self::Starting,
        }
    }
}

impl From<&GroupSummary> for TaskGroupSummary {
    fn from(group: &GroupSummary) -> Self {
        Self {
            queued: group.queued.into(),
            complete: group.complete.into(),
            failed: group.failed.into(),
            running: group.running.into(),
            starting: group.starting.into(),
            lost: group.lost.into(),
            unknown: group.unknown.into(),
        }
    }
}

impl From<&Registered> for JobRegisterResponse {
    fn from(registered: &Registered) -> Self {
        Self {
            eval_id: optional_id(registered.eval_id),
            eval_create_index: registered.eval_id.map_or(0, |_| registered.index),
            job_modify_index: registered.job_modify_index,
            warnings: String::new(),
            index: registered.index,
        }
    }
}

impl From<&Registered> for JobDeregisterResponse {
    fn from(registered: &Registered) -> Self {
        Self {
            eval_id: optional_id(registered.eval_id),
            eval_create_index: registered.eval_id.map_or(0, |_| registered.index),
            job_modify_index: registered.job_modify_index,
            index: registered.index,
        }
    }
}

impl From<&ChangeCounts> for DesiredUpdates {
    fn from(changes: &ChangeCounts) -> Self {
        Self {
            ignore: changes.ignore.into(),
            place: changes.place.into(),
            migrate: changes.migrate.into(),
            stop: changes.stop.into(),
            in_place_update: changes.in_place.into(),
            destructive_update: changes.destructive.into(),
            canary: changes.canary.into(),
            preemptions: changes.preemptions.into(),
            disconnect: changes.disconnect.into(),
            reconnect: changes.reconnect.into(),
            reschedule_now: changes.reschedule_now.into(),
            reschedule_later: changes.reschedule_later.into(),
        }
    }
}

impl From<&Submission> for JobSubmission {
    fn from(submission: &Submission) -> Self {
        Self {
            source: submission.source.to_string(),
            format: submission.format.to_string(),
            variable_flags: strings(&submission.variable_flags),
            variables: submission.variables.to_string(),
        }
    }
}

impl From<JobSubmission> for Submission {
    fn from(submission: JobSubmission) -> Self {
        let flags = submission.variable_flags.into_iter().map(|(name, value)| (Text::from(name), Text::from(value)));
        Self {
            source: submission.source.into(),
            format: submission.format.into(),
            variable_flags: flags.collect(),
            variables: submission.variables.into(),
        }
    }
}

impl From<&VersionTag> for JobVersionTag {
    fn from(tag: &VersionTag) -> Self {
        Self { name: tag.name.to_string(), description: tag.description.to_string(), tagged_time: tag.tagged_at.0 }
    }
}

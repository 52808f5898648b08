//! Jobs as rows of a list, their summaries, and responses to changes of jobs.

use std::collections::BTreeMap;

use pannier_model::Job;
use pannier_state::State;
use pannier_wire::convert::strings;
use pannier_wire::types::job::{JobChildrenSummary, JobListStub, JobSummary};

/// A row of a list.
pub fn stub(state: &State, job: &Job, with_meta: bool) -> JobListStub {
    JobListStub {
        id: job.key.id.to_string(),
        parent_id: job.parent_id.as_deref().unwrap_or_default().to_owned(),
        name: job.name.to_string(),
        namespace: job.key.namespace.to_string(),
        datacenters: job.datacenters.iter().map(ToString::to_string).collect(),
        node_pool: job.node_pool.to_string(),
        r#type: job.job_type.into(),
        priority: job.priority.into(),
        periodic: job.periodic.is_some(),
        parameterized_job: job.parameterized.is_some() && !job.dispatched,
        stop: job.stop,
        status: job.status.into(),
        status_description: String::new(),
        job_summary: Some(summary(state, job)),
        create_index: job.create_index,
        modify_index: job.modify_index,
        job_modify_index: job.job_modify_index,
        batch_index: state.batch_that_counts(job).map(|batch| batch.create_index),
        image_run: job.is_image_run(),
        submit_time: job.submit_time.0,
        meta: if with_meta { strings(&job.meta) } else { BTreeMap::new() },
    }
}

/// A job's allocations counted by state, and the children of a periodic or parameterized job.
pub fn summary(state: &State, job: &Job) -> JobSummary {
    let groups = state.summary(&job.key);
    JobSummary {
        job_id: job.key.id.to_string(),
        namespace: job.key.namespace.to_string(),
        summary: groups.iter().map(|(name, group)| (name.to_string(), group.into())).collect(),
        children: job.is_template().then(|| children(state, job)),
        condition: Some(super::condition::of(state, job)),
        steps: Vec::new(),
        create_index: job.create_index,
        modify_index: job.modify_index,
    }
}

fn children(state: &State, parent: &Job) -> JobChildrenSummary {
    let counts = state.child_counts(&parent.key);
    let outcomes = state.parent_runs(&parent.key).map(|runs| runs.counts).unwrap_or_default();
    JobChildrenSummary {
        pending: (counts.pending + state.waiting_runs_of(&parent.key)).into(),
        running: counts.running.into(),
        dead: counts.dead.into(),
        succeeded: outcomes.succeeded.into(),
        failed: outcomes.failed.into(),
        cancelled: outcomes.cancelled.into(),
    }
}

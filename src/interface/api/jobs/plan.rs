//! `PUT /v1/job/:id/plan`: what a registration of the job would change.

use std::collections::BTreeMap;

use crate::ApiError;
use crate::allocations::convert::StubFields;
use crate::call::{Call, HandlerResult};
use crate::router::is_own_client;
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::{EvalId, EvalStatus, EvalTrigger, Job};
use pannier_scheduler::DryRun;
use pannier_util::clock::Timestamp;
use pannier_wire::types::evaluation::Evaluation;
use pannier_wire::types::job::{DesiredUpdates, JobPlanRequest, JobPlanResponse, PlanAnnotations};

pub async fn plan(call: Call) -> HandlerResult {
    let request: JobPlanRequest = call.json()?;
    let parsed = crate::jobs::json::from_request(&call, Capability::PlanJob, request.job)?;
    if *parsed.job.key.id != *call.parameter() {
        return Err(ApiError::bad_request("Job ID does not match"));
    }
    // Read before the dry run, so that the difference is never based on a newer version of the job than the dry run.
    let state = call.api.server.store().load();
    let mut job = state.with_scaled_counts(&parsed.job).unwrap_or(parsed.job);
    let current = state.job(&job.key).cloned();
    job.predict_counts(current.as_deref());
    let run = call.api.server.plan_job(job.clone()).await?;
    let diff = request.diff.then(|| {
        let old = current.as_deref().map(|current| crate::jobs::credentials::visible(&call.principal, current));
        crate::jobs::json::diff(old.as_deref(), &crate::jobs::credentials::visible(&call.principal, &job), &run.groups)
    });
    let mut updates: BTreeMap<String, DesiredUpdates> =
        run.groups.iter().map(|(group, changes)| (group.to_string(), changes.into())).collect();
    // Nomad's clients tell a change by these numbers, and Nomad counts the allocations of one run of a periodic or parameterized job.
    if job.is_template() && !is_own_client(&call.headers) && current.as_ref().is_none_or(|current| !current.same_specification(&job)) {
        for group in &job.groups {
            updates.entry(group.name.to_string()).or_default().place = group.count.into();
        }
    }
    let response = JobPlanResponse {
        job_modify_index: current.as_ref().map_or(0, |job| job.job_modify_index),
        index: state.index(),
        created_evals: blocked(&job, &run).into_iter().collect(),
        diff,
        annotations: Some(PlanAnnotations {
            desired_tg_updates: updates,
            preempted_allocs: run
                .evicted
                .iter()
                .filter_map(|id| state.allocation(*id))
                .filter(|row| authorize(&call.principal, Capability::ListJobs, Resource::Job(&row.job.key)))
                .map(|row| crate::allocations::convert::stub_in(&state, row, StubFields { resources: false, task_states: false }))
                .collect(),
        }),
        failed_tg_allocs: (!run.failed.is_empty())
            .then(|| run.failed.iter().map(|(group, metrics)| (group.to_string(), (&**metrics).into())).collect()),
        next_periodic_launch: job
            .periodic
            .as_ref()
            .filter(|_| job.is_scheduled())
            .and_then(|periodic| periodic.next_launch(Timestamp::now()))
            .map(Timestamp::rfc3339),
        warnings: [parsed.warnings, run.warnings].concat().join("\n"),
    };
    call.plain(&response)
}

/// The evaluation that would wait for free resources.
fn blocked(job: &Job, run: &DryRun) -> Option<Evaluation> {
    if run.failed.is_empty() {
        return None;
    }
    let id = EvalId::random();
    let evaluation = pannier_model::Evaluation {
        status: EvalStatus::Blocked,
        status_description: "created to place remaining allocations".into(),
        failed_groups: run.failed.clone().into(),
        ..pannier_model::Evaluation::pending(id, job.key.clone(), job.job_type, job.priority, EvalTrigger::QueuedAllocs, Timestamp::now())
    };
    Some((&evaluation).into())
}

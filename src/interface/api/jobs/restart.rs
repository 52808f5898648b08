//! Starts, reads, continues and cancels the restart of a job.

use std::time::Duration;

use axum::http::StatusCode;

use super::existing_job;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use pannier_auth::{Capability, Resource};
use pannier_model::restart::{BatchSize, Phase, Restart, RestartOptions, Wait};
use pannier_model::{NodeId, Text};
use pannier_state::Table;
use pannier_state::requests::restarts::{RestartAction, RestartJob};
use pannier_util::clock::Timestamp;
use pannier_wire::types::restart::{JobRestart, JobRestartRequest, RestartWait, RestartedInstance};
use pannier_wire::types::status::{RestartPhase, RestartWaitKind};

pub async fn read(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let view = call.view_of_tables(&[Table::Restarts]).await?;
    existing_job(&view.state, &key)?;
    call.found(&view, &view.state.job_restarts(&key))
}

pub async fn start(call: Call) -> HandlerResult {
    let options = options_of(call.json_or_default()?)?;
    submit(&call, RestartAction::Start(options)).await
}

pub async fn proceed(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let promotion = call.require(Capability::PromoteDeployment, Resource::Job(&key));
    match (submit(&call, RestartAction::Continue { may_promote: promotion.is_ok() }).await, promotion) {
        // The denial names the missing capability.
        (Err(refusal), Err(denial)) if refusal.status == StatusCode::FORBIDDEN => Err(denial),
        (result, _) => result,
    }
}

pub async fn cancel(call: Call) -> HandlerResult {
    submit(&call, RestartAction::Cancel).await
}

async fn submit(call: &Call, action: RestartAction) -> HandlerResult {
    let key = call.job_key()?;
    match call.api.server.submit(RestartJob { key, action }).await {
        Ok(restart) => call.written(call.api.server.store().load().table_index(Table::Restarts), &to_wire(&restart)),
        Err(error @ ServerError::Invalid(_)) => Err(ApiError::new(StatusCode::CONFLICT, error.to_string())),
        Err(error) => Err(error.into()),
    }
}

fn options_of(request: JobRestartRequest) -> Result<RestartOptions, ApiError> {
    let selections = [!request.tasks.is_empty(), request.all_tasks, request.reschedule];
    if selections.into_iter().filter(|is_set| *is_set).count() > 1 {
        return Err(ApiError::bad_request("give only one of Tasks, AllTasks and Reschedule"));
    }
    if request.timeout.is_some() && selections.contains(&true) {
        return Err(ApiError::bad_request("Timeout cannot be combined with Tasks, AllTasks or Reschedule"));
    }
    if request.in_order && request.groups.is_empty() {
        return Err(ApiError::bad_request("InOrder needs Groups"));
    }
    let batch_size = match (request.batch_size, request.batch_percent) {
        (count, 0) => BatchSize::Count(count.max(1)),
        (0, percent @ 1..=100) => BatchSize::Percent(percent),
        _ => return Err(ApiError::bad_request("give either BatchSize, or BatchPercent from 1 to 100")),
    };
    let batch_wait = u64::try_from(request.batch_wait).map_err(|_| ApiError::bad_request("BatchWait must not be negative"))?;
    let nodes: Result<Vec<NodeId>, _> = request.nodes.iter().map(|id| id.parse()).collect();
    let mut nodes = nodes.map_err(|_| ApiError::bad_request("Nodes must have the full ids of nodes"))?;
    nodes.sort_unstable();
    nodes.dedup();
    Ok(RestartOptions {
        groups: request.groups.into_iter().map(Text::from).collect(),
        tasks: request.tasks.into_iter().map(Text::from).collect(),
        all_tasks: request.all_tasks,
        reschedules: request.reschedule,
        no_shutdown_delay: request.no_shutdown_delay,
        batch_size,
        batch_wait: Duration::from_nanos(batch_wait),
        asks: request.confirm_batches,
        is_forced: request.force,
        in_order: request.in_order,
        kill_timeout: request.timeout.map(|seconds| Duration::from_secs(seconds.into())),
        nodes,
    })
}

pub(crate) fn to_wire(restart: &Restart) -> JobRestart {
    let instances = restart.instances.iter().map(|instance| RestartedInstance {
        alloc_id: instance.alloc.to_string(),
        task_group: instance.slot.group.to_string(),
        index: instance.slot.index,
        phase: match instance.phase {
            Phase::Waiting => RestartPhase::Waiting,
            Phase::Ordered { .. } => RestartPhase::Restarting,
            Phase::Done => RestartPhase::Done,
            Phase::Skipped => RestartPhase::Skipped,
            Phase::Failed => RestartPhase::Failed,
        },
    });
    JobRestart {
        namespace: restart.job.namespace.to_string(),
        job_id: restart.job.id.to_string(),
        cause: restart.cause.into(),
        status: restart.status.into(),
        reschedule: restart.options.reschedules,
        instances: instances.collect(),
        wait: if restart.is_running() { restart.wait.as_ref().map(wait_to_wire) } else { None },
        start_time: restart.started_at.0,
        modify_time: restart.updated_at.0,
    }
}

fn wait_to_wire(wait: &Wait) -> RestartWait {
    let kind = match wait {
        Wait::Failure { .. } => RestartWaitKind::Failure,
        Wait::Vacancy { .. } => RestartWaitKind::Vacancy,
        Wait::Approval { .. } => RestartWaitKind::Approval,
        Wait::Observation { .. } => RestartWaitKind::Observation,
        Wait::Pilot { .. } => RestartWaitKind::Pilot,
        Wait::Window { .. } => RestartWaitKind::Window,
        Wait::Hold { .. } => RestartWaitKind::Hold,
        Wait::Node { .. } => RestartWaitKind::Node,
        Wait::Confirmation => RestartWaitKind::Confirmation,
    };
    let message = match wait {
        Wait::Window { opens_at: Some(time), .. } | Wait::Hold { until: time, .. } => {
            format!("{wait}, at {}", Timestamp(time.seconds() * 1_000_000_000))
        }
        _ => wait.to_string(),
    };
    let alloc_id = if let Wait::Failure { alloc, .. } = wait { alloc.to_string() } else { String::new() };
    RestartWait { kind, message, alloc_id }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn contradictory_options_are_refused() {
        let parse = |body: &Value| options_of(serde_json::from_value(body.clone()).unwrap());
        assert_eq!(parse(&json!({})), Ok(RestartOptions::default()));
        for body in [
            json!({"Tasks": ["a"], "Reschedule": true}),
            json!({"BatchSize": 2, "BatchPercent": 50}),
            json!({"BatchPercent": 101}),
            json!({"BatchWait": -1}),
            json!({"InOrder": true}),
            json!({"Nodes": ["shop-1"]}),
        ] {
            assert!(parse(&body).is_err(), "{body}");
        }
    }

    #[test]
    fn the_end_of_a_hold_is_given_to_the_second() {
        let wait = Wait::Hold { node: "a".into(), until: Timestamp(1_500_000_000) };
        assert!(wait_to_wire(&wait).message.ends_with("at 1970-01-01T00:00:01Z"));
    }
}

//! Gets the values for the checks of one policy.

use std::sync::Arc;
use std::time::Duration;

use super::addresses;
use super::fetch::Fetcher;
use crate::Server;
use crate::history::InstanceUsage;
use pannier_autoscale::{Aggregate, Policy, Reading, Resource, Sample, Source, response};
use pannier_model::{AllocClientStatus, Allocation, JobKey};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Nodes measure the mean of this time.
const MEASURING_TIME: Duration = Duration::from_secs(10);

/// It is an error if instances that have run for so long have no measurement at all.
const LATEST_MEASUREMENT: Duration = Duration::from_secs(60);

/// The instances of the group that have a node.
pub fn instances<'a>(state: &'a State, job: &JobKey, group: &'a str) -> impl Iterator<Item = &'a Arc<Allocation>> {
    // A failed instance keeps its place until it is replaced.
    let is_wanted = |row: &Allocation| !row.is_terminal() || (row.client_status == AllocClientStatus::Failed && !row.is_server_terminal());
    state.allocations_of_job(job).filter(move |row| *row.group == *group && is_wanted(row) && row.history.next.is_none())
}

/// For how long the measurements of the instance have counted. Those of its start do not: many programs need much more then.
fn warm_for(state: &State, row: &Allocation, now: Timestamp) -> Option<Duration> {
    let update = state.job(&row.job.key)?.group(&row.group)?.update.as_ref();
    // An instance is measured once it has run for its `min_healthy_time` and one measurement more.
    let warm_up = update.map_or(MEASURING_TIME, |update| update.min_healthy_time) + MEASURING_TIME;
    // The node's clock may be ahead of ours, or behind.
    let started_at = row.task_states.values().filter_map(|task| task.started_at).max()?.min(row.modify_time).max(row.create_time);
    now.waited_since(started_at).checked_sub(warm_up).filter(|_| row.client_status == AllocClientStatus::Running)
}

pub async fn measure(server: &Server, fetcher: &Fetcher, job: &JobKey, group: &str, policy: &Policy) -> Vec<Sample> {
    let now = Timestamp::now();
    let mut usage = None;
    let mut samples = Vec::new();
    for check in &policy.checks {
        let state = server.store().load();
        let running = instances(&state, job, group).filter(|row| row.client_status == AllocClientStatus::Running).count() as u32;
        let reading = |value| Sample::Value(Reading { value, instances: running, missing: 0 });
        samples.push(match &check.source {
            _ if !policy.is_active(check, now) => Sample::Inactive,
            Source::None => reading(0.0),
            source if source.needs_instances() && state.job(job).and_then(|job| job.group(group)).is_none_or(|group| group.count == 0) => {
                reading(0.0)
            }
            Source::Usage { aggregate, resource } => {
                if usage.is_none() {
                    usage = Some(server.group_usage(job, group, 2 * MEASURING_TIME).await);
                }
                of_usage(&state, job, group, usage.as_deref().unwrap_or_default(), *aggregate, *resource, now)
            }
            Source::Requests if running == 0 => Sample::Pending,
            Source::Requests => match server.group_requests(job, group, 2 * MEASURING_TIME).await {
                Some(rates) => reading(newest(&rates).unwrap_or(0.0) / f64::from(running)),
                None => Sample::Failed("a node with the ingress does not answer".to_owned()),
            },
            source @ (Source::Prometheus { .. } | Source::Url { .. }) => {
                let url = addresses::of_source(&state, server.config(), &job.namespace, source, now);
                let is_prometheus = matches!(source, Source::Prometheus { .. });
                let reason: fn(&[u8]) -> Option<String> = if is_prometheus { response::error_of_prometheus } else { no_reason };
                let body = match url {
                    Ok(url) => fetcher.get(url, server.config().autoscaling.headers_for(source), reason).await,
                    Err(refusal) => Err(refusal),
                };
                body.map_or_else(Sample::Failed, |body| of_response(source, &body, running))
            }
        });
    }
    samples
}

/// The job's author may not be allowed to read the responses of a URL.
fn no_reason(_: &[u8]) -> Option<String> {
    None
}

fn of_response(source: &Source, body: &[u8], instances: u32) -> Sample {
    let (value, is_partial) = match source {
        Source::Url { field, .. } => (response::of_url(body, field.as_deref()), false),
        _ => (response::of_prometheus(body), response::is_partial(body)),
    };
    match value.map(|value| Reading { value, instances, missing: 0 }) {
        Ok(reading) if is_partial => Sample::Partial(reading),
        Ok(reading) => Sample::Value(reading),
        Err(error) => Sample::Failed(error.to_string()),
    }
}

fn newest(values: &[Option<f32>]) -> Option<f64> {
    values.iter().rev().find_map(|value| *value).map(f64::from)
}

fn of_usage(
    state: &State,
    job: &JobKey,
    group: &str,
    usage: &[InstanceUsage],
    aggregate: Aggregate,
    resource: Resource,
    now: Timestamp,
) -> Sample {
    let mut values = Vec::new();
    for measured in usage {
        let row = state.allocation(measured.alloc).filter(|row| !row.is_terminal() && warm_for(state, row, now).is_some());
        let Some(node) = row.and_then(|row| state.node(row.node_id)) else { continue };
        let one_core = node.resources.cpu.0 as f64 / f64::from(node.resources.total_cores.max(1));
        let (series, percent) = match resource {
            Resource::Cpu => (&measured.cpu, one_core / 100.0),
            Resource::Memory => (&measured.memory, 1.0),
            Resource::CpuAllocated => (&measured.cpu, f64::from(measured.cpu_reserved) / 100.0),
            Resource::MemoryAllocated => (&measured.memory, f64::from(measured.memory_reserved) / 100.0),
        };
        values.extend(newest(series).map(|value| value / percent).filter(|value| value.is_finite()));
    }
    let (placed, measured) = (instances(state, job, group).count() as u32, values.len() as u32);
    match aggregate.of(&values) {
        Some(value) => Sample::Value(Reading { value, instances: measured, missing: placed.saturating_sub(measured) }),
        None if instances(state, job, group).any(|row| warm_for(state, row, now) > Some(LATEST_MEASUREMENT)) => {
            Sample::Failed("no node has sent measurements: the nodes do not answer, or run an older pannier".to_owned())
        }
        None => Sample::Pending,
    }
}

//! `GET /v1/metrics`: the agent's counters, and metrics of the cluster's and the node's state.

mod cluster;
mod conditions;
mod help;
mod process;
mod series;
mod text;

use std::sync::Arc;

use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse as _;
use tokio::sync::{broadcast, watch};

use self::series::Series;
use super::call::{Call, HandlerResult, encode};
use super::{ApiContext, ApiError};
use pannier_model::{AllocClientStatus, Allocation, EvalStatus};
use pannier_state::Store;
use pannier_state::changes::Change;
use pannier_util::clock::Timestamp;
use pannier_util::metrics::{MetricKey, Registry};
use pannier_wire::types::operator::{GaugeValue, MetricsSummary, SampledValue};

/// JSON, or text for Prometheus with `format=prometheus`.
pub async fn read(call: Call) -> HandlerResult {
    let is_text = match call.query.get("format") {
        None => false,
        Some("prometheus") => true,
        Some(other) => return Err(ApiError::bad_request(format!("unknown metrics format {other:?}"))),
    };
    if let Some(named) = call.query.get("node_id")
        && call.api.nodes.local().is_none_or(|node| node.node_id().to_string() != named)
    {
        return Err(ApiError::not_found("node not found; `node_id` needs the whole id"));
    }
    let (api, principal, pretty) = (call.api.clone(), call.principal.clone(), call.query.pretty());
    let response = async move {
        let mut series = collect(&api).await;
        series.keep_visible_to(&principal);
        if is_text {
            Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text::prometheus(series)).into_response())
        } else {
            encode(&summary(series), pretty)
        }
    };
    call.render(call.api.server.store().load().index(), Box::pin(response)).await
}

async fn collect(api: &ApiContext) -> Series {
    let mut series = Series::of(&api.metrics);
    if let Some(node) = api.nodes.local() {
        series.gauges.extend(node.gauges().await);
        series.counters.extend(node.counters().await);
    }
    series.gauges.extend(cluster::gauges(api));
    series.gauges.extend(process::gauges());
    series
}

fn summary(series: Series) -> MetricsSummary {
    let labels = |key: &MetricKey| key.labels.iter().cloned().collect();
    MetricsSummary {
        timestamp: Timestamp::now().rfc3339(),
        gauges: series.gauges.into_iter().map(|(key, value)| GaugeValue { labels: labels(&key), name: key.name, value }).collect(),
        points: Vec::new(),
        counters: series
            .counters
            .into_iter()
            .map(|(key, count)| SampledValue { labels: labels(&key), name: key.name, count, sum: count as f64, ..SampledValue::default() })
            .collect(),
        samples: series
            .timings
            .into_iter()
            .map(|(key, seen)| SampledValue {
                labels: labels(&key),
                name: key.name,
                count: seen.count,
                rate: 0.0,
                sum: seen.sum,
                min: seen.min,
                max: seen.max,
                mean: seen.mean(),
                stddev: seen.standard_deviation(),
            })
            .collect(),
    }
}

/// Counts the events of the cluster until the agent stops. It subscribes when it is called, not when it is first polled.
pub fn count(metrics: Arc<Registry>, store: &Store, mut stopping: watch::Receiver<bool>) -> impl Future<Output = ()> + Send + 'static {
    let mut feed = store.subscribe();
    let counter = |name: &str| metrics.counter(name, &[]);
    let completed = counter("nomad.allocations.completed_total");
    let failed = counter("nomad.allocations.failed_total");
    let placed = counter("nomad.allocations.placed_total");
    let evaluated = counter("nomad.evaluations.completed_total");
    async move {
        loop {
            let publication = tokio::select! {
                received = feed.recv() => match received {
                    Ok(publication) => publication,
                    // Some events are then not counted.
                    Err(broadcast::error::RecvError::Lagged(_)) => continue,
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                _ = stopping.wait_for(|stopping| *stopping) => return,
            };
            for change in publication.changes.iter().flat_map(|changes| &changes.changes) {
                match change {
                    Change::Allocation { before, after: Some(after), .. } => {
                        let became = |status| is_now(before.as_deref(), after, status);
                        placed.add(u64::from(before.is_none()));
                        completed.add(u64::from(became(AllocClientStatus::Complete)));
                        failed.add(u64::from(became(AllocClientStatus::Failed)));
                    }
                    Change::Evaluation { before, after: Some(after) } => {
                        let was_open = before.as_ref().is_none_or(|before| !before.is_terminal());
                        evaluated.add(u64::from(was_open && after.status == EvalStatus::Complete));
                    }
                    _ => {}
                }
            }
        }
    }
}

fn is_now(before: Option<&Allocation>, after: &Allocation, status: AllocClientStatus) -> bool {
    after.client_status == status && before.is_none_or(|before| before.client_status != status)
}

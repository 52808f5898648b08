//! The conditions of the cluster, and what channels and silences have in common.

pub mod channels;
pub(crate) mod routes;
pub mod silences;

use std::ops::RangeInclusive;
use std::time::Duration;

use super::ApiError;
use super::call::{Call, HandlerResult};
use super::page::Page;
use pannier_alerts::conditions::{Observations, ServerObservation};
use pannier_model::Text;
use pannier_model::alert::AlertFilter;
use pannier_model::condition::ConditionKind;
use pannier_util::go_duration;
use pannier_wire::types::alert as api;

const MAX_PATTERNS: usize = 50;
const MAX_PATTERN: usize = 256;

const YEAR: Duration = Duration::from_secs(366 * 24 * 3600);

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[]).await?;
    let servers = call.api.cluster.health().unwrap_or_default().servers.into_iter();
    let servers = servers.map(|server| ServerObservation { name: server.name.into(), is_alive: server.alive, is_voter: server.voter });
    let observations = Observations {
        servers: servers.collect(),
        usage: call.api.server.node_usage(),
        server_usage: call.api.server.server_usage(),
        ingresses: call.api.server.ingress_observations(),
        clones: call.api.server.refused_clones(),
    };
    call.rendered(&view, move |state| Ok(Page { rows: state.observed_conditions(&observations), next_token: None })).await
}

fn filter(asked: &api::AlertFilter) -> Result<AlertFilter, ApiError> {
    let is_bad = |name: &String| name.is_empty() || name.len() > MAX_PATTERN || name.contains(char::is_control);
    let names = || asked.jobs.iter().chain(&asked.nodes).chain(Some(&asked.namespace).filter(|name| !name.is_empty()));
    if names().count() > MAX_PATTERNS || names().any(is_bad) {
        return Err(ApiError::bad_request(format!("a filter has at most {MAX_PATTERNS} names, each of 1 to {MAX_PATTERN} bytes")));
    }
    if !(asked.nodes.is_empty() || (asked.namespace.is_empty() && asked.jobs.is_empty())) {
        return Err(ApiError::bad_request("no condition is about both a node and a job: name nodes, or a namespace and jobs"));
    }
    let is_unknown = |name: &&String| ConditionKind::ALL.iter().all(|kind| kind.name() != name.as_str());
    if let Some(name) = asked.kinds.iter().find(is_unknown) {
        let known: Vec<&str> = ConditionKind::ALL.iter().map(|kind| kind.name()).collect();
        return Err(ApiError::bad_request(format!("there is no kind {name:?}: use {}", known.join(", "))));
    }
    let kinds = ConditionKind::ALL.iter().copied().filter(|kind| asked.kinds.iter().any(|name| name == kind.name())).collect();
    let texts = |names: &[String]| names.iter().map(|name| Text::from(name.as_str())).collect();
    Ok(AlertFilter { namespace: asked.namespace.as_str().into(), jobs: texts(&asked.jobs), nodes: texts(&asked.nodes), kinds })
}

/// The namespace, if the filter selects nothing outside of it.
pub(crate) fn only_namespace(filter: &AlertFilter) -> Option<&str> {
    Some(&*filter.namespace).filter(|name| !name.is_empty() && !name.contains('*'))
}

fn duration(what: &str, text: &str, range: RangeInclusive<Duration>) -> Result<Duration, ApiError> {
    pannier_wire::days::parse(text).filter(|duration| range.contains(duration)).ok_or_else(|| {
        let [least, most] = [range.start(), range.end()].map(|bound| short(*bound));
        ApiError::bad_request(format!("{what} must be a duration from {least} to {most}, such as 30m, not {text:?}"))
    })
}

/// `4h` instead of `4h0m0s`.
pub(crate) fn short(duration: Duration) -> String {
    go_duration::format(duration).replace("m0s", "m").replace("h0m", "h")
}

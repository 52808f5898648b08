//! `GET /v1/ingress/routes`, and what the cluster says about the `ingress` blocks of a submitted job.

use std::collections::BTreeSet;

use super::ApiError;
use super::call::{Call, HandlerResult};
use super::page::Page;
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::Job;
use pannier_state::{State, Table};

pub async fn list(call: Call) -> HandlerResult {
    let namespace = call.query.namespace();
    let id = call.query.get("job").filter(|id| !id.is_empty()).map(str::to_owned);
    let view = call.view_of_tables(&[Table::Jobs, Table::Services]).await?;
    let problems = call.api.server.ingress_problems();
    let api_hosts = if id.is_none() { call.api.server.api_hosts().to_vec() } else { Vec::new() };
    call.rendered(&view, move |state| {
        let is_wanted = |job: &Job| namespace.includes(&job.key.namespace) && id.as_ref().is_none_or(|id| **id == *job.key.id);
        let mut rows = state.api_routes(&api_hosts);
        rows.extend(state.ingress_routes(&is_wanted));
        for row in &mut rows {
            row.problems.extend(problems.iter().filter(|(route, _)| *route == row.id).map(|(_, reason)| reason.clone()));
        }
        Ok(Page { rows, next_token: None })
    })
    .await
}

/// Refuses a job whose host or port is taken, and returns warnings. The state checks the claims again when the job is written.
pub fn check(call: &Call, state: &State, job: &Job) -> Result<Vec<String>, ApiError> {
    if let Some(clash) = state.ingress_clash(job) {
        return Err(ApiError::bad_request(clash.message(authorize(&call.principal, Capability::ListJobs, Resource::Job(&clash.owner)))));
    }
    let listeners: BTreeSet<&str> = job.ingresses().map(|routed| &*routed.ingress.listener).collect();
    let missing = listeners.into_iter().filter(|name| !state.ingress_nodes().any(|node| node.has_listener(name)));
    let reasons: BTreeSet<String> = missing.map(|name| no_listener(state.ingress_nodes().next().is_some(), name)).collect();
    Ok(reasons.into_iter().map(|reason| format!("ingress: {reason}")).collect())
}

/// Why no node serves a listener.
pub fn no_listener(has_ingress: bool, name: &str) -> String {
    if has_ingress {
        format!("no ready node has the listener {name:?}: add `listener {name:?} {{ ... }}` to the block `ingress` of a node")
    } else {
        "no ready node has the ingress on: add `ingress { enabled = true }` to the configuration of a node".to_owned()
    }
}

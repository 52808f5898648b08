//! Routes whose visitors get errors, with the most likely cause.

use std::collections::BTreeMap;

use super::jobs::{self, about_job};
use super::{Conditions, Observations, failing_job};
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::ingress::{Ingress, RoutedService};
use pannier_model::route_failure::RouteFailure;
use pannier_model::{Job, Node, Text};
use pannier_state::State;
use pannier_state::problems::explanation::{namespace_flag, status_command};
use pannier_util::clock::Timestamp;

/// From this share of failed requests at one ingress on, in per cent, an alert begins.
const ALERT_PERCENT: u64 = 5;

/// Fewer failures start an alert only if no request has succeeded.
const ALERT_FAILURES: u64 = 3;

pub(super) fn add(found: &mut Conditions, state: &State, observations: &Observations, now: Timestamp) {
    let mut failures: BTreeMap<&str, Vec<(&Node, &RouteFailure)>> = BTreeMap::new();
    let mut problems = BTreeMap::new();
    for ingress in &observations.ingresses {
        let Some(node) = state.node(ingress.node) else { continue };
        for failure in &ingress.failures {
            // The routes that protect instances of earlier versions count as the route itself.
            failures.entry(failure.route.split("#earlier-").next().unwrap_or_default()).or_default().push((node, failure));
        }
        problems.extend(ingress.problems.iter().map(|(route, reason)| (route.as_str(), format!("on node {}: {reason}", node.name))));
    }
    // A node that is down has its own condition.
    let ingresses: Vec<_> = state.nodes().filter(|node| node.has_ingress()).collect();
    let causes: Vec<&Condition> = if failures.is_empty() { Vec::new() } else { found.iter().collect() };
    let mut of_routes = Vec::new();
    for job in state.routed_jobs() {
        for (id, routed) in job.routes() {
            let listener = &routed.ingress.listener;
            if routed.ingress.is_parked() {
                if !is_served_by_another(state, routed.ingress) {
                    let reason = "this version of the job was made for a handover, and has no route: run `pannier source sync -force` for its \
                                  source";
                    of_routes.push(unserved(state, job, routed.ingress, reason));
                }
            } else if !ingresses.iter().any(|node| node.has_listener(listener)) {
                let reason = format!("no node has an ingress with the listener {:?}; see `pannier docs ingress`", &**listener);
                of_routes.push(unserved(state, job, routed.ingress, &reason));
            } else if let Some(reason) = problems.get(id.as_str()) {
                of_routes.push(unserved(state, job, routed.ingress, reason));
            } else if let Some(condition) = failures.get(id.as_str()).and_then(|reports| failing(&causes, state, job, routed, reports, now))
            {
                of_routes.push(condition);
            }
        }
    }
    for condition in of_routes {
        found.add(condition);
    }
}

fn is_served_by_another(state: &State, parked: &Ingress) -> bool {
    let claims = parked.claims();
    let mut blocks = state.routed_jobs().flat_map(|job| job.ingresses()).map(|routed| routed.ingress);
    blocks.any(|block| !block.is_parked() && block.claims().iter().any(|claim| claims.contains(claim)))
}

fn address(block: &Ingress) -> String {
    match block.hosts.first() {
        Some(host) => format!("{host}{}", block.path.trim_end_matches('/')),
        None => format!("{} port {}", block.protocol.name(), block.listen),
    }
}

fn unserved(state: &State, job: &Job, block: &Ingress, reason: &str) -> Condition {
    let predicate = format!("is not served at {}", address(block));
    about_job(state, ConditionKind::RouteFailing, &job.key, &predicate, reason, &[status_command(job)])
}

fn is_serious(failure: &RouteFailure) -> bool {
    failure.failures.saturating_mul(100) >= failure.requests.saturating_mul(ALERT_PERCENT)
        && failure.failures >= ALERT_FAILURES.min(failure.requests)
}

/// Each ingress is judged alone, because its visitors gain nothing from the others.
fn failing(
    causes: &[&Condition],
    state: &State,
    job: &Job,
    routed: RoutedService<'_>,
    reports: &[(&Node, &RouteFailure)],
    now: Timestamp,
) -> Option<Condition> {
    let (node, worst) = reports.iter().max_by_key(|(_, failure)| (is_serious(failure), failure.failures))?;
    let mut cause = format!("{} of the last {} failed on node {}: {}", worst.failures, worst.requests, node.name, worst.reason);
    let mut commands = vec![status_command(job)];
    let instance = worst.allocation.and_then(|id| state.allocation(id)).filter(|row| row.job.key == job.key);
    if let Some(row) = instance {
        cause += &format!(" (allocation {} on node {})", row.id.short(), row.node_name);
        commands.push(format!("pannier alloc logs{} -stderr {}", namespace_flag(&job.key.namespace), row.id.short()));
    }
    if let Some(likely) = likely_cause(causes, state, job, routed, now) {
        cause += &format!("; likely cause: {likely}");
    }
    let others: Vec<&str> = reports.iter().filter(|(other, _)| other.id != node.id).map(|(other, _)| &*other.name).collect();
    if !others.is_empty() {
        cause += &format!("; requests also fail on {}", others.join(", "));
    }
    let predicate = format!("fails requests to {}", address(routed.ingress));
    Some(Condition {
        instance: instance.map(|row| (row.id, Text::default())),
        importance: Importance::Harmless.when(!is_serious(worst)),
        ..about_job(state, ConditionKind::RouteFailing, &job.key, &predicate, &cause, &commands)
    })
}

fn likely_cause(causes: &[&Condition], state: &State, job: &Job, routed: RoutedService<'_>, now: Timestamp) -> Option<String> {
    if routed.group.count == 0 && !routed.group.scales_on_requests() {
        return Some(format!("the group {:?} has the count 0", &*routed.group.name));
    }
    let needed = state.needed_jobs(&job.key);
    let details = state.condition_details(job, now);
    let problems = &details.condition.problems;
    let is_cause = |condition: &&Condition| match condition.kind {
        // A node whose instances were replaced long ago explains nothing.
        ConditionKind::NodeDown => condition.jobs.contains(&job.key) && (condition.since.is_none() || !problems.is_empty()),
        _ => failing_job(condition).is_some_and(|key| needed.contains(key)),
    };
    let own_problem = || {
        let (problem, explanation) =
            problems.iter().zip(state.explain(job, problems, now)).find(|(problem, _)| !problem.group.is_empty())?;
        Some(jobs::cause(state, &details, problem, &explanation.message))
    };
    // The task has survived the kill, so anything that still fails is more likely.
    let is_kill = |condition: &&Condition| {
        condition.kind == ConditionKind::ProcessKilled
            && matches!(&condition.subject, Subject::Job(key) if *key == job.key || needed.contains(key))
    };
    let title = |condition: &Condition| condition.title.clone();
    causes.iter().copied().find(is_cause).map(title).or_else(own_problem).or_else(|| causes.iter().copied().find(is_kill).map(title))
}

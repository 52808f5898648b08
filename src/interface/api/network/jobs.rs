//! What the state of the network means for a submitted job.

use super::settings::some_of;
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::cluster_network::{Caller, Phase, Source};
use pannier_model::{Job, NodeStatus, TaskGroup, Text};
use pannier_state::State;
use pannier_util::suggest::did_you_mean;

pub(super) const ENABLE: &str = "an operator can run `pannier network enable`";

/// Whether the group would behave differently without the network.
pub(super) fn depends_on_network(group: &TaskGroup) -> bool {
    group.has_transparent_proxy() || group.all_services().any(|service| service.allow.is_some() || service.virtual_port.is_some())
}

/// Returns the warnings, or why the job cannot run.
pub fn check(principal: &Principal, state: &State, job: &Job) -> Result<Vec<String>, String> {
    let is_on = state.network_settings().is_some_and(|settings| settings.phase == Phase::On);
    super::aliases::check(state, job, is_on)?;
    super::protection::check(state, job, is_on).map_err(|refusal| refusal.to_string())?;
    let mut warnings = super::aliases::warnings(principal, state, job, is_on);
    for group in job.groups.iter().filter(|_| !is_on) {
        let path = format!("job.group[{}]", group.name);
        if group.has_transparent_proxy() {
            return Err(format!(
                "{path}: `transparent_proxy` needs the cluster network: {ENABLE}; or name each service in `upstreams`, with a \
                 `local_bind_port`"
            ));
        }
        if group.has_sidecar() {
            warnings.push(format!("{path}: plain proxies stand in for the sidecars, and traffic between nodes is not encrypted: {ENABLE}"));
        }
        for service in group.all_services().filter(|service| service.virtual_port.is_some()) {
            warnings.push(format!("{path}: the cluster network is off, so `virtual_port` of {:?} has no effect: {ENABLE}", &*service.name));
        }
    }
    if is_on && job.groups.iter().any(|group| depends_on_network(group) || group.has_sidecar()) {
        // A dev agent takes jobs before its node has joined the network.
        let has_one_node = state.nodes().nth(1).is_none();
        let takes_part = |node| state.network_member(node).map_or(has_one_node, |member| member.takes_part());
        let outside = state.nodes().filter(|node| node.status == NodeStatus::Ready && node.pool == job.node_pool && !takes_part(node.id));
        let outside: Vec<String> = outside.map(|node| node.name.to_string()).collect();
        if !outside.is_empty() {
            let effect = match job.groups.iter().any(TaskGroup::needs_cluster_address) {
                true => "groups with `allow` or `transparent_proxy` are not placed there",
                false => "allocations there have neither its rules nor its encryption",
            };
            warnings.push(format!("job: the cluster network lacks {}, so {effect}: see `pannier network status`", some_of(&outside)));
        }
    }
    for group in &job.groups {
        for service in group.all_services() {
            for entry in service.allow.iter().flatten() {
                let Some(problem) = unknown_caller(principal, state, job, entry) else { continue };
                let (group, service, entry) = (&group.name, &*service.name, &**entry);
                warnings.push(format!("job.group[{group}]: {entry:?} in `allow` of {service:?} admits nobody yet: {problem}"));
            }
        }
    }
    Ok(warnings)
}

/// Why an entry of `allow` names nobody. Says nothing about a namespace in which the principal may not read all jobs.
fn unknown_caller(principal: &Principal, state: &State, job: &Job, entry: &str) -> Option<String> {
    let (namespace, name) = match Source::parse(entry, &job.key.namespace).ok()? {
        Source::Named { namespace, name } => (namespace, Some(name)),
        Source::Namespace(namespace) => (namespace, None),
        _ => return None,
    };
    if !authorize(principal, Capability::ReadJob, Resource::Namespace(&namespace)) {
        return None;
    }
    if !state.has_namespace(&namespace) {
        return Some(format!("there is no namespace {:?}; `pannier namespace list` shows them", &*namespace));
    }
    let name = name?;
    let others = state.jobs().map(|other| &**other).filter(|other| other.key != job.key);
    let mut known: Vec<Text> = Vec::new();
    for other in std::iter::once(job).chain(others).filter(|other| other.key.namespace == namespace) {
        for caller in other.groups.iter().map(|group| Caller::of(other, group)) {
            if caller.names.contains(&name) {
                return None;
            }
            known.extend(caller.names.into_iter().filter(|name| !name.contains(' ')));
        }
    }
    let hint = did_you_mean(&name, known.iter().map(|known| &**known)).map(|hint| format!("; {hint}")).unwrap_or_default();
    Some(format!("the namespace {:?} has no such service or job{hint}", &*namespace))
}

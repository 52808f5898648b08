//! Refuses a job whose protection the cluster cannot enforce.

use super::jobs::ENABLE;
use pannier_model::protected_ports::UNFILTERED_ATTRIBUTE;
use pannier_model::{Job, Text};
use pannier_scheduler::suitable_nodes;
use pannier_state::State;

#[derive(Debug, thiserror::Error)]
pub(super) enum Unenforceable {
    #[error("job.group[{group}]: `allow` of {service:?} needs the cluster network, which is off: {ENABLE}; or remove `allow`")]
    NetworkOff { group: Text, service: Text },
    #[error(
        "job.group[{group}]: `allow` of {service:?} needs an address in the cluster network: give the group's network \
         `mode = \"bridge\"`, or remove `allow`"
    )]
    NoClusterAddress { group: Text, service: Text },
    #[error(
        "job.group[{group}]: other machines would reach the port {port:?} without its protection, because the node {node} cannot close \
         it: {reason}. Run that agent as root and with nftables, or add the constraint that `${{attr.{UNFILTERED_ATTRIBUTE}}}` \
         `is_not_set`. On a single machine, give the port `host_network = \"127.0.0.1\"`, and listen only there. To publish the port, \
         make it `static`"
    )]
    OpenPort { group: Text, port: Text, node: Text, reason: String },
}

/// `is_on`: whether the cluster network is. A job can always be stopped.
pub(super) fn check(state: &State, job: &Job, is_on: bool) -> Result<(), Unenforceable> {
    if job.stop {
        return Ok(());
    }
    for group in &job.groups {
        if let Some(service) = group.all_services().find(|service| service.allow.is_some()) {
            let name = group.name.clone();
            let service = service.name.clone();
            if !group.may_have_cluster_address() {
                return Err(Unenforceable::NoClusterAddress { group: name, service });
            }
            if !is_on {
                return Err(Unenforceable::NetworkOff { group: name, service });
            }
            // The group runs only on nodes in the cluster network, and all of them can filter.
            continue;
        }
        for port in group.protected_ports() {
            for node in state.nodes() {
                let Some(reason) = node.why_unfiltered(port) else { continue };
                if !suitable_nodes(job, group, &mut std::iter::once(&**node)).is_empty() {
                    return Err(Unenforceable::OpenPort {
                        group: group.name.clone(),
                        port: port.label.clone(),
                        node: node.name.clone(),
                        reason: reason.to_owned(),
                    });
                }
            }
        }
    }
    Ok(())
}

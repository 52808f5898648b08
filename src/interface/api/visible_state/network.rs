//! The services of visible jobs in the cluster network.

use std::net::Ipv4Addr;

use super::VisibleState;
use pannier_auth::Capability;
use pannier_model::JobKey;
use pannier_model::cluster_network::{Rule, ServiceKey};

/// A `service` block, with who may call it.
pub struct ServiceAccess<'a> {
    pub job: &'a JobKey,
    pub service: ServiceKey,
    pub address: Option<Ipv4Addr>,
    pub ports: Vec<u16>,
    pub rule: Rule,
}

impl VisibleState {
    /// Those of the jobs that are not stopped, without launched jobs. `None`: the network is off.
    pub fn service_access(&self) -> Option<Vec<ServiceAccess<'_>>> {
        let settings = self.state.network_settings()?;
        let mut rows = Vec::new();
        for job in self.jobs_for(Capability::ReadJob).filter(|job| !job.stop && job.parent_id.is_none()) {
            for (group, declared) in job.groups.iter().flat_map(|group| group.all_services().map(move |service| (group, service))) {
                let service = ServiceKey::new(&job.key.namespace, &declared.name);
                let (address, rule) = (self.state.service_address(&service), Rule::of(job, group, Some(declared), &settings));
                rows.push(ServiceAccess { job: &job.key, service, address, ports: group.virtual_ports(declared), rule });
            }
        }
        Some(rows)
    }
}

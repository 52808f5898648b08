//! The floating addresses and DNS records that would not follow a failure, and the hosts in maintenance.

use super::{Conditions, condition};
use pannier_model::condition::{ConditionKind, Subject};
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress_address::{DnsZone, FloatingAddress};
use pannier_state::State;

const PAUSED: &str = "it is from the state of another cluster. If that one is out of service, run `pannier operator resume`";

fn add_maintenance(found: &mut Conditions, state: &State) {
    for HostMaintenance { namespace, host, .. } in state.objects::<HostMaintenance>().map(|row| &**row) {
        let flag = if &**namespace == "default" { String::new() } else { format!("-namespace {namespace} ") };
        let commands = [format!("pannier ingress maintenance -end {flag}{}", pannier_util::shell::quoted(host))];
        if let Some(job) =
            state.routed_jobs().chain(state.sampled_jobs()).find(|job| job.key.namespace == *namespace && job.serves_host(host))
        {
            let (subject, title) = (Subject::Job(job.key.clone()), format!("The host {host} is in maintenance"));
            found.add(condition(ConditionKind::HostMaintenance, subject, &job.key.id, &title, "its visitors get a notice", &commands));
        }
    }
}

pub(super) fn add(found: &mut Conditions, state: &State) {
    add_maintenance(found, state);
    let mut add = |name: &str, title: String, cause: &str, noun: &str| {
        let commands = [format!("pannier ingress {noun} list")];
        found.add(condition(ConditionKind::AddressFailing, Subject::Host(name.into()), name, &title, cause, &commands));
    };
    for address in state.objects::<FloatingAddress>() {
        if let Some(cause) = address.is_paused.then_some(PAUSED).or(address.problem.as_deref()) {
            add(&address.ip.to_string(), format!("The floating address {} has a problem", address.ip), cause, "address");
        }
    }
    for zone in state.objects::<DnsZone>() {
        let mut failing = zone.hosts.iter().filter_map(|(name, host)| Some(format!("{name}: {}", host.problem.as_ref()?)));
        let of_zone = zone.is_paused.then_some(PAUSED).or(zone.failure.as_deref()).map(str::to_owned);
        if let Some(cause) = of_zone.or_else(|| failing.next()).or_else(|| zone.warning.as_deref().map(str::to_owned)) {
            add(&zone.name, format!("The DNS records in {} are not kept up to date", zone.name), &cause, "dns");
        }
    }
}

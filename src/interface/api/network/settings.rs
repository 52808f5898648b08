//! Enables, changes and disables the network.

use std::net::SocketAddrV4;
use std::time::Duration;

use futures_util::future::join_all;

use super::node::ask_status;
use super::status::summary;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_model::cluster_network::{ClusterNetwork, Ipv4Net, Phase, ServiceAddress, Settings, overlaps};
use pannier_model::{Node, NodeStatus};
use pannier_state::State;
use pannier_state::objects::Write;
use pannier_wire::types::network::{NetworkRequest, NetworkStatus};

/// How many nodes are asked at a time.
const PARALLEL: usize = 256;

/// How many nodes or jobs a message names.
const MAX_NAMED: usize = 5;

/// How long the response waits for running containers to join. Those on a node that is offline or left out never do.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn enable(call: Call) -> HandlerResult {
    let request: NetworkRequest = call.json_or_default()?;
    let state = call.api.server.store().load();
    let current = stored(&state);
    let settings = changed(current, &request).map_err(ApiError::bad_request)?;
    let mut warnings = Vec::new();
    if current.phase == Phase::Off {
        let overlapping = Box::pin(overlapping_routes(&call, &state, settings.range, &mut warnings)).await;
        let overlap = format!("the range {} overlaps {}", settings.range, some_of(&overlapping));
        if !overlapping.is_empty() && !request.force {
            return Err(ApiError::bad_request(format!("{overlap}: choose another one with -range, or leave these nodes out with -force")));
        }
        let is_in_range = |address: &str| address.parse().is_ok_and(|address: SocketAddrV4| settings.range.contains(address.ip()));
        if let Some(server) = call.api.server.status().peers.iter().find(|server| is_in_range(&server.address)) {
            return Err(ApiError::bad_request(format!(
                "the range {} has the address {} of a server, which nodes would no longer reach: choose another one with -range",
                settings.range, server.address
            )));
        }
        warnings.extend((!overlapping.is_empty()).then_some(overlap));
    } else if settings.mtu != current.mtu {
        warnings.push("running allocations keep the MTU of their interfaces until they are replaced".to_owned());
    }
    let response = store(&call, &state, settings, &warnings).await?;
    if current.phase != Phase::On {
        // The next request may spread their project.
        let _ = tokio::time::timeout(JOIN_TIMEOUT, wait_for_containers(&call)).await;
    }
    Ok(response)
}

async fn wait_for_containers(call: &Call) {
    let mut changes = call.api.server.store().watch_applied();
    while super::aliases::has_joining_containers(&call.api.server.store().load()) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

pub async fn disable(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let current = stored(&state);
    if current.phase != Phase::On {
        return call.written(state.index(), &summary(&state));
    }
    let joined = super::aliases::joined_across_nodes(&state);
    let needs_network = |job: &pannier_model::Job| {
        !job.stop && (job.spreads_aliases() || joined.contains(&job.key) || job.groups.iter().any(super::jobs::depends_on_network))
    };
    let jobs: Vec<String> = state.jobs().filter(|job| needs_network(job)).map(|job| job.key.to_string()).collect();
    if !jobs.is_empty() && !call.query.flag("force", false)? {
        let visible = call.visible(std::sync::Arc::clone(&state));
        let named: Vec<String> = visible.jobs().filter(|job| needs_network(job)).map(|job| job.key.to_string()).collect();
        return Err(ApiError::bad_request(format!(
            "jobs need the network for `allow`, `virtual_port`, `transparent_proxy` or containers on several nodes ({}): change or stop them first; with -force, their \
             new allocations are open to all machines and jobs of the cluster",
            if named.is_empty() { jobs.len().to_string() } else { some_of(&named) }
        )));
    }
    let has_services = state.objects::<ServiceAddress>().any(|row| row.released_at.is_none() && row.service.group().is_none());
    let warning = "new allocations no longer find services by their short names or below virtual.pannier: change such jobs to \
                   NAME.service.consul and a published port";
    store(&call, &state, Settings { phase: Phase::Draining, ..current }, has_services.then(|| warning.to_owned()).as_slice()).await
}

pub(super) fn stored(state: &State) -> Settings {
    state.object::<ClusterNetwork>(&()).map(|network| network.settings).unwrap_or_default()
}

/// The settings after a request to enable the network.
pub(super) fn changed(current: Settings, request: &NetworkRequest) -> Result<Settings, String> {
    let range = match &request.range {
        Some(text) => text.parse().map_err(|_| format!("{text:?} is not a range of IPv4 addresses, such as 10.72.0.0/13"))?,
        None => current.range,
    };
    if range != current.range && current.phase != Phase::Off {
        let first = if current.phase == Phase::On { "run `pannier network disable`, and " } else { "" };
        return Err(format!("the range stays {} until the network is off: {first}replace the allocations that use it", current.range));
    }
    if request.rotate_keys && current.phase != Phase::On {
        return Err(format!("keys are only replaced while the network is on, and it is {}", current.phase.name()));
    }
    let key_generation = current.key_generation.wrapping_add(request.rotate_keys.into());
    let mut settings = Settings { phase: Phase::On, range, key_generation, ..current };
    settings.mtu = request.mtu.unwrap_or(current.mtu);
    settings.port = request.port.unwrap_or(current.port);
    settings.deny_by_default = request.deny_by_default.unwrap_or(current.deny_by_default);
    settings.check().map(|()| settings)
}

/// Asks all nodes. One that cannot be asked gets a warning: it checks the range itself before it takes part.
async fn overlapping_routes(call: &Call, state: &State, range: Ipv4Net, warnings: &mut Vec<String>) -> Vec<String> {
    let nodes: Vec<&Node> = state.nodes().filter(|node| node.status == NodeStatus::Ready).map(|node| &**node).collect();
    let (mut overlapping, mut silent) = (Vec::new(), Vec::new());
    let is_in_range =
        |route: &&String| route.split(' ').next().and_then(|route| route.parse().ok()).is_some_and(|route| overlaps(route, range));
    for nodes in nodes.chunks(PARALLEL) {
        let answers = join_all(nodes.iter().map(|node| ask_status(&call.api, node.id))).await;
        for (node, answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(found) => {
                    overlapping.extend(found.routes.iter().find(is_in_range).map(|route| format!("{route} of node {}", node.name)));
                }
                Err(reason) => silent.push(format!("{} {reason}", node.name)),
            }
        }
    }
    if !silent.is_empty() {
        warnings.push(format!("some nodes keep the bridge until they can take part: {}", some_of(&silent)));
    }
    overlapping
}

async fn store(call: &Call, state: &State, settings: Settings, warnings: &[String]) -> HandlerResult {
    let known = state.object::<ClusterNetwork>(&());
    let index = match known {
        Some(known) if known.settings == settings => known.modify_index,
        _ => {
            let write = Write::put(ClusterNetwork { settings, create_index: 0, modify_index: 0 });
            call.api.server.submit(write.if_index(Some(known.map_or(0, |known| known.modify_index)))).await?
        }
    };
    call.written(index, &NetworkStatus { warnings: warnings.join("\n"), ..summary(&call.api.server.store().load()) })
}

pub(super) fn some_of(names: &[String]) -> String {
    let named = names[..names.len().min(MAX_NAMED)].join(", ");
    if names.len() > MAX_NAMED { format!("{named} and {} more", names.len() - MAX_NAMED) } else { named }
}

//! Requests about the agent itself.

pub mod monitor;
pub mod program;
pub(crate) mod routes;

use std::collections::BTreeMap;

use axum::http::StatusCode;

use super::call::{Call, HandlerResult, done};
use super::handles::{AgentDescription, Peer, RestrictError, ServerStatus};
use super::{ApiError, NO_LEADER, NO_PATH_TO_NODE};
use pannier_model::NodeId;
use pannier_wire::types::agent::{
    AgentHealth, AgentHost, AgentJoinResponse, AgentMember, AgentPartHealth, AgentScheduler, AgentSchedulers, AgentSchedulersConfig,
    AgentSelf, HostData, ServerMembers,
};
use pannier_wire::types::status::MemberStatus;

/// `GET /v1/agent/self`.
pub async fn own(call: Call) -> HandlerResult {
    let agent = call.api.agent.description();
    let status = call.api.server.status();
    let own_peer = status.peers.iter().find(|peer| peer.name == status.name).cloned().unwrap_or_else(|| Peer {
        name: agent.name.clone(),
        address: agent.rpc_address.clone(),
        alive: true,
        ..Peer::default()
    });
    let own_node = call.api.nodes.local().map(|node| node.node_id());
    let body = AgentSelf {
        member: member(&own_peer, &status, Some(&agent.version)),
        stats: statistics(&status, &agent, own_node),
        config: agent.config,
    };
    call.plain(&body)
}

fn statistics(status: &ServerStatus, agent: &AgentDescription, own_node: Option<NodeId>) -> BTreeMap<String, BTreeMap<String, String>> {
    let text_map = |pairs: &[(&str, String)]| pairs.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    let raft = text_map(&[
        ("state", if status.is_leader { "Leader" } else { "Follower" }.to_owned()),
        ("term", status.term.to_string()),
        ("last_log_index", status.last_log_index.to_string()),
        ("commit_index", status.commit_index.to_string()),
        ("applied_index", status.applied_index.to_string()),
        ("last_snapshot_index", status.last_snapshot_index.to_string()),
        ("num_peers", status.peers.len().saturating_sub(1).to_string()),
    ]);
    let nomad = text_map(&[
        ("server", agent.server_enabled.to_string()),
        ("leader", status.is_leader.to_string()),
        ("leader_addr", status.leader.clone().unwrap_or_default()),
        ("bootstrap", (status.peers.len() == 1).to_string()),
        ("known_regions", "1".to_owned()),
    ]);
    let mut statistics = BTreeMap::from([("nomad".to_owned(), nomad), ("raft".to_owned(), raft)]);
    if let Some(node) = own_node {
        let client = text_map(&[("node_id", node.to_string()), ("known_servers", status.peers.len().to_string())]);
        statistics.insert("client".to_owned(), client);
    }
    statistics
}

pub async fn members(call: Call) -> HandlerResult {
    let status = call.api.server.status();
    let builds = call.api.cluster.builds().await;
    let has_failed = status.peers.iter().any(|peer| !builds.contains_key(&peer.id));
    let witnesses: Vec<&Peer> = status.peers.iter().filter(|peer| has_failed && builds.contains_key(&peer.id)).collect();
    let questions: Vec<_> = witnesses.iter().map(|peer| call.api.cluster.reached_by(peer.id.clone())).collect();
    let reached = futures_util::future::join_all(questions).await;
    let describe = |peer: &Peer| {
        let mut member = member(peer, &status, builds.get(&peer.id));
        if member.status == MemberStatus::Failed
            && let Some((witness, _)) = witnesses.iter().zip(&reached).find(|(_, ids)| ids.contains(&peer.id))
        {
            member.tags.insert(AgentMember::REACHED_BY.to_owned(), witness.name.clone());
        }
        member
    };
    let members = ServerMembers {
        server_name: status.name.clone(),
        server_region: status.region.clone(),
        server_dc: status.datacenter.clone(),
        members: status.peers.iter().map(describe).collect(),
    };
    call.plain(&members)
}

/// `build` is the server's release, or `None` if the server does not respond.
fn member(peer: &Peer, status: &ServerStatus, build: Option<&String>) -> AgentMember {
    let (address, port) = peer.address.rsplit_once(':').unwrap_or((&peer.address, ""));
    let tags = [
        ("role", "nomad".to_owned()),
        ("id", peer.id.clone()),
        ("region", status.region.clone()),
        ("dc", status.datacenter.clone()),
        ("build", build.cloned().unwrap_or_default()),
        ("port", port.to_owned()),
        ("rpc_addr", address.to_owned()),
    ];
    AgentMember {
        name: peer.name.clone(),
        addr: address.to_owned(),
        port: port.parse().unwrap_or_default(),
        tags: tags.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        status: if build.is_some() { MemberStatus::Alive } else { MemberStatus::Failed },
        protocol_min: 1,
        protocol_max: 5,
        protocol_cur: 2,
        delegate_min: 2,
        delegate_max: 5,
        delegate_cur: 4,
    }
}

pub async fn servers(call: Call) -> HandlerResult {
    let status = call.api.server.status();
    let addresses: Vec<_> = status.peers.iter().map(|peer| &peer.address).collect();
    call.plain(&addresses)
}

/// Changes nothing, because nodes learn the servers' addresses from the cluster. Accepts only addresses of servers in this cluster.
pub async fn set_servers(call: Call) -> HandlerResult {
    let status = call.api.server.status();
    let mut addresses = call.query.all("address").peekable();
    if addresses.peek().is_none() {
        return Err(ApiError::bad_request("missing server address"));
    }
    match addresses.find(|address| !is_member(&status, address)) {
        None => Ok(done()),
        Some(other) => Err(ApiError::bad_request(format!(
            "{other} is not a server of this cluster. Nodes learn the servers' addresses from the cluster. To join another cluster, use a token"
        ))),
    }
}

/// Compares addresses with and without the port.
fn is_member(status: &ServerStatus, address: &str) -> bool {
    status.peers.iter().any(|peer| peer.address == address || peer.address.rsplit_once(':').is_some_and(|(host, _)| host == address))
}

/// `type=client` or `type=server` selects one part. The status is 500 if a requested part does not work.
pub async fn health(call: Call) -> HandlerResult {
    let agent = call.api.agent.description();
    let asked = call.query.get("type");
    let wanted = |half| asked.is_none_or(|asked| asked == half);
    let part = |ok: bool, problem: &str| AgentPartHealth { ok, message: if ok { "ok" } else { problem }.to_owned() };
    let mut health = AgentHealth::default();
    if wanted("server") {
        health.server = if agent.server_enabled {
            Some(part(call.api.server.status().leader.is_some(), NO_LEADER))
        } else {
            asked.map(|_| part(false, "server not enabled"))
        };
    }
    if wanted("client") {
        health.client = if agent.client_enabled {
            Some(part(call.api.nodes.local().is_some(), "the node is not running"))
        } else {
            asked.map(|_| part(false, "client not enabled"))
        };
    }
    let works = [&health.server, &health.client].into_iter().flatten().all(|half| half.ok);
    let mut response = call.plain(&health)?;
    if !works {
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    }
    Ok(response)
}

/// Refuses the request. Servers join with a token, for which they get a certificate; an address is not enough.
pub async fn join(call: Call) -> HandlerResult {
    let addresses: Vec<&str> = call.query.all("address").collect();
    if addresses.is_empty() {
        return Err(ApiError::bad_request("missing address to join"));
    }
    let status = call.api.server.status();
    let (known, others): (Vec<&str>, Vec<&str>) = addresses.into_iter().partition(|address| is_member(&status, address));
    let how = |address: &&str| {
        format!(
            "{address}: a server joins with a token: `pannier token join create -role server` on a member prints one, \
             and `pannier agent -join ADDRESS -token TOKEN` starts the new server"
        )
    };
    let error = others.iter().map(how).collect::<Vec<_>>().join("\n");
    call.plain(&AgentJoinResponse { num_joined: known.len() as u64, error })
}

const SCHEDULERS: [&str; 5] = ["service", "batch", "system", "sysbatch", "_core"];

/// There is one scheduler, on the leader.
pub async fn schedulers(call: Call) -> HandlerResult {
    let status = served(&call)?;
    let is_paused = !status.is_leader || call.api.server.store().load().scheduler_config().pause_eval_broker;
    let own = status.peers.iter().find(|peer| peer.name == status.name);
    let scheduler = AgentScheduler {
        id: own.map(|peer| peer.id.clone()).unwrap_or_default(),
        enabled_schedulers: SCHEDULERS.map(str::to_owned).to_vec(),
        started: call.api.agent.description().started_at.rfc3339(),
        status: if is_paused { "Paused" } else { "Workload" }.to_owned(),
        workload_status: if is_paused { "Paused" } else { "WaitingToDequeue" }.to_owned(),
    };
    call.plain(&AgentSchedulers { server_id: status.name, schedulers: vec![scheduler] })
}

pub async fn schedulers_config(call: Call) -> HandlerResult {
    let status = served(&call)?;
    let enabled_schedulers = SCHEDULERS.map(str::to_owned).to_vec();
    call.plain(&AgentSchedulersConfig { server_id: status.name, num_schedulers: 1, enabled_schedulers })
}

/// The status of this agent's server. An error if it has none.
fn served(call: &Call) -> Result<ServerStatus, ApiError> {
    let is_server = call.api.agent.description().server_enabled;
    if is_server { Ok(call.api.server.status()) } else { Err(ApiError::bad_request("Server only endpoint")) }
}

pub async fn host(call: Call) -> HandlerResult {
    let agent = call.api.agent.description();
    let node = call.api.nodes.local().map(|node| node.node_id().to_string());
    let host_data = HostData { os: std::env::consts::OS.to_owned(), arch: std::env::consts::ARCH.to_owned(), version: agent.version };
    call.plain(&AgentHost { agent_id: node.unwrap_or(agent.name), host_data })
}

/// `node_id` and `server_id` select an agent. Requests for other agents were forwarded before.
pub async fn restrict_local(call: Call) -> HandlerResult {
    require_this_agent(&call)?;
    match call.api.agent.restrict_local_users() {
        Ok(()) => Ok(done()),
        Err(error @ RestrictError::AccessControlIsOff) => Err(ApiError::bad_request(error.to_string())),
        Err(error @ RestrictError::Storage(_)) => Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
    }
}

/// Compares names of servers with and without the region.
fn is_called(name: &str, asked: &str) -> bool {
    name == asked || name.rsplit_once('.').is_some_and(|(name, _)| name == asked)
}

/// Refuses a request that names another agent by `node_id` or `server_id`.
pub(crate) fn require_this_agent(call: &Call) -> Result<(), ApiError> {
    if let Some(asked) = call.query.get("node_id") {
        let id: NodeId = asked.parse().map_err(|_| ApiError::not_found("node not found"))?;
        if call.api.nodes.local().is_none_or(|node| node.node_id() != id) {
            return Err(ApiError::not_found(NO_PATH_TO_NODE));
        }
    }
    if let Some(asked) = call.query.get("server_id") {
        let status = call.api.server.status();
        let own = status.peers.iter().find(|peer| peer.name == status.name).map(|peer| &*peer.id);
        let is_this = is_called(&status.name, asked) || own == Some(asked) || (asked == "leader" && status.is_leader);
        if !is_this {
            return Err(ApiError::not_found(format!("there is no server {asked:?}, or it does not answer")));
        }
    }
    Ok(())
}

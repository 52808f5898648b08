//! Starts, shows, changes and cancels the upgrades of nodes that the leader carries out.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use axum::body::Body;
use futures_util::{StreamExt as _, TryStreamExt as _};

use crate::ApiError;
use crate::agent::require_this_agent;
use crate::call::{Call, HandlerResult, done};
use crate::handles::{ProgramContent, ServerError};
use crate::transfers;
use pannier_auth::{Capability, Resource};
use pannier_model::agent_upgrade::{AgentUpgrade, Obstacle, UpgradeStatus, UpgradeStep, UpgradeTarget};
use pannier_model::fleet::{Hold, StageState, Staging};
use pannier_model::node::NodeStatus;
use pannier_model::stage_verdict::StageWait;
use pannier_model::{JobKey, Node, NodeId};
use pannier_scheduler::stage_upgrade;
use pannier_state::objects::Write;
use pannier_state::{Rejection, State, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::agent_upgrade::{self as api, AgentUpgradeChange, AgentUpgradeRequest};
use pannier_wire::types::status::{AgentUpgradeStatus, NodeUpgradeStatus};

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::AgentUpgrades, Table::Nodes]).await?;
    let context = call.api.clone();
    call.computed(&view, move |view| {
        let (state, now) = (view.state.unfiltered(), Timestamp::now());
        let upgrades = state.objects::<AgentUpgrade>().map(|upgrade| convert(&context, state, upgrade, now)).collect();
        let held_nodes = state.nodes().filter_map(|node| Some((node.id.to_string(), hold_text(node.hold_at(now)?)))).collect();
        Ok(api::AgentUpgrades { upgrades, held_nodes })
    })
    .await
}

pub async fn start(call: Call) -> HandlerResult {
    let request: AgentUpgradeRequest = call.json()?;
    if request.sha256.len() != 64 || !request.sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(ApiError::bad_request("SHA256 must be the program's checksum, in hexadecimal"));
    }
    if request.processor.is_empty() || request.parallel == 0 || request.timeout_seconds == 0 {
        return Err(ApiError::bad_request("an upgrade needs a Processor, and Parallel and TimeoutSeconds of at least 1"));
    }
    let (state, now) = (call.api.server.store().load(), Timestamp::now());
    let staging = staging(&call, &state, &request.job_id)?;
    let mut upgrade = AgentUpgrade {
        processor: request.processor.as_str().into(),
        checksum: request.sha256.to_ascii_lowercase().into(),
        skips_windows: request.skip_windows,
        parallel: request.parallel,
        timeout: Duration::from_secs(request.timeout_seconds.into()),
        started_at: now,
        ..AgentUpgrade::default()
    };
    let mut first_steps = BTreeMap::new();
    for (ids, step) in [(&request.nodes, UpgradeStep::Waiting(Timestamp(0))), (&request.upgraded_nodes, UpgradeStep::Done(now))] {
        for id in ids {
            let id: NodeId = id.parse().map_err(|_| ApiError::bad_request(format!("{id:?} is not the id of a node")))?;
            first_steps.insert(id, step);
        }
    }
    let nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    stage_upgrade(&mut upgrade, &staging, &nodes, &first_steps);
    let described = convert(&call.api, &state, &upgrade, now);
    let index = if request.dry_run { state.index() } else { call.api.server.submit(Write::put(upgrade)).await? };
    call.written(index, &described)
}

fn staging(call: &Call, state: &State, job: &str) -> Result<Arc<Staging>, ApiError> {
    if job.is_empty() {
        return Ok(Arc::default());
    }
    let namespace = call.one_namespace()?;
    // The name of a project with `sites` stands for its job.
    let mut keys = pannier_model::project::job_ids(job).into_iter().map(|id| JobKey::new(namespace.clone(), id));
    let key = keys.find(|key| state.job(key).is_some()).unwrap_or_else(|| JobKey::new(namespace.clone(), job));
    call.require(Capability::ReadJob, Resource::Job(&key))?;
    let unknown =
        || ApiError::bad_request(format!("there is no job {job:?} in the namespace {:?}; `pannier job status` lists them", key.namespace));
    let staging = state.job(&key).ok_or_else(unknown)?.staging.clone();
    staging.ok_or_else(|| ApiError::bad_request(format!("job {job:?} has neither stages nor windows: add them to its `update` block")))
}

pub async fn change(call: Call) -> HandlerResult {
    let AgentUpgradeChange { promote, skip_windows } = call.json()?;
    loop {
        let state = call.api.server.store().load();
        let running = state.named::<AgentUpgrade>(call.parameter()).filter(|upgrade| upgrade.status == UpgradeStatus::Running);
        let mut upgrade = AgentUpgrade::clone(running.ok_or_else(|| ApiError::not_found("no upgrade is running for this processor"))?);
        if promote && !upgrade.approve() {
            return Err(ApiError::bad_request(
                "no stage waits for an approval or for nodes, and none is observed; see `pannier operator upgrade -status`",
            ));
        }
        upgrade.skips_windows |= skip_windows;
        let described = convert(&call.api, &state, &upgrade, Timestamp::now());
        let index = upgrade.modify_index;
        match call.api.server.submit(Write::put(upgrade).if_index(Some(index))).await {
            // The controller has recorded progress in the meantime.
            Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
            written => return call.written(written?, &described),
        }
    }
}

pub async fn cancel(call: Call) -> HandlerResult {
    call.api.server.submit(Write::<AgentUpgrade>::delete(call.parameter().into())).await?;
    Ok(done())
}

/// Stores the program in the body on this server.
pub async fn keep_program(mut call: Call) -> HandlerResult {
    let body = std::mem::replace(call.stream.get_mut().unwrap_or_else(PoisonError::into_inner), Body::empty());
    let mut content: ProgramContent = body.into_data_stream().map_err(Into::into).boxed();
    let outcome = store_program(&call, &mut content).await;
    if outcome.is_err() {
        // Clients only read the response after they have sent the whole body.
        while let Some(Ok(_)) = content.next().await {}
    }
    outcome.map(|()| done())
}

async fn store_program(call: &Call, content: &mut ProgramContent) -> Result<(), ApiError> {
    require_this_agent(call)?;
    call.api.server.read_barrier(false).await?;
    let checksum = call.query.get("sha256").unwrap_or_default();
    let is_meant = call.api.server.store().load().objects::<AgentUpgrade>().any(|row| &*row.checksum == checksum && row.keeps_program());
    let Some(programs) = call.api.agent.kept_programs().filter(|_| is_meant) else {
        return Err(ApiError::bad_request("no upgrade needs a program with this sha256: start the upgrade first"));
    };
    programs.store(checksum, content).await.map_err(|error| ApiError::internal(format!("the program cannot be stored: {error}")))
}

fn hold_text(hold: &Hold) -> String {
    format!("until {}: {}", hold.until, hold.reason)
}

fn convert(context: &crate::ApiContext, state: &State, upgrade: &AgentUpgrade, now: Timestamp) -> api::AgentUpgrade {
    let name_of = |stage: u32| upgrade.stages.get(stage as usize).map(|stage| stage.name.to_string()).unwrap_or_default();
    let mut targets: Vec<(&NodeId, &UpgradeTarget)> = upgrade.targets.iter().collect();
    targets.sort_by_key(|(_, target)| (target.stage, target.name.clone()));
    let nodes = targets.into_iter().map(|(id, target)| {
        let node = state.node(*id).map(|node| &**node);
        let reported = context.server.transfer_of(*id);
        let progress = if upgrade.offers_program_to(target) { reported } else { None };
        let (status, status_description) = node_status(upgrade, target, node, progress.is_some(), now);
        let transfer = if status == NodeUpgradeStatus::Downloading { progress.map(transfers::describe) } else { None };
        let site = node.and_then(Node::site).unwrap_or_default().to_owned();
        api::NodeUpgrade {
            id: id.to_string(),
            name: target.name.to_string(),
            site,
            stage: name_of(target.stage),
            status,
            status_description,
            transfer,
        }
    });
    let status = match upgrade.status {
        UpgradeStatus::Running => AgentUpgradeStatus::Running,
        UpgradeStatus::Complete => AgentUpgradeStatus::Complete,
        UpgradeStatus::Failed => AgentUpgradeStatus::Failed,
    };
    let needs_promotion = upgrade.can_be_approved();
    let wait = upgrade.stage_wait(|id| state.node(id).map(|node| &**node), now);
    let is_observed = upgrade.status == UpgradeStatus::Running && upgrade.state == StageState::Observing;
    let observed_until = match &wait {
        Some(StageWait::Observation { until }) if is_observed => Timestamp(until.seconds().saturating_mul(1_000_000_000)).rfc3339(),
        _ => String::new(),
    };
    let status_description = match (upgrade.status, &upgrade.lacking_leader) {
        (UpgradeStatus::Complete, _) => String::new(),
        (UpgradeStatus::Failed, _) => {
            "too many nodes have failed; run `pannier operator upgrade` again, with this or the earlier program".into()
        }
        (UpgradeStatus::Running, Some(leader)) => {
            format!("server {leader} does not have the program; run `pannier operator upgrade` again")
        }
        _ if needs_promotion && upgrade.state == StageState::WaitingForNodes => {
            let next = name_of(upgrade.started_stages);
            let reason = wait.map_or_else(String::new, |wait| format!(". The current stage has not passed: {wait}"));
            format!("waiting for nodes; `pannier operator upgrade -promote` starts stage {next:?} without them{reason}")
        }
        _ if needs_promotion => format!("stage {:?} waits for `pannier operator upgrade -promote`", name_of(upgrade.started_stages)),
        _ if !observed_until.is_empty() => {
            format!("observing until {observed_until}; `pannier operator upgrade -promote` ends this stage, and approves the next one")
        }
        _ => upgrade.state.name().replace('-', " "),
    };
    let last_started = upgrade.stages.iter().take(upgrade.started_stages as usize).next_back();
    api::AgentUpgrade {
        processor: upgrade.processor.to_string(),
        sha256: upgrade.checksum.to_string(),
        status,
        status_description,
        stage: last_started.map(|stage| stage.name.to_string()).unwrap_or_default(),
        needs_promotion,
        observed_until,
        skip_windows: upgrade.skips_windows,
        nodes: nodes.collect(),
        start_time: upgrade.started_at.0,
    }
}

fn node_status(
    upgrade: &AgentUpgrade,
    target: &UpgradeTarget,
    node: Option<&Node>,
    is_receiving: bool,
    now: Timestamp,
) -> (NodeUpgradeStatus, String) {
    let is_ready = node.is_some_and(|node| node.status == NodeStatus::Ready);
    let status = match target.step {
        UpgradeStep::Waiting(_) if upgrade.status == UpgradeStatus::Failed => {
            return (NodeUpgradeStatus::Skipped, "the upgrade has failed".to_owned());
        }
        UpgradeStep::Waiting(_) => match upgrade.obstacle(target, node, now) {
            Some(Obstacle::Held(hold)) => return (NodeUpgradeStatus::Held, hold_text(&hold)),
            // A download can fill a thin link, so missing heartbeats alone do not make the node away.
            _ if is_receiving && is_ready => NodeUpgradeStatus::Downloading,
            None => NodeUpgradeStatus::Waiting,
            Some(Obstacle::Away) => NodeUpgradeStatus::Away,
            Some(Obstacle::Window(opening)) => return (NodeUpgradeStatus::WaitingForWindow, format!("it opens at {opening}")),
            Some(Obstacle::UnusableWindow(error)) => return (NodeUpgradeStatus::WaitingForWindow, error.to_string()),
        },
        UpgradeStep::Sending | UpgradeStep::Unconfirmed => NodeUpgradeStatus::Downloading,
        UpgradeStep::Restarting if !is_ready => {
            let advice =
                "it has been silent since its restart, and keeps its turn; run `pannier operator upgrade` again to go on without it";
            return (NodeUpgradeStatus::Away, advice.to_owned());
        }
        UpgradeStep::Restarting => NodeUpgradeStatus::Restarting,
        UpgradeStep::Done(_) => NodeUpgradeStatus::Upgraded,
        UpgradeStep::Failed => NodeUpgradeStatus::Failed,
        UpgradeStep::Skipped => NodeUpgradeStatus::Skipped,
    };
    (status, target.detail.to_string())
}

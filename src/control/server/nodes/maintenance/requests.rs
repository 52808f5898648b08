//! Starts and ends maintenances.

use std::collections::BTreeMap;

use tracing::info;

use super::step::{departure_of, failed_departure, remaining_volumes};
use crate::volumes::moves::start::new_move;
use crate::volumes::moves::{self, ATTEMPTS, is_conflict};
use crate::{Server, ServerError};
use pannier_model::maintenance::Maintenance;
use pannier_model::{Eligibility, NodeId};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::requests::maintenance::{DrainWithVolumes, MaintenanceStart, StartMaintenance};
use pannier_state::requests::{DrainNode, NodeChange, SetNodeEligibility};
use pannier_state::{Command, State};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

impl Server {
    /// Starts a maintenance, unless the node has one in progress.
    pub(crate) async fn start_maintenance(&self, request: StartMaintenance) -> Result<MaintenanceStart, ServerError> {
        let StartMaintenance { node, permissions } = request;
        let servers = self.await_quorum_without(node).await?;
        let _turn = self.maintenance_turn.lock().await;
        let mut report = self.maintenance_report(node, servers).await?;
        let state = self.store().load();
        if state.active_maintenance(node).is_some_and(|current| current.drain.is_none() && failed_departure(&state, current).is_none()) {
            return Ok(MaintenanceStart::Accepted(report));
        }
        if !report.obstacles.is_empty() || report.volumes.iter().any(|volume| !permissions.namespaces.contains(&volume.namespace)) {
            return Ok(MaintenanceStart::Refused(report));
        }
        self.propose(Write::put(Maintenance::new(node, permissions, Timestamp::now())).into()).await?;
        info!(%node, "the maintenance of a node has started");
        report.maintenance = self.store().load().object::<Maintenance>(&node).cloned();
        Ok(MaintenanceStart::Accepted(report))
    }

    pub(crate) async fn drain_with_volumes(&self, request: DrainWithVolumes) -> Result<NodeChange, ServerError> {
        let _turn = self.maintenance_turn.lock().await;
        if let Some(index) = self.written_before() {
            return Ok(NodeChange { eval_ids: Vec::new(), index });
        }
        let state = self.store().load();
        let maintenance = blocking::in_place(|| before_drain(&state, request, Timestamp::now()))?;
        let reply = self.propose(Write::put(maintenance).into()).await?;
        Ok(NodeChange { eval_ids: Vec::new(), index: reply.index })
    }

    /// Changes a drain for a user. Ending the drain also ends the node's maintenance, in any phase.
    pub(crate) async fn request_drain(&self, request: DrainNode) -> Result<NodeChange, ServerError> {
        if request.drain.is_none() {
            self.end_maintenance(request.id).await?;
        }
        self.drain_node(request).await
    }

    /// Sets the eligibility for a user. Making the node eligible also ends its maintenance, with the drain that belongs to it.
    pub(crate) async fn request_eligibility(&self, request: SetNodeEligibility) -> Result<NodeChange, ServerError> {
        let SetNodeEligibility { id, eligibility } = request;
        if eligibility != Eligibility::Eligible {
            return self.set_node_eligibility(id, false).await;
        }
        self.end_maintenance(id).await?;
        let has_drain = self.store().load().has_maintenance_drain(id);
        if has_drain {
            return self.drain_node(DrainNode { id, drain: None, mark_eligible: true, cancel_meta: BTreeMap::new(), accessor: None }).await;
        }
        self.set_node_eligibility(id, true).await
    }

    async fn end_maintenance(&self, node: NodeId) -> Result<(), ServerError> {
        let _turn = self.maintenance_turn.lock().await;
        let mut attempt = 1;
        loop {
            let Some(command) = ending(&self.store().load(), node, Timestamp::now()) else { return Ok(()) };
            match self.propose_preparation(command).await {
                Err(ServerError::Rejected(rejection)) if is_conflict(&rejection) && attempt < ATTEMPTS => attempt += 1,
                result => return result,
            }
        }
    }
}

/// The maintenance that moves the volumes for a drain. It replaces any other one of the node, and adopts its departure.
pub(super) fn before_drain(state: &State, request: DrainWithVolumes, now: Timestamp) -> Result<Maintenance, ServerError> {
    let DrainWithVolumes { node, drain, permissions } = request;
    for volume in remaining_volumes(state, node) {
        if !permissions.namespaces.contains(&volume.namespace) {
            return Err(ServerError::Forbidden("the token needs host-volume-write in the namespace of each volume of the node".into()));
        }
        if departure_of(state, volume).is_none() {
            new_move(state, volume, None, now).map_err(|reason| ServerError::Invalid(vec![reason]))?;
        }
    }
    Ok(Maintenance { drain: Some(drain), ..Maintenance::new(node, permissions, now) })
}

/// The write that deletes the node's maintenance and cancels its move. Its switch ends by itself, unless it has stopped the users.
pub(super) fn ending(state: &State, node: NodeId, now: Timestamp) -> Option<Command> {
    let maintenance = state.object::<Maintenance>(&node)?;
    let mut writes: Vec<AnyWrite> = vec![Write::<Maintenance>::delete(node).into()];
    let last_volume = maintenance.departures.last().and_then(|last| state.volume(last.volume));
    if let Some(departure) = last_volume.and_then(|volume| departure_of(state, volume))
        && maintenance.departures.contains(&departure)
        && maintenance.permissions.namespaces.contains(&departure.namespace)
        && let Some(number) = departure.move_number
    {
        writes.extend(moves::cancellation(state, number, now));
    }
    Some(Command::WriteObjects { writes })
}

//! The data of the simulated volumes, and the nodes' part of moves. The content of a copy is the number of writes that it has.
//!
//! The invariant: an instance only ever runs on a copy that has every earlier write of its volume.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::fleet::Tasks;
use super::rng::Rng;
use pannier_model::volume::{Volume, VolumeStatus};
use pannier_model::volume_move::{MoveEvent, MovePhase, MoveReport, VolumeMove};
use pannier_model::{NodeId, VolumeId};
use pannier_rpc::volumes::VolumeReport;
use pannier_rpc::{NodeLink as _, RemoteLink};
use pannier_server::{Server, ServerError};
use pannier_state::State;
use pannier_state::requests::{MoveAction, MoveVolume};
use pannier_util::sync::lock;

/// The disks of all nodes. They survive crashes.
#[derive(Default)]
pub struct Disks {
    pub nodes: BTreeMap<NodeId, Arc<Mutex<Tasks>>>,
    /// The complete copies that are not retired, by node, volume and number.
    copies: BTreeMap<(NodeId, VolumeId, u32), u64>,
    writes: BTreeMap<VolumeId, u64>,
}

/// Writes for the instances of a node, and works on its volumes.
pub async fn work(link: &RemoteLink, node: NodeId, disks: &Mutex<Disks>, mut rng: Rng) {
    loop {
        tokio::time::sleep(rng.milliseconds(50..500)).await;
        let reports = lock(disks).step(node, &mut rng);
        // The next step sends a lost report again.
        futures_util::future::join_all(reports.into_iter().map(|report| link.report_volumes(node, report))).await;
    }
}

impl Disks {
    fn step(&mut self, node: NodeId, rng: &mut Rng) -> Vec<VolumeReport> {
        let tasks = Arc::clone(&self.nodes[&node]);
        let work = lock(&tasks).volumes.clone();
        let mut reports = Vec::new();
        for volume in &work.volumes {
            if volume.status == VolumeStatus::Pending {
                self.copies.entry((node, volume.id, volume.copy)).or_default();
                let status = VolumeStatus::Ready { path: "/data".into(), size: 0 };
                reports.push(VolumeReport::Status { id: volume.id, modify_index: volume.modify_index, status });
            }
            if lock(&tasks).users_of(&volume.name).any(|is_running| is_running) {
                self.write(node, volume);
            }
        }
        for row in &work.moves {
            reports.extend(self.advance(node, row, rng).map(|event| VolumeReport::Move(MoveReport { number: row.number, event })));
        }
        reports
    }

    fn write(&mut self, node: NodeId, volume: &Volume) {
        let (key, writes) = ((node, volume.id, volume.copy), self.writes.entry(volume.id).or_default());
        assert_eq!(
            self.copies.get(&key),
            Some(&*writes),
            "an instance runs on copy {} of {}, which lacks writes",
            volume.copy,
            volume.name
        );
        *writes += 1;
        self.copies.insert(key, *writes);
    }

    fn advance(&mut self, node: NodeId, row: &VolumeMove, rng: &mut Rng) -> Option<MoveEvent> {
        if !row.is_active() {
            for moved in &row.volumes {
                self.copies.remove(&(node, moved.id, if row.phase == MovePhase::Done { moved.source_copy } else { row.number }));
            }
            return Some(MoveEvent::CleanedUp);
        }
        match row.phase {
            _ if node != row.target => None,
            _ if rng.per_mille(20) => Some(MoveEvent::Failed("the disk is full".into())),
            MovePhase::Copying if rng.per_mille(300) => Some(MoveEvent::Progress(row.progress)),
            MovePhase::Copying => Some(MoveEvent::CaughtUp(row.progress)),
            MovePhase::Finishing => self.last_pass(row).then_some(MoveEvent::Complete(row.progress)),
            _ => None,
        }
    }

    /// Returns whether the target has complete copies. The source refuses as a real one does.
    fn last_pass(&mut self, row: &VolumeMove) -> bool {
        let source = lock(&self.nodes[&row.source]);
        let is_held = source.volumes.moves.iter().any(|own| own.number == row.number && own.is_active() && own.phase != MovePhase::Copying);
        for moved in &row.volumes {
            let content = self.copies.get(&(row.source, moved.id, moved.source_copy)).copied();
            if let Some(content) = content.filter(|_| is_held && source.users_of(&moved.name).next().is_none()) {
                self.copies.entry((row.target, moved.id, row.number)).or_insert(content);
            }
        }
        row.volumes.iter().all(|moved| self.copies.contains_key(&(row.target, moved.id, row.number)))
    }

    /// Why the volumes have not come to rest, or what is wrong with the copy that the state names.
    pub fn unsettled(&self, state: &State) -> Option<String> {
        state.volumes().find_map(|volume| {
            if volume.operation.is_some() || volume.is_held {
                return Some(format!("{} is still being moved: {:?}", volume.name, state.moves_of_volume(volume.id).next()));
            }
            let content = self.copies.get(&(volume.node, volume.id, volume.copy)).copied().unwrap_or_default();
            let writes = self.writes.get(&volume.id).copied().unwrap_or_default();
            (content != writes).then(|| format!("the copy of {} in use has {content} of {writes} writes", volume.name))
        })
    }
}

/// Moves a volume, or cancels a move. `choice` selects what. Returns an index that the state has reached.
pub async fn order(server: &Server, choice: u64) -> Result<u64, ServerError> {
    let state = server.store().load();
    let moving = state.volumes().find(|volume| volume.operation.is_some()).filter(|_| choice.is_multiple_of(4));
    let chosen = || state.volumes().nth((choice / 4) as usize % state.volumes().count().max(1));
    let action = if moving.is_some() { MoveAction::Cancel } else { MoveAction::Start(None) };
    let volume = moving.or_else(chosen).ok_or(ServerError::NotFound("there is no volume yet".into()))?.id;
    Ok(server.move_volume(MoveVolume { volume, action }).await?.modify_index)
}

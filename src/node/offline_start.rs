//! Starts allocations on a node that boots while the servers are unreachable, for instance after a power cut. Only groups whose
//! `disconnect` block allows it are started: the servers keep such an allocation's place for `lost_after`, or later decide which of two
//! copies stays.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::task::JoinHandle;

use super::admission::Occupants;
use super::alloc_runner::{AllocRunnerHandle, AllocView};
use super::identity::write_durably;
use super::supervisor::Runners;
use pannier_model::policy::DisconnectStrategy;
use pannier_model::{AllocId, Node};
use pannier_rpc::AssignmentBatch;
use pannier_util::clock::Timestamp;

/// After this many failed registrations, about four seconds after the start, the servers count as unreachable.
pub const MAX_ATTEMPTS: u32 = 4;

const FILE: &str = "last-contact";

/// When the servers answered last, stored for the next start. It is written only as often as a group's `disconnect` block needs, and never
/// if no group sets a time there: an idle node writes nothing to its disk.
pub struct LastContact {
    client_dir: PathBuf,
    noted: Timestamp,
    writing: Option<JoinHandle<()>>,
}

impl LastContact {
    pub fn load(client_dir: PathBuf) -> Self {
        let text = fs::read_to_string(client_dir.join(FILE)).unwrap_or_default();
        Self { client_dir, noted: Timestamp(text.trim().parse().unwrap_or(0)), writing: None }
    }

    pub fn noted(&self) -> Option<Timestamp> {
        Some(self.noted).filter(|noted| noted.0 > 0)
    }

    /// Notes that the servers have just answered.
    pub fn record_contact(&mut self, runners: &Runners, now: Timestamp) {
        let times = |view: &AllocView| {
            let policy = disconnect(view)?;
            policy.lost_after.into_iter().chain(policy.stop_on_client_after).min()
        };
        let shortest = runners.all().into_iter().filter_map(|(_, handle)| times(&handle.view())).min();
        if shortest.is_none_or(|shortest| now.since(self.noted) < shortest / 10) {
            return;
        }
        if self.writing.as_ref().is_some_and(|writing| !writing.is_finished()) {
            return;
        }
        self.noted = now;
        let client_dir = self.client_dir.clone();
        // In the background: heartbeats must not wait for the disk.
        self.writing = Some(tokio::task::spawn_blocking(move || {
            if let Err(error) = write_durably(&client_dir, FILE, &now.0.to_string()) {
                tracing::warn!(%error, "cannot record the time of the last contact with the servers");
            }
        }));
    }

    /// Starts the allocations that may run without the servers.
    pub fn start_offline(&self, runners: &Arc<Runners>, node: &Arc<Node>, now: Timestamp) {
        let runs: Vec<(AllocId, AllocRunnerHandle, AllocView)> =
            runners.all().into_iter().map(|(id, handle)| (id, handle.clone(), handle.view())).collect();
        let occupants = Occupants::new(runs.iter().map(|(id, _, view)| (*id, view)), &AssignmentBatch::default(), &BTreeSet::new());
        for (alloc, handle, view) in runs {
            let is_its_place_held = |policy: DisconnectStrategy| match policy.lost_after {
                Some(time) => now.since(self.noted) < time,
                // The servers never replace such an allocation, however long the node is disconnected.
                None => !policy.replace && policy.stop_on_client_after.is_none(),
            };
            if disconnect(&view).is_some_and(is_its_place_held) {
                tracing::info!(%alloc, "the servers are unreachable; the allocation starts because its disconnect block allows it");
                runners.admit(Arc::clone(node), &occupants, &view.assignment.allocation, handle);
            }
        }
    }
}

fn disconnect(view: &AllocView) -> Option<DisconnectStrategy> {
    let assignment = &view.assignment;
    Some(assignment.job.group(&assignment.allocation.group)?.disconnect.clone())
}

//! This node's part of standby copies; [`pannier_model::standby`] has the protocol.
//!
//! | module | job |
//! |---|---|
//! | `copies` | records and retires the copies that this node has received |
//! | `images` | enlarges the Btrfs images, and removes what is no longer needed |
//! | `leases` | renews the leases of this node's volumes |
//! | `peers` | exchanges renewals with other nodes, without the servers |
//! | `primary` | makes snapshots, and sends them |
//! | `receiver` | pulls the snapshots of other nodes' volumes |

pub(super) mod copies;
pub(super) mod images;
pub(super) mod leases;
pub(super) mod peers;
pub(super) mod primary;
pub(super) mod receiver;

use std::sync::Arc;
use std::time::Duration;

use super::{Known, StoredVolumes};
use crate::shared::Shared;
use pannier_model::standby::StandbyReport;
use pannier_model::{Volume, VolumeId};
use pannier_rpc::LinkError;
use pannier_rpc::volumes::VolumeReport;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

/// A server that has died closes no connection.
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a machine that shuts down waits for its standbys, and for a leader.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const HANDOVER_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
pub enum StandbyError {
    /// The standby asks again.
    #[error("{0}")]
    NotYet(&'static str),
    #[error("{0}")]
    Failed(String),
}

impl StandbyError {
    pub(crate) fn failed(cause: impl ToString) -> Self {
        Self::Failed(cause.to_string())
    }
}

fn set_of(volume: &Volume) -> Option<VolumeId> {
    Some(volume.standby.as_ref()?.set)
}

/// Runs for as long as the node does, also while its tasks stop for a shutdown. Without such volumes, it only waits.
pub async fn run(shared: Arc<Shared>) {
    let is_needed = |known: &Known| !known.standbys.is_empty() || known.volumes.iter().any(|volume| leases::is_needed(volume));
    if shared.config.volume_store().images().is_empty() {
        let (mut known, mut work) = (shared.volumes.known.subscribe(), shared.volumes.work.subscribe());
        tokio::select! {
            _ = known.wait_for(is_needed) => {}
            _ = work.wait_for(|work| work.iter().flat_map(|work| &work.backups).any(|order| order.into_image)) => {}
        }
    }
    tokio::join!(Box::pin(leases::run(&shared)), Box::pin(peers::run(&shared)), Box::pin(images::run(&shared)));
}

async fn report(shared: &Shared, report: StandbyReport) -> Result<(), LinkError> {
    let sending = shared.link.report_volumes(shared.node.load().id, VolumeReport::Standby(report));
    tokio::time::timeout(REPORT_TIMEOUT, sending).await.unwrap_or_else(|_| Err(LinkError::Unreachable("no answer".to_owned())))
}

/// Lets the standbys take over without loss, after the tasks have ended for a shutdown.
pub async fn hand_over(shared: &Arc<Shared>) {
    let volumes = shared.volumes.known.borrow().volumes.clone();
    let sets = volumes.iter().filter(|volume| volume.standby_nodes().next().is_some() && set_of(volume) == Some(volume.id));
    let all = futures_util::future::join_all(sets.map(|volume| hand_over_set(shared, volume.id)));
    if tokio::time::timeout(HANDOVER_TIMEOUT, all).await.is_err() {
        tracing::warn!("a standby has not taken over in time");
    }
}

async fn hand_over_set(shared: &Arc<Shared>, set: VolumeId) {
    let mut answered = tokio::time::Instant::now();
    while answered.elapsed() < LEADER_TIMEOUT {
        match report(shared, StandbyReport::Leaving(set)).await {
            Ok(()) => {
                answered = tokio::time::Instant::now();
                hold(shared, set).await;
            }
            Err(LinkError::Refused(outcome)) => return tracing::info!(volume = %set, outcome, "the handover of a volume has ended"),
            Err(_) => {}
        }
        tokio::time::sleep(HANDOVER_INTERVAL).await;
    }
}

/// The node no longer follows the servers, so it holds the volumes itself. After the boot, no task then starts before the servers have
/// said how the takeover has ended.
async fn hold(shared: &Arc<Shared>, set: VolumeId) {
    let _one_at_a_time = shared.volumes.snapshotting.lock().await;
    let mut volumes = shared.volumes.known.borrow().volumes.clone();
    let is_free = |volume: &Arc<Volume>| set_of(volume) == Some(set) && !volume.is_held;
    if volumes.iter().any(is_free) {
        volumes.iter_mut().filter(|volume| is_free(volume)).for_each(|volume| Arc::make_mut(volume).is_held = true);
        let (file, stored) = (shared.volumes.file.clone(), StoredVolumes(volumes.clone()));
        blocking::run(move || super::store(&file, &stored)).await.or_log();
        shared.volumes.known.send_modify(|known| (known.volumes, known.is_leaving) = (volumes, true));
    }
}

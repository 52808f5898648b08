//! Gives the standbys a last copy when the machine shuts down, and lets them take over if the leader wants that.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::super::{StoredVolumes, store};
use super::{link, report, set_of};
use crate::shared::Shared;
use pannier_model::standby::StandbyReport;
use pannier_model::{Volume, VolumeId};
use pannier_rpc::LinkError;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);
const HANDOVER_INTERVAL: Duration = Duration::from_millis(250);

/// How long the machine waits for a leader or a keeper that does not answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

fn sets_with_standbys(shared: &Shared) -> Vec<VolumeId> {
    let is_first_of_set = |volume: &&Arc<Volume>| volume.standby_nodes().next().is_some() && set_of(volume) == Some(volume.id);
    shared.volumes.known.borrow().volumes.iter().filter(is_first_of_set).map(|volume| volume.id).collect()
}

/// Nobody makes a last copy if the machine reboots while its agent is stopped. After this report, the leader waits for the boot instead.
pub async fn announce_stop(shared: &Shared) {
    let reports = sets_with_standbys(shared).into_iter().map(|set| report(shared, StandbyReport::AgentStops(set)));
    for outcome in join_all(reports).await {
        outcome.or_log();
    }
}

/// To be called after the tasks have ended.
pub async fn hand_over(shared: &Arc<Shared>) {
    let sets = sets_with_standbys(shared);
    if sets.is_empty() {
        return;
    }
    shared.volumes.known.send_modify(|known| known.is_leaving = true);
    link::send_orders(shared).await.or_log();
    let storing = Mutex::new(());
    let all = join_all(sets.into_iter().map(|set| hand_over_set(shared, set, &storing)));
    if timeout(HANDOVER_TIMEOUT, all).await.is_err() {
        tracing::warn!("a standby has not fetched the last copy, or has not taken over in time");
    }
}

async fn hand_over_set(shared: &Shared, set: VolumeId, storing: &Mutex<()>) {
    let mut leader_answered = Instant::now();
    let mut keeper_answered = Instant::now();
    loop {
        let awaits_copy = match link::send_orders(shared).await {
            Ok(status) => {
                keeper_answered = Instant::now();
                status.awaited.contains(&set)
            }
            Err(_) => keeper_answered.elapsed() < ANSWER_TIMEOUT,
        };
        match report(shared, StandbyReport::Leaving(set)).await {
            Ok(()) => {
                leader_answered = Instant::now();
                let _one_at_a_time = storing.lock().await;
                hold(shared, set).await;
            }
            Err(_) if awaits_copy => {}
            Err(LinkError::Refused(outcome)) => return tracing::info!(volume = %set, outcome, "the handover of a volume has ended"),
            Err(_) if leader_answered.elapsed() < ANSWER_TIMEOUT => {}
            Err(error) => return tracing::info!(volume = %set, %error, "the handover of a volume has ended without a leader"),
        }
        sleep(HANDOVER_INTERVAL).await;
    }
}

/// The node no longer follows the servers, so it holds the volumes itself. After the boot, no task then starts before the servers have
/// said how the takeover has ended.
async fn hold(shared: &Shared, set: VolumeId) {
    let mut volumes = shared.volumes.known.borrow().volumes.clone();
    let is_free = |volume: &Arc<Volume>| set_of(volume) == Some(set) && !volume.is_held;
    if volumes.iter().any(is_free) {
        for volume in volumes.iter_mut().filter(|volume| is_free(volume)) {
            Arc::make_mut(volume).is_held = true;
        }
        let file = shared.volumes.file.clone();
        let stored = StoredVolumes(volumes.clone());
        blocking::run(move || store(&file, &stored)).await.or_log();
        shared.volumes.known.send_modify(|known| known.volumes = volumes);
    }
}

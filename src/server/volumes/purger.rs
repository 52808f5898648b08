//! Ends the day in which a deleted volume can be recovered.
//!
//! The leader records that in the volume, and only then does the node remove the data. So a node with a wrong clock removes nothing early,
//! and no volume is recovered while its data is being removed. The node's report removes the record.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed, until};
use pannier_model::volume::{RECOVERABLE_FOR, Volume, VolumeOperation};
use pannier_state::objects::Write;
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;

pub(crate) struct VolumePurger {
    volumes: watch::Receiver<u64>,
    next: Option<Timestamp>,
}

impl Controller for VolumePurger {
    const NAME: &'static str = "volume_purger";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(5));

    fn new(server: &Server) -> Self {
        Self { volumes: server.store().watch_table(Table::Volumes), next: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.volumes.mark_unchanged();
        let (state, now) = (server.store().load(), Timestamp::now());
        self.next = state.volumes().filter_map(|volume| expiry(volume)).filter(|at| *at > now).min();
        let writes: Vec<_> = state.volumes().filter_map(|volume| due(&state, volume, now)).collect();
        for write in writes {
            server.propose(write.into()).await.map_err(|error| RoundError::new("cannot purge a deleted volume", error))?;
        }
        Ok(())
    }

    async fn wait(&mut self, _server: &Server) {
        tokio::select! {
            biased;
            () = changed(&mut self.volumes) => {}
            () = until(self.next) => {}
        }
    }
}

fn expiry(volume: &Volume) -> Option<Timestamp> {
    Some(volume.deleted_at? + RECOVERABLE_FOR)
}

fn due(state: &State, volume: &Volume, now: Timestamp) -> Option<Write<Volume>> {
    let is_purging = volume.operation == Some(VolumeOperation::Purge);
    if !is_purging && expiry(volume)? > now {
        return None;
    }
    let write = match state.node(volume.node) {
        // No node will report. If it returns, it keeps the data.
        None => Write::delete(volume.id),
        Some(_) if is_purging => return None,
        Some(_) => Write::put(Volume { operation: Some(VolumeOperation::Purge), modify_time: now, ..volume.clone() }),
    };
    Some(write.if_index(Some(volume.modify_index)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{NodeId, VolumeId};

    #[test]
    fn only_a_volume_that_was_deleted_a_day_ago_is_due() {
        let (state, deleted_at) = (State::default(), Timestamp(0));
        let mut volume = Volume::new(VolumeId(1), "default".into(), "db".into(), NodeId(1), deleted_at);
        assert_eq!(due(&state, &volume, deleted_at + RECOVERABLE_FOR * 100), None);
        volume.deleted_at = Some(deleted_at);
        assert_eq!(due(&state, &volume, deleted_at + RECOVERABLE_FOR / 2), None);
        assert_eq!(due(&state, &volume, deleted_at + RECOVERABLE_FOR), Some(Write::delete(volume.id).if_index(Some(0))));
    }
}

//! The leader carries out the purge of a volume.

use super::*;
use pannier_model::volume::VolumeOperation;
use pannier_model::{Volume, VolumeId};
use pannier_state::objects::Write;
use pannier_util::clock::Timestamp;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purged_volume_is_forgotten_if_its_node_is_gone() {
    let lone = Lone::start().await;
    let store = lone.server.store();
    let mut volumes = store.watch_table(Table::Volumes);
    let volume = Volume::new(VolumeId(1), "default".into(), "data".into(), NodeId(2), Timestamp(1));
    let purged = Volume { deleted_at: Some(Timestamp(1)), operation: Some(VolumeOperation::Purge), ..volume };
    lone.server.propose(Write::put(purged).into()).await.unwrap();
    while store.load().volume(VolumeId(1)).is_some() {
        tokio::time::timeout(Duration::from_secs(30), volumes.changed()).await.unwrap().unwrap();
    }
}

//! Enlarges the Btrfs images before they are full, and removes the snapshots and images that nothing needs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::shared::Shared;
use crate::volumes::new_copies;
use pannier_model::VolumeId;
use pannier_rpc::volumes::VolumeWork;
use pannier_util::blocking;
use pannier_volumes::image::Device;
use pannier_volumes::{Store, VolumeError};

/// A task must not be able to fill the free space of an image within this time.
const GROWTH_INTERVAL: Duration = Duration::from_millis(200);
const CLEANING_INTERVAL: Duration = Duration::from_secs(5);

/// See [`pannier_volumes::image::Image::snapshots`].
pub const BACKUP: &str = "backup";

#[derive(Default)]
struct Images {
    devices: BTreeMap<VolumeId, Device>,
    cleaned_at: Option<Instant>,
    /// The last error of each image, so that the log has it once.
    errors: BTreeMap<VolumeId, String>,
}

pub async fn run(shared: &Arc<Shared>) {
    let mut images = Images::default();
    loop {
        let (store, work) = (shared.config.volume_store(), shared.volumes.work.borrow().clone());
        let round = move || {
            images.round(&store, work.as_deref());
            images
        };
        images = blocking::run(round).await.unwrap_or_default();
        tokio::time::sleep(GROWTH_INTERVAL).await;
    }
}

impl Images {
    fn round(&mut self, store: &Store, work: Option<&VolumeWork>) {
        let is_due = self.cleaned_at.is_none_or(|at| at.elapsed() >= CLEANING_INTERVAL);
        if is_due {
            self.cleaned_at = Some(Instant::now());
            self.devices.clear();
        }
        for id in store.images() {
            let cleaned = if is_due { clean(store, work, id) } else { Ok(()) };
            match self.grow(store, id).and(cleaned).map_err(|error| error.to_string()) {
                Err(error) if self.errors.get(&id) != Some(&error) => {
                    tracing::warn!(volume = %id, error, "cannot maintain the image of a volume");
                    self.errors.insert(id, error);
                }
                Ok(()) if is_due => drop(self.errors.remove(&id)),
                _ => {}
            }
        }
    }

    fn grow(&mut self, store: &Store, id: VolumeId) -> Result<(), VolumeError> {
        let image = store.image(id);
        if !image.is_mounted() {
            self.devices.remove(&id);
        } else if !self.devices.contains_key(&id) {
            self.devices.extend(image.device().map(|device| (id, device)));
        }
        self.devices.get(&id).map_or(Ok(()), |device| image.grow(device, 0))
    }
}

/// `work` is `None` until the servers have answered. A complete copy is never removed here.
fn clean(store: &Store, work: Option<&VolumeWork>, id: VolumeId) -> Result<(), VolumeError> {
    let image = store.image(id);
    store.check_disk()?;
    image.mount()?;
    let Some(work) = work else { return Ok(()) };
    let (own, is_standby) = (work.volume(id), work.standbys.iter().any(|volume| volume.id == id));
    image.keep_snapshots(|purpose| match purpose.parse() {
        Ok(node) => own.is_some_and(|volume| volume.standby_on(node).is_some()),
        Err(_) => work.backups.iter().any(|order| order.volume == id),
    })?;
    if is_standby {
        return Ok(());
    }
    store.discard_incomplete_snapshots(id)?;
    if new_copies(work, id).is_empty() { image.remove_if_empty() } else { Ok(()) }
}

//! Reports the copies on this node's disks, and carries out what the leader has decided about the unused ones.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Context;
use super::standby::copies as standby_copies;
use pannier_files::removal::protected_in;
use pannier_model::volume::MKDIR_PLUGIN;
use pannier_model::volume_copy::VolumeCopy;
use pannier_rpc::volumes::{CopyWork, VolumeReport, VolumeWork};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

const INTERVAL: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// An older leader refuses the report. New volumes wait only for this many attempts.
const ATTEMPTS: u64 = 4;

pub async fn run(context: Arc<Context>) {
    let volumes = &context.shared.volumes;
    let mut changes = volumes.work.subscribe();
    let _ = changes.wait_for(Option::is_some).await;
    let (mut backoff, mut failures) = (Backoff::new(FIRST_RETRY, INTERVAL), 0_u64);
    loop {
        let work = changes.borrow_and_update().clone().unwrap_or_default();
        let is_older_server = work.copies.is_none() && !work.volumes.is_empty();
        let own = Arc::clone(&context);
        let unreported = blocking::run(move || {
            let orders = work.copies.clone().unwrap_or_default();
            if let Err(error) = follow(&own, &work, &orders) {
                tracing::warn!(%error, "cannot clean up an unused copy of a volume");
            }
            Some(list(&own, &work, &orders.listed)).filter(|copies| *copies != orders.listed)
        });
        let (mut pause, mut is_delivered) = (INTERVAL, true);
        if let Some(copies) = unreported.await.ok().flatten().filter(|_| !is_older_server) {
            if let Err(error) = context.report(VolumeReport::Copies(copies)).await {
                tracing::debug!(%error, "cannot report the copies of volumes, will try again");
                failures += 1;
                is_delivered = false;
            }
            pause = backoff.next_delay();
        } else {
            backoff.reset();
        }
        if is_delivered || failures >= ATTEMPTS {
            volumes.known.send_if_modified(|known| !std::mem::replace(&mut known.has_reported_copies, true));
        }
        tokio::select! {
            _ = changes.changed() => {}
            () = volumes.copies_changed.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Returns the last error. One order that fails does not keep the others from being carried out.
fn follow(context: &Context, work: &VolumeWork, orders: &CopyWork) -> Result<(), Box<dyn Error>> {
    let (store, records) = (&context.store, &context.shared.volumes.records);
    for old in records.external().into_iter().map(|record| record.volume).filter(|old| work.volume(old.id).is_none()) {
        let is_registered_again = work.volumes.iter().any(|new| !new.is_deleted() && new.path() == old.path());
        if is_registered_again || orders.to_retire.contains(&(old.id, old.copy)) {
            records.remove((old.id, old.copy));
        }
    }
    if store.check_disk().is_err() {
        return Ok(());
    }
    let mut result: Result<(), Box<dyn Error>> =
        store.volumes().into_iter().try_for_each(|id| store.finish_removal(id)).map_err(Into::into);
    result = standby_copies::record(context, work).map_err(Into::into).and(result);
    for (key, generation) in &orders.replaced {
        result = records.mark_replaced(*key, *generation).map_err(Into::into).and(result);
    }
    for (id, number) in &orders.to_retire {
        result = store.retire(*id, *number, Timestamp::now()).map_err(Into::into).and(result);
        result = standby_copies::retire_discarded(context, work, (*id, *number)).map_err(Into::into).and(result);
    }
    for retired in store.retired().iter().filter(|retired| orders.to_remove.iter().any(|path| retired.path == Path::new(&**path))) {
        result = store.remove_retired(retired).map_err(Into::into).and(result);
        if !records.keys_of(retired.volume).contains(&(retired.volume, retired.copy)) {
            records.remove((retired.volume, retired.copy));
        }
    }
    result
}

/// `listed` is the last report. It stands for the copies on a disk that is missing.
fn list(context: &Context, work: &VolumeWork, listed: &[VolumeCopy]) -> Vec<VolumeCopy> {
    let (store, records) = (&context.store, &context.shared.volumes.records);
    let complete = store.volumes().into_iter().flat_map(|id| store.copies(id).into_iter().map(move |number| (id, number)));
    let complete = complete.map(|(id, number)| (id, number, store.path(id, number), None));
    let retired = store.retired().into_iter().map(|retired| (retired.volume, retired.copy, retired.path, Some(retired.retired_at)));
    let mut copies = Vec::new();
    for (volume, number, path, retired_at) in complete.chain(retired) {
        let record = records.get((volume, number));
        copies.push(VolumeCopy { volume, number, path: path.to_string_lossy().into(), retired_at, record });
    }
    for copy in store.received() {
        let path = store.received_path(copy.volume).to_string_lossy().into();
        let record = standby_copies::reported_record(context, work, &copy);
        copies.push(VolumeCopy { volume: copy.volume, number: copy.number, path, retired_at: None, record });
    }
    // An unused copy that is registered belongs to that other volume.
    copies.retain(|copy| {
        work.volume(copy.volume).is_some_and(|row| row.copy == copy.number) || protected_in(Path::new(&*copy.path)).is_none()
    });
    if store.check_disk().is_err() {
        copies = listed.iter().filter(|copy| copy.recorded().is_none_or(|volume| *volume.plugin == *MKDIR_PLUGIN)).cloned().collect();
    }
    for record in records.external() {
        let (volume, number, path) = (record.volume.id, record.volume.copy, record.volume.path().cloned().unwrap_or_default());
        copies.push(VolumeCopy { volume, number, path, retired_at: None, record: Some(record) });
    }
    copies.sort_by_key(|copy| (copy.key(), copy.retired_at));
    copies
}

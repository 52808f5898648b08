//! Reports the copies on this node's disks, and carries out what the leader has decided about the unused ones.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::inventory_round::{Round, Scope};
use super::standby::copies as standby_copies;
use super::{Context, WorkReceiver};
use pannier_files::removal::protected_in;
use pannier_model::VolumeId;
use pannier_model::volume::MKDIR_PLUGIN;
use pannier_model::volume_copy::VolumeCopy;
use pannier_rpc::volumes::{CopyWork, VolumeReport, VolumeWork};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::task::OwnedTask;

/// The longest time between two rounds that read all volumes.
const INTERVAL: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// An older leader refuses the report. New volumes wait only for this many attempts.
const ATTEMPTS: u64 = 4;

/// The report waits this long for the orders of one volume, whose file system may hang.
const ORDERS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Findings {
    /// The copies on this node, if the servers list other ones.
    unreported: Option<Vec<VolumeCopy>>,
    /// The round, unless the disk was missing.
    reusable: Option<Round>,
}

pub async fn run(context: Arc<Context>) {
    let volumes = &context.shared.volumes;
    let mut changes = volumes.work.subscribe();
    let _ = changes.wait_for(Option::is_some).await;
    let (mut backoff, mut failures) = (Backoff::new(FIRST_RETRY, INTERVAL), 0_u64);
    let mut overdue = BTreeMap::new();
    // The last round, if the next one may rely on what it has read.
    let mut earlier: Option<Round> = None;
    let mut complete_round_at = Instant::now();
    loop {
        let work = changes.borrow_and_update().clone().unwrap_or_default();
        let is_older_server = work.copies.is_none() && !work.volumes.is_empty();
        let recorded = volumes.recorded.take();
        let round = match earlier.take() {
            Some(earlier) => earlier.followed_by(Arc::clone(&work), recorded),
            None => Round::complete(Arc::clone(&work)),
        };
        let is_complete = round.scope == Scope::All;
        follow_all(&context, &round, &mut overdue).await;
        // New volumes rely on the first report, so that one is complete.
        let has_reported = volumes.known.borrow().has_reported_copies;
        let skipped: BTreeSet<VolumeId> = if has_reported { overdue.keys().copied().collect() } else { BTreeSet::new() };
        let own = Arc::clone(&context);
        let findings = blocking::run(move || examine(&own, round, &skipped)).await.unwrap_or_default();
        if overdue.is_empty() {
            earlier = findings.reusable;
        }
        if is_complete {
            complete_round_at = Instant::now() + INTERVAL;
        }
        let (mut pause, mut is_delivered) = (INTERVAL, true);
        if let Some(copies) = findings.unreported
            && !is_older_server
        {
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
        if !overdue.is_empty() {
            pause = pause.min(ORDERS_TIMEOUT);
        }
        tokio::select! {
            biased;
            () = volumes.copies_changed.notified() => earlier = None,
            () = sleep_until(complete_round_at.min(Instant::now() + pause)) => earlier = None,
            () = until_round_is_due(&mut changes, &work) => {}
            () = volumes.recorded.added() => {}
        }
    }
}

async fn until_round_is_due(changes: &mut WorkReceiver, examined: &VolumeWork) {
    while changes.changed().await.is_ok() {
        let work = changes.borrow().clone().unwrap_or_default();
        if !only_orders_new_volumes(examined, &work) {
            return;
        }
    }
}

/// A round would delay the creation. The report of the new volume causes one anyway.
fn only_orders_new_volumes(old: &VolumeWork, new: &VolumeWork) -> bool {
    let VolumeWork { volumes, moves, backups, copies, standbys } = new;
    let others = volumes.iter().filter(|volume| volume.path().is_some() || old.volume(volume.id).is_some());
    others.eq(&old.volumes) && *moves == old.moves && *backups == old.backups && *copies == old.copies && *standbys == old.standbys
}

/// Carries out the orders, one volume after the other. A volume that takes too long goes on in `overdue`, and is left out until it is done.
async fn follow_all(context: &Arc<Context>, round: &Round, overdue: &mut BTreeMap<VolumeId, OwnedTask>) {
    let work = &round.work;
    overdue.retain(|_, task| !task.is_finished());
    let store = context.store.clone();
    let scope = round.scope.clone();
    let stored = blocking::run(move || scope.ids(|| store.volumes())).await.unwrap_or_default();
    let replaced = work.copies.iter().flat_map(|orders| &orders.replaced).map(|((id, _), _)| *id);
    let ids: BTreeSet<VolumeId> = stored.into_iter().chain(replaced).filter(|id| !overdue.contains_key(id)).collect();
    for id in ids {
        let context = Arc::clone(context);
        let work = Arc::clone(work);
        let following = blocking::run(move || {
            if let Err(error) = follow(&context, &work, id) {
                tracing::warn!(volume = %id, %error, "cannot clean up an unused copy of a volume");
            }
        });
        let mut task = OwnedTask::spawn(async move { following.await.or_log() });
        if timeout(ORDERS_TIMEOUT, &mut task).await.is_err() {
            overdue.insert(id, task);
        }
    }
}

/// Reads the volumes in the scope of a round, except for the `skipped` ones. Blocks.
fn examine(context: &Context, mut round: Round, skipped: &BTreeSet<VolumeId>) -> Findings {
    let store = &context.store;
    let work = Arc::clone(&round.work);
    let no_orders = CopyWork::default();
    let orders = work.copies.as_ref().unwrap_or(&no_orders);
    forget_external(context, &work, orders);
    let had_disk = store.check_disk().is_ok();
    round.read(|| store.volumes(), |id| if skipped.contains(&id) { Vec::new() } else { stored_copies(context, &work, id) });
    let has_disk = had_disk && store.check_disk().is_ok();
    let stored = has_disk.then_some(round.stored.as_slice());
    let copies = list(context, &work, stored, &orders.listed, skipped);
    Findings { unreported: (copies != orders.listed).then_some(copies), reusable: has_disk.then_some(round) }
}

fn forget_external(context: &Context, work: &VolumeWork, orders: &CopyWork) {
    let records = &context.shared.volumes.records;
    for old in records.external().into_iter().map(|record| record.volume).filter(|old| work.volume(old.id).is_none()) {
        let is_registered_again = work.volumes.iter().any(|new| !new.is_deleted() && new.path() == old.path());
        if is_registered_again || orders.to_retire.contains(&(old.id, old.copy)) {
            records.remove((old.id, old.copy));
        }
    }
}

/// Returns the last error. One order that fails does not keep the others from being carried out.
fn follow(context: &Context, work: &VolumeWork, id: VolumeId) -> Result<(), Box<dyn Error>> {
    let store = &context.store;
    let records = &context.shared.volumes.records;
    if store.check_disk().is_err() {
        return Ok(());
    }
    let mut result: Result<(), Box<dyn Error>> = store.finish_removal(id).map_err(Into::into);
    result = standby_copies::record(context, work, id).map_err(Into::into).and(result);
    let Some(orders) = &work.copies else { return result };
    for (key, generation) in orders.replaced.iter().filter(|((volume, _), _)| *volume == id) {
        result = records.mark_replaced(*key, *generation).map_err(Into::into).and(result);
    }
    for (_, number) in orders.to_retire.iter().filter(|(volume, _)| *volume == id) {
        result = store.retire(id, *number, Timestamp::now()).map_err(Into::into).and(result);
        result = standby_copies::retire_discarded(context, work, (id, *number)).map_err(Into::into).and(result);
    }
    if orders.to_remove.is_empty() {
        return result;
    }
    for retired in store.retired_of(id).iter().filter(|retired| orders.to_remove.iter().any(|path| retired.path == Path::new(&**path))) {
        result = store.remove_retired(retired).map_err(Into::into).and(result);
        if !records.keys_of(retired.volume).contains(&(retired.volume, retired.copy)) {
            records.remove((retired.volume, retired.copy));
        }
    }
    result
}

/// The complete, retired and received copies of a built-in volume.
fn stored_copies(context: &Context, work: &VolumeWork, volume: VolumeId) -> Vec<VolumeCopy> {
    let store = &context.store;
    let complete = store.copies(volume).into_iter().map(|number| (number, store.path(volume, number), None));
    let retired = store.retired_of(volume).into_iter().map(|retired| (retired.copy, retired.path, Some(retired.retired_at)));
    let mut copies = Vec::new();
    for (number, path, retired_at) in complete.chain(retired) {
        let record = context.shared.volumes.records.get((volume, number));
        copies.push(VolumeCopy { volume, number, path: path.to_string_lossy().into(), retired_at, record });
    }
    if let Some(copy) = store.received_of(volume) {
        let path = store.received_path(volume).to_string_lossy().into();
        let record = standby_copies::reported_record(context, work, &copy);
        copies.push(VolumeCopy { volume, number: copy.number, path, retired_at: None, record });
    }
    copies
}

/// `listed` is the last report. It stands for the copies of the `skipped` volumes, and for all `stored` ones while the disk is missing.
fn list(
    context: &Context,
    work: &VolumeWork,
    stored: Option<&[VolumeCopy]>,
    listed: &[VolumeCopy],
    skipped: &BTreeSet<VolumeId>,
) -> Vec<VolumeCopy> {
    let records = &context.shared.volumes.records;
    let mut copies: Vec<VolumeCopy> = stored.into_iter().flatten().filter(|copy| !skipped.contains(&copy.volume)).cloned().collect();
    // An unused copy that is registered belongs to that other volume.
    copies.retain(|copy| {
        work.volume(copy.volume).is_some_and(|row| row.copy == copy.number) || protected_in(Path::new(&*copy.path)).is_none()
    });
    let built_in = listed.iter().filter(|copy| copy.recorded().is_none_or(|volume| *volume.plugin == *MKDIR_PLUGIN));
    copies.extend(built_in.filter(|copy| stored.is_none() || skipped.contains(&copy.volume)).cloned());
    for record in records.external() {
        let (volume, number, path) = (record.volume.id, record.volume.copy, record.volume.path().cloned().unwrap_or_default());
        copies.push(VolumeCopy { volume, number, path, retired_at: None, record: Some(record) });
    }
    copies.sort_by_key(|copy| (copy.key(), copy.retired_at));
    copies
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;
    use pannier_model::volume::{Volume, VolumeStatus};

    fn work(statuses: &[&VolumeStatus]) -> VolumeWork {
        let mut work = VolumeWork::default();
        for (id, status) in statuses.iter().copied().enumerate() {
            let volume = Volume::new(VolumeId(id as u128), "default".into(), "data".into(), NodeId(1), Timestamp(1));
            work.volumes.push(Arc::new(Volume { status: status.clone(), ..volume }));
        }
        work
    }

    #[test]
    fn only_the_order_of_a_new_volume_causes_no_round() {
        let ready = VolumeStatus::Ready { path: "/data".into(), size: 0 };
        let old = work(&[&ready]);
        assert!(only_orders_new_volumes(&old, &work(&[&ready, &VolumeStatus::Pending])));
        let with_copies = VolumeWork { copies: Some(CopyWork::default()), ..old.clone() };
        for new in [work(&[&ready, &ready]), work(&[&VolumeStatus::Pending]), work(&[]), with_copies] {
            assert!(!only_orders_new_volumes(&old, &new));
        }
    }
}

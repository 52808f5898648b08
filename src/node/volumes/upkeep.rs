//! Measures what the volumes use, and removes retired copies after their day.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Context, Known};
use pannier_model::{Text, VolumeId};
use pannier_rpc::volumes::{VolumeReport, VolumeWork};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_volumes::{Store, usage};

const INTERVAL: Duration = Duration::from_secs(30);

/// The pause is longer by this many times the duration of a round. So a round takes at most a hundredth of the time.
const SHARE_OF_TIME: u32 = 100;

pub async fn run(context: Arc<Context>) {
    let volumes = &context.shared.volumes;
    let (mut changes, mut work) = (volumes.known.subscribe(), volumes.work.subscribe());
    let _ = work.wait_for(Option::is_some).await;
    loop {
        let paths = paths_of(&changes.borrow());
        let (store, current, measured) = (context.store.clone(), work.borrow().clone().unwrap_or_default(), paths.clone());
        let started = Instant::now();
        let round = blocking::run(move || {
            remove_expired(&store, &current, Timestamp::now());
            measured.iter().filter_map(|(id, path)| Some((*id, usage::measure(Path::new(&**path))?))).collect::<Vec<_>>()
        });
        let used = round.await.unwrap_or_default();
        let pause = started.elapsed() * SHARE_OF_TIME;
        // A new leader knows nothing, so each round reports everything.
        if !used.is_empty() {
            let _ = context.report(VolumeReport::Usage(used)).await;
        }
        tokio::time::sleep(pause).await;
        let has_new_paths = async { changes.wait_for(|known| paths_of(known) != paths).await.is_ok() };
        let _ = tokio::time::timeout(INTERVAL, has_new_paths).await;
    }
}

fn paths_of(known: &Known) -> Vec<(VolumeId, Text)> {
    known.volumes.iter().filter_map(|volume| Some((volume.id, volume.path()?.clone()))).collect()
}

/// After a snapshot was restored, the servers may name a retired copy as the one in use. It may then be the last one, and stays.
fn remove_expired(store: &Store, work: &VolumeWork, now: Timestamp) {
    for retired in store.retired() {
        let is_named = work.volume(retired.volume).is_some_and(|volume| volume.copy == retired.copy);
        if retired.expires_at <= now
            && !is_named
            && let Err(error) = store.remove_retired(&retired)
        {
            tracing::warn!(%error, "cannot remove a retired copy of a volume");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;
    use pannier_model::volume::Volume;
    use pannier_volumes::{RETIRED_LIFETIME, mkdir};

    #[test]
    fn a_retired_copy_stays_for_a_day_or_while_the_servers_name_it() {
        let dir = tempfile::tempdir().unwrap();
        let (store, now) = (Store::new(dir.path().to_owned()), Timestamp(0));
        for id in [VolumeId(1), VolumeId(2)] {
            mkdir::create(&store, id, 0, Default::default()).unwrap();
            store.retire(id, 0, now).unwrap();
        }
        let named = Volume::new(VolumeId(2), "default".into(), "db".into(), NodeId(1), now);
        let work = VolumeWork { volumes: vec![Arc::new(named)], ..VolumeWork::default() };
        remove_expired(&store, &work, now + RETIRED_LIFETIME / 2);
        assert_eq!(store.retired().len(), 2);
        remove_expired(&store, &work, now + RETIRED_LIFETIME);
        assert_eq!(store.volumes(), [VolumeId(2)]);
    }
}

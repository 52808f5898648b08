//! Measures what the volumes use.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Context, Known};
use pannier_model::{Text, VolumeId};
use pannier_rpc::volumes::VolumeReport;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_volumes::usage;

const INTERVAL: Duration = Duration::from_secs(30);

/// The pause is longer by this many times the duration of a round. So a round takes at most a hundredth of the time.
const SHARE_OF_TIME: u32 = 100;

pub async fn run(context: Arc<Context>) {
    let volumes = &context.shared.volumes;
    let (mut changes, mut work) = (volumes.known.subscribe(), volumes.work.subscribe());
    let _ = work.wait_for(Option::is_some).await;
    loop {
        let paths = paths_of(&changes.borrow());
        let measured = paths.clone();
        let started = Instant::now();
        let round = blocking::run(move || {
            measured.iter().filter_map(|(id, path)| Some((*id, usage::measure(Path::new(&**path))?))).collect::<Vec<_>>()
        });
        let used = round.await.unwrap_or_default();
        let pause = started.elapsed() * SHARE_OF_TIME;
        // A new leader knows nothing, so each round reports everything.
        if !used.is_empty() {
            context.report(VolumeReport::Usage(used)).await.or_log();
        }
        tokio::time::sleep(pause).await;
        let has_new_paths = async { changes.wait_for(|known| paths_of(known) != paths).await.is_ok() };
        let _ = tokio::time::timeout(INTERVAL, has_new_paths).await;
    }
}

fn paths_of(known: &Known) -> Vec<(VolumeId, Text)> {
    known.volumes.iter().filter_map(|volume| Some((volume.id, volume.path()?.clone()))).collect()
}

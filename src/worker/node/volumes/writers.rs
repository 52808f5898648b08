//! Records the disk again after allocations have written to it. A copy of the disk that was made while they ran no longer passes then.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::Context;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_volumes::VolumeError;

/// For a machine that loses power while an allocation runs. Each record takes two synced writes.
const INTERVAL: Duration = Duration::from_secs(300);

/// Records the disk when the agent stops before its allocations, as in a reboot.
struct AtShutdown(Arc<Context>, bool);

impl Drop for AtShutdown {
    fn drop(&mut self) {
        if let Self(context, true) = self {
            record(context);
        }
    }
}

pub async fn run(context: Arc<Context>) {
    let volumes = &context.shared.volumes;
    let (mut is_due, mut due_at) = (false, Instant::now() + INTERVAL);
    let mut at_shutdown = AtShutdown(Arc::clone(&context), false);
    let AtShutdown(_, has_writers) = &mut at_shutdown;
    loop {
        let mut ends: FuturesUnordered<_> = volumes.writers().into_iter().map(|mut writer| async move { writer.over().await }).collect();
        *has_writers = !ends.is_empty();
        let own = Arc::clone(&context);
        blocking::run(move || note_uses(&own)).await.or_log();
        if is_due {
            let own = Arc::clone(&context);
            blocking::run(move || record(&own)).await.or_log();
            due_at = Instant::now() + INTERVAL;
        }
        is_due = tokio::select! {
            biased;
            Some(()) = ends.next() => true,
            () = volumes.claimed.notified() => false,
            () = sleep_until(due_at), if *has_writers => true,
        };
    }
}

fn note_uses(context: &Context) {
    for volume in context.shared.volumes.stored() {
        context.store.note_use(volume.id, volume.copy, !context.users(volume.id).is_empty()).or_log();
    }
}

/// A copy that was put in place under a task must not overtake the disk that the task has written to.
fn record(context: &Context) {
    let volumes = context.shared.volumes.known.borrow().volumes.clone();
    if !volumes.iter().any(|volume| matches!(context.store.in_use(volume.id, volume.copy), Err(VolumeError::Relocated { .. }))) {
        context.store.open(false).or_log();
    }
}

//! Records the disk again when an allocation has stopped writing. A copy of the disk that was made while it ran no longer passes then.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::{Context, on_disk};

pub async fn run(context: Arc<Context>) {
    let volumes = &context.shared.volumes;
    let mut has_ended = false;
    loop {
        let mut ends: FuturesUnordered<_> = volumes.writers().into_iter().map(|mut writer| async move { writer.over().await }).collect();
        let store = context.store.clone();
        if has_ended && let Err(error) = on_disk(move || store.open(false)).await {
            tracing::debug!(%error, "cannot record the disk of the volumes");
        }
        has_ended = tokio::select! {
            biased;
            Some(()) = ends.next() => true,
            () = volumes.claimed.notified() => false,
        };
    }
}

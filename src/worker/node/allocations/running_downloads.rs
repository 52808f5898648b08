//! The downloads that run on this node: how far they have come, and which of their failures count.
//!
//! A failure does not count if the attempt has made progress, or if the node had no contact with the servers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::shared::Shared;
use pannier_files::room::Refusal;
use pannier_rpc::LinkError;
use pannier_rpc::transfers::{TransferReport, TransferSubject};
use pannier_runtime::driver::EventSink;
use pannier_util::backoff::Backoff;
use pannier_util::sync::lock;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const METERED_REPORT_INTERVAL: Duration = Duration::from_secs(30);

const RETRY_BASE: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How often a refused download asks the disk again.
const ROOM_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct RunningDownloads {
    next_id: AtomicU64,
    figures: Mutex<BTreeMap<u64, (TransferSubject, Figures)>>,
    changed: Notify,
}

/// A download consists of numbered parts, such as the images of its tasks.
#[derive(Default)]
struct Figures {
    /// The bytes and the total of each part. A total is 0 while it is not known.
    parts: BTreeMap<usize, (u64, u64)>,
    /// The most bytes so far, by part and total. An attempt has a smaller total if an earlier one has finished a layer.
    records: BTreeMap<(usize, u64), u64>,
    counters: Counters,
}

#[derive(Clone, Copy, Default)]
pub struct Counters {
    /// How often the sender has answered.
    pub replies: u64,
    /// How often a part has come further than in all earlier attempts.
    pub advances: u64,
}

/// One download with all its attempts. It is reported until this is dropped.
pub struct RunningDownload {
    shared: Arc<Shared>,
    id: u64,
}

impl Figures {
    fn note(&mut self, part: usize, bytes: u64, total: u64) {
        self.parts.insert(part, (bytes, total));
        self.counters.replies += 1;
        let record = self.records.entry((part, total)).or_default();
        if bytes > *record {
            *record = bytes;
            self.counters.advances += 1;
        }
    }
}

impl RunningDownloads {
    fn note(&self, id: u64, part: usize, bytes: u64, total: u64) {
        if let Some((_, figures)) = lock(&self.figures).get_mut(&id) {
            figures.note(part, bytes, total);
            self.changed.notify_one();
        }
    }

    fn reports(&self) -> Vec<TransferReport> {
        let mut sums: BTreeMap<TransferSubject, (u64, Option<u64>)> = BTreeMap::new();
        for (subject, figures) in lock(&self.figures).values() {
            for &(bytes, total) in figures.parts.values() {
                let (all_bytes, all_total) = sums.entry(subject.clone()).or_insert((0, Some(0)));
                *all_bytes = all_bytes.saturating_add(bytes);
                *all_total = if total >= bytes { all_total.map(|sum| sum.saturating_add(total)) } else { None };
            }
        }
        sums.into_iter().map(|(subject, (bytes, total))| TransferReport { subject, bytes, total: total.unwrap_or(0) }).collect()
    }
}

impl RunningDownload {
    pub fn begin(shared: &Arc<Shared>, subject: TransferSubject) -> Self {
        let id = shared.downloads.next_id.fetch_add(1, Ordering::Relaxed);
        lock(&shared.downloads.figures).insert(id, (subject, Figures::default()));
        Self { shared: Arc::clone(shared), id }
    }

    pub fn note(&self, part: usize, bytes: u64, total: u64) {
        self.shared.downloads.note(self.id, part, bytes, total);
    }

    /// Takes the progress that a driver sends to `events` as that of a part.
    pub fn follow(&self, part: usize, events: EventSink) -> EventSink {
        let shared = Arc::clone(&self.shared);
        let id = self.id;
        events.with_progress(move |bytes, total| shared.downloads.note(id, part, bytes, total))
    }

    pub fn counters(&self) -> Counters {
        lock(&self.shared.downloads.figures).get(&self.id).map(|(_, figures)| figures.counters).unwrap_or_default()
    }

    /// Repeats `attempt` until it succeeds, or has a failure that counts. One always counts unless `may_pass` holds for it.
    pub async fn repeat<T, E, F>(&self, mut attempt: impl FnMut() -> F, may_pass: impl Fn(&E) -> bool) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut pauses = Backoff::new(RETRY_BASE, RETRY_MAX);
        let mut began_offline = self.shared.followed.is_offline();
        loop {
            let advances = self.counters().advances;
            let error = match attempt().await {
                Err(error) if may_pass(&error) => error,
                result => return result,
            };
            let has_advanced = self.counters().advances > advances;
            let is_offline = !has_contact(&self.shared).await;
            if has_advanced {
                pauses.reset();
            } else if !is_offline && !began_offline {
                return Err(error);
            }
            tracing::debug!(has_advanced, is_offline, "a download was interrupted, and goes on");
            began_offline = is_offline;
            sleep(pauses.next_delay()).await;
        }
    }
}

impl Drop for RunningDownload {
    fn drop(&mut self) {
        let downloads = &self.shared.downloads;
        let removed = lock(&downloads.figures).remove(&self.id);
        if removed.is_some_and(|(_, figures)| !figures.parts.is_empty()) {
            downloads.changed.notify_one();
        }
    }
}

/// Repeats an `attempt` that the disk has refused, as soon as there is room. All waits together take no longer than `patience`.
pub async fn when_there_is_room<T, E, F>(
    mut patience: Duration,
    mut attempt: impl FnMut() -> F,
    refusal_of: impl Fn(&E) -> Option<&Refusal>,
) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let Some(refusal) = refusal_of(&error).cloned() else { return Err(error) };
        tracing::warn!(%refusal, "a download has no disk space");
        let began = tokio::time::Instant::now();
        if timeout(patience, until_there_is_room(&refusal)).await.is_err() {
            return Err(error);
        }
        patience = patience.saturating_sub(began.elapsed());
    }
}

async fn until_there_is_room(refusal: &Refusal) {
    loop {
        sleep(ROOM_INTERVAL).await;
        if refusal.need().make().is_ok() {
            return;
        }
    }
}

/// Asks the servers, because the heartbeats of a metered link miss a short outage. A refusal is an answer, too.
async fn has_contact(shared: &Shared) -> bool {
    let node = shared.node.load().id;
    let reply = shared.link.report_transfers(node, shared.downloads.reports()).await;
    !matches!(reply, Err(LinkError::Unreachable(_) | LinkError::NoLeader))
}

/// Tells the leader about changes. A download that ends within one interval causes no request. Never returns.
pub async fn report(shared: Arc<Shared>) {
    let interval = if shared.config.metered_link { METERED_REPORT_INTERVAL } else { REPORT_INTERVAL };
    let node = shared.node.load().id;
    let mut sent = Vec::new();
    loop {
        shared.downloads.changed.notified().await;
        sleep(interval).await;
        let reports = shared.downloads.reports();
        if reports == sent {
            continue;
        }
        match shared.link.report_transfers(node, reports.clone()).await {
            Ok(()) => sent = reports,
            Err(error) => tracing::debug!(%error, "cannot report the progress of downloads"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_earlier_attempt_has_reached_is_progress() {
        let mut figures = Figures::default();
        let mut advances = |bytes, total| {
            figures.note(0, bytes, total);
            figures.counters.advances
        };
        assert_eq!([advances(0, 100), advances(60, 100)], [0, 1]);
        assert_eq!([advances(10, 100), advances(60, 100)], [1, 1], "the same bytes again");
        assert_eq!(advances(5, 30), 2, "the next layer");
    }
}

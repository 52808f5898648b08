//! Carries out the servers' orders to download for an update or a move, and reports the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

use crate::allocations::running_downloads::RunningDownload;
use crate::shared::Shared;
use crate::task_runner::prefetch::{Order, prefetch};
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::policy::UpdateStrategy;
use pannier_rpc::transfers::TransferSubject;
use pannier_rpc::{Assignment, AssignmentBatch};
use pannier_util::backoff::Backoff;
use pannier_util::task::OwnedTask;

/// For failures in a row that count, but may pass. [`RunningDownload::repeat`] says which count.
const ATTEMPTS: u32 = 3;

const RETRY_BASE: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The longest pause between the attempts for a drain.
const REPEAT_MAX: Duration = Duration::from_secs(60);

/// In characters.
const MAX_CAUSE: usize = 600;

/// Each task holds what it has downloaded, until its order is gone.
#[derive(Default)]
pub struct Downloads(BTreeMap<DownloadKey, (OwnedTask, Arc<Notify>)>);

impl Downloads {
    pub fn update(&mut self, shared: &Arc<Shared>, batch: &AssignmentBatch) {
        let Some(orders) = batch.downloads.as_deref().or(batch.complete.then_some(&[][..])) else { return };
        self.0.retain(|key, _| orders.iter().any(|order| order.key == *key));
        for order in orders {
            let Some(assignment) = &order.assignment else { continue };
            let (_, is_awaited) = self.0.entry(order.key.clone()).or_insert_with(|| {
                let is_awaited = Arc::new(Notify::new());
                (OwnedTask::spawn(run(Arc::clone(shared), order.key.clone(), assignment.clone(), Arc::clone(&is_awaited))), is_awaited)
            });
            is_awaited.notify_one();
        }
    }
}

/// `is_awaited` is notified whenever the servers lack the result. After the restore of a snapshot, they may need it a second time.
async fn run(shared: Arc<Shared>, key: DownloadKey, assignment: Assignment, is_awaited: Arc<Notify>) {
    tracing::info!(job = %assignment.job.key.id, group = %key.group, "downloading for a coming instance");
    let (mut backoff, mut attempts) = (Backoff::new(RETRY_BASE, RETRY_MAX), 1);
    let mut pauses = Backoff::new(RETRY_BASE, REPEAT_MAX);
    let failed = |problem: &str| DownloadStatus::Failed(problem.chars().take(MAX_CAUSE).collect::<String>().into());
    let download = RunningDownload::begin(&shared, TransferSubject::Download(key.clone()));
    let order = Order { download: &download, patience: patience_for_room(&key, &assignment) };
    let held = loop {
        let advances = download.counters().advances;
        let result = Box::pin(prefetch(&shared, &assignment, order)).await;
        if download.counters().advances > advances {
            attempts = 1;
        }
        match result {
            Err(failure) if !failure.permanent && attempts < ATTEMPTS => attempts += 1,
            // The next attempt repeats a lost report.
            Err(failure) if key.is_repeated() => _ = shared.link.report_download(key.clone(), failed(&failure.problem)).await,
            result => break result,
        }
        sleep(pauses.next_delay()).await;
    };
    drop(download);
    let status = match &held {
        Ok(_) => DownloadStatus::Complete,
        Err(failure) => failed(&failure.problem),
    };
    loop {
        is_awaited.notified().await;
        while let Err(error) = shared.link.report_download(key.clone(), status.clone()).await {
            tracing::debug!(%error, "cannot report a download, will try again");
            sleep(backoff.next_delay()).await;
        }
    }
}

/// An update waits for room as it does for memory: until its progress deadline. In a fleet, one node must not hold up the others, so
/// it counts as failed at once, and gets another order later.
fn patience_for_room(key: &DownloadKey, Assignment { job, .. }: &Assignment) -> Duration {
    if job.staging.is_some() && key.deployment().is_some() {
        return Duration::ZERO;
    }
    let stated = job.group(&key.group).and_then(|group| group.update.as_ref()).map(|update| update.progress_deadline);
    stated.filter(|deadline| !deadline.is_zero()).unwrap_or(UpdateStrategy::default().progress_deadline)
}

//! Copies the volumes of a move to this node.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, OwnedMutexGuard, watch};
use tokio::time::Instant;

use super::{Context, REPORT_INTERVAL, WorkReceiver, WriteLock, on_disk, repeat, report, until, until_handed_over};
use crate::storage::transfer::{self, DataStream};
use pannier_files::room;
use pannier_model::VolumeId;
use pannier_model::volume_move::{MoveEvent, MovePhase, MoveProgress, PassRequest, VolumeMove};
use pannier_util::errors::OrLog as _;
use pannier_volumes::copy::{self, CopyError, Progress, Received, Rules};

/// Passes are repeated while the tasks run, until one is this quick, or there were [`MAX_LIVE_PASSES`]. The last pass then has little to do.
const QUICK_PASS: Duration = Duration::from_secs(1);
const MAX_LIVE_PASSES: u32 = 4;

/// A move that waits for its nodes makes another pass if the users have not begun to stop this long after the last one.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(30);

/// How long one request for a pass may take. It may carry a survey over a slow link.
const ASK_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How long the source may be unreachable, or refuse a pass, unless the move waits for its nodes.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the source may refuse a request with a survey, unless the move waits for its nodes. It is well below [`RESUMED_LAST_PASS`].
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

const ASK_INTERVAL: Duration = Duration::from_millis(50);
const MAX_ASK_INTERVAL: Duration = Duration::from_secs(1);

/// How often one pass over one volume may be interrupted, unless the move waits for its nodes.
const MAX_INTERRUPTIONS: u32 = 5;

/// After an interruption, both nodes have to read all data again. The jobs wait for the last pass, so the move then fails after this time,
/// and they start on the old copy. A move that waits for its nodes has no such limit, because a failure discards what was copied.
const RESUMED_LAST_PASS: Duration = Duration::from_secs(30);

/// Progress is reported after this time even if there is none, so that the leader knows that this node works.
const MAX_SILENCE: Duration = Duration::from_secs(30);

struct Target<'a> {
    context: &'a Context,
    row: &'a VolumeMove,
    lock: &'a WriteLock,
    /// For each volume of the move: its last complete pass.
    passes: Vec<Option<Received>>,
    progress: watch::Sender<MoveProgress>,
    interruptions: u32,
    /// Notified when the last pass cannot build on the one before it.
    last_pass_resumed: &'a Notify,
}

/// Works until it is cancelled, which the end of the move does.
pub(super) async fn run(context: &Context, work: &WorkReceiver, row: &VolumeMove, lock: &WriteLock) -> Infallible {
    let (progress, reported) = watch::channel(row.progress);
    let last_pass_resumed = Notify::new();
    let passes = vec![None; row.volumes.len()];
    let mut target = Target { context, row, lock, passes, progress, interruptions: 0, last_pass_resumed: &last_pass_resumed };
    let event = tokio::select! {
        event = target.copy_or_discard(work) => event,
        // A thread may still write the new copy, so it is removed only after the end of the move.
        event = limit_resumed_last_pass(&last_pass_resumed), if !row.waits_for_nodes => event,
        never = report_progress(context, row.number, reported) => match never {},
    };
    repeat(context, row.number, event).await
}

/// Returns the failure when a last pass that was resumed has had its time.
async fn limit_resumed_last_pass(resumed: &Notify) -> MoveEvent {
    resumed.notified().await;
    tokio::time::sleep(RESUMED_LAST_PASS).await;
    let seconds = RESUMED_LAST_PASS.as_secs();
    MoveEvent::Failed(format!("the last pass was interrupted, and did not end within {seconds} seconds; move it again").into())
}

impl Target<'_> {
    /// Returns the report on the result.
    async fn copy_or_discard(&mut self, work: &WorkReceiver) -> MoveEvent {
        let Err(reason) = self.copy(work).await else { return MoveEvent::Complete(*self.progress.borrow()) };
        // The disk may be full, and this agent may need it to take the report.
        let store = self.context.store.clone();
        let row = self.row.clone();
        let writing = Arc::clone(self.lock).lock_owned().await;
        let discard = move || {
            let _held = &writing;
            row.volumes.iter().try_for_each(|moved| store.discard_staging(moved.id, row.number))
        };
        on_disk(discard).await.or_log();
        MoveEvent::Failed(reason.into())
    }

    async fn copy(&mut self, work: &WorkReceiver) -> Result<(), String> {
        let number = self.row.number;
        until_handed_over(work, self.row).await;
        let mut is_copying = self.row.phase == MovePhase::Copying;
        while is_copying {
            self.catch_up().await?;
            let caught_up = MoveEvent::CaughtUp(*self.progress.borrow());
            tokio::select! {
                _ = until(work, number, |row| row.phase != MovePhase::Copying) => is_copying = false,
                () = tokio::time::sleep(CAUGHT_UP_FOR), if self.row.waits_for_nodes => {}
                never = repeat(self.context, number, caught_up) => match never {},
            }
        }
        until(work, number, |row| row.phase == MovePhase::Finishing).await;
        self.pass(true).await
    }

    /// Makes passes until little is left for the last one.
    async fn catch_up(&mut self) -> Result<(), String> {
        let mut passes = 0;
        while passes < MAX_LIVE_PASSES {
            let began = Instant::now();
            let interruptions = self.interruptions;
            self.pass(false).await?;
            if began.elapsed() < QUICK_PASS {
                break;
            }
            // The changes of a whole outage may be left.
            let had_outage = self.row.waits_for_nodes && self.interruptions != interruptions;
            passes = if had_outage { 0 } else { passes + 1 };
        }
        Ok(())
    }

    /// One pass over all volumes. The last one makes their copies complete.
    async fn pass(&mut self, is_last: bool) -> Result<(), String> {
        self.progress.send_modify(|progress| *progress = MoveProgress { pass: progress.pass + 1, done_bytes: 0, skipped: 0, ..*progress });
        let (row, number) = (self.row, self.row.number);
        for (position, moved) in row.volumes.iter().enumerate() {
            let (store, id) = (self.context.store.clone(), moved.id);
            // An earlier run of the agent has completed it. The volume has been held ever since.
            if store.existing(id, number).is_ok() {
                continue;
            }
            let about = |reason: String| format!("volume {:?}: {reason}", moved.name);
            self.receive(position, is_last).await.map_err(about)?;
            if is_last {
                let writing = Arc::clone(self.lock).lock_owned().await;
                on_disk(move || store.commit_synced(id, number).map(|_| drop(writing))).await.map_err(about)?;
            }
        }
        Ok(())
    }

    async fn receive(&mut self, position: usize, is_last: bool) -> Result<(), String> {
        let (volume, number) = (self.row.volumes[position].id, self.row.number);
        let bytes_of = |passes: &[Option<Received>]| passes.iter().flatten().map(|pass| pass.total_bytes).sum::<u64>();
        let (before, after) = (bytes_of(&self.passes[..position]), bytes_of(&self.passes[position + 1..]));
        let (into_image, mut has_grown) = (self.row.into_images, false);
        let interruption_limit = self.interruptions + MAX_INTERRUPTIONS;
        loop {
            let base = self.passes[position].take().map(|pass| pass.index);
            if is_last && base.is_none() {
                self.last_pass_resumed.notify_one();
            }
            let survey = if base.is_none() { self.survey(volume).await? } else { Vec::new() };
            let stream = self.ask(PassRequest { number, volume, base, is_last, survey }).await?;
            let (staging, writing) = self.stage(volume).await?;
            let progress = self.progress.clone();
            let on_progress = Box::new(move |now: Progress| {
                let _held = &writing;
                progress.send_modify(|progress| {
                    progress.done_bytes = before.saturating_add(now.done_bytes);
                    progress.total_bytes = (before + after).saturating_add(now.total_bytes);
                });
            });
            // An image is a file system of its own, which has no floor.
            let rules = Rules { leaves_floor: !into_image, ..Rules::EVERYTHING };
            match transfer::receive(stream, staging.clone(), rules, on_progress).await {
                Ok(received) => {
                    tracing::info!(%volume, is_last, written_bytes = received.written_bytes, "received a pass over a moving volume");
                    self.progress.send_modify(|progress| progress.skipped += received.skipped);
                    self.passes[position] = Some(received);
                    return Ok(());
                }
                Err(CopyError::Interrupted(error)) if self.row.waits_for_nodes || self.interruptions < interruption_limit => {
                    tracing::warn!(%volume, %error, "the copy of a moving volume was interrupted, and will go on");
                    self.interruptions += 1;
                    // A source that has only forgotten the base can answer at once.
                    if base.is_none() {
                        tokio::time::sleep(MAX_ASK_INTERVAL).await;
                    }
                }
                Err(CopyError::NoSpace { needed, .. }) if into_image && !std::mem::replace(&mut has_grown, true) => {
                    let image = self.context.store.image(volume);
                    on_disk(move || image.make_room(needed)).await?;
                }
                // The volume returns, and its own earlier state takes the room.
                Err(CopyError::NoSpace { needed, .. }) if !into_image => {
                    let (store, successor) = (self.context.store.clone(), self.row.volumes[position].source_copy);
                    if !on_disk(move || store.stage_predecessor(volume, successor, number)).await? {
                        room::make(&staging, needed).map_err(|refusal| format!("{refusal}, or choose another node"))?;
                    }
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    /// The directory of the new copy, and the right to write it.
    async fn stage(&self, volume: VolumeId) -> Result<(PathBuf, OwnedMutexGuard<()>), String> {
        let number = self.row.number;
        let into_image = self.row.into_images;
        let store = self.context.store.clone();
        let writing = Arc::clone(self.lock).lock_owned().await;
        let stage = move || {
            if into_image {
                store.stage_in_image(volume, number)?;
            }
            Ok((store.stage(volume, number)?, writing))
        };
        on_disk(stage).await
    }

    /// Describes what the new copy has so far.
    async fn survey(&self, volume: VolumeId) -> Result<Vec<u8>, String> {
        let (staging, _writing) = self.stage(volume).await?;
        on_disk(move || Ok(copy::survey(&staging))).await
    }

    /// The source, or the server between, may learn of the phase a moment after this node.
    async fn ask(&self, mut request: PassRequest) -> Result<DataStream, String> {
        let mut began = Instant::now();
        let mut pause = ASK_INTERVAL;
        loop {
            let reason = match self.context.shared.other_nodes.get() {
                Some(others) => match tokio::time::timeout(ASK_TIMEOUT, others.pass_of(self.row.source, request.clone())).await {
                    Ok(Ok(stream)) => return Ok(stream),
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "it does not answer".to_owned(),
                },
                None => "this agent knows no other nodes".to_owned(),
            };
            // Agents before 0.18 refuse a request with a survey. Without one, the source sends everything.
            if !self.row.waits_for_nodes && began.elapsed() >= SURVEY_TIMEOUT {
                request.survey.clear();
            }
            if began.elapsed() >= SOURCE_TIMEOUT {
                if !self.row.waits_for_nodes {
                    return Err(format!("the source does not send it: {reason}"));
                }
                tracing::warn!(volume = %request.volume, reason, "the move of a volume waits for its source");
                began = Instant::now();
            }
            tokio::time::sleep(pause).await;
            pause = (pause + pause / 2).min(MAX_ASK_INTERVAL);
        }
    }
}

async fn report_progress(context: &Context, number: u32, mut progress: watch::Receiver<MoveProgress>) -> Infallible {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let _ = tokio::time::timeout(MAX_SILENCE, progress.changed()).await;
        let current = *progress.borrow_and_update();
        report(context, number, MoveEvent::Progress(current)).await;
    }
}

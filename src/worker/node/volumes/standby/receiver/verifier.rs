//! Verifies the copy of a set: after its first transfer, once a day, and before a switch. Pulls go on meanwhile.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Receiver;
use super::progress::Progress;
use crate::volumes::on_disk;
use pannier_model::VolumeId;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_volumes::{Integrity, ReceivedCopy, Verification, VolumeError};

const INTERVAL: Duration = Duration::from_secs(24 * 3600);
const RETRY: Duration = Duration::from_secs(30);

/// In the background, each step is followed by a pause this many times as long. Most I/O schedulers would ignore a priority.
const PAUSE_FACTOR: u32 = 4;

pub(super) async fn run(receiver: &Receiver) -> Infallible {
    loop {
        // Each pull checks this again, so the interval needs no timer.
        receiver.until(|progress| !due_volumes(progress).is_empty()).await;
        let switch = receiver.read(waiting_switch);
        let verified = verify(receiver, receiver.read(due_volumes), switch).await;
        receiver.load_copies().await.or_log();
        receiver.progress.send_modify(|progress| {
            progress.verification_failure = verified.as_ref().err().map(|error| format!("cannot verify the copy: {error}").into());
            let is_intact = verified.is_ok() && due_in_background(progress).is_empty() && progress.is_usable();
            progress.verified_for = if is_intact { switch } else { None };
        });
        if verified.is_err() {
            let _ = timeout(RETRY, receiver.until(|progress| has_new_switch(progress, switch))).await;
        }
    }
}

fn waiting_switch(progress: &Progress) -> Option<Timestamp> {
    progress.assignment.switch.filter(|switch| progress.verified_for != Some(*switch))
}

fn has_new_switch(progress: &Progress, known: Option<Timestamp>) -> bool {
    waiting_switch(progress).is_some_and(|switch| Some(switch) != known)
}

fn due_volumes(progress: &Progress) -> Vec<VolumeId> {
    if !progress.is_usable() || progress.assignment.takeover.is_some() {
        Vec::new()
    } else if waiting_switch(progress).is_some() || progress.verification_failure.is_some() {
        progress.assignment.ids()
    } else {
        due_in_background(progress)
    }
}

fn due_in_background(progress: &Progress) -> Vec<VolumeId> {
    let now = Timestamp::now();
    let is_recent = |copy: &ReceivedCopy| matches!(copy.integrity, Integrity::VerifiedAt(at) if now.waited_since(at) < INTERVAL);
    progress.copies.iter().filter(|copy| !is_recent(copy)).map(|copy| copy.volume).collect()
}

/// Ends early for a new switch, which needs a verification from the start.
async fn verify(receiver: &Receiver, volumes: Vec<VolumeId>, switch: Option<Timestamp>) -> Result<(), VolumeError> {
    for id in volumes {
        let store = receiver.context.store.clone();
        let mut unfinished = Some(on_disk(move || Verification::start(store, id)).await?);
        while let Some(verification) = unfinished {
            let began = Instant::now();
            unfinished = on_disk(move || verification.step(Timestamp::now())).await?;
            if unfinished.is_some() {
                // There is no pause while a switch waits.
                let _ = timeout(began.elapsed() * PAUSE_FACTOR, receiver.until(|progress| waiting_switch(progress).is_some())).await;
            }
            if receiver.read(|progress| has_new_switch(progress, switch)) {
                return Ok(());
            }
        }
    }
    Ok(())
}

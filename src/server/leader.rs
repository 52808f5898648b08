//! Runs the leader's loops while this server leads.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::{info, warn};

use super::heartbeats::Heartbeats;
use super::{Server, autopilot, deployments, drains, garbage, keyring, missed_heartbeats, periodic, root_keys, scheduling};
use pannier_model::NodeStatus;
use pannier_state::Command;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// Limits the rows that one command removes, so that its log entry stays at a few megabytes.
const MAX_COLLECTED: usize = 100_000;

/// Follows leadership until the server shuts down.
pub(super) async fn lead(server: Arc<Server>) {
    let mut leadership = server.raft().watch_leader();
    let mut replacements = server.store().watch_replacements();
    loop {
        if leadership.wait_for(|leads| *leads).await.is_err() {
            return;
        }
        info!("this server is now the leader");
        replacements.mark_unchanged();
        server.restart_turns.step_up(server.store().load().index());
        tokio::select! {
            biased;
            stepped_down = leadership.wait_for(|leads| !*leads) => {
                if stepped_down.is_err() {
                    return;
                }
                info!("this server is no longer the leader");
                server.with_heartbeats(Heartbeats::step_down);
                server.restart_turns.step_down();
            }
            // The loops have cached data from the replaced state, so they are restarted.
            Ok(()) = replacements.changed() => {
                info!("the state was restored from a snapshot");
                let state = server.store().load();
                let nodes = state.nodes().filter(|node| node.status != NodeStatus::Down).map(|node| node.id);
                server.with_heartbeats(|heartbeats| heartbeats.restored(nodes));
            }
            () = scheduling::run(&server) => {}
            () = missed_heartbeats::watch(&server) => {}
            () = drains::run(&server) => {}
            () = deployments::watch(&server) => {}
            () = periodic::run(&server) => {}
            () = collect_garbage(&server) => {}
            () = keyring::keep_keys(&server) => {}
            () = root_keys::ensure_key(&server) => {}
            () = autopilot::run(&server) => {}
        }
    }
}

/// Removes the staged pieces of a snapshot restore that was abandoned. It is abandoned if no piece was added since the previous call, which
/// returned `before`.
async fn drop_abandoned_restore(server: &Server, before: Option<(u128, usize)>) -> Option<(u128, usize)> {
    let staged = server.store().load().staged_restore();
    if staged.is_some() && staged == before {
        let (restore, bytes) = (random_u128(), Arc::new(Vec::new()));
        let _ = server.propose(Command::StageRestore { restore, part: 0, bytes }).await;
    }
    staged
}

/// Collects garbage: by age on a timer, and everything that has ended when a user asks for it.
async fn collect_garbage(server: &Server) {
    let config = server.config().garbage.clone();
    let mut forced: watch::Receiver<u64> = server.force_garbage.subscribe();
    let mut timer = tokio::time::interval(config.interval);
    timer.tick().await;
    let mut abandoned = None;
    loop {
        let thresholds = tokio::select! {
            _ = timer.tick() => {
                abandoned = drop_abandoned_restore(server, abandoned).await;
                config.clone()
            }
            changed = forced.changed() => match changed {
                Ok(()) => config.everything(),
                Err(_) => return,
            },
        };
        let state = server.store().load();
        let collected = blocking::in_place(|| garbage::collect(&state, &thresholds, Timestamp::now()));
        if collected == Default::default() {
            continue;
        }
        for collected in collected.into_parts(MAX_COLLECTED) {
            let rows = collected.rows();
            match server.propose(Command::CollectGarbage { collected }).await {
                Ok(_) => info!(rows, "garbage collected"),
                Err(error) => {
                    warn!(%error, "garbage could not be collected");
                    break;
                }
            }
        }
    }
}

//! Syncs sources, on the leader. This is not a controller of the server, because it sends requests to the API.
//!
//! Each source has its own task, so a host that hangs delays no other source. A task can be cancelled at any await point: the next one
//! finds its progress in the status of the source and in the submitters of the jobs.
//!
//! | module | step |
//! |---|---|
//! | `poller` | the loop of one source, and its status |
//! | `owner` | the rights of the source, and its requests to the API |
//! | `content` | fetches a commit, checks it, and reads its files |
//! | `decision` | what to write and to prune, as a pure function |

mod content;
mod decision;
mod owner;
mod poller;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use self::poller::Poller;
use crate::{Forwarder, Protection};
use pannier_model::Text;
use pannier_model::source::{Source, SyncStage};
use pannier_server::Server;
use pannier_state::{State, Table};
use pannier_util::task::OwnedTask;

/// A failure, and the notes about a commit, have at most this many lines.
const MAX_LINES: usize = 20;

/// In characters.
const MAX_LINE: usize = 1000;

/// The time between the first polls of a new leader's sources. By default, `sshd` drops connections while ten others are logging in.
const START_GAP: Duration = Duration::from_millis(100);

/// What the tasks of all sources share.
struct Context {
    forwarder: Arc<Forwarder>,
    server: Arc<Server>,
    protection: Protection,
    /// The parent of the checkouts. Each exists only while its files are read.
    scratch: PathBuf,
}

/// Why a sync has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Failure {
    stage: SyncStage,
    message: String,
}

impl Failure {
    fn new(stage: SyncStage, message: &dyn std::fmt::Display) -> Self {
        Self { stage, message: message.to_string() }
    }
}

/// Runs for as long as the server does. Without sources, it only waits.
pub async fn keep_sources(forwarder: Arc<Forwarder>, server: Arc<Server>, protection: Protection, scratch: PathBuf) {
    // An agent that was killed may have left checkouts.
    drop(pannier_util::removal::remove_tree(&scratch));
    let (mut leadership, mut table) = (server.raft().watch_leader(), server.store().watch_table(Table::Sources));
    let mut replacements = server.store().watch_replacements();
    let context = Arc::new(Context { forwarder, server, protection, scratch });
    let mut tasks: BTreeMap<Text, (Arc<Source>, OwnedTask)> = BTreeMap::new();
    loop {
        table.mark_unchanged();
        let leads = *leadership.borrow_and_update();
        let state = context.server.store().load();
        tasks.retain(|_, (source, _)| leads && current(&state, source).is_some());
        let mut pause = Duration::ZERO;
        for source in state.objects::<Source>().filter(|source| leads && !source.is_paused) {
            tasks.entry(source.name.clone()).or_insert_with(|| {
                let task = OwnedTask::spawn(Poller::new(Arc::clone(&context), Arc::clone(source)).run(pause));
                pause += START_GAP;
                (Arc::clone(source), task)
            });
        }
        // A request for a new source may be newer than `state`.
        let is_active = |name: &str| context.server.store().load().named::<Source>(name).is_some_and(|source| !source.is_paused);
        context.server.sync_requests().retain(&|name| leads && is_active(name));
        drop(state);
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            Ok(()) = table.changed(), if leads => {}
            Ok(()) = replacements.changed() => tasks.clear(),
        }
    }
}

/// The row of the source with its newest status. `None` if it was changed, paused or deleted.
fn current(state: &State, source: &Source) -> Option<Arc<Source>> {
    let row = state.named::<Source>(&source.name)?;
    let is_same = row.create_index == source.create_index && row.settings == source.settings && row.owner == source.owner;
    (is_same && !row.is_paused).then(|| Arc::clone(row))
}

/// The first lines, without control characters: the texts come from a repository, and are stored and shown in terminals.
fn shortened(lines: &mut dyn Iterator<Item = &str>) -> Vec<Text> {
    let clean = |line: &str| Text::from(line.chars().filter(|letter| !letter.is_control()).take(MAX_LINE).collect::<String>());
    let mut kept: Vec<Text> = (&mut *lines).take(MAX_LINES).map(clean).collect();
    let more = lines.count();
    kept.extend((more > 0).then(|| Text::from(format!("and {more} more lines; `pannier apply -dry-run` shows all"))));
    kept
}

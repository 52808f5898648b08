//! The controller that syncs sources. It reaches their hosts through [`Repositories`], and the API through [`Owners`].
//!
//! Each source has its own task, so a host that hangs delays no other source. A task can be cancelled at any await point: the next one
//! finds its progress in the status of the source and in the submitters of the jobs.
//!
//! | module | step |
//! |---|---|
//! | `poller` | the loop of one source, and its status |
//! | `credentials` | reads the secrets for the host |
//! | `head` | asks the host for the newest commit |
//! | `content` | fetches a commit, checks it, and reads its files |
//! | `previews` | the sources for the branches of a pattern |
//! | `branches` | which of those branches come first |
//! | `decision` | what to write and to prune, as a pure function |
//! | `projects` | the same for a Compose project as a whole |
//! | `writer` | writes objects and releases |
//! | `handover` | when a job gets the routes of those that it replaces |

mod branches;
mod content;
mod credentials;
mod decision;
mod handover;
mod head;
mod owners;
mod poller;
mod previews;
mod projects;
mod repository;
#[cfg(test)]
mod tests;
mod unbuilt;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::owners::{ApiResult, Caller, Owners, PreviewPart, ReleaseOrder, Released, Routes, WAITS_FOR_TURN};
use self::poller::Poller;
pub use self::repository::{Checkout, GitResult, Repositories, Repository};
use pannier_gitops::git::GitError;
use pannier_model::Text;
use pannier_model::source::{Source, SourceJobState, SyncCause, SyncOptions, SyncStage};
use pannier_server::controller::{Controller, OnError, RoundError, changed, while_leading};
use pannier_server::{REPORT_TIME, Server};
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
    server: Arc<Server>,
    repositories: Box<dyn Repositories>,
    owners: Box<dyn Owners>,
}

/// Why a sync has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    stage: SyncStage,
    pub message: String,
    cause: Option<SyncCause>,
    /// The host has refused a request as one of too many.
    is_throttled: bool,
    /// A release has to wait for its turn.
    is_waiting: bool,
}

impl Failure {
    fn new(stage: SyncStage, message: &dyn std::fmt::Display) -> Self {
        Self { stage, message: message.to_string(), cause: None, is_throttled: false, is_waiting: false }
    }

    /// The source's owner lacks a right.
    pub fn of_rights(source: &Source, problem: &str) -> Self {
        let message = format!("{problem}; `pannier source update {}` gives the source the rights of another token", source.name);
        Self::new(SyncStage::Rights, &message)
    }

    fn of_fetch(error: &GitError) -> Self {
        Self { is_throttled: error.is_throttled(), ..Self::new(SyncStage::Fetch, error) }
    }
}

/// Runs for as long as the server does. Without sources, it only waits.
pub fn run(server: Arc<Server>, repositories: Box<dyn Repositories>, owners: Box<dyn Owners>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let context = Arc::new(Context { server, repositories, owners });
        while_leading::<Sources, _>(&context.server, &context).await;
    })
}

struct Sources {
    context: Arc<Context>,
    table: watch::Receiver<u64>,
    tasks: BTreeMap<Text, (Arc<Source>, OwnedTask)>,
    /// The previews that were told to remove themselves.
    ending: BTreeSet<Text>,
    leads_since: Instant,
}

impl Controller<Arc<Context>> for Sources {
    const NAME: &'static str = "sources";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(context: &Arc<Context>) -> Self {
        let table = context.server.store().watch_table(Table::Sources);
        Self { context: Arc::clone(context), table, tasks: BTreeMap::new(), ending: BTreeSet::new(), leads_since: Instant::now() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.table.mark_unchanged();
        let (state, mut pause) = (server.store().load(), Duration::ZERO);
        self.tasks.retain(|_, (source, _)| current(&state, source).is_some());
        for source in state.objects::<Source>().filter(|source| !previews::is_paused(&state, source)) {
            // Its parent may just have been deleted.
            if previews::is_over(&state, source) && self.ending.insert(source.name.clone()) {
                drop(server.sync_requests().add(&source.name, SyncOptions::default()));
            }
            self.tasks.entry(source.name.clone()).or_insert_with(|| {
                // A successor may have crashed while there was no leader, and would look healthy until its node has reported.
                let has_orphans = source.status.jobs.values().any(|record| record.state == SourceJobState::Orphaned);
                let for_reports = if has_orphans { REPORT_TIME.saturating_sub(self.leads_since.elapsed()) } else { Duration::ZERO };
                let task = OwnedTask::spawn(Poller::new(Arc::clone(&self.context), Arc::clone(source)).run(pause + for_reports));
                pause += START_GAP;
                (Arc::clone(source), task)
            });
        }
        self.ending.retain(|name| state.named::<Source>(name).is_some_and(|source| previews::is_over(&state, source)));
        // A request for a new source may be newer than `state`.
        let newest = || server.store().load();
        server.sync_requests().retain(&|name| newest().named::<Source>(name).is_some_and(|source| !previews::is_paused(&newest(), source)));
        Ok(())
    }

    async fn wait(&mut self, _server: &Server) {
        changed(&mut self.table).await;
    }
}

impl Drop for Sources {
    /// Only a leader answers the requests that wait.
    fn drop(&mut self) {
        let leads = *self.context.server.raft().watch_leader().borrow();
        self.context.server.sync_requests().retain(&|_| leads);
    }
}

/// The row of the source with its newest status. `None` if it was changed, paused or deleted.
fn current(state: &State, source: &Source) -> Option<Arc<Source>> {
    let row = state.named::<Source>(&source.name)?;
    let is_same = row.create_index == source.create_index && row.settings == source.settings && row.owner == source.owner;
    (is_same && !previews::is_paused(state, row)).then(|| Arc::clone(row))
}

/// The first lines, without control characters: the texts come from a repository, and are stored and shown in terminals.
fn shortened(lines: &mut dyn Iterator<Item = &str>) -> Vec<Text> {
    let clean = |line: &str| Text::from(line.chars().filter(|letter| !letter.is_control()).take(MAX_LINE).collect::<String>());
    let mut kept: Vec<Text> = (&mut *lines).take(MAX_LINES).map(clean).collect();
    let more = lines.count();
    kept.extend((more > 0).then(|| Text::from(format!("and {more} more lines; `pannier apply -dry-run` shows all"))));
    kept
}

//! The logs of this node's tasks beyond their allocations. Tasks only write their own files, so nothing here can block them.
//!
//! | module | job |
//! |---|---|
//! | `live` | reads the tasks' own files as chunks |
//! | `changes` | learns from the kernel which allocations have written |
//! | `archiver` | moves full chunks to the archive, and the rest before an allocation is removed |
//! | `requests` | does the same for the access log of the ingress |
//! | `removals` | handles files that somebody has emptied or deleted |
//! | `losses` | counts the lines that sinks lose with such files |
//! | `copier` | sends new lines to a second node |
//! | `forwarder`, `transport`, `syslog_connection` | send them to sinks |
//! | `sink_progress` | stores how far each sink has got |

mod archiver;
mod changes;
mod copier;
mod forwarder;
pub(crate) mod live;
mod losses;
mod removals;
mod requests;
mod sink_progress;
mod syslog_connection;
mod transport;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::changes::Changes;
use self::live::Purpose;
use crate::allocations::runners::Runners;
use crate::config::NodeConfig;
use crate::shared::Shared;
use pannier_logs::{Archive, Chunk, Content, Header, Key, Matcher, NodeSettings, NodeStatus, Page, Part, PatternError, Query, Search};
use pannier_model::AllocId;
use pannier_model::log_settings::REQUESTS_NAMESPACE;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

pub(crate) use self::archiver::{finish, make_room, prune};
pub(crate) use self::removals::skip_used_positions;

/// A line may be written a second after the time that it gets, and the write itself takes time. Older lines are all in their files.
pub const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Output within this time is handled together.
const BATCH_WINDOW: Duration = Duration::from_secs(1);

const MAX_SEARCHES: usize = 2;
const SETTINGS: &str = "settings";

/// What [`Shared`] has of logs.
pub struct LogState {
    directory: PathBuf,
    archive: Archive,
    pub changes: Changes,
    /// Held while the archive gets or loses logs of an allocation.
    archiver: Mutex<archiver::State>,
    requests: Mutex<requests::State>,
    copier: Mutex<copier::State>,
    sinks: Mutex<BTreeMap<String, forwarder::Progress>>,
    settings: watch::Sender<NodeSettings>,
    /// Changes after tasks have written.
    written: watch::Sender<()>,
    searches: Arc<Semaphore>,
}

/// The logs of a running node.
#[derive(Clone)]
pub struct Logs {
    pub(crate) shared: Arc<Shared>,
    pub(crate) runners: Arc<Runners>,
}

#[derive(Debug, thiserror::Error)]
pub enum LogsError {
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error("this node takes no copies of logs")]
    NoCopies,
    #[error("the archive of logs: {0}")]
    Io(#[from] io::Error),
}

fn directory(config: &NodeConfig) -> PathBuf {
    config.client_dir().join("logs")
}

pub(crate) fn archive_directory(config: &NodeConfig) -> PathBuf {
    directory(config).join("archive")
}

impl LogState {
    pub fn open(config: &NodeConfig) -> Self {
        let directory = directory(config);
        let settings = std::fs::read(directory.join(SETTINGS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            archive: Archive::open(archive_directory(config)),
            directory,
            changes: Changes::new(config),
            archiver: Mutex::default(),
            requests: Mutex::default(),
            copier: Mutex::default(),
            sinks: Mutex::default(),
            settings: watch::Sender::new(settings.unwrap_or_default()),
            written: watch::Sender::new(()),
            searches: Arc::new(Semaphore::new(MAX_SEARCHES)),
        }
    }

    /// The end of an allocation completes its last line.
    pub fn note_end(&self, id: AllocId) {
        let settings = self.settings.borrow();
        if settings.takes_copies || !settings.sinks.is_empty() {
            self.changes.mark(id);
        }
    }

    fn save(&self, name: &str, value: &impl serde::Serialize, durability: Durability) -> io::Result<()> {
        let path = self.directory.join(name);
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        atomic_file::write(&path, &serde_json::to_vec(value)?, Mode::Private, durability)
    }

    fn load<T: serde::de::DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_slice(&std::fs::read(self.directory.join(name)).ok()?).ok()
    }
}

impl Logs {
    fn state(&self) -> &LogState {
        &self.shared.logs
    }

    /// Returns only if the tasks write no logs.
    pub(crate) async fn run(self) {
        if !self.shared.config.host.has_processes() {
            return;
        }
        self.runners.all().into_iter().filter(|(_, runner)| !runner.view().over).for_each(|(id, _)| self.state().changes.mark(id));
        tokio::join!(self.collect(), self.deliver());
    }

    async fn collect(&self) {
        let watch_requests = || self.shared.config.access_log.iter().for_each(|path| self.state().changes.watch_file(path));
        watch_requests();
        let mut has_requests = false;
        loop {
            tokio::select! {
                () = self.state().changes.wait() => {}
                () = tokio::time::sleep(requests::INTERVAL), if has_requests => {}
            }
            tokio::time::sleep(BATCH_WINDOW).await;
            let views: Vec<_> = self.state().changes.take().into_iter().filter_map(|id| self.runners.view(id)).collect();
            views.iter().filter(|view| !view.over).for_each(|view| self.state().changes.watch(view.assignment.allocation.id));
            watch_requests();
            if self.state().settings.borrow().takes_copies {
                lock(&self.state().copier).waiting.extend(views.iter().map(|view| view.assignment.allocation.id));
            }
            self.state().written.send_replace(());
            let shared = Arc::clone(&self.shared);
            let archive = move || {
                views.iter().for_each(|view| archiver::catch_up(&shared, view));
                requests::catch_up(&shared, false)
            };
            has_requests = blocking::run(archive)
                .await
                .flatten()
                .inspect_err(|error| tracing::warn!(%error, "cannot archive requests"))
                .unwrap_or(false);
        }
    }

    /// Runs the copier and the forwarders that the settings ask for.
    async fn deliver(&self) {
        let mut changed = self.state().settings.subscribe();
        loop {
            let NodeSettings { copy_node, takes_copies, sinks } = changed.borrow_and_update().clone();
            let mut tasks = JoinSet::new();
            match copy_node.and_then(|id| id.parse().ok()) {
                Some(node) => drop(tasks.spawn(copier::run(self.clone(), node))),
                None if takes_copies => copier::pause(self),
                None => copier::end(self.state()),
            }
            forwarder::restore(self.state(), &sinks);
            sinks.into_iter().for_each(|sink| drop(tasks.spawn(forwarder::run(self.clone(), sink))));
            // The sender lives as long as `self`.
            let _ = changed.changed().await;
            tasks.shutdown().await;
        }
    }

    /// Makes one page. Dropping the future ends the search.
    pub async fn search(&self, query: Query) -> Result<Page, LogsError> {
        self.search_for(Purpose::User, query).await
    }

    async fn search_for(&self, purpose: Purpose, query: Query) -> Result<Page, LogsError> {
        let permit = Arc::clone(&self.state().searches).acquire_owned().await;
        let logs = self.clone();
        let cancellation = CancellationToken::new();
        let _waiting = cancellation.clone().drop_guard();
        let search = move || {
            let _permit = permit;
            logs.search_now(purpose, query, &cancellation)
        };
        blocking::run(search).await?
    }

    fn search_now(&self, purpose: Purpose, mut query: Query, cancellation: &CancellationToken) -> Result<Page, LogsError> {
        if query.follows {
            let settled = Key::of_time(Timestamp::now() - SETTLED_AFTER);
            query.before = Some(query.before.take().map_or(settled.clone(), |before| before.min(settled)));
        }
        if query.namespace.is_empty() || query.namespace == REQUESTS_NAMESPACE {
            requests::catch_up(&self.shared, true).map(drop).or_log();
        }
        let mut page = match self.search_once(purpose, &query, cancellation)? {
            (page, false) => page,
            (_, true) => self.search_once(purpose, &query, cancellation)?.0,
        };
        if let Some(before) = query.before.clone().filter(|_| query.follows) {
            page.end_at(&query, query.after.clone().unwrap_or_default().max(before));
        }
        Ok(page)
    }

    /// The tasks' files come first. What moves from them to the archive meanwhile is then found twice, and not missed.
    fn search_once(&self, purpose: Purpose, query: &Query, cancellation: &CancellationToken) -> Result<(Page, bool), PatternError> {
        let mut search = Search::new(query, Matcher::new(query)?).until(cancellation.clone());
        let mut offered = Vec::new();
        for view in self.runners.ids().into_iter().filter_map(|id| self.runners.view(id)) {
            let key = &view.assignment.job.key;
            if !key.id.starts_with(&query.job) || !(query.namespace.is_empty() || *key.namespace == *query.namespace) {
                continue;
            }
            let (instance, outcome) = (live::instance(&self.shared, &view), live::outcome(&view));
            if query.selects(&instance) && outcome.ended.is_none_or(|ended| ended + SETTLED_AFTER >= search.oldest()) {
                let archived = archiver::positions(self.state(), view.assignment.allocation.id);
                live::offer(&self.shared, &view, &instance, &archived, purpose, &mut search);
                let outcome = if query.wants_runs { live::outcome_with_sizes(&self.shared, &view) } else { outcome };
                offered.push(view);
                search
                    .add(Part { header: Header { instance, content: Content::Outcome(outcome) }, load: Box::new(|| Ok(Chunk::default())) });
            }
        }
        for view in archiver::with_deleted_files(self.state()).into_iter().filter_map(|id| self.runners.view(id)) {
            archiver::catch_up(&self.shared, &view);
        }
        self.state().archive.offer(&mut search);
        let found = search.finish();
        if purpose == Purpose::Sink {
            // Once the sink has moved past removed lines, they look like lines that it has sent.
            for view in &offered {
                archiver::count_removed(&self.shared, view);
            }
        }
        Ok(found)
    }

    /// Deletes what a job and its runs have written so far, also from their results.
    pub async fn delete(&self, namespace: String, job: String) -> Result<(), LogsError> {
        let logs = self.clone();
        let query = Query { namespace, job, ..Query::default() };
        let delete = move || archiver::delete(&logs, &query).and_then(|()| crate::output::results::delete_output(&logs.shared, &query));
        Ok(blocking::run(delete).await??)
    }

    pub async fn store_copies(&self, records: bytes::Bytes) -> Result<(), LogsError> {
        if !self.state().settings.borrow().takes_copies
            || archiver::size_limit(&self.shared) == 0
            || pannier_files::room::is_low(&self.shared.config.client_dir())
        {
            return Err(LogsError::NoCopies);
        }
        let shared = Arc::clone(&self.shared);
        Ok(blocking::run(move || shared.logs.archive.append_copies(&records).map(|()| prune(&shared))).await??)
    }

    pub fn configure(&self, settings: NodeSettings) -> Result<NodeStatus, LogsError> {
        if *self.state().settings.borrow() != settings {
            blocking::in_place(|| self.state().save(SETTINGS, &settings, Durability::Synced))?;
            self.state().settings.send_replace(settings);
            return Ok(NodeStatus::default());
        }
        let sinks = lock(&self.state().sinks).iter().map(|(name, progress)| (name.clone(), progress.status.clone())).collect();
        Ok(NodeStatus { copy_failure: lock(&self.state().copier).failure.clone(), sinks })
    }
}

//! What a node says about its disks: what they hold, and the problem that it reports to the servers.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::disk_watch::SHARE_OF_TIME;
use crate::config::NodeConfig;
use crate::shared::Shared;
use pannier_files::room::{self, Contents, Kind};
use pannier_files::space;
use pannier_model::Node;
use pannier_model::node::DISK_PROBLEM;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// A reader gets the previous measurement if a new one takes longer than this.
const READER_PATIENCE: Duration = Duration::from_millis(300);

/// The spare bytes are measured while less than this part of the disk is free. Only an alert about a fuller disk needs them.
const FILLING_PART: u64 = 4;

pub struct DiskReport {
    problem: Mutex<Option<Problem>>,
    latest: watch::Sender<Option<Arc<Measurement>>>,
    is_wanted: Notify,
    spare_bytes: AtomicU64,
}

pub struct Measurement {
    pub disks: Vec<Contents>,
    pub at: Timestamp,
    /// A disk with many files is measured seldom.
    valid_until: Instant,
}

/// Each change of its text is a write of the cluster, so it has the contents of only one measurement.
struct Problem {
    directory: PathBuf,
    summary: String,
    contents: Option<String>,
}

impl DiskReport {
    pub fn new(config: &NodeConfig) -> Self {
        Self {
            problem: Mutex::new(find_problem(config)),
            latest: watch::Sender::new(None),
            is_wanted: Notify::new(),
            spare_bytes: AtomicU64::new(0),
        }
    }

    pub fn update_facts(&self, node: &mut Node) {
        match &*lock(&self.problem) {
            None => node.attributes.remove(DISK_PROBLEM),
            Some(problem) => node.attributes.insert(DISK_PROBLEM.into(), problem.text().into()),
        };
    }

    /// The bytes of the allocations' disk that the owner can free without a loss. 0 while that disk has much room.
    pub fn spare_bytes(&self) -> u64 {
        self.spare_bytes.load(Ordering::Relaxed)
    }

    /// The first call waits for as long as it takes to visit all files.
    pub async fn contents(&self) -> Arc<Measurement> {
        let mut latest = self.latest.subscribe();
        let previous = latest.borrow_and_update().clone();
        if previous.as_ref().is_none_or(|previous| previous.is_outdated()) {
            self.is_wanted.notify_one();
            // After the time limit, the previous measurement is the answer.
            let _ = timeout(READER_PATIENCE, latest.changed()).await;
        }
        let found = latest.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        found.expect("the report has the sender")
    }
}

impl Measurement {
    fn is_outdated(&self) -> bool {
        Instant::now() >= self.valid_until
    }
}

impl Problem {
    fn text(&self) -> String {
        match &self.contents {
            Some(contents) => format!("{}; it holds {contents}", self.summary),
            None => self.summary.clone(),
        }
    }
}

fn find_problem(config: &NodeConfig) -> Option<Problem> {
    let mut directories = vec![config.alloc_root(), config.client_dir()];
    // The volumes may be on a share that hangs, so that is not looked at each second.
    if room::is_any_refused() {
        directories.push(config.volumes_dir.clone());
    }
    directories.into_iter().find_map(|directory| Some(Problem { summary: room::problem(&directory)?, directory, contents: None }))
}

/// Tells the servers at once when a problem begins or ends. What fills the disk follows when it is measured.
pub(super) fn update_problem(shared: &Shared) {
    let found = find_problem(&shared.config);
    let mut known = lock(&shared.disks.problem);
    if found.as_ref().map(|problem| &problem.summary) != known.as_ref().map(|problem| &problem.summary) {
        *known = found;
        shared.facts_changed.notify_one();
    }
    if known.as_ref().is_some_and(|problem| problem.contents.is_none()) {
        shared.disks.is_wanted.notify_one();
    }
}

pub(super) async fn measure_spare_bytes(shared: &Shared) {
    let root = shared.config.alloc_root();
    let is_filling = space::usage(&root).is_ok_and(|disk| disk.available_bytes < disk.total_bytes / FILLING_PART);
    let bytes = if is_filling { blocking::run(move || room::spare_bytes(&root)).await.unwrap_or(0) } else { 0 };
    shared.disks.spare_bytes.store(bytes, Ordering::Relaxed);
}

/// Never returns.
pub(super) async fn measure_on_request(shared: &Shared) {
    let report = &shared.disks;
    loop {
        report.is_wanted.notified().await;
        if report.latest.borrow().as_ref().is_some_and(|latest| !latest.is_outdated()) {
            continue;
        }
        let started = Instant::now();
        let at = shared.now();
        let data = data_directories(&shared.config);
        let disks = blocking::run(move || room::measure(&data)).await.unwrap_or_default();
        if let Some(problem) = lock(&report.problem).as_mut().filter(|problem| problem.contents.is_none()) {
            problem.contents = disks.iter().find(|disk| disk.has(&problem.directory)).map(Contents::summary);
            shared.facts_changed.notify_one();
        }
        let valid_until = Instant::now() + started.elapsed() * SHARE_OF_TIME;
        report.latest.send_replace(Some(Arc::new(Measurement { disks, at, valid_until })));
    }
}

/// The directories of a server are there if the agent has both roles.
fn data_directories(config: &NodeConfig) -> Vec<(Kind, PathBuf)> {
    vec![
        (Kind::Agent, config.data_dir.clone()),
        (Kind::Allocations, config.alloc_root()),
        (Kind::Allocations, config.run_root()),
        (Kind::Images, config.client_dir().join("images")),
        (Kind::Images, config.data_dir.join("server/images")),
        (Kind::ClusterState, config.data_dir.join("server")),
        (Kind::Volumes, config.volumes_dir.clone()),
        (Kind::Volumes, config.client_dir().join("volumes")),
    ]
}

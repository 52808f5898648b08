//! Finds out whether the containers of a release accept connections at the ports of their routes.
//!
//! The ingress only notices a closed port if there are requests. The leader may not reach a container, so it asks the container's node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed};
use pannier_model::project_release::{ProjectRelease, ReleasePhase, Role};
use pannier_model::{AllocClientStatus, AllocId, Allocation, JobKey, Text};
use pannier_releases::{Route, has_broken_route};
use pannier_state::{State, Table};
use pannier_util::sync::lock;

const INTERVAL: Duration = Duration::from_millis(250);
/// A failed release can stay for any time.
const INTERVAL_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// Longer than a node waits for its connections.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A submission waits this long for the probes of the old containers.
const SUBMISSION_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for a node to connect to a new leader. A node before 0.17 never tells.
const SILENCE_PATIENCE: Duration = Duration::from_secs(30);

pub trait NodeRoutes: Send + Sync + 'static {
    /// The routed ports of the container that refuse connections. `None` if its node does not tell.
    fn refused_ports<'a>(&'a self, allocation: &'a Allocation) -> BoxFuture<'a, Option<Vec<u16>>>;
}

/// An allocation and the modify index of its job, because an update in place can change its routes.
type Subject = (AllocId, u64);

#[derive(Default)]
pub(crate) struct RouteProbes {
    nodes: OnceLock<Weak<dyn NodeRoutes>>,
    /// The results of [`NodeRoutes::refused_ports`].
    results: Mutex<BTreeMap<Subject, Option<Vec<u16>>>>,
    /// Since when the node of a container has not told.
    silences: Mutex<BTreeMap<Subject, Instant>>,
    /// The ports that were closed before the open release of each project, by service. Going back would not open them.
    closed_before: Mutex<BTreeMap<JobKey, BTreeMap<Text, Vec<u16>>>>,
}

pub(crate) struct RouteProber {
    releases: watch::Receiver<u64>,
    /// `None` while no release needs probes.
    pause: Option<Duration>,
}

impl Server {
    /// The reference is weak, because its target has one to the server.
    pub fn connect_routes(&self, nodes: Weak<dyn NodeRoutes>) {
        // There is one agent, which does it once.
        let _ = self.route_probes.nodes.set(nodes);
    }
}

impl RouteProbes {
    /// Only the leader has results.
    pub(crate) fn route_of(&self, state: &State, allocation: &Allocation) -> Route {
        let project = state.job(&allocation.job.key).and_then(|job| job.project_key());
        let release = project.and_then(|key| state.latest_release(&key)).filter(|release| needs_probes(release));
        if self.nodes.get().is_none() || release.is_none_or(|release| !is_probed(state, release, allocation)) {
            return Route::Works;
        }
        let closed = release.and_then(|release| lock(&self.closed_before).get(&release.project)?.get(&allocation.group).cloned());
        match lock(&self.results).get(&subject(allocation)).map(Option::as_deref) {
            None => Route::Unchecked,
            Some(None | Some([])) => Route::Works,
            Some(Some(refused @ [port, ..])) => {
                let advice = "check `port` in `x-pannier`, and listen on 0.0.0.0 instead of 127.0.0.1";
                let reason = format!("port {port} refuses connections; {advice}").into();
                if closed.as_deref() == Some(refused) { Route::StillBroken(reason) } else { Route::Broken(reason) }
            }
        }
    }

    /// Probes the containers that a new release is about to change. Those of an unfinished release excuse nothing.
    pub(super) async fn note_closed_ports(&self, state: &State, release: &ProjectRelease) {
        let Some(nodes) = self.nodes.get().and_then(Weak::upgrade) else { return };
        if state.latest_release(&release.project).is_some_and(|latest| needs_probes(latest) || latest.phase == ReleasePhase::GoingBack) {
            return;
        }
        let mut old = BTreeMap::new();
        for job in state.jobs_of_project(&release.project) {
            for allocation in state.allocations_of_job(&job.key).filter(|row| is_probed(state, release, row)) {
                old.insert(allocation.group.clone(), nodes.refused_ports(allocation));
            }
        }
        let (services, probes): (Vec<_>, Vec<_>) = old.into_iter().unzip();
        let results = tokio::time::timeout(SUBMISSION_TIMEOUT, join_all(probes)).await.unwrap_or_default();
        let closed = services.into_iter().zip(results).filter_map(|(service, ports)| Some((service, ports?))).collect();
        let mut known = lock(&self.closed_before);
        known.retain(|project, _| !state.jobs_of_project(project).is_empty());
        known.insert(release.project.clone(), closed);
    }

    /// A container that has passed is not asked again, so that a later restart does not count as a broken route.
    async fn probe(&self, release: &ProjectRelease, allocation: &Allocation) {
        let key = subject(allocation);
        let known = lock(&self.results).get(&key).cloned().flatten();
        if known.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        let found = match self.nodes.get().and_then(Weak::upgrade) {
            Some(nodes) => tokio::time::timeout(TIMEOUT, nodes.refused_ports(allocation)).await.ok().flatten(),
            None => None,
        };
        if found.is_none() && lock(&self.silences).entry(key).or_insert_with(Instant::now).elapsed() < SILENCE_PATIENCE {
            return;
        }
        // A silent node neither fails an open release nor repairs a failed one.
        let kept = known.filter(|_| !release.phase.is_open());
        lock(&self.results).insert(key, found.or(kept));
    }
}

impl Controller for RouteProber {
    const NAME: &'static str = "route_probes";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(server: &Server) -> Self {
        lock(&server.route_probes.results).clear();
        lock(&server.route_probes.silences).clear();
        lock(&server.route_probes.closed_before).clear();
        Self { releases: server.store().watch_table(Table::ProjectReleases), pause: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.releases.mark_unchanged();
        let (state, probes) = (server.store().load(), &server.route_probes);
        let releases = probed_releases(&state);
        self.pause = releases.iter().map(|release| if release.phase.is_open() { INTERVAL } else { INTERVAL_AFTER_FAILURE }).min();
        let mut pending = BTreeMap::new();
        for release in releases {
            for job in state.jobs_of_project(&release.project) {
                for allocation in state.allocations_of_job(&job.key).filter(|row| is_probed(&state, release, row)) {
                    pending.insert(subject(allocation), probes.probe(release, allocation));
                }
            }
        }
        lock(&probes.results).retain(|key, _| pending.contains_key(key));
        lock(&probes.silences).retain(|key, _| pending.contains_key(key));
        let requests: Vec<_> = pending.into_values().collect();
        join_all(requests).await;
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        match self.pause {
            Some(pause) => _ = tokio::time::timeout(pause, changed(&mut self.releases)).await,
            None => changed(&mut self.releases).await,
        }
    }
}

fn subject(allocation: &Allocation) -> Subject {
    (allocation.id, allocation.job.modify_index)
}

fn probed_releases(state: &State) -> Vec<&Arc<ProjectRelease>> {
    let is_latest = |release: &ProjectRelease| state.latest_release(&release.project).is_some_and(|last| last.number == release.number);
    // Such a release is open for days, and only its deployment judges it.
    let is_at_sites =
        |release: &ProjectRelease| state.jobs_of_project(&release.project).iter().any(|job| !job.stop && job.is_project_at_sites());
    state.objects::<ProjectRelease>().filter(|release| needs_probes(release) && is_latest(release) && !is_at_sites(release)).collect()
}

fn needs_probes(release: &ProjectRelease) -> bool {
    let is_judged = release.phase.is_open() || (release.phase == ReleasePhase::Failed && has_broken_route(release));
    is_judged && release.rollback.is_none()
}

fn is_probed(state: &State, release: &ProjectRelease, allocation: &Allocation) -> bool {
    let group = state.specification(&allocation.job).and_then(|job| job.group(&allocation.group));
    allocation.client_status == AllocClientStatus::Running
        && !allocation.is_terminal()
        && release.roles.get(&allocation.group).is_some_and(|role| *role >= Role::Repaired)
        && group.is_some_and(|group| group.ingresses().next().is_some())
}

//! The loop of one source: it polls, syncs, and stores the result if that is new.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::branches::BranchRanker;
use super::content::{self, Content, Loaded};
use super::decision::{Decision, Facts, Planned, awaited_successor, next_failure};
use super::head::HeadFinder;
use super::writer::Writer;
use super::{Caller, Context, Failure, credentials, current, previews, shortened, unbuilt};
use pannier_auth::Principal;
use pannier_gitops::git::GitError;
use pannier_gitops::plan::{Kind, RemovedJob};
use pannier_gitops::{apply, release};
use pannier_model::project_release::ProjectRelease;
use pannier_model::source::{AppliedCommit, PendingInput, Source, SourceJobState, SourceOwner, SourceStatus, SyncOptions, SyncStage};
use pannier_model::{JobKey, Text};
use pannier_raft::Consistency;
use pannier_state::objects::Write;
use pannier_state::requests::{Request as _, Responder, ServerError};
use pannier_state::{Command, Rejection, State, Table};
use pannier_util::backoff;
use pannier_util::clock::Timestamp;

/// The pause after a sync that a concurrent change or a missing quorum has stopped.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// The longest pause after a failed fetch or write. A source with a webhook may have an interval of hours, and the forge does not call again.
const FETCH_RETRY: Duration = Duration::from_secs(60);

/// The limit up to which the pause doubles while the host says that it gets too many requests.
const THROTTLED_RETRY: Duration = Duration::from_secs(30 * 60);

/// The shortest pause while the source waits for a release, or for the successor of a job. It grows with their age.
const WAITING_RETRY: Duration = Duration::from_secs(5);

/// The pause between the attempts of a release that waits for its turn. The leader keeps its place for a few times as long.
const TURN_RETRY: Duration = Duration::from_secs(3);

/// The tables, other than that of jobs, whose changes can change a plan.
const PLANNED_TABLES: [Table; 7] =
    [Table::Sources, Table::Namespaces, Table::NodePools, Table::AclPolicies, Table::Volumes, Table::Variables, Table::PushedImages];

pub(super) struct Poller {
    context: Arc<Context>,
    /// Its status is that of the beginning of the sync.
    source: Arc<Source>,
    loaded: Option<Loaded>,
    /// The [`indexes`] before the last sync, if it has applied `loaded`.
    compared: Option<Vec<u64>>,
    heads: HeadFinder,
    ranker: BranchRanker,
    /// The polls in a row that the host has refused as too many.
    throttled: u32,
}

/// What a sync has found out so far.
struct Progress {
    status: SourceStatus,
    commit: Option<Text>,
    /// When the plan has to be made again, because a job is not pruned yet, or a release may still go back.
    again_after: Option<Duration>,
}

impl Poller {
    pub(super) fn new(context: Arc<Context>, source: Arc<Source>) -> Self {
        Self { context, source, loaded: None, compared: None, heads: HeadFinder::default(), ranker: BranchRanker::default(), throttled: 0 }
    }

    /// Runs until it is cancelled. `pause` is the time until the first poll.
    pub(super) async fn run(mut self, mut pause: Duration) {
        let server = Arc::clone(&self.context.server);
        let time = server.config().metrics.timing("nomad.source.sync", &[]);
        loop {
            let _ = timeout(pause, server.sync_requests().wait(&self.source.name)).await;
            // A new leader may not have applied all that the previous one wrote.
            let is_up_to_date = server.raft().read_barrier(Consistency::Lease).boxed().await.is_ok();
            // The requests for a changed source are left to the task that replaces this one.
            let Some(source) = current(&server.store().load(), &self.source).filter(|_| is_up_to_date) else {
                tokio::time::sleep(RETRY).await;
                pause = Duration::ZERO;
                continue;
            };
            self.source = source;
            let (request, begun) = (server.sync_requests().take(&self.source.name), Instant::now());
            pause = self.poll(request.is_some(), request.as_ref().map(|request| request.options).unwrap_or_default()).boxed().await;
            time.record(begun.elapsed());
            if let Some(request) = request {
                request.complete();
            }
        }
    }

    /// Returns the time until the next poll.
    async fn poll(&mut self, is_requested: bool, options: SyncOptions) -> Duration {
        let mut progress = Progress { status: self.source.status.clone(), commit: None, again_after: None };
        let outcome = self.sync(&mut progress, is_requested, options).boxed().await;
        let is_throttled = outcome.as_ref().is_err_and(|failure| failure.is_throttled);
        self.throttled = if is_throttled { self.throttled.saturating_add(1) } else { 0 };
        let (source, Progress { mut status, commit, again_after }) = (&self.source, progress);
        let earlier = source.status.failure.as_ref();
        status.failure = outcome.err().map(|failure| next_failure(earlier, &failure, commit, Timestamp::now()));
        let new_failure = status.failure.as_ref().filter(|failure| Some(*failure) != earlier);
        if let Some(failure) = new_failure {
            warn!(source = %source.name, stage = failure.stage.name(), cause = %failure.message, "the sync of a source has failed");
        }
        let is_stored = self.store(&status).await.is_ok();
        if !is_stored || status.failure.is_some() || again_after.is_some() {
            self.compared = None;
        }
        let is_interrupted = !is_stored || new_failure.is_some_and(|failure| failure.stage == SyncStage::Apply);
        match &status.failure {
            _ if is_throttled => throttled_pause(source.settings.interval, self.throttled),
            _ if is_interrupted => RETRY,
            None if previews::is_over(&self.context.server.store().load(), source) => RETRY,
            Some(_) if previews::is_over(&self.context.server.store().load(), source) => source.settings.interval.min(FETCH_RETRY),
            Some(failure) if matches!(failure.stage, SyncStage::Fetch | SyncStage::Apply) => source.settings.interval.min(FETCH_RETRY),
            _ => source.settings.interval.min(again_after.unwrap_or(Duration::MAX)),
        }
    }

    async fn sync(&mut self, progress: &mut Progress, is_requested: bool, mut options: SyncOptions) -> Result<(), Failure> {
        let (context, source) = (&*self.context, &*self.source);
        if previews::is_over(&context.server.store().load(), source) {
            return previews::remove(context, source).boxed().await;
        }
        // A preview resembles production, and is meant to start without its data.
        options.start_empty |= source.settings.preview.is_some();
        let principal = context.owners.principal(source)?;
        let credentials = credentials::read(context, source, &principal)?;
        let unfetched = |error: GitError| Failure::of_fetch(&error);
        let remote = context.repositories.open(&source.settings.url, credentials).map_err(unfetched)?;
        if let Some(settings) = &source.settings.previews {
            let notes = previews::sync(context, source, settings, &*remote, &mut self.ranker, is_requested).boxed().await?;
            progress.status.notes = shortened(&mut notes.iter().map(String::as_str));
            return Ok(());
        }
        let head = match (self.heads.find(&*remote, source, is_requested).boxed().await, &source.settings.preview) {
            (Err(GitError::NoReference(_)), Some(preview)) => {
                drop(context.server.sync_requests().add(&preview.parent, SyncOptions::default()));
                return Ok(());
            }
            (head, _) => head.map_err(unfetched)?,
        };
        progress.commit = Some(head.commit.as_str().into());
        let variables = content::project_variables(context, source, &principal);
        let loaded = match self
            .loaded
            .take()
            .filter(|loaded| loaded.is_valid_for(&context.server.store().load(), &head, &variables, is_requested))
        {
            Some(loaded) => loaded,
            None => {
                self.compared = None;
                content::load(context, source, &*remote, &head, variables, options.force).boxed().await.map_err(unfetched)?
            }
        };
        let content = self.loaded.insert(loaded).result.clone()?;
        let indexes = indexes(&context.server.store().load(), source);
        if is_requested || self.compared.as_ref() != Some(&indexes) {
            self.apply_in_turn(progress, &content, &principal, options).boxed().await?;
            self.compared = Some(indexes);
        }
        Ok(())
    }

    /// The sync goes on while a release waits, so that it keeps its commit and what a user has confirmed. The status says for whom.
    async fn apply_in_turn(
        &mut self,
        progress: &mut Progress,
        content: &Content,
        principal: &Principal,
        options: SyncOptions,
    ) -> Result<(), Failure> {
        loop {
            let reason = match self.plan_and_apply(progress, content, principal, options).boxed().await {
                Err(failure) if failure.is_waiting => failure.message,
                result => return result,
            };
            let waiting = SourceStatus { notes: shortened(&mut reason.lines()), failure: None, ..progress.status.clone() };
            self.store(&waiting).await.map_err(|error| Failure::new(SyncStage::Apply, &error))?;
            tokio::time::sleep(TURN_RETRY).await;
            // The next plan has to know what this one has written.
            self.source = Arc::new(Source { status: progress.status.clone(), ..Source::clone(&self.source) });
        }
    }

    async fn plan_and_apply(
        &self,
        progress: &mut Progress,
        content: &Content,
        principal: &Principal,
        options: SyncOptions,
    ) -> Result<(), Failure> {
        let source = &*self.source;
        let Content { commit, directory, .. } = content;
        let id = Text::from(commit.id.as_str());
        progress.commit = Some(id.clone());
        if source.settings.preview.is_some() {
            previews::require_own_names(&self.context.server.store().load(), directory)?;
        }
        let caller = Caller::new(source, &id);
        let plan = self.context.owners.plan(&caller, directory).await.map_err(|error| Failure::new(SyncStage::Plan, &error))?;
        if content.is_outdated(&self.context.server.store().load()) {
            return Err(Failure::new(SyncStage::Plan, &"the defaults of a project have just changed; the next poll reads its files again"));
        }
        if plan.has_errors() {
            return Err(refused_plan(source, &plan));
        }
        let steps: Vec<Planned<'_>> =
            plan.steps.iter().filter_map(|step| Some((step, directory.objects.get(step.object)?.digest))).collect();
        let skipped = &directory.skipped;
        let Decision { mut status, writes, prunes, rollbacks } =
            Facts { state: &self.context.server.store().load(), source, principal, commit: &id, skipped, options }.decide(&steps)?;
        if !writes.is_empty() && !self.context.server.raft().can_use_level(PendingInput::SINCE).boxed().await {
            status.jobs.values_mut().for_each(|record| record.pending = None);
        }
        // The claims and the inputs come first. So no other source takes the jobs, and the next leader knows what this one has applied.
        let has_new_claims = steps.iter().any(|(step, _)| step.kind == Kind::Job && !source.claims(&step.name));
        if has_new_claims || !pending_inputs(&status).eq(pending_inputs(&source.status)) {
            self.store(&status).await.map_err(|error| Failure::new(SyncStage::Plan, &error))?;
        }
        progress.status = status;
        let status = &mut progress.status;
        let writer = Writer {
            server: &self.context.server,
            owners: &*self.context.owners,
            caller: &caller,
            source,
            directory,
            commit: &id,
            options,
        };
        let mut unready = writer.write_all(&writes, &prunes, status).boxed().await?;
        let mut awaited_since = latest_releases(&self.context.server.store().load(), source, status)
            .filter(|release| release.phase.is_open())
            .map(|release| release.submitted_at)
            .max();
        let mut kept: Vec<String> = Vec::new();
        for job in &prunes {
            let (key, now) = (JobKey::new(source.namespace.clone(), job.clone()), Timestamp::now());
            let successor =
                awaited_successor(&self.context.server.store().load(), status, &key, now).map(|new| (new.key.id.clone(), new.submit_time));
            if let Some((new, since)) = unready.remove(&**job).or(successor).filter(|_| !writer.is_forced_out(job)) {
                kept.push(format!(
                    "The job {job:?} runs until {new:?} is healthy; `pannier source sync -force {}` stops it now.",
                    source.name
                ));
                awaited_since = awaited_since.max(Some(since));
            } else {
                writer.prune(job, status).boxed().await?;
            }
        }
        progress.again_after = awaited_since.map(|since| Timestamp::now().waited_since(since).max(WAITING_RETRY));
        let is_new = status.applied.as_ref().is_none_or(|applied| applied.id != id);
        let pruned = prunes.len() - kept.len();
        // The notes also change when a wait for a successor begins or ends, as when a user stops the old job.
        let had_kept = source.settings.prunes && source.status.jobs.values().any(|record| record.state == SourceJobState::Orphaned);
        if is_new || !writes.is_empty() || pruned > 0 || had_kept == kept.is_empty() || !reverted(status).eq(reverted(&source.status)) {
            info!(source = %source.name, commit = %id, written = writes.len(), pruned, "a source was synced");
            let skipped = skipped.iter().map(|skipped| format!("{}: skipped: {}", skipped.file, skipped.reason));
            let removed = plan.removed.iter().filter(|job| reverted(status).all(|id| **id != *job.name)).map(RemovedJob::sentence);
            let units = writes.chunk_by(|(one, _), (other, _)| one.is_written_with(other));
            let released = units.flat_map(|unit| release::notes(directory, unit[0].0));
            let problems = plan.problems.iter().map(apply::line_of);
            let notes: Vec<String> =
                rollbacks.into_iter().chain(kept).chain(removed).chain(released).chain(problems).chain(skipped).collect();
            status.notes = shortened(&mut notes.iter().map(String::as_str));
        }
        if is_new {
            let (subject, author) = (commit.subject.as_str().into(), commit.author.as_str().into());
            status.applied =
                Some(AppliedCommit { id: id.clone(), subject, author, committed_at: commit.time, applied_at: Timestamp::now() });
        }
        let state = self.context.server.store().load();
        status.applied.as_ref().map_or(Ok(()), |applied| unbuilt::require_built(&state, &source.name, directory, applied))
    }

    /// Writes nothing if the source has this status.
    async fn store(&self, status: &SourceStatus) -> Result<(), ServerError> {
        let server = &self.context.server;
        loop {
            let row = current(&server.store().load(), &self.source).ok_or(ServerError::NotFound("the source was changed".into()))?;
            if row.status == *status {
                return Ok(());
            }
            let write = Write::put(Source { status: status.clone(), ..Source::clone(&row) }).if_index(Some(row.modify_index));
            let mut index = None;
            match server.execute(Command::from(write).into_operation(Responder::new(&mut index))).await {
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                outcome => return outcome,
            }
        }
    }
}

fn pending_inputs(status: &SourceStatus) -> impl Iterator<Item = (&Text, &PendingInput)> {
    status.jobs.iter().filter_map(|(id, record)| Some((id, record.pending.as_ref()?)))
}

fn reverted(status: &SourceStatus) -> impl Iterator<Item = &Text> {
    status.jobs.iter().filter(|(_, record)| record.state == SourceJobState::Reverted).map(|(id, _)| id)
}

/// For each job in `status` that is a part of a Compose project, the latest release of that project.
fn latest_releases<'a>(state: &'a State, source: &'a Source, status: &'a SourceStatus) -> impl Iterator<Item = &'a Arc<ProjectRelease>> {
    let jobs = status.jobs.keys().filter_map(move |id| state.job(&JobKey::new(source.namespace.clone(), id.clone())));
    jobs.filter_map(move |job| state.latest_release(&job.project_key()?))
}

/// The pause after this many polls in a row that the host has refused as too many. It is never shorter than the interval.
pub(super) fn throttled_pause(interval: Duration, polls: u32) -> Duration {
    backoff::doubled(FETCH_RETRY, THROTTLED_RETRY, polls.saturating_sub(1)).max(interval)
}

fn refused_plan(source: &Source, plan: &apply::Plan) -> Failure {
    let mut message = content::errors(&plan.problems);
    let is_denied = plan.steps.iter().flat_map(|step| &step.errors).any(|error| error.denied);
    if source.owner == SourceOwner::WithoutToken && is_denied {
        message.push_str("\nthe source was created without a token: update it with one, or as root with -address unix://DATA_DIR/api.sock");
    }
    Failure::new(SyncStage::Plan, &message)
}

/// While these stay the same, so does the plan of a commit.
fn indexes(state: &State, source: &Source) -> Vec<u64> {
    let job = |id: &Text| state.job(&JobKey::new(source.namespace.clone(), id.clone())).map_or(0, |job| job.job_modify_index);
    let releases = latest_releases(state, source, &source.status).map(|release| release.modify_index);
    source.status.jobs.keys().map(job).chain(releases).chain(PLANNED_TABLES.map(|table| state.table_index(table))).collect()
}

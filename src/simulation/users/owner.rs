//! The owner of an application.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use super::client::{self, Client, Handler, Outcome, Refusal};
use super::volumes;
use crate::promises::confirmed::{Expectation, is_automatic};
use crate::promises::{Breach, Violation};
use crate::scenario::job_file::{JobFile, release_of, secret_path};
use crate::scenario::{Act, Behaviour, Feature, JobAct, Kind, Pilot, job_key};
use crate::tasks::MISTYPED;
use crate::world::{Episode, Release, World, node_id};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::fleet::StageState;
use pannier_model::restart::{Restart, RestartOptions, Wait};
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::variable::{Items, VariableKey, VariableRequest};
use pannier_model::{ConfigValue, DeploymentId, Job, JobKey, Text};
use pannier_raft::Consistency;
use pannier_state::Command;
use pannier_state::requests::restarts::{RestartAction, RestartJob};
use pannier_state::requests::{
    ChangeVariable, DeregisterJob, DispatchInput, DispatchJob, PromoteDeployment, RegisterJob, RevertJob, ScaleJob,
};

/// How often an owner looks at a canary.
const CANARY_INTERVAL: Duration = Duration::from_secs(4);

pub struct Owner {
    pub(super) app: usize,
    pub(super) client: Arc<Client>,
    count: u32,
    renames: u32,
    has_side_group: bool,
    has_second_volume: bool,
    /// Makes each secret and each order unique.
    pub(super) acts: usize,
    /// The ids of confirmed requests that may be repeated.
    repeatable: Vec<u128>,
}

pub(super) fn submitter() -> Option<Arc<Actor>> {
    Some(Arc::new(ActorKind::Anonymous.into()))
}

pub(super) fn register_request(job: Job) -> RegisterJob {
    let job = Job { submitter: submitter(), ..job };
    RegisterJob { job, submission: None, enforce_index: None, eval_priority: None, preserve_counts: false, preserve_resources: false }
}

pub(super) fn stop_request(key: JobKey) -> DeregisterJob {
    DeregisterJob { key, purge: false, no_shutdown_delay: false, eval_priority: None, submitter: submitter() }
}

impl Owner {
    pub fn new(app: usize, client: Arc<Client>) -> Self {
        let count = client.context.scenario.apps[app].count;
        let has_side_group = client.context.scenario.apps[app].settings.has_side_group;
        Self { app, count, client, renames: 0, has_side_group, has_second_volume: false, acts: 0, repeatable: Vec::new() }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.client.context.world()
    }

    fn has_project(&self) -> bool {
        self.world().app(self.app).has(Feature::Project)
    }

    fn job(&self) -> Option<Arc<Job>> {
        self.world().job(self.app).cloned()
    }

    pub async fn set_up(&mut self) {
        let app = self.world().app(self.app).clone();
        if app.kind == Kind::LowPriority {
            let config = SchedulerConfig { preempt_service: true, preempt_batch: true, preempt_sysbatch: true, ..Default::default() };
            self.client.submit(Command::SetSchedulerConfig { config, check_index: None }).await.unwrap();
        }
        if app.has(Feature::Template) {
            self.set_secret("valid").await;
        }
        if app.has(Feature::Backup) {
            volumes::store_backup_password(&self.client).await;
        }
        self.deploy(Behaviour::Good).await;
        if app.has(Feature::Backup) {
            volumes::back_up(&self.client, self.app).await;
        }
    }

    pub async fn act(&mut self, act: JobAct, episode: Episode) {
        self.acts += 1;
        let number = self.begin(act, episode);
        let choice = episode.choice;
        match act {
            JobAct::Deploy(behaviour) => self.deploy(behaviour).await,
            JobAct::Rename => {
                self.rename();
                self.deploy(Behaviour::Good).await;
            }
            JobAct::EditName => self.rename(),
            JobAct::EditCount => self.count = 1 + choice as u32 % 5,
            JobAct::EditGroups => self.has_side_group = !self.has_side_group,
            JobAct::EditVolumes => self.has_second_volume = !self.has_second_volume,
            JobAct::RenameJob => self.rename_companion(choice).await,
            JobAct::RemoveJob => self.push_companion(None).await,
            JobAct::RewindBranch => self.rewind_branch(episode.until - episode.from),
            JobAct::Cancel => self.cancel_release().await,
            JobAct::Revert if self.has_project() => self.roll_back_project().await,
            JobAct::Revert => self.revert().await,
            JobAct::Scale => self.scale(1 + choice as u32 % 5).await,
            JobAct::Stop => self.stop().await,
            JobAct::Restart => self.restart(episode).await,
            JobAct::ChangeSecret => self.set_secret("valid").await,
            JobAct::MistypeSecret => self.set_secret(MISTYPED).await,
            JobAct::Dispatch => self.dispatch(1 + choice % 4).await,
            JobAct::DispatchBatch => self.begin_batch(choice).await,
            JobAct::CancelBatch => self.cancel_batch(choice).await,
            JobAct::RetryBatch => self.retry_batch(choice).await,
            JobAct::CollectRuns => self.collect_runs().await,
            JobAct::Repeat => self.repeat(choice).await,
            JobAct::Read => self.client.read([Consistency::Lease, Consistency::Quorum][choice % 2]).await,
            JobAct::MoveVolume => volumes::move_or_cancel(&self.client, self.app).await,
            JobAct::SwitchToStandby => volumes::switch(&self.client, self.app).await,
            JobAct::CancelSwitch => volumes::cancel_switch(&self.client, self.app).await,
            JobAct::Restore => volumes::restore(&self.client, self.app).await,
        }
        let mut world = self.world();
        world.episodes[number].until = world.now;
    }

    /// Returns the number of the episode. It may begin late, because an earlier request had to wait.
    fn begin(&self, act: JobAct, episode: Episode) -> usize {
        let mut world = self.world();
        let episode = Episode { act: Act::Job(act), from: world.now, until: world.now + Duration::from_secs(60), ..episode };
        world.tell(format_args!("the owner of app-{}: {act:?}", self.app));
        world.cover(&episode);
        world.episodes.push(episode);
        world.episodes.len() - 1
    }

    pub(super) async fn send(&mut self, handler: Handler) -> Outcome {
        let id = self.client.prepare(handler);
        let index = self.client.send(id).await?;
        if client::is_recorded(id) {
            self.repeatable.push(id);
        }
        Ok(index)
    }

    pub(super) async fn change_job(&mut self, handler: Handler, expectation: Expectation) -> Outcome {
        self.world().apps[self.app].requests.asked = Some(expectation);
        let outcome = self.send(handler).await;
        let requests = &mut self.world().apps[self.app].requests;
        requests.asked = None;
        outcome.inspect(|index| requests.confirmed = Some((*index, expectation)))
    }

    pub(super) fn expect_success(&self, outcome: Outcome) {
        if let Err(Refusal(reason)) = outcome {
            self.world().report(Violation::of_app(Breach::ValidRequestRefused, self.app, reason));
        }
    }

    pub(super) fn new_release<T>(&self, behaviour: Behaviour, read: impl FnOnce(JobFile<'_>) -> T) -> T {
        let mut world = self.world();
        let release = world.releases.len();
        let requested_at = world.now;
        world.releases.push(Release { app: self.app, behaviour, requested_at, has_way_back: false, is_approved: false, unproved_stops: 0 });
        world.tell(format_args!("  release {release} is of app-{}", self.app));
        read(JobFile {
            number: self.app,
            app: world.app(self.app),
            release,
            count: self.count,
            renames: self.renames,
            has_side_group: self.has_side_group,
            has_second_volume: self.has_second_volume,
            backups: &self.client.context.directory,
        })
    }

    async fn register(&mut self, job: Job) -> Outcome {
        let expectation = Expectation::of(&job);
        let request = register_request(job);
        self.change_job(Handler::write(request, drop), expectation).await
    }

    async fn deploy(&mut self, behaviour: Behaviour) {
        if self.client.context.scenario.apps[self.app].has(Feature::Source) {
            return Box::pin(self.push_release(behaviour)).await;
        }
        let outcome = if self.has_project() {
            self.deploy_project(behaviour).await
        } else {
            self.register(self.new_release(behaviour, |file| file.parse())).await
        };
        self.expect_success(outcome);
    }

    /// The cluster refuses this for a running service with stages.
    fn rename(&mut self) {
        let app = self.world().app(self.app).clone();
        if app.kind == Kind::System || !app.is_staged() {
            self.renames += 1;
        }
    }

    async fn revert(&mut self) {
        let Some(current) = self.job() else { return };
        let versions = self.world().state.job_versions(&current.key);
        let Some(target) = versions.iter().find(|job| job.stable && !job.stop && release_of(job) != release_of(&current)) else { return };
        let request = RevertJob {
            key: job_key(self.app),
            version: target.version,
            enforce_prior: None,
            submitter: submitter(),
            repeats_steps: false,
        };
        let _ = self.change_job(Handler::write(request, drop), Expectation::of(target)).await;
    }

    async fn scale(&mut self, count: u32) {
        let Some(job) = self.job() else { return };
        self.world().tell(format_args!("  app-{} is to have {count} instances", self.app));
        let group = job.groups[0].name.clone();
        let outcome = if self.has_project() { self.scale_project(group, count).await } else { self.scale_job(group, count).await };
        if outcome.is_ok() {
            self.count = count;
        }
    }

    async fn scale_job(&mut self, group: Text, count: u32) -> Outcome {
        let request = ScaleJob {
            submitter: submitter(),
            key: job_key(self.app),
            group,
            count: Some(count),
            message: "".into(),
            error: false,
            meta: ConfigValue::Map(BTreeMap::new()),
            enforce_index: None,
        };
        self.change_job(Handler::write(request, drop), Expectation::Count(count)).await
    }

    async fn stop(&mut self) {
        let request = stop_request(job_key(self.app));
        let outcome = self.change_job(Handler::write(request, drop), Expectation::Stopped).await;
        self.expect_success(outcome);
        self.stop_schedule().await;
    }

    /// The cluster refuses this if nothing runs, or if there is nothing to cancel.
    async fn restart(&mut self, episode: Episode) {
        let nodes = Vec::from_iter(episode.restarted_machine().map(node_id));
        let action = match episode.choice % 6 {
            5 => RestartAction::Cancel,
            kind => RestartAction::Start(RestartOptions { reschedules: kind == 4, nodes, ..RestartOptions::default() }),
        };
        if let Err(Refusal(reason)) = self.send(Handler::write(RestartJob { key: job_key(self.app), action }, drop)).await {
            self.world().tell(format_args!("  app-{} does not restart: {reason}", self.app));
        }
    }

    async fn set_secret(&mut self, ending: &str) {
        let key = VariableKey { namespace: "default".into(), path: secret_path(self.app).into() };
        let secret = format!("app-{}-{}-{ending}", self.app, self.acts);
        let items = Items::from([("secret".to_owned(), secret.clone())]);
        let request = ChangeVariable { key, change: VariableRequest::Write { items, check_index: None, lock: None } };
        let outcome = self.send(Handler::write(request, drop)).await;
        self.world().apps[self.app].requests.secret = Some(secret);
        self.expect_success(outcome);
    }

    async fn dispatch(&mut self, runs: usize) {
        for run in 0..runs {
            let order = format!("order-{}-{run}", self.acts);
            let input = DispatchInput { meta: [("order".into(), order.as_str().into())].into(), ..DispatchInput::default() };
            if self.send(Handler::write(DispatchJob { key: job_key(self.app), input }, drop)).await.is_ok() {
                self.world().apps[self.app].requests.orders.push(order);
            }
        }
    }

    async fn repeat(&self, choice: usize) {
        if let Some(id) = self.repeatable.get(choice % self.repeatable.len().max(1)) {
            self.expect_success(self.client.send(*id).await);
        }
    }
}

/// An owner promotes the healthy canaries of own changes, and passes over a stage that can have too few instances. Nobody is there to
/// watch an automatic revert.
pub async fn promote(app: usize, client: Arc<Client>) {
    loop {
        tokio::time::sleep(CANARY_INTERVAL).await;
        let needs_approval = restart_needs_approval(&client.context.world(), app);
        if needs_approval {
            client.context.world().tell(format_args!("the owner of app-{app} lets the restart go on"));
            let _ = client.submit(RestartJob { key: job_key(app), action: RestartAction::Continue { may_promote: true } }).await;
        }
        let Some(id) = promotable(&client.context.world(), app) else { continue };
        note_approval(&mut client.context.world(), app);
        let _ = client.submit(PromoteDeployment { id, groups: None }).await;
    }
}

fn note_approval(world: &mut World, app: usize) {
    world.tell(format_args!("the owner of app-{app} promotes the release"));
    if let Some(release) = world.job(app).map(|job| release_of(job)) {
        world.releases[release].is_approved = true;
    }
}

/// The instances of a service may all be elsewhere.
fn may_lack_pilots(world: &World, app: usize) -> bool {
    let app = world.app(app);
    app.has(Feature::Stages) && (app.kind == Kind::Service || app.settings.pilot == Pilot::NoNode)
}

/// Whether a restart waits at a stage that has too few instances.
fn restart_needs_approval(world: &World, app: usize) -> bool {
    let key = job_key(app);
    let restarts = world.state.objects::<Restart>().filter(|restart| restart.job == key && restart.is_running());
    let wait = restarts.filter_map(|restart| restart.wait.as_ref()).find(|wait| !matches!(wait, Wait::Node { .. }));
    may_lack_pilots(world, app) && matches!(wait, Some(Wait::Approval { .. }))
}

fn promotable(world: &World, app: usize) -> Option<DeploymentId> {
    world.job(app).filter(|job| !is_automatic(job))?;
    let deployment = world.deployment(app).filter(|row| row.status.is_active())?;
    if let Some(progress) = deployment.progress {
        return (may_lack_pilots(world, app) && progress.stage == 0 && progress.state == StageState::WaitingForNodes)
            .then_some(deployment.id);
    }
    deployment
        .groups
        .values()
        .any(|group| !group.promoted && !group.auto_promote && (1..=group.healthy).contains(&group.desired_canaries))
        .then_some(deployment.id)
}

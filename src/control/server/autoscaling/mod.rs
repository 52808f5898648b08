//! The controller that runs the `scaling` policies of groups. `pannier_autoscale` decides; `sources` takes the measurements.
//!
//! It writes a new count, the beginning of an obstacle, and its end. A new leader finds the last change in the job's scaling events.

mod addresses;
mod fetch;
mod sources;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub use self::addresses::{OperatorUrl, Settings};
use self::fetch::Fetcher;
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::job_changes::relevant_job_changed;
use crate::nodes::polls::{Poll, Polls};
use crate::{Server, ServerError, evaluation_of};
use pannier_autoscale::{Floor, Group, Obstacle, Outcome, Policy, Sample, Scaler};
use pannier_model::scaling::ScalingEvent;
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::{ConfigValue, DeploymentStatus, EvalTrigger, Job, JobKey, JobRef, JobType, TaskGroup, Text};
use pannier_state::{Command, JobFeature, State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// The search for policies reads all services, so it runs at most once in this time.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// The groups that start to ask their sources together.
const MAX_MEASURING: usize = 64;

/// A source that fails now and then must not push the changes of the count out of the events.
const NOTICE_PAUSE: Duration = Duration::from_secs(60);

/// The key in the `meta` of events about obstacles, and its values.
const STATE: &str = "state";
const FAILED: &str = "failed";
const UNPLACED: &str = "unplaced";

/// By the job's version and the group. A new version starts anew, so it does not shrink at once.
type Key = (JobRef, Text);

/// What the policies of groups with `on_requests` ask for. This controller only grows such groups; the one for requests shrinks them.
#[derive(Default)]
pub(crate) struct Floors(Mutex<BTreeMap<Key, Floor>>);

impl Floors {
    fn with<T>(&self, use_them: impl FnOnce(&mut BTreeMap<Key, Floor>) -> T) -> T {
        use_them(&mut lock(&self.0))
    }

    /// The count to which requests may shrink the group, if they ask for `wanted`.
    pub(crate) fn limit(&self, key: &Key, wanted: u32) -> u32 {
        let floor = self.with(|floors| floors.get(key).copied()).unwrap_or_default();
        if wanted == 0 && !floor.keeps_awake { 0 } else { wanted.max(floor.count) }
    }
}

impl Server {
    /// Stores these settings, with autoscaling on, if nothing has happened in this cluster yet. Called before the agent starts its node and
    /// its API.
    pub async fn prepare_scheduler(&self, first: SchedulerConfig) -> Result<(), ServerError> {
        let state = self.store().load();
        let is_new =
            state.nodes().next().is_none() && state.jobs().next().is_none() && *state.scheduler_config() == SchedulerConfig::default();
        if is_new {
            let config = SchedulerConfig { autoscaling: true, ..first };
            self.propose(Command::SetSchedulerConfig { config, check_index: None }).await?;
        }
        Ok(())
    }
}

struct Tracked {
    policy: Arc<Policy>,
    scaler: Scaler,
    /// The next measurement, and its time.
    poll: (Poll, Instant),
    /// When the last obstacle was reported.
    noticed_at: Option<Instant>,
}

pub(crate) struct PolicyScaler {
    /// The index of the state in which the last search has looked for policies.
    examined: u64,
    config: watch::Receiver<u64>,
    /// Set while a change of the jobs waits for the next search.
    must_search: bool,
    search_from: Instant,
    /// `None`: the leader cannot run the group's policy.
    groups: BTreeMap<Key, Option<Tracked>>,
    measuring: Polls<(Key, Vec<Sample>)>,
    measured: Option<(Key, Vec<Sample>)>,
    fetcher: Arc<Fetcher>,
}

impl Controller for PolicyScaler {
    const NAME: &'static str = "autoscaling";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(server: &Server) -> Self {
        Self {
            examined: 0,
            config: server.store().watch_table(Table::SchedulerConfig),
            must_search: true,
            search_from: Instant::now(),
            groups: BTreeMap::new(),
            measuring: Polls::new(MAX_MEASURING),
            measured: None,
            fetcher: Arc::default(),
        }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        let now = Instant::now();
        if self.must_search && now >= self.search_from {
            self.search(server, now);
        }
        let state = server.store().load();
        let Some((key, samples)) = self.measured.take() else { return Ok(()) };
        if let Some(Some(tracked)) = self.groups.get_mut(&key) {
            let due = now.max(tracked.poll.1 + tracked.policy.interval);
            tracked.poll = measure(&mut self.measuring, server, &self.fetcher, &key, &tracked.policy, due);
        }
        if let Some(command) = self.decide(server, &state, &key, &samples) {
            match server.propose(command).await {
                // The job has changed meanwhile.
                Ok(_) | Err(ServerError::Rejected(_)) => {}
                Err(error) => return Err(RoundError::new("a group could not be scaled by its policy", error)),
            }
        }
        Ok(())
    }

    async fn wait(&mut self, server: &Server) {
        tokio::select! {
            () = relevant_job_changed(server.store(), self.examined, has_policy), if !self.must_search => self.must_search = true,
            () = changed(&mut self.config), if !self.must_search => self.must_search = true,
            measured = self.measuring.next() => self.measured = Some(measured),
            () = sleep_until(self.search_from), if self.must_search => {}
        }
    }
}

fn has_policy(job: &Job) -> bool {
    job.groups.iter().any(|group| group.policy_scaling().is_some())
}

impl PolicyScaler {
    fn search(&mut self, server: &Arc<Server>, now: Instant) {
        self.config.mark_unchanged();
        let (state, mut former) = (server.store().load(), std::mem::take(&mut self.groups));
        self.examined = state.index();
        let jobs = state.jobs_with(JobFeature::NonBatchType).take_while(|_| state.scheduler_config().autoscaling);
        for job in jobs.filter(|job| !job.stop && job.job_type == JobType::Service) {
            for group in job.groups.iter().filter(|group| !group.run_once) {
                let Some(scaling) = group.policy_scaling() else { continue };
                let key = (job.reference(), group.name.clone());
                let tracked = former.remove(&key).unwrap_or_else(|| {
                    let policy = Arc::new(pannier_autoscale::parse(&scaling.policy).policy?);
                    let scaler = Scaler::new(group.count, Timestamp::now());
                    let poll = measure(&mut self.measuring, server, &self.fetcher, &key, &policy, now);
                    Some(Tracked { policy, scaler, poll, noticed_at: None })
                });
                self.groups.insert(key, tracked);
            }
        }
        server.policy_floors.with(|floors| floors.retain(|key, _| self.groups.contains_key(key)));
        (self.must_search, self.search_from) = (false, now + SEARCH_PAUSE);
    }

    fn decide(&mut self, server: &Server, state: &State, key: &Key, samples: &[Sample]) -> Option<Command> {
        let tracked = self.groups.get_mut(key)?.as_mut()?;
        let job = state.job(&key.0.key).filter(|job| job.reference() == key.0 && state.scheduler_config().autoscaling)?;
        let (group, now) = (job.group(&key.1)?, Timestamp::now());
        let scaling = group.policy_scaling()?;
        let status = state.latest_deployment(&job.key).filter(|deployment| deployment.job == key.0).map(|deployment| deployment.status);
        if status.is_some_and(DeploymentStatus::is_active) {
            tracked.scaler = Scaler::new(group.count, now);
            return None;
        }
        let events = state.scaling_events(&job.key).and_then(|events| events.get(&group.name)).map_or(&[][..], Vec::as_slice);
        let facts = Group {
            count: group.count,
            // After a failed deployment the instances may be the last ones of a version that works, so the group only grows.
            min: if status == Some(DeploymentStatus::Failed) { group.count } else { scaling.min },
            max: scaling.max.min(room_in_job(server, job, group)).max(scaling.min),
            unplaced: group.count.saturating_sub(sources::instances(state, &job.key, &group.name).count() as u32),
            changed_at: events.iter().find(|event| event.count.is_some()).map(|event| event.at),
        };
        let Outcome { change, obstacle, floor } = tracked.scaler.decide(&tracked.policy, facts, samples, now);
        if group.scales_on_requests() {
            server.policy_floors.with(|floors| floors.insert(key.clone(), floor));
        }
        let event = |count, error, message: &str, meta| {
            Box::new(ScalingEvent {
                at: now,
                count,
                previous_count: group.count,
                error,
                message: message.into(),
                meta,
                eval_id: None,
                create_index: 0,
            })
        };
        if let Some(change) = change.filter(|change| change.count > group.count || !group.scales_on_requests()) {
            let evaluation = Box::new(evaluation_of(job, EvalTrigger::JobScaling, now));
            let mut event = event(Some(change.count), false, &change.message, change.meta);
            event.eval_id = Some(evaluation.id);
            return Some(Command::SetCount {
                key: job.key.clone(),
                group: group.name.clone(),
                enforce_index: job.job_modify_index,
                event,
                evaluation,
            });
        }
        let is_pending = samples.contains(&Sample::Pending);
        let (kind, message) = notice(events, obstacle.as_ref(), facts.unplaced).filter(|_| obstacle.is_some() || !is_pending)?;
        if obstacle.is_some() {
            if tracked.noticed_at.is_some_and(|at| at.elapsed() < NOTICE_PAUSE) {
                return None;
            }
            tracked.noticed_at = Some(Instant::now());
        }
        let mut meta = BTreeMap::new();
        meta.insert(STATE.to_owned(), ConfigValue::String(kind.to_owned()));
        Some(only_event(job.key.clone(), group, event(None, obstacle.is_some(), message, ConfigValue::Map(meta))))
    }
}

/// Asks the sources of a group at `due`.
fn measure(
    polls: &mut Polls<(Key, Vec<Sample>)>,
    server: &Arc<Server>,
    fetcher: &Arc<Fetcher>,
    key: &Key,
    policy: &Arc<Policy>,
    due: Instant,
) -> (Poll, Instant) {
    let (server, fetcher, policy, key) = (Arc::clone(server), Arc::clone(fetcher), Arc::clone(policy), key.clone());
    let request = async move {
        // Boxed, so that a request is small while it waits.
        let samples = Box::pin(sources::measure(&server, &fetcher, &key.0.key, &key.1, &policy)).await;
        (key, samples)
    };
    (polls.start(due, Box::pin(request)), due)
}

/// The highest count of the group that `server.job_max_count` allows.
fn room_in_job(server: &Server, job: &Job, group: &TaskGroup) -> u32 {
    let most = Some(server.config().job_max_count).filter(|most| *most > 0).unwrap_or(u64::MAX);
    u32::try_from(most.saturating_sub(job.instances() - u64::from(group.count))).unwrap_or(u32::MAX).max(group.count)
}

/// The state and the message of an event, unless the newest event about obstacles already says the same.
fn notice<'a>(events: &[ScalingEvent], obstacle: Option<&'a Obstacle>, unplaced: u32) -> Option<(&'static str, &'a str)> {
    let last = events.iter().find(|event| !event.meta.text(STATE).is_empty()).filter(|event| event.error);
    match obstacle {
        Some(Obstacle::Failed(message)) => last.is_none_or(|last| *last.message != **message).then_some((FAILED, message.as_str())),
        Some(Obstacle::Unplaced(message)) => {
            last.is_none_or(|last| last.meta.text(STATE) != UNPLACED).then_some((UNPLACED, message.as_str()))
        }
        // A new leader needs some decisions before it wants more instances again.
        None => last.filter(|last| unplaced == 0 || last.meta.text(STATE) != UNPLACED).map(|_| ("working", "the policy works again")),
    }
}

fn only_event(key: JobKey, group: &TaskGroup, event: Box<ScalingEvent>) -> Command {
    let at = event.at;
    Command::ScaleJob { key, group: group.name.clone(), event, job: None, submission: None, enforce_index: None, evaluation: None, at }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::fixtures;

    #[test]
    fn an_obstacle_is_reported_once_and_its_end_only_when_it_is_over() {
        let stored = |kind: &str| {
            let meta = ConfigValue::Map([(STATE.to_owned(), ConfigValue::String(kind.to_owned()))].into());
            [
                fixtures::scaling_event(Some(2), 1),
                ScalingEvent { error: true, message: "a".into(), meta, ..fixtures::scaling_event(None, 1) },
            ]
        };
        let (same, other, waiting) = (Obstacle::Failed("a".into()), Obstacle::Failed("b".into()), Obstacle::Unplaced("b".into()));
        for (last, obstacle, unplaced, expected) in [
            (FAILED, Some(&same), 0, None),
            (FAILED, Some(&other), 0, Some(FAILED)),
            (FAILED, None, 1, Some("working")),
            (UNPLACED, Some(&waiting), 1, None),
            (UNPLACED, None, 1, None),
            (UNPLACED, None, 0, Some("working")),
        ] {
            assert_eq!(notice(&stored(last), obstacle, unplaced).map(|(kind, _)| kind), expected, "{last} {obstacle:?}");
        }
        assert_eq!(notice(&[], None, 0), None);
    }
}

//! Records for a deployment whether an allocation has become healthy in time. `pannier_model::verdict` says what healthy means.

use std::time::Duration;

use super::crash_loop::CrashCounter;
use pannier_model::allocation::HealthReport;
use pannier_model::policy::HealthCheck;
use pannier_model::verdict::Observation;
use pannier_model::{Allocation, DeploymentId, Task, TaskGroup, TaskRunState, TaskState};
use pannier_util::clock::Timestamp;

/// How long a container at a site may be unhealthy after the other services have started.
const FAILING_CHECK_LIMIT: Duration = Duration::from_secs(30);

/// Watches one allocation for one deployment and reports one result. Only an allocation that the node keeps trying can improve on it.
#[derive(Clone, Debug)]
pub struct HealthWatcher {
    deployment: DeploymentId,
    observation: Observation,
    deadline: Timestamp,
    /// Tasks that work at the deadline may complete their `min_healthy_time`.
    outlasts_deadline: bool,
    /// A server that ends by itself after this time is unhealthy. `None` for other groups.
    must_run_from: Option<Timestamp>,
    verdict: Option<bool>,
    /// The result is "unhealthy" for now, but the next try is observed like a replacement.
    may_recover: bool,
    crashes: CrashCounter,
    check_fails_since: Option<Timestamp>,
}

impl HealthWatcher {
    /// `None`: there is no deployment, the health is set manually, or the servers already know the result.
    pub fn new(allocation: &Allocation, group: &TaskGroup, now: Timestamp) -> Option<Self> {
        let deployment = allocation.deployment?;
        let is_manual = group.update.as_ref().is_some_and(|update| update.health_check == HealthCheck::Manual);
        let is_decided = allocation.health().is_some_and(|is_healthy| is_healthy || !allocation.is_retrying());
        if is_decided || is_manual {
            return None;
        }
        Some(Self::starting_at(deployment, group, now))
    }

    pub fn starting_at(deployment: DeploymentId, group: &TaskGroup, now: Timestamp) -> Self {
        let observation = Observation::of_update(group);
        Self {
            deployment,
            observation,
            deadline: now + observation.healthy_deadline,
            outlasts_deadline: false,
            must_run_from: group.is_server().then_some(now),
            verdict: None,
            may_recover: false,
            crashes: CrashCounter::default(),
            check_fails_since: None,
        }
    }

    /// Judges new values of variables. The result is not reported, so it has no real deployment. Only a task that does not work counts
    /// against a value: one that has recovered shortly before the deadline had failed for another cause.
    pub fn of_settings(group: &TaskGroup, now: Timestamp) -> Self {
        Self { outlasts_deadline: true, ..Self::starting_at(DeploymentId(0), group, now) }
    }

    pub fn deployment(&self) -> DeploymentId {
        self.deployment
    }

    /// Lets a container that stays unhealthy count before the deadline. Each of its probes leads to another call.
    pub fn observe_check(&mut self, is_failing: bool, now: Timestamp) {
        if !is_failing || self.verdict.is_some() {
            self.check_fails_since = None;
            return;
        }
        let since = *self.check_fails_since.get_or_insert(now);
        if since + FAILING_CHECK_LIMIT <= now {
            self.verdict = Some(false);
            self.may_recover = true;
        }
    }

    /// Lets a crash loop count as unhealthy before the deadline. Call it before each [`Self::step`].
    pub fn count_crashes<'a>(&mut self, tasks: impl Iterator<Item = (&'a Task, &'a TaskState)>, are_others_changing: bool) {
        if self.verdict.is_some() {
            return;
        }
        for (task, state) in tasks {
            if self.crashes.observe(&task.name, state, are_others_changing) {
                self.verdict = Some(false);
                self.may_recover = true;
            }
        }
    }

    pub fn report(&self) -> Option<HealthReport> {
        Some(HealthReport { deployment: self.deployment, healthy: self.verdict? })
    }

    /// Evaluates the tasks that have to run: main tasks and sidecars. `passing_since`: since when all checks are satisfied; `None`: they
    /// are not. Returns when to call this again.
    pub fn step<'a>(
        &mut self,
        tasks: impl Iterator<Item = (&'a Task, &'a TaskState)>,
        passing_since: Option<Timestamp>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        if self.verdict == Some(true) {
            return None;
        }
        let tasks: Vec<_> = tasks.collect();
        if tasks.iter().any(|(_, state)| state.is_retrying()) {
            self.may_recover = true;
            self.deadline = now + self.observation.healthy_deadline;
        }
        if self.verdict.is_some() && !self.may_recover {
            return None;
        }
        let mut lasting = Vec::new();
        let mut continued_at: Option<Timestamp> = None;
        for (task, state) in tasks {
            if state.failed {
                self.verdict = Some(false);
                return None;
            }
            if state.is_suspended() || state.is_downloading() {
                return None;
            }
            continued_at = continued_at.max(state.continued_at()).max(state.downloaded_at());
            if !task.is_main() && !task.is_sidecar() {
                continue;
            }
            // A task with a schedule only has to be prepared. Its runs say nothing about the version.
            if task.node_schedule().is_some() && state.started_at.is_some() {
                continue;
            }
            let has_quit = state.is_stopped() && !state.is_stopped_on_request();
            if state.state == TaskRunState::Dead || (has_quit && self.must_run_from.is_some_and(|from| state.finished_at >= Some(from))) {
                self.verdict = Some(false);
                return None;
            }
            lasting.push(state);
        }
        let is_write_blocked = lasting.iter().copied().any(TaskState::is_write_blocked);
        let mut healthy_at = if is_write_blocked { None } else { self.observation.healthy_at(lasting, passing_since) };
        // A suspension or a download says nothing about the version, so the observation begins again.
        if let Some(continued_at) = continued_at {
            self.deadline = self.deadline.max(continued_at + self.observation.healthy_deadline);
            healthy_at = healthy_at.map(|at| at.max(continued_at + self.observation.min_healthy_time));
        }
        let deadline = healthy_at.filter(|_| self.outlasts_deadline).map_or(self.deadline, |at| at.max(self.deadline));
        if healthy_at.is_some_and(|at| now >= at && at <= deadline) {
            self.verdict = Some(true);
            return None;
        }
        if now >= deadline {
            self.verdict = Some(false);
            return None;
        }
        Some(healthy_at.map_or(deadline, |at| at.min(deadline)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing;
    use pannier_model::task_event::EventBody;
    use pannier_model::{TaskEvent, event_kind};

    const NO_CHECKS: Option<Timestamp> = Some(Timestamp(0));

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    fn state(run: TaskRunState, started: Option<u64>) -> TaskState {
        TaskState { state: run, started_at: started.map(at), ..TaskState::default() }
    }

    fn watcher() -> (HealthWatcher, Task) {
        let job = testing::service_job("web");
        let mut allocation = testing::allocation(&job, "group");
        allocation.deployment = Some(DeploymentId(7));
        let group = &TaskGroup { update: Some(Default::default()), ..job.groups[0].clone() };
        (HealthWatcher::new(&allocation, group, at(0)).unwrap(), group.tasks[0].clone())
    }

    #[test]
    fn healthy_after_running_undisturbed_for_the_minimum() {
        let (mut watcher, task) = watcher();
        assert_eq!(watcher.step([(&task, &state(TaskRunState::Pending, None))].into_iter(), NO_CHECKS, at(1)), Some(at(300)));
        let up = state(TaskRunState::Running, Some(20));
        assert_eq!(watcher.step([(&task, &up)].into_iter(), NO_CHECKS, at(29)), Some(at(30)));
        assert_eq!(watcher.verdict, None);
        let restarted = state(TaskRunState::Running, Some(25));
        assert_eq!(watcher.step([(&task, &restarted)].into_iter(), NO_CHECKS, at(30)), Some(at(35)), "a restart starts the wait anew");
        watcher.step([(&task, &restarted)].into_iter(), NO_CHECKS, at(35));
        assert_eq!(watcher.verdict, Some(true));
    }

    #[test]
    fn a_server_that_ends_by_itself_is_unhealthy_only_in_the_deployment_that_has_started_it() {
        let verdict = |must_run_from: Option<u64>| {
            let (watcher, task) = watcher();
            let mut watcher = HealthWatcher { must_run_from: must_run_from.map(at), ..watcher };
            let ended = TaskState { finished_at: Some(at(5)), ..state(TaskRunState::Pending, Some(4)) };
            watcher.step([(&task, &ended)].into_iter(), NO_CHECKS, at(30));
            watcher.verdict
        };
        assert_eq!([Some(0), Some(20), None].map(verdict), [Some(false), Some(true), Some(true)]);
    }

    #[test]
    fn a_suspension_beyond_the_deadline_only_delays_the_result() {
        let event = |kind: &str, second| {
            let body = EventBody { kind: kind.into(), message: "".into(), details: Default::default(), fails_task: false };
            TaskEvent { time: at(second), body: body.into() }
        };
        let (mut watcher, task) = watcher();
        let mut up = state(TaskRunState::Running, Some(20));
        up.push(event(event_kind::SUSPENDED, 21));
        watcher.step([(&task, &up)].into_iter(), NO_CHECKS, at(400));
        assert_eq!(watcher.verdict, None);
        up.push(event(event_kind::SUSPENSION_ENDED, 500));
        assert_eq!(watcher.step([(&task, &up)].into_iter(), NO_CHECKS, at(500)), Some(at(510)));
        watcher.step([(&task, &up)].into_iter(), NO_CHECKS, at(510));
        assert_eq!(watcher.verdict, Some(true));
    }

    #[test]
    fn only_a_check_that_keeps_failing_counts_before_the_deadline() {
        let (mut watcher, _) = watcher();
        for (is_failing, second) in [(true, 0), (false, 20), (true, 40), (true, 69)] {
            watcher.observe_check(is_failing, at(second));
            assert_eq!(watcher.verdict, None);
        }
        watcher.observe_check(true, at(70));
        assert_eq!(watcher.verdict, Some(false));
    }

    #[test]
    fn a_task_that_the_node_keeps_trying_is_unhealthy_until_it_recovers() {
        let (mut watcher, task) = watcher();
        let up = state(TaskRunState::Running, Some(400));
        let retrying = TaskState { failed: true, ..up.clone() };
        watcher.step([(&task, &retrying)].into_iter(), None, at(400));
        assert_eq!(watcher.step([(&task, &up)].into_iter(), Some(at(405)), at(410)), Some(at(415)));
        assert_eq!(watcher.verdict, Some(false));
        watcher.step([(&task, &up)].into_iter(), Some(at(405)), at(415));
        assert_eq!(watcher.verdict, Some(true));
    }

    #[test]
    fn the_deadline_begins_after_a_long_download() {
        let event = |mark: &str, second| {
            let event = pannier_runtime::driver::LaunchEvent::new(event_kind::DRIVER, String::new());
            crate::task_runner::event::progress(at(second), event.with_detail(event_kind::DOWNLOAD_DETAIL, mark.to_owned()))
        };
        let (mut watcher, task) = watcher();
        let mut pending = state(TaskRunState::Pending, None);
        pending.push(event(event_kind::DOWNLOAD_RUNNING, 10));
        watcher.step([(&task, &pending)].into_iter(), NO_CHECKS, at(400));
        assert_eq!(watcher.verdict, None);
        pending.push(event(event_kind::DOWNLOAD_ENDED, 900));
        assert_eq!(watcher.step([(&task, &pending)].into_iter(), NO_CHECKS, at(900)), Some(at(1200)));
    }

    #[test]
    fn checks_have_to_pass_as_long() {
        let (mut watcher, task) = watcher();
        let up = state(TaskRunState::Running, Some(20));
        let mut step = |passing_since, now| watcher.step([(&task, &up)].into_iter(), passing_since, at(now));
        assert_eq!(step(None, 100), Some(at(300)));
        assert_eq!(step(Some(at(110)), 110), Some(at(120)));
        assert_eq!(step(Some(at(110)), 120), None);
        assert_eq!(watcher.verdict, Some(true));
    }

    #[test]
    fn unhealthy_when_a_task_fails_or_the_deadline_passes() {
        let (mut failing, task) = watcher();
        failing.step([(&task, &TaskState { failed: true, ..state(TaskRunState::Dead, Some(1)) })].into_iter(), NO_CHECKS, at(2));
        assert_eq!(failing.verdict, Some(false));

        let (mut late, task) = watcher();
        late.step([(&task, &state(TaskRunState::Running, Some(295)))].into_iter(), NO_CHECKS, at(300));
        assert_eq!(late.verdict, Some(false));
    }
}

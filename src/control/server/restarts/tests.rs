//! The steps of restarts, for a service with one instance on each of three nodes.

use std::sync::Arc;
use std::time::Duration;

use super::admission::Situation;
use super::turns::WaitingInstance;
use super::*;
use pannier_model::fleet::{Hold, Stage, StageState, Staging};
use pannier_model::plan::Stop;
use pannier_model::policy::UpdateStrategy;
use pannier_model::security::SecurityChange;
use pannier_model::task::Template;
use pannier_model::verdict::Failure;
use pannier_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, AllocationUpdate, JobType, NodeId, NodeStatus, Plan, StopReason, TaskGroup,
    TaskRunState, TaskState, fixtures,
};
use pannier_rpc::restart_turn::SettingChange;
use pannier_scheduler::budget::Permits;
use pannier_state::Command;

const fn at(seconds: i64) -> Timestamp {
    Timestamp(seconds * 1_000_000_000)
}

fn template() -> Template {
    Template {
        source: "".into(),
        destination: "local/settings".into(),
        data: "".into(),
        change_mode: "restart".into(),
        change_signal: "".into(),
        perms: "0644".into(),
        left_delimiter: "{{".into(),
        right_delimiter: "}}".into(),
        splay: Duration::ZERO,
        env: false,
        once: false,
        error_on_missing_key: false,
    }
}

struct Service {
    state: State,
    job: Arc<Job>,
    instances: Vec<AllocId>,
    permits: Permits,
}

impl Service {
    fn new(max_parallel: u32, staging: Option<Staging>) -> Self {
        Self::of_type(JobType::Service, max_parallel, staging)
    }

    fn of_type(job_type: JobType, max_parallel: u32, staging: Option<Staging>) -> Self {
        let mut state = State::default();
        let mut job = Job { staging: staging.map(Into::into), ..fixtures::job("web", job_type, 3) };
        job.groups[0].update = Some(UpdateStrategy { max_parallel, ..UpdateStrategy::default() });
        let job = state.register(job, at(1));
        let mut service = Self { state, job, instances: Vec::new(), permits: Permits::new() };
        for index in 0..3_u32 {
            let node = u128::from(index) + 1;
            service.state.add_node(node, at(1));
            service.state.execute(Plan { created_at: at(1), ..fixtures::placing(&service.job, NodeId(node), index, 1, node) });
            service.instances.extend(service.state.allocations_on_node(NodeId(node)).map(|allocation| allocation.id));
            service.report(index as usize, AllocClientStatus::Running, 2);
        }
        service
    }

    /// The instance's task has started at this second.
    fn report(&mut self, instance: usize, client_status: AllocClientStatus, second: i64) {
        let task = TaskState { state: TaskRunState::Running, started_at: Some(at(second)), ..TaskState::default() };
        self.report_tasks(instance, client_status, second, vec![("main".into(), task)]);
    }

    fn report_tasks(&mut self, instance: usize, client_status: AllocClientStatus, second: i64, tasks: Vec<(Text, TaskState)>) {
        let update = AllocationUpdate {
            id: self.instances[instance],
            client_status,
            client_description: "".into(),
            task_states: tasks.into_iter().collect(),
            health: None,
            at: at(second),
            endpoints: Default::default(),
            outputs: Default::default(),
        };
        self.state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: at(second) });
    }

    /// Adds a group with one running instance on a fourth node.
    fn add_group(&mut self, name: &str) {
        let mut job = Job::clone(&self.job);
        let group = TaskGroup { name: name.into(), count: 1, ..job.groups[0].clone() };
        job.groups.insert(0, group);
        self.job = self.state.register(job, at(1));
        self.state.add_node(4, at(1));
        self.state.execute(fixtures::placing(&self.job, NodeId(4), 0, 1, 4));
        self.instances.extend(self.state.allocations_on_node(NodeId(4)).map(|allocation| allocation.id));
        self.report(3, AllocClientStatus::Running, 2);
    }

    fn hold(&mut self, node: u128) {
        let hold = Some(Box::new(Hold::new("sale".into(), at(9_000))));
        self.state.must(Command::SetNodeHold { node: NodeId(node), hold, evaluations: Vec::new() });
    }

    fn set_site(&mut self, node: u128, site: &str) {
        self.state.must(Command::ChangeSecurity { change: SecurityChange::SetNodeSite(NodeId(node), Some(site.into())) });
    }

    fn set_status(&mut self, instance: usize, status: NodeStatus) {
        let node = NodeId(instance as u128 + 1);
        self.state.must(Command::SetNodeStatus { node, status, description: "".into(), evaluations: Vec::new(), at: at(150), event: None });
    }

    /// The instance's node goes down, and the scheduler gives the instance up.
    fn lose(&mut self, instance: usize) {
        self.set_status(instance, NodeStatus::Down);
        let has_failed = self.state.allocation(self.instances[instance]).unwrap().is_client_terminal();
        let reason = if has_failed { StopReason::Rescheduled } else { StopReason::NodeLost };
        let stop = Stop {
            alloc: self.instances[instance],
            desired: AllocDesiredStatus::Stop,
            description: reason.code().into(),
            client_status: Some(AllocClientStatus::Lost),
            follow_up_eval: None,
            preempted_by: None,
        };
        self.state.execute(Plan { created_at: at(150), stops: vec![stop], ..Plan::default() });
    }

    fn ask(&mut self, action: &RestartAction) {
        let restart = decide(&self.state, &self.job, action, at(100)).unwrap();
        self.state.must(Write::put(restart).into());
    }

    fn restart(&self) -> Restart {
        stored(&self.state, &self.job).next().unwrap().clone()
    }

    fn situation(&self, second: i64) -> Situation<'_> {
        Situation { state: &self.state, job: &self.job, permits: &self.permits, now: at(second) }
    }

    fn numbers(&self, allocations: &[AllocId]) -> Vec<usize> {
        (0..self.instances.len()).filter(|instance| allocations.contains(&self.instances[*instance])).collect()
    }

    /// Returns the instances that get an order. One step ends a batch, and another one starts the next.
    fn orders(&mut self, second: i64) -> Vec<usize> {
        let first = requested::step(self.situation(second), &self.restart());
        let step = requested::step(self.situation(second), &first.restart);
        self.state.must(Write::put(step.restart).into());
        self.numbers(&step.orders)
    }

    fn turns(&self, waiting: &[usize]) -> Vec<usize> {
        let request =
            |instance: &usize| WaitingInstance { allocation: self.instances[*instance], since: at(100), has_expired: true, change: None };
        self.numbers(&templates::step(self.situation(200), &waiting.iter().map(request).collect::<Vec<_>>()).granted)
    }
}

const NONE: [usize; 0] = [];

fn on_node(node: u128) -> RestartAction {
    RestartAction::Start(RestartOptions { nodes: vec![NodeId(node)], ..RestartOptions::default() })
}

#[test]
fn a_restart_on_one_node_waits_for_a_failed_replica_elsewhere() {
    let mut service = Service::new(1, None);
    service.report(0, AllocClientStatus::Failed, 50);
    service.ask(&on_node(2));
    assert_eq!(service.restart().instances.len(), 1);
    assert_eq!(service.orders(100), NONE);
    assert_eq!(service.restart().wait, Some(Wait::Failure { alloc: service.instances[0], failure: Failure::Ended }));
    service.ask(&RestartAction::Continue { may_promote: false });
    assert_eq!(service.orders(101), [1]);
}

#[test]
fn a_restart_on_one_node_passes_holds_stages_and_windows() {
    let pilot = Stage { sites: vec![fixtures::node(3).name], ..Stage::named("pilot".into()) };
    // The nodes have no time zone, so the window never opens.
    let mut service = Service::new(1, Some(Staging { stages: vec![pilot], windows: vec!["03:00-04:00".into()] }));
    service.hold(1);
    service.ask(&on_node(1));
    assert_eq!(service.orders(100), [0]);
}

#[test]
fn a_restart_on_one_node_of_a_system_job_counts_only_its_site() {
    for (site_of_failure, orders) in [("south", vec![1]), ("north", Vec::new())] {
        let mut system = Service::of_type(JobType::System, 1, None);
        system.set_site(1, site_of_failure);
        system.set_site(2, "north");
        system.report(0, AllocClientStatus::Failed, 50);
        system.ask(&on_node(2));
        assert_eq!(system.orders(100), orders, "{site_of_failure}");
    }
}

#[test]
fn a_restart_on_one_node_does_not_end_that_of_the_others() {
    let mut service = Service::new(1, None);
    let is_refused = |service: &Service| matches!(decide(&service.state, &service.job, &on_node(2), at(200)), Err(Refusal::InProgress(_)));
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), [0]);
    assert!(is_refused(&service));
    service.report(0, AllocClientStatus::Failed, 101);
    assert_eq!(service.orders(102), NONE);
    assert!(is_refused(&service));
}

#[test]
fn the_only_running_replica_waits_for_those_that_are_starting() {
    let mut service = Service::new(1, None);
    for instance in [1, 2] {
        service.report_tasks(instance, AllocClientStatus::Pending, 90, vec![("main".into(), TaskState::default())]);
    }
    service.ask(&RestartAction::Start(RestartOptions { groups: vec!["web".into()], in_order: true, ..RestartOptions::default() }));
    assert_eq!(service.restart().instances.len(), 1);
    assert_eq!(service.orders(100), NONE);
    for instance in [1, 2] {
        service.report(instance, AllocClientStatus::Running, 101);
    }
    assert_eq!(service.orders(120), [0]);
}

#[test]
fn a_restart_observes_each_instance_and_halts_at_a_failure_until_a_user_accepts_it() {
    let mut service = Service::new(1, None);
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), [0]);
    service.report(0, AllocClientStatus::Running, 101);
    assert_eq!(service.orders(110), NONE);
    assert_eq!(service.orders(111), [1]);
    service.report(1, AllocClientStatus::Failed, 112);
    assert_eq!(service.orders(5_000), NONE);
    assert_eq!(service.restart().wait, Some(Wait::Failure { alloc: service.instances[1], failure: Failure::Ended }));
    service.ask(&RestartAction::Continue { may_promote: false });
    assert_eq!(service.orders(5_001), [2]);
}

#[test]
fn a_change_of_one_site_waits_for_its_hold_but_not_for_a_failure_elsewhere() {
    let mut service = Service::new(1, None);
    service.report(0, AllocClientStatus::Failed, 50);
    service.hold(3);
    let turns = |change| {
        let request =
            |instance: usize| WaitingInstance { allocation: service.instances[instance], since: at(100), has_expired: false, change };
        service.numbers(&templates::step(service.situation(200), &[1, 2].map(request)).granted)
    };
    assert_eq!(turns(Some(SettingChange::Shared)), NONE);
    assert_eq!(turns(Some(SettingChange::OwnSite)), [1]);
}

#[test]
fn an_overdue_order_is_repeated_until_its_node_takes_it() {
    let mut service = Service::new(1, None);
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), [0]);
    assert_eq!(service.orders(5_000), [0]);
    assert_eq!(service.restart().wait, Some(Wait::Failure { alloc: service.instances[0], failure: Failure::Overdue }));
    service.report(0, AllocClientStatus::Running, 5_001);
    assert_eq!(service.orders(5_011), [1]);
}

#[test]
fn an_order_is_not_repeated_after_the_clock_of_its_node_was_set_back() {
    let task = |state, second| TaskState { state, started_at: Some(at(second)), ..TaskState::default() };
    let tasks = |second| vec![(Text::from("init"), task(TaskRunState::Dead, 9_000)), ("main".into(), task(TaskRunState::Running, second))];
    let mut service = Service::new(1, None);
    service.report_tasks(0, AllocClientStatus::Running, 2, tasks(2));
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), [0]);
    service.report_tasks(0, AllocClientStatus::Running, 101, tasks(101));
    assert_eq!(service.orders(120), [1]);
}

#[test]
fn groups_restart_in_the_given_order_and_only_replicas_are_observed() {
    let mut service = Service::new(1, None);
    service.add_group("zookeeper");
    let groups = vec!["zookeeper".into(), "web".into()];
    service.ask(&RestartAction::Start(RestartOptions { groups, in_order: true, ..RestartOptions::default() }));
    assert_eq!(service.orders(100), [3]);
    service.report(3, AllocClientStatus::Running, 101);
    assert_eq!(service.orders(101), [0]);
    service.report(0, AllocClientStatus::Running, 102);
    assert_eq!(service.orders(102), NONE);
    assert_eq!(service.orders(112), [1]);
}

#[test]
fn a_second_restart_tries_the_failed_instance_first() {
    let mut service = Service::new(1, None);
    service.report(2, AllocClientStatus::Failed, 50);
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), [2]);
}

#[test]
fn only_a_forced_restart_passes_holds() {
    let mut service = Service::new(1, None);
    for node in 1..=3 {
        service.hold(node);
    }
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), NONE);
    assert!(matches!(service.restart().wait, Some(Wait::Hold { .. })));
    service.ask(&RestartAction::Start(RestartOptions { is_forced: true, ..RestartOptions::default() }));
    assert_eq!(service.orders(100), [0, 1, 2]);
}

#[test]
fn a_later_stage_waits_for_the_observation_of_the_pilot_and_for_its_approval() {
    let pilot = Stage { sites: vec![fixtures::node(3).name], observe: Duration::from_secs(600), ..Stage::named("pilot".into()) };
    let others = Stage { approval: true, ..Stage::named("others".into()) };
    let mut service = Service::new(20, Some(Staging { stages: vec![pilot, others], windows: Vec::new() }));
    service.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(service.orders(100), [2]);
    service.report(2, AllocClientStatus::Running, 101);
    assert_eq!(service.orders(700), NONE);
    assert_eq!(service.restart().wait, Some(Wait::Observation { position: 1, stage: "pilot".into(), until: at(701) }));
    assert_eq!(service.orders(701), NONE);
    assert_eq!(service.restart().wait, Some(Wait::Approval { position: 1, stage: "others".into() }));
    let without_right = decide(&service.state, &service.job, &RestartAction::Continue { may_promote: false }, at(701));
    assert!(matches!(without_right, Err(Refusal::MayNotPromote)));
    service.ask(&RestartAction::Continue { may_promote: true });
    assert_eq!(service.orders(702), [0]);
}

#[test]
fn turns_share_the_budget_with_other_acts_and_end_at_the_first_failure() {
    let mut service = Service::new(2, None);
    assert_eq!(service.turns(&[1, 2]), [1, 2]);
    service.permits.insert(service.instances[0]);
    assert_eq!(service.turns(&[1, 2]), [1]);
    service.report(0, AllocClientStatus::Failed, 150);
    assert_eq!(service.turns(&[1, 2]), NONE);
    service.permits.clear();
    assert_eq!(service.turns(&[1, 2]), [1, 2], "a failure without a turn does not delay new addresses");
}

#[test]
fn new_addresses_reach_a_held_node() {
    let mut service = Service::new(1, None);
    service.hold(1);
    assert_eq!(service.turns(&[0]), [0]);
}

#[test]
fn a_pilot_that_is_lost_during_its_observation_proves_nothing() {
    for has_failed in [false, true] {
        let pilot = Stage { sites: vec![fixtures::node(3).name], observe: Duration::from_secs(600), ..Stage::named("pilot".into()) };
        let mut system = Service::of_type(JobType::System, 20, Some(Staging { stages: vec![pilot], windows: Vec::new() }));
        system.ask(&RestartAction::Start(RestartOptions::default()));
        assert_eq!(system.orders(100), [2]);
        system.report(2, AllocClientStatus::Running, 101);
        assert_eq!(system.orders(120), NONE);
        if has_failed {
            system.report(2, AllocClientStatus::Failed, 130);
            assert_eq!(system.orders(130), NONE);
        }
        system.lose(2);
        assert!(needs_allocation(&system.state, &system.job, system.state.allocation(system.instances[2]).unwrap()));
        if has_failed {
            assert_eq!(system.orders(5_000), NONE);
            assert_eq!(system.restart().wait, Some(Wait::Failure { alloc: system.instances[2], failure: Failure::Ended }));
            system.ask(&RestartAction::Continue { may_promote: false });
        }
        assert_eq!(system.orders(5_000), NONE);
        assert!(matches!(system.restart().wait, Some(Wait::Pilot { .. })));
        system.ask(&RestartAction::Continue { may_promote: true });
        assert_eq!(system.orders(5_001), [0]);
    }
}

#[test]
fn a_restart_stays_halted_when_the_failed_instance_is_lost() {
    let mut system = Service::of_type(JobType::System, 1, None);
    system.ask(&RestartAction::Start(RestartOptions::default()));
    assert_eq!(system.orders(100), [0]);
    system.report(0, AllocClientStatus::Failed, 101);
    system.lose(0);
    assert_eq!(system.orders(200), NONE);
    system.ask(&RestartAction::Continue { may_promote: false });
    assert_eq!(system.orders(201), [1]);
}

#[test]
fn the_last_batch_of_a_restart_for_a_template_is_judged() {
    let mut system = Service::of_type(JobType::System, 20, None);
    system.state.must(Write::put(Restart::new(system.job.key.clone(), Cause::Template, system.job.submit_time)).into());
    let next = |system: &Service, second| templates::step(system.situation(second), &[]).restart.unwrap();
    system.report(0, AllocClientStatus::Running, 101);
    assert!(!next(&system, 102).is_running(), "a group without templates takes no part");
    Arc::make_mut(&mut system.job).groups[0].tasks[0].templates.push(template());
    assert!(next(&system, 102).is_running());
    assert!(!next(&system, 120).is_running());
    system.report(0, AllocClientStatus::Failed, 103);
    let halted = next(&system, 120);
    assert_eq!(halted.wait, Some(Wait::Failure { alloc: system.instances[0], failure: Failure::Ended }));
    system.state.must(Write::put(halted.clone()).into());
    system.lose(0);
    assert_eq!(next(&system, 200).wait, halted.wait);
    system.job = system.state.register(Job { priority: 7, ..Job::clone(&system.job) }, at(1));
    assert_eq!(next(&system, 200).wait, None);
}

#[test]
fn a_restart_of_a_system_job_waits_for_a_node_that_was_already_away() {
    let mut system = Service::of_type(JobType::System, 1, None);
    system.report(2, AllocClientStatus::Unknown, 2);
    system.set_status(2, NodeStatus::Down);
    system.ask(&RestartAction::Start(RestartOptions { is_forced: true, ..RestartOptions::default() }));
    assert_eq!(system.orders(200), [0, 1]);
    system.report(0, AllocClientStatus::Running, 201);
    system.report(1, AllocClientStatus::Running, 201);
    assert_eq!(system.orders(220), NONE);
    assert_eq!(system.restart().wait, Some(Wait::Node { node: fixtures::node(3).name }));
    system.set_status(2, NodeStatus::Ready);
    system.report(2, AllocClientStatus::Running, 2);
    assert_eq!(system.orders(230), [2]);
}

#[test]
fn a_restart_follows_the_table_of_stages() {
    for example in pannier_model::stage_examples::all(&[1, 2, 3].map(|node| fixtures::node(node).name)) {
        let mut service = Service::new(1, Some(Staging { stages: example.stages, windows: Vec::new() }));
        for node in example.held {
            service.hold(*node as u128 + 1);
        }
        service.ask(&RestartAction::Start(RestartOptions::default()));
        let mut reached = Vec::new();
        for second in [100, 200, 300, 400] {
            for instance in service.orders(second) {
                service.report(instance, AllocClientStatus::Running, second + 1);
                reached.push(instance);
            }
        }
        assert_eq!(reached, example.reached, "{}", example.name);
        let wait = match service.restart().wait {
            Some(Wait::Pilot { .. }) => Some(StageState::WaitingForNodes),
            Some(Wait::Observation { .. }) => Some(StageState::Observing),
            Some(Wait::Approval { .. }) => Some(StageState::WaitingForApproval),
            _ => None,
        };
        // A restart asks a person to pass over an empty stage.
        let expected = if example.positions.contains(&0) { example.wait } else { Some(StageState::WaitingForApproval) };
        assert_eq!(wait, expected, "{}", example.name);
    }
}

#[test]
fn a_pilot_that_runs_only_other_groups_does_not_delay_a_restart() {
    let pilot = Stage { sites: vec![fixtures::node(1).name], ..Stage::named("pilot".into()) };
    let mut service = Service::new(1, Some(Staging { stages: vec![pilot], windows: Vec::new() }));
    service.add_group("office");
    service.ask(&RestartAction::Start(RestartOptions { groups: vec!["office".into()], ..RestartOptions::default() }));
    assert_eq!(service.orders(100), [3]);
}

#[test]
fn a_restart_that_waits_for_a_node_does_not_hide_the_approval_of_another_one() {
    let mut service = Service::new(1, None);
    let approval = Wait::Approval { position: 1, stage: "rest".into() };
    for (cause, wait) in [(Cause::Request, Wait::Node { node: "shop".into() }), (Cause::Template, approval)] {
        let restart = Restart { wait: Some(wait), ..Restart::new(service.job.key.clone(), cause, at(1)) };
        service.state.must(Write::put(restart).into());
    }
    let approved = decide(&service.state, &service.job, &RestartAction::Continue { may_promote: true }, at(2)).unwrap();
    assert_eq!((approved.cause, approved.approved_stage), (Cause::Template, 1));
}

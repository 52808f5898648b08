//! The condition of jobs, and their problems.

use std::collections::BTreeMap;

use crate::State;
use crate::command::Command;
use crate::condition::{JobCondition, JobHealth, ProblemKind};
use pannier_model::allocation::HealthReport;
use pannier_model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
use pannier_model::node::DrainStrategy;
use pannier_model::task_event::EventBody;
use pannier_model::{
    AllocClientStatus, AllocId, AllocationUpdate, Eligibility, EvalId, EvalStatus, EvalTrigger, Evaluation, JobType, NodeId, Plan,
    TaskEvent, TaskRunState, TaskState, fixtures, node_schedule,
};
use pannier_util::clock::Timestamp;

const SECOND: i64 = 1_000_000_000;

/// A job with two instances on one node.
fn state(job_type: JobType) -> (State, Vec<AllocId>) {
    let mut state = State::default();
    state.add_node(1, Timestamp(1));
    let job = state.register(fixtures::job("web", job_type, 2), Timestamp(1));
    state.execute(fixtures::placing(&job, NodeId(1), 0, 2, 100));
    let ids = state.allocations().map(|row| row.id).collect();
    (state, ids)
}

fn event(kind: &str, details: &[(&str, &str)]) -> TaskEvent {
    let details: BTreeMap<_, _> = details.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    TaskEvent { time: Timestamp(1), body: EventBody { kind: kind.into(), message: "m".into(), details, fails_task: false }.into() }
}

fn report(state: &mut State, id: AllocId, client_status: AllocClientStatus, task: TaskState) {
    report_with(state, id, client_status, task, None);
}

fn report_with(state: &mut State, id: AllocId, client_status: AllocClientStatus, task: TaskState, service: Option<ServiceStatus>) {
    let service = service.map(|status| ServiceInstance {
        name: "db".into(),
        task: "".into(),
        port_label: "db".into(),
        address: "192.0.2.1".into(),
        port: 5432,
        tags: Default::default(),
        canary_tags: Default::default(),
        meta: Default::default(),
        canary_meta: Default::default(),
        status,
        is_tolerated: false,
        keeps_traffic: false,
        cluster_address: None,
    });
    let update = AllocationUpdate {
        id,
        client_status,
        client_description: "".into(),
        task_states: [("main".into(), task)].into_iter().collect(),
        health: None::<HealthReport>,
        at: Timestamp(2),
        endpoints: Endpoints { services: service.into_iter().collect(), ..Endpoints::default() },
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: Timestamp(2) });
}

fn running() -> TaskState {
    TaskState { state: TaskRunState::Running, started_at: Some(Timestamp(1)), ..TaskState::default() }
}

fn at(state: &State, seconds: i64) -> JobCondition {
    let job = state.jobs().next().unwrap();
    state.condition(job, Timestamp(seconds * SECOND))
}

#[test]
fn a_task_that_ends_again_and_again_does_not_run() {
    let (mut state, ids) = state(JobType::Service);
    assert_eq!(at(&state, 1).health, JobHealth::Starting);
    report(&mut state, ids[0], AllocClientStatus::Running, running());
    report(&mut state, ids[1], AllocClientStatus::Running, running());
    assert_eq!((at(&state, 1).health, at(&state, 1).running, at(&state, 1).wanted), (JobHealth::Running, 2, 2));

    let events = vec![event("Terminated", &[("exit_code", "3"), ("signal", "0")]), event("Restarting", &[("start_delay", "5000000000")])];
    let crashing = TaskState { restarts: 4, last_restart: Some(Timestamp(10 * SECOND)), events, ..running() };
    report(&mut state, ids[1], AllocClientStatus::Running, crashing.clone());
    let condition = at(&state, 15);
    assert_eq!((condition.health, condition.running), (JobHealth::Restarting, 1));
    let problem = &condition.problems[0];
    assert_eq!((problem.kind, problem.count, &*problem.cause), (ProblemKind::Restarting, 1, "it ended with exit code 3"));
    assert_eq!(problem.next_try, Some(Timestamp(1 + 5 * SECOND)));
    let example = problem.example.as_ref().unwrap();
    assert_eq!((example.allocation, &*example.task, example.restarts), (ids[1], "main", 4));
    // The task has run for a while since then.
    assert_eq!(at(&state, 100).health, JobHealth::Running);

    let events = vec![event("Restart Signaled", &[]), event("Terminated", &[("exit_code", "143")]), event("Started", &[])];
    let asked = TaskState { events, ..crashing };
    report(&mut state, ids[1], AllocClientStatus::Running, asked.clone());
    assert_eq!(at(&state, 15).health, JobHealth::Running);

    // It crashes after the requested restart.
    let mut crashed = asked;
    crashed.events.extend(["Restarting", "Started", "Terminated", "Restarting"].map(|kind| event(kind, &[])));
    report(&mut state, ids[1], AllocClientStatus::Running, crashed);
    assert_eq!(at(&state, 15).health, JobHealth::Restarting);
}

#[test]
fn equal_failures_are_one_problem_with_their_next_try() {
    let (mut state, ids) = state(JobType::Batch);
    let killed = TaskState {
        state: TaskRunState::Dead,
        failed: true,
        events: vec![event("Terminated", &[("oom_killed", "true"), ("exit_code", "137")]), event("Not Restarting", &[])],
        ..TaskState::default()
    };
    for id in &ids {
        report(&mut state, *id, AllocClientStatus::Failed, killed.clone());
    }
    let condition = at(&state, 3);
    assert_eq!((condition.health, condition.problems.len(), condition.problems[0].count), (JobHealth::Failed, 1, 2));
    assert!(condition.problems[0].cause.contains("memory"), "{condition:?}");
    assert_eq!(condition.problems[0].next_try, None);
    // The scheduler has not decided yet whether they are replaced.
    let mut undecided = state.clone();
    let job = undecided.jobs().next().unwrap().clone();
    let pending = Evaluation::pending(EvalId(1), job.key.clone(), job.job_type, 50, EvalTrigger::AllocFailure, Timestamp(2));
    undecided.execute(Plan { evaluations: vec![pending], ..Plan::default() });
    assert!(at(&undecided, 3).problems[0].next_try.is_some());
    // The next version's instances take their places.
    let mut next = state.clone();
    let job = next.jobs().next().unwrap().clone();
    next.execute(fixtures::placing(&job, NodeId(1), 0, 2, 200));
    assert!(at(&next, 3).problems.is_empty(), "{:?}", at(&next, 3));
    report(&mut state, ids[0], AllocClientStatus::Complete, TaskState { state: TaskRunState::Dead, ..TaskState::default() });
    report(&mut state, ids[1], AllocClientStatus::Complete, TaskState { state: TaskRunState::Dead, ..TaskState::default() });
    assert_eq!((at(&state, 3).health, at(&state, 3).complete), (JobHealth::Complete, 2));
}

#[test]
fn instances_without_a_place_are_counted_until_they_have_one() {
    let mut state = State::default();
    let job = state.register(fixtures::job("web", JobType::Service, 2), Timestamp(1));
    let pending = Evaluation::pending(EvalId(1), job.key.clone(), job.job_type, 50, EvalTrigger::QueuedAllocs, Timestamp(1));
    let group = job.groups[0].name.clone();
    let behind_old_instances =
        Evaluation { status: EvalStatus::Blocked, queued: std::collections::BTreeMap::from([(group.clone(), 2)]).into(), ..pending };
    state.execute(Plan { evaluations: vec![behind_old_instances.clone()], ..Plan::default() });
    assert_eq!((at(&state, 1).health, at(&state, 1).problems), (JobHealth::Starting, Vec::new()));
    let blocked =
        Evaluation { failed_groups: std::collections::BTreeMap::from([(group, Default::default())]).into(), ..behind_old_instances };
    state.execute(Plan { evaluations: vec![blocked.clone()], ..Plan::default() });
    let condition = at(&state, 1);
    assert_eq!((condition.health, condition.wanted, condition.problems[0].count), (JobHealth::Unplaced, 2, 2));
    assert_eq!(condition.problems[0].cause, "there is no node in pool default");
    state.add_node(1, Timestamp(1));
    let drain = Some(DrainStrategy { started_at: Timestamp(1), force_at: None, ignore_system_jobs: false, meta: BTreeMap::new() });
    let (node, eligibility, at_start) = (NodeId(1), Eligibility::Ineligible, Timestamp(1));
    state.must(Command::SetNodeDrain { node, drain, eligibility, evaluations: Vec::new(), at: at_start, event: None, record: None });
    let condition = at(&state, 1);
    let cause = &condition.problems[0].cause;
    assert!(cause.starts_with("the only node") && cause.ends_with("is being drained"), "{cause}");
    state.execute(Plan { evaluations: vec![Evaluation { status: EvalStatus::Complete, ..blocked }], ..Plan::default() });
    assert!(at(&state, 1).problems.is_empty());
}

#[test]
fn a_restarted_task_runs_once_its_checks_pass_or_it_outlasts_its_earlier_run() {
    use JobHealth::{Restarting, Running};
    use ServiceStatus::{Critical, Passing, Pending};
    const RESTART: i64 = 1_000;
    for (earlier_run, check, seconds, expected) in [
        (1, Some(Passing), 2, Running),
        (1, Some(Critical), 30, Restarting),
        (1, Some(Pending), 2, Restarting),
        (1, None, 9, Restarting),
        (1, None, 10, Running),
        (20, None, 30, Restarting),
        (20, None, 40, Running),
        (900, None, 10, Running),
    ] {
        let (mut state, ids) = state(JobType::Service);
        report(&mut state, ids[0], AllocClientStatus::Running, running());
        let timed = |kind, second: i64| TaskEvent { time: Timestamp(second * SECOND), ..event(kind, &[("exit_code", "3")]) };
        let mut events = vec![timed("Started", RESTART - earlier_run), timed("Terminated", RESTART), timed("Started", RESTART)];
        events.extend(check.map(|_| timed("Check", RESTART + 1)));
        let task = TaskState { restarts: 2, last_restart: Some(Timestamp(RESTART * SECOND)), events, ..running() };
        report_with(&mut state, ids[1], AllocClientStatus::Running, task, check);
        let condition = at(&state, RESTART + seconds);
        assert_eq!(condition.health, expected, "{earlier_run} {check:?} {seconds}");
        assert!(condition.problems.iter().all(|problem| problem.cause == "it ended with exit code 3"), "{condition:?}");
    }
}

#[test]
fn an_instance_starts_until_its_checks_have_a_result() {
    let (mut state, ids) = state(JobType::Service);
    report_with(&mut state, ids[0], AllocClientStatus::Running, running(), Some(ServiceStatus::Passing));
    report_with(&mut state, ids[1], AllocClientStatus::Running, running(), Some(ServiceStatus::Pending));
    assert_eq!((at(&state, 1).health, at(&state, 1).running), (JobHealth::Starting, 1));
}

#[test]
fn a_crash_during_a_requested_restart_is_a_problem() {
    let (mut state, ids) = state(JobType::Service);
    let events = vec![event("Restart Signaled", &[]), event("Restarting", &[(pannier_model::event_kind::FAILURES_DETAIL, "1")])];
    report(&mut state, ids[0], AllocClientStatus::Running, TaskState { state: TaskRunState::Pending, restarts: 1, events, ..running() });
    assert_eq!(at(&state, 1).health, JobHealth::Restarting);
}

#[test]
fn the_run_of_an_image_names_its_own_memory_setting() {
    let mut state = State::default();
    state.add_node(1, Timestamp(1));
    let mut job = fixtures::job("run-1-00000000000a", JobType::Batch, 1);
    job.run = Some(Default::default());
    let job = state.register(job, Timestamp(1));
    state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
    let id = state.allocations().next().unwrap().id;
    let events = vec![event("Terminated", &[("oom_killed", "true")])];
    report(
        &mut state,
        id,
        AllocClientStatus::Failed,
        TaskState { state: TaskRunState::Dead, failed: true, events, ..TaskState::default() },
    );
    assert!(at(&state, 3).problems[0].cause.contains("raise `MemoryMB`"));
    assert!(state.final_outcome(&job, job.create_index, false).message.contains("raise `MemoryMB`"));
}

#[test]
fn only_a_job_file_gets_advice_about_job_files() {
    let file = fixtures::job("shop", JobType::Service, 1);
    let mut project = file.clone();
    project.meta.insert(pannier_model::project::PROJECT_KEY.into(), "shop".into());
    let cause = |job: &pannier_model::Job, detail: (&str, &str)| {
        let task = TaskState { state: TaskRunState::Pending, events: vec![event("Terminated", &[detail])], ..TaskState::default() };
        crate::condition::cause(&task, Some(job)).unwrap()
    };
    assert!(cause(&file, ("exit_code", "0")).contains("`type = \"batch\"`"));
    assert_eq!(cause(&project, ("exit_code", "0")), "it ended by itself with exit code 0");
    assert!(cause(&project, ("oom_killed", "true")).contains("raise `mem_limit`"));
}

#[test]
fn a_failed_scheduled_run_is_not_called_final() {
    let (mut state, ids) = state(JobType::Service);
    let events = vec![event(node_schedule::RUN_FAILED, &[]), node_schedule::waiting_event(Timestamp(1), Timestamp(1), "m")];
    let waiting = TaskState { state: TaskRunState::Pending, finished_at: Some(Timestamp(1)), events, ..running() };
    report(&mut state, ids[0], AllocClientStatus::Running, waiting);
    let explanations = state.explain(state.jobs().next().unwrap(), &at(&state, 1).problems, Timestamp(SECOND));
    assert_eq!(explanations[0].message, "failed, will run again at its next scheduled time: m");
    assert!(explanations[0].commands.last().unwrap().starts_with("pannier alloc restart "));
}

//! Old rows that stay because something still needs them.

use std::num::NonZeroU32;

use super::*;
use pannier_model::batch::BatchLimits;
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::event_cause::{CAUSE_DETAIL, EventCause};
use pannier_model::fleet::Staging;
use pannier_model::job::Periodic;
use pannier_model::plan::Stop;
use pannier_model::project::PROJECT_KEY;
use pannier_model::project_release::{ProjectRelease, ReleaseCause};
use pannier_model::run::RunParameters;
use pannier_model::task_event::EventBody;
use pannier_model::{AllocDesiredStatus, AllocationUpdate, TaskEvent, TaskState, Text, Volume, VolumeId, event_kind};
use pannier_state::runs::{BatchOptions, NewRun, NewRuns};

const LONG_AGO: Timestamp = hours(500);

/// The job with one instance on node 1.
fn placed(job: Job) -> (State, AllocId) {
    let mut state = State::default();
    state.add_node(1, LONG_AGO);
    let job = state.register(job, LONG_AGO);
    state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
    let id = state.allocations().next().unwrap().id;
    (state, id)
}

fn stop_job(state: &mut State, id: &str) {
    let key = JobKey::new("default", id);
    state.must(Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at: LONG_AGO, submitter: None });
}

fn lose_node(state: &mut State, at: Timestamp) {
    let (node, status) = (NodeId(1), NodeStatus::Down);
    state.must(Command::SetNodeStatus { node, status, description: "".into(), evaluations: Vec::new(), at, event: None });
}

fn report_end(state: &mut State, id: AllocId, task: TaskState) {
    let update = AllocationUpdate {
        id,
        client_status: AllocClientStatus::Complete,
        client_description: "".into(),
        task_states: std::iter::once((Text::from("main"), task)).collect(),
        health: None,
        at: LONG_AGO,
        endpoints: Default::default(),
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: LONG_AGO });
}

fn collected_on_request(state: &State) -> Collected {
    collect(state, &GarbageConfig::default().everything(), NOW)
}

fn with_stopped_route(ingress: Ingress) -> State {
    let mut state = State::default();
    let mut job = fixtures::served_job("default", "shop", None);
    job.groups[0].services[0].ingress.push(Ingress { hosts: vec!["shop.test".into()], ..ingress });
    state.register(job, LONG_AGO);
    stop_job(&mut state, "shop");
    state
}

fn successful_deployment(id: u128, job: &Job, at: Timestamp) -> Deployment {
    Deployment {
        id: DeploymentId(id),
        job: job.reference(),
        job_create_index: job.create_index,
        progress: None,
        groups: BTreeMap::new(),
        status: DeploymentStatus::Successful,
        status_description: "".into(),
        create_index: 0,
        modify_index: 0,
        create_time: at,
        modify_time: at,
    }
}

fn system_job_with_step() -> Job {
    let mut job = fixtures::job("a", JobType::System, 1);
    job.groups[0].run_once = true;
    job
}

#[test]
fn a_service_that_has_ended_by_itself_stays_with_its_failure_until_it_is_stopped() {
    for (status, is_replaceable) in [(AllocClientStatus::Failed, true), (AllocClientStatus::Complete, false)] {
        let (mut state, id) = placed(fixtures::job("a", JobType::Service, 1));
        state.report(id, status, LONG_AGO);
        assert_eq!(collected_on_request(&state).jobs, []);
        assert_eq!(collected(&state).allocations.is_empty(), is_replaceable, "{status:?}");
        stop_job(&mut state, "a");
        assert_eq!(collected(&state).allocations, [id]);
    }
}

#[test]
fn a_stopped_job_stays_while_its_host_shows_a_maintenance_notice() {
    for (host, stays) in [("shop.test", true), ("blog.test", false)] {
        let mut state = with_stopped_route(Ingress::default());
        let (namespace, host, message) = ("default".into(), host.into(), "".into());
        state.must(Write::put(HostMaintenance { namespace, host, message, exempt: Vec::new(), create_index: 0, modify_index: 0 }).into());
        assert_eq!(collected_on_request(&state).jobs.is_empty(), stays);
    }
}

#[test]
fn a_stopped_job_with_a_restricted_route_stays() {
    let state = with_stopped_route(Ingress { allow_from: vec!["192.0.2.0/24".into()], ..Ingress::default() });
    assert_eq!(collected_on_request(&state).jobs, []);
}

#[test]
fn the_allocations_of_a_stopped_job_with_stages_stay() {
    let staging = Some(Arc::new(Staging { stages: Vec::new(), windows: Vec::new() }));
    let (mut state, id) = placed(Job { staging, ..fixtures::job("a", JobType::Service, 1) });
    stop_job(&mut state, "a");
    state.report(id, AllocClientStatus::Complete, LONG_AGO);
    assert_eq!(collected(&state).allocations, []);
}

#[test]
fn an_allocation_stays_while_its_replacement_may_wait_for_its_data_on_an_absent_node() {
    let details = [(CAUSE_DETAIL.into(), EventCause::ImageVolumeWritten.code().into())].into();
    let body = Arc::new(EventBody { kind: event_kind::DRIVER.into(), message: "".into(), details, fails_task: false });
    for (job_type, is_node_lost, reason, stays) in [
        (JobType::Service, true, StopReason::Updated, true),
        (JobType::Service, false, StopReason::Updated, false),
        (JobType::Service, true, StopReason::NotNeeded, false),
        (JobType::System, true, StopReason::Updated, false),
    ] {
        let (mut state, alloc) = placed(fixtures::job("a", job_type, 1));
        let (desired, description) = (AllocDesiredStatus::Stop, reason.code().into());
        let stop = Stop { alloc, desired, description, client_status: None, follow_up_eval: None, preempted_by: None };
        state.execute(Plan { created_at: LONG_AGO, stops: vec![stop], ..Plan::default() });
        let mut task = TaskState::default();
        task.push(TaskEvent { time: LONG_AGO, body: Arc::clone(&body) });
        report_end(&mut state, alloc, task);
        if is_node_lost {
            lose_node(&mut state, LONG_AGO);
        }
        assert_eq!(collected(&state).allocations.is_empty(), stays, "{job_type:?} {is_node_lost} {reason:?}");
    }
}

#[test]
fn a_lost_node_goes_at_once_on_request_unless_it_has_a_volume() {
    let mut state = State::default();
    state.add_node(1, NOW);
    lose_node(&mut state, NOW);
    assert_eq!(collected_on_request(&state).nodes, [NodeId(1)]);
    state.must(Write::put(Volume::new(VolumeId(1), "default".into(), "data".into(), NodeId(1), NOW)).into());
    assert_eq!(collected_on_request(&state).nodes, []);
}

#[test]
fn an_earlier_deployment_goes_on_request_once_its_instances_have_ended() {
    let mut state = State::default();
    state.add_node(1, NOW);
    let job = state.register(fixtures::job("a", JobType::Service, 1), NOW);
    let mut plan = fixtures::placing(&job, NodeId(1), 0, 1, 7);
    plan.created_at = NOW;
    plan.new_deployments = vec![successful_deployment(1, &job, NOW)];
    plan.placements[0].deployment = Some(DeploymentId(1));
    state.execute(plan);
    let next = state.register(fixtures::job("a", JobType::Service, 2), NOW);
    state.execute(Plan { new_deployments: vec![successful_deployment(2, &next, NOW)], created_at: NOW, ..Plan::default() });
    assert_eq!(collected_on_request(&state).deployments, []);
    let id = state.allocations().next().unwrap().id;
    state.stop(id, NOW);
    assert!(collected_on_request(&state).deployments.contains(&DeploymentId(1)));
}

#[test]
fn a_stopped_job_of_a_project_stays_while_a_rollback_could_bring_it_back() {
    const MAIN: &str = "shop";
    const REPORT: &str = "shop-run-report";
    let main = Job { meta: [(PROJECT_KEY.into(), MAIN.into())].into(), ..fixtures::job(MAIN, JobType::Service, 1) };
    let schedule =
        Periodic { enabled: true, specs: vec!["@daily".into()], prohibit_overlap: true, time_zone: "UTC".into(), max_running: None };
    let meta = [(ONE_OFF_KEY.into(), MAIN.into())].into();
    let report = Job { meta, periodic: Some(schedule), ..fixtures::job(REPORT, JobType::Batch, 1) };
    for (has_release, stopped, expected) in
        [(true, &[REPORT][..], None), (true, &[MAIN], None), (true, &[MAIN, REPORT], Some(MAIN)), (false, &[REPORT], Some(REPORT))]
    {
        let mut state = State::default();
        state.register(main.clone(), LONG_AGO);
        state.register(report.clone(), LONG_AGO);
        if has_release {
            let jobs = [(MAIN.into(), 0), (REPORT.into(), 0)].into();
            let release = ProjectRelease { jobs, ..ProjectRelease::new(main.key.clone(), 1, ReleaseCause::Image, LONG_AGO) };
            state.must(Write::put(release).into());
        }
        for id in stopped {
            stop_job(&mut state, id);
        }
        let expected = Vec::from_iter(expected.map(|id| JobKey::new("default", id)));
        assert_eq!(collected_on_request(&state).jobs, expected, "{has_release} {stopped:?}");
    }
}

#[test]
fn only_the_success_of_a_step_keeps_a_stopped_system_job() {
    for (status, stays) in [(AllocClientStatus::Complete, true), (AllocClientStatus::Failed, false)] {
        let (mut state, id) = placed(system_job_with_step());
        state.report(id, status, LONG_AGO);
        stop_job(&mut state, "a");
        assert_eq!(collected_on_request(&state).jobs.is_empty(), stays, "{status:?}");
    }
}

#[test]
fn the_success_of_a_step_on_a_node_stays_as_long_as_the_node() {
    let (mut state, id) = placed(system_job_with_step());
    state.report(id, AllocClientStatus::Complete, LONG_AGO);
    assert_eq!(collected(&state).allocations, []);
    lose_node(&mut state, LONG_AGO);
    assert_eq!(collected(&state).allocations, [id]);
}

#[test]
fn a_step_that_was_stopped_leaves_no_result_to_keep() {
    let (mut state, id) = placed(system_job_with_step());
    state.stop(id, LONG_AGO);
    state.report(id, AllocClientStatus::Complete, LONG_AGO);
    assert_eq!(collected(&state).allocations, [id]);
}

#[test]
fn interrupted_work_expires_with_its_node_only_in_a_system_job() {
    for (job_type, is_node_lost, stays) in [(JobType::Service, true, true), (JobType::System, false, true), (JobType::System, true, false)]
    {
        let mut job = fixtures::job("a", job_type, 1);
        job.groups[0].meta.insert(pannier_model::interruption::AT_MOST_ONCE_KEY.into(), "true".into());
        let (mut state, id) = placed(job);
        state.stop(id, LONG_AGO);
        report_end(&mut state, id, TaskState { started_at: Some(LONG_AGO), ..TaskState::default() });
        if is_node_lost {
            lose_node(&mut state, LONG_AGO);
        }
        assert_eq!(collected(&state).allocations.is_empty(), stays, "{job_type:?} {is_node_lost}");
    }
}

#[test]
fn a_stopped_template_stays_while_runs_of_it_wait() {
    let key = JobKey::new("default", "sweep");
    for (max_running, stays) in [(2, false), (1, true)] {
        let mut state = State::default();
        state.add_to_sweep("first", 0..1, None, LONG_AGO);
        let parameters = RunParameters { id: "sweep/1".into(), ..RunParameters::default() };
        let limits = BatchLimits { max_running: NonZeroU32::new(max_running), ..BatchLimits::default() };
        let second = NewRuns {
            parent: Arc::clone(state.job(&key).unwrap()),
            batch: "first".into(),
            creates_batch: false,
            refused: Vec::new(),
            runs: vec![NewRun { ordinal: 1, parameters, eval_id: EvalId(1), idempotency_token: None, repeats: None }],
            submitter: None,
            at: LONG_AGO,
            options: Some(BatchOptions { limits, ..BatchOptions::default() }),
        };
        state.must(Command::StartRuns { runs: Box::new(second) });
        stop_job(&mut state, "sweep");
        assert_eq!(collected_on_request(&state).jobs.contains(&key), !stays, "{max_running}");
    }
}

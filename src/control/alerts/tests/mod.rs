//! Helpers that build the states of the tests.

mod batches;
mod conditions;
mod decisions;
mod formats;
mod maintenance;
mod moves;
mod projects;
mod recipients;
mod replacements;
mod sites;
mod standbys;
mod start_failures;

use std::time::Duration;

use crate::conditions::{Conditions, Observations};
use pannier_model::alert::{AlertChannel, AlertFilter, AlertRecord, AlertTarget, WebhookFormat};
use pannier_model::task_event::EventBody;
use pannier_model::{
    AllocClientStatus, AllocationUpdate, Job, JobKey, JobType, NodeId, NodeStatus, TaskEvent, TaskRunState, TaskState, fixtures,
};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

fn at(seconds: u64) -> Timestamp {
    Timestamp(0) + Duration::from_secs(seconds)
}

fn key(id: &str) -> JobKey {
    JobKey::new("default", id)
}

/// Services with one running instance each, on node 1.
fn cluster(jobs: &[&str]) -> State {
    let mut state = State::default();
    state.add_node(1, at(0));
    for id in jobs {
        let job = state.register(fixtures::job(id, JobType::Service, 1), at(0));
        place(&mut state, &job);
        recover(&mut state, id);
    }
    state
}

fn place(state: &mut State, job: &Job) {
    let seed = u128::from(state.index()) << 32;
    state.execute(fixtures::placing(job, NodeId(1), 0, 1, seed));
}

fn report(state: &mut State, job: &str, client_status: AllocClientStatus, task: TaskState) {
    let update = AllocationUpdate {
        id: state.allocations_of_job(&key(job)).next().unwrap().id,
        client_status,
        client_description: "".into(),
        task_states: [("main".into(), task)].into_iter().collect(),
        health: None,
        at: at(0),
        endpoints: Default::default(),
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: at(0) });
}

fn exited(detail: &str, value: &str) -> Vec<TaskEvent> {
    let body =
        EventBody { kind: "Terminated".into(), message: "".into(), details: [(detail.into(), value.into())].into(), fails_task: false };
    vec![TaskEvent { time: at(0), body: body.into() }]
}

/// The task waits for its next start.
fn crash(state: &mut State, job: &str, restarts: u32) {
    report(state, job, AllocClientStatus::Running, TaskState { restarts, events: exited("exit_code", "3"), ..TaskState::default() });
}

fn fail(state: &mut State, job: &str) {
    let task = TaskState { state: TaskRunState::Dead, failed: true, events: exited("exit_code", "3"), ..TaskState::default() };
    report(state, job, AllocClientStatus::Failed, task);
}

fn recover(state: &mut State, job: &str) {
    report(
        state,
        job,
        AllocClientStatus::Running,
        TaskState { state: TaskRunState::Running, started_at: Some(at(0)), ..TaskState::default() },
    );
}

fn kill_node(state: &mut State) {
    let (node, status, description) = (NodeId(1), NodeStatus::Down, "".into());
    state.must(Command::SetNodeStatus { node, status, description, evaluations: Vec::new(), at: at(0), event: None });
}

fn channel() -> AlertChannel {
    AlertChannel {
        name: "ops".into(),
        target: AlertTarget::Webhook { origin: "".into(), format: WebhookFormat::Json },
        secret: None,
        filter: AlertFilter::default(),
        wait: Duration::from_secs(30),
        repeat: Duration::from_secs(600),
        limit: 10,
        limit_period: Duration::from_secs(600),
        creator: None,
        configured_at: at(0),
        record: AlertRecord::default(),
        create_index: 0,
        modify_index: 0,
    }
}

/// The names of the kinds. Those of minor conditions are in brackets.
fn kinds(state: &State, observations: &Observations, seconds: u64) -> Vec<String> {
    let conditions = Conditions::list(state, observations, at(seconds));
    conditions
        .iter()
        .map(|found| if found.is_minor() { format!("({})", found.kind.name()) } else { found.kind.name().to_owned() })
        .collect()
}

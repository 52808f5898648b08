//! Which rows are collected at which age.

mod needed;

use super::*;
use std::collections::BTreeMap;
use std::sync::Arc;

use pannier_model::acl::AclPolicy;
use pannier_model::ingress::Ingress;
use pannier_model::{
    AllocClientStatus, AllocId, Deployment, DeploymentId, DeploymentStatus, EvalId, EvalStatus, EvalTrigger, Evaluation, Job, JobKey,
    JobType, NodeId, Plan, fixtures,
};
use pannier_state::Command;
use pannier_state::objects::Write;

const NOW: Timestamp = hours(1_000);

const fn hours(n: i64) -> Timestamp {
    Timestamp(n * 3_600_000_000_000)
}

/// The time `n` hours ago.
fn ago(n: i64) -> Timestamp {
    Timestamp(NOW.0 - hours(n).0)
}

/// A job with one instance on node 1 and a complete evaluation. Every row is `age` hours old.
fn cluster(job_type: JobType, age: i64) -> (State, JobKey, AllocId) {
    let mut state = State::default();
    let at = ago(age);
    state.add_node(1, at);
    let row = state.register(fixtures::job("a", job_type, 1), at);
    let mut plan = fixtures::placing(&row, NodeId(1), 0, 1, 7);
    plan.created_at = at;
    plan.evaluations[0].modify_time = at;
    state.execute(plan);
    let id = state.allocations().next().unwrap().id;
    (state, row.key.clone(), id)
}

fn stop(state: &mut State, key: &JobKey, alloc: AllocId, at: Timestamp) {
    state.must(Command::DeregisterJob { key: key.clone(), purge: false, evaluation: None, no_shutdown_delay: false, at, submitter: None });
    state.stop(alloc, at);
}

fn with_job_threshold(hours: u64) -> GarbageConfig {
    GarbageConfig { stopped_service_threshold: Some(std::time::Duration::from_secs(hours * 3600)), ..GarbageConfig::default() }
}

fn collected(state: &State) -> Collected {
    collect(state, &GarbageConfig::default(), NOW)
}

#[test]
fn evaluations_go_by_their_age_and_type() {
    use EvalStatus::{Blocked, Canceled, Complete, Failed, Pending};
    use JobType::{Batch, Service, SysBatch, System};
    for (job_type, status, age, goes) in [
        (Service, Complete, 1, true),
        (Service, Complete, 0, false),
        (Service, Failed, 2, true),
        (Service, Canceled, 2, true),
        (Service, Pending, 500, false),
        (Service, Blocked, 500, false),
        (System, Complete, 1, true),
        (Batch, Complete, 2, false),
        (Batch, Complete, 23, false),
        (Batch, Complete, 24, true),
        (SysBatch, Complete, 23, false),
        (SysBatch, Complete, 24, true),
    ] {
        let mut state = State::default();
        let key = JobKey::new("default", "gone");
        let row = Evaluation { status, ..Evaluation::pending(EvalId(1), key, job_type, 50, EvalTrigger::JobRegister, ago(age)) };
        state.must(Command::UpsertEvaluations { evaluations: vec![row] });
        assert_eq!(collected(&state).evaluations.len(), usize::from(goes), "{job_type:?} {status:?} {age} h");
    }
}

#[test]
fn allocations_go_once_nobody_wants_to_know_of_them() {
    use AllocClientStatus::{Complete, Failed, Lost, Pending, Running};
    use JobType::{Batch, Service};
    // Job type, instance stopped, job stopped, client status, age in hours; whether the allocation is collected.
    for (job_type, stopped, job_stopped, status, age, goes) in [
        (Service, true, false, Complete, 1, true),
        (Service, true, false, Complete, 0, false),
        (Service, true, false, Failed, 1, true),
        (Service, true, false, Lost, 1, true),
        (Service, true, false, Running, 500, false),
        (Service, true, false, Pending, 500, false),
        (Service, false, false, Running, 500, false),
        // It may still be rescheduled, by its policy or by an operator.
        (Service, false, false, Failed, 500, false),
        (Service, true, true, Complete, 1, true),
        // Collected together with the job, which has a threshold of its own.
        (Batch, true, true, Complete, 3, false),
        (Batch, true, true, Complete, 4, true),
        (Batch, false, false, Complete, 3, false),
        (Batch, false, false, Complete, 4, true),
    ] {
        let (mut state, key, id) = cluster(job_type, age);
        if job_stopped {
            stop(&mut state, &key, id, ago(age));
        } else if stopped {
            state.stop(id, ago(age));
        }
        if status != Pending {
            state.report(id, status, ago(age));
        }
        let case = format!("{job_type:?} stopped {stopped} {job_stopped} {status:?} {age} h");
        assert_eq!(collected(&state).allocations, if goes { vec![id] } else { vec![] }, "{case}");
        // An evaluation is kept as long as one of its allocations.
        assert_eq!(collected(&state).evaluations.len(), usize::from(goes), "{case}: its evaluation");
        // Applying the command removes exactly the collected rows.
        let command = Command::CollectGarbage { collected: collected(&state) };
        state.must(command);
        assert_eq!(state.allocation(id).is_none(), goes, "{case}");
        assert_eq!(collected(&state).allocations, vec![], "{case}: once");
    }
}

#[test]
fn a_stopped_service_stays_unless_its_collection_is_asked_for() {
    let (mut state, key, id) = cluster(JobType::Service, 500);
    stop(&mut state, &key, id, ago(500));
    state.report(id, AllocClientStatus::Complete, ago(500));
    assert_eq!(collected(&state).jobs, []);
    assert_eq!(collect(&state, &with_job_threshold(501), NOW).jobs, []);
    for config in [with_job_threshold(500), GarbageConfig::default().everything()] {
        assert_eq!(collect(&state, &config, NOW).jobs, std::slice::from_ref(&key));
    }
}

#[test]
fn an_interrupted_allocation_is_kept_until_its_successor_has_begun() {
    let mut state = State::default();
    let at = ago(5);
    state.add_node(1, at);
    let mut job = fixtures::job("a", JobType::Service, 1);
    job.groups[0].meta.insert("compose_at_most_once".into(), "true".into());
    let job = state.register(job, at);
    let place = |state: &mut State, seed: u128| {
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, seed));
        state.allocations().max_by_key(|row| row.create_index).unwrap().id
    };
    let report_start = |state: &mut State, id: AllocId, client_status: AllocClientStatus| {
        let task = pannier_model::TaskState { started_at: Some(at), ..Default::default() };
        let update = pannier_model::AllocationUpdate {
            id,
            client_status,
            client_description: "".into(),
            task_states: std::iter::once((pannier_model::Text::from("main"), task)).collect(),
            health: None,
            at,
            endpoints: Default::default(),
            outputs: Default::default(),
        };
        state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at });
    };
    let first = place(&mut state, 7);
    state.stop(first, at);
    report_start(&mut state, first, AllocClientStatus::Complete);
    assert_eq!(collected(&state).allocations, vec![]);
    let second = place(&mut state, 700);
    assert_eq!(collected(&state).allocations, vec![]);
    report_start(&mut state, second, AllocClientStatus::Running);
    assert_eq!(collected(&state).allocations, vec![first]);
}

#[test]
fn work_that_is_done_is_remembered_while_its_job_lives() {
    let (mut state, key, id) = cluster(JobType::Batch, 500);
    state.report(id, AllocClientStatus::Complete, ago(400));
    // Another instance of the job still runs.
    let row = state.job(&key).unwrap().clone();
    state.execute(fixtures::placing(&row, NodeId(1), 1, 1, 8));
    assert_eq!(collected(&state).allocations, vec![], "else it would be done again");
    let other = state.allocations().find(|row| row.id != id).unwrap().id;
    state.report(other, AllocClientStatus::Complete, ago(300));
    assert_eq!(collected(&state).allocations.len(), 2, "all is done");
    // An open evaluation keeps the job, and the scheduler will need to know which work is done.
    let row = Evaluation::pending(EvalId(9), key, JobType::Batch, 50, EvalTrigger::NodeUpdate, ago(1));
    state.must(Command::UpsertEvaluations { evaluations: vec![row] });
    assert_eq!(collected(&state).allocations, vec![]);
}

#[test]
fn jobs_go_when_they_are_dead_and_quiet() {
    use JobType::{Batch, Service};
    for (job_type, stopped, ended, age, goes) in [
        (Service, true, true, 500, false),
        (Service, true, false, 500, false),
        (Service, false, false, 500, false),
        (Batch, true, true, 4, true),
        (Batch, false, true, 4, true),
        (Batch, false, true, 3, false),
        (Batch, false, false, 500, false),
    ] {
        let (mut state, key, id) = cluster(job_type, age);
        if stopped {
            stop(&mut state, &key, id, ago(age));
        }
        if ended {
            state.report(id, AllocClientStatus::Complete, ago(age));
        }
        let case = format!("{job_type:?} stopped {stopped} ended {ended} {age} h");
        assert_eq!(collected(&state).jobs.len(), usize::from(goes), "{case}");
        let command = Command::CollectGarbage { collected: collected(&state) };
        state.must(command);
        assert_eq!(state.job(&key).is_none(), goes, "{case}");
    }
    // An evaluation that is open or was completed recently keeps the job.
    for (status, at) in [(EvalStatus::Pending, ago(500)), (EvalStatus::Complete, ago(1))] {
        let (mut state, key, id) = cluster(JobType::Service, 500);
        stop(&mut state, &key, id, ago(500));
        state.report(id, AllocClientStatus::Complete, ago(500));
        let row = Evaluation::pending(EvalId(9), key, JobType::Service, 50, EvalTrigger::JobRegister, at);
        state.must(Command::UpsertEvaluations { evaluations: vec![Evaluation { status, ..row }] });
        assert!(collect(&state, &with_job_threshold(4), NOW).jobs.is_empty(), "{status:?}");
    }
}

#[test]
fn nodes_go_when_they_are_down_for_a_day_and_hold_nothing() {
    for (status, age, goes) in [
        (NodeStatus::Down, 24, true),
        (NodeStatus::Down, 23, false),
        (NodeStatus::Disconnected, 500, false),
        (NodeStatus::Ready, 500, false),
        (NodeStatus::Initializing, 500, false),
    ] {
        let mut state = State::default();
        let (node, at) = (NodeId(1), ago(age));
        state.add_node(1, at);
        state.must(Command::SetNodeStatus { node, status, description: "".into(), evaluations: Vec::new(), at, event: None });
        assert_eq!(collected(&state).nodes.len(), usize::from(goes), "{status:?} {age} h");
    }
    // An allocation that is not collected keeps its node.
    let (mut state, _, id) = cluster(JobType::Service, 500);
    let (status, at) = (NodeStatus::Down, ago(500));
    state.must(Command::SetNodeStatus { node: NodeId(1), status, description: "".into(), evaluations: Vec::new(), at, event: None });
    assert!(collected(&state).nodes.is_empty());
    state.stop(id, ago(400));
    state.report(id, AllocClientStatus::Lost, ago(400));
    assert_eq!((collected(&state).nodes.len(), collected(&state).allocations.len()), (1, 1));
    let command = Command::CollectGarbage { collected: collected(&state) };
    state.must(command);
    assert!(state.node(NodeId(1)).is_none());
}

#[test]
fn everything_that_is_over_goes_when_asked() {
    let (mut state, key, id) = cluster(JobType::Service, 0);
    stop(&mut state, &key, id, NOW);
    state.report(id, AllocClientStatus::Complete, NOW);
    let found = collect(&state, &GarbageConfig::default().everything(), NOW);
    assert_eq!((found.jobs.len(), found.allocations.len(), found.evaluations.len()), (1, 1, 1));
}

#[test]
fn deployments_go_by_their_age_unless_they_are_a_living_jobs_latest() {
    for (stopped, age, goes) in [(true, 1, 1), (true, 0, 0), (false, 500, 0)] {
        let (mut state, key, id) = cluster(JobType::Service, 500);
        let job = Arc::clone(state.job(&key).unwrap());
        let deployment = Deployment {
            id: DeploymentId(1),
            job: job.reference(),
            job_create_index: job.create_index,
            progress: None,
            groups: BTreeMap::new(),
            status: DeploymentStatus::Successful,
            status_description: "".into(),
            create_index: 0,
            modify_index: 0,
            create_time: ago(age),
            modify_time: ago(age),
        };
        state.execute(Plan { new_deployments: vec![deployment], created_at: ago(age), ..Plan::default() });
        if stopped {
            state.register(Job { stop: true, ..Job::clone(&job) }, ago(age));
            state.report(id, AllocClientStatus::Complete, ago(age));
        }
        assert_eq!(collected(&state).deployments.len(), goes, "stopped: {stopped}, {age} h");
    }
}

#[test]
fn a_failed_deployment_stays_as_long_as_its_version() {
    let mut state = State::default();
    for version in 0..8_u32 {
        let job = state.register(fixtures::job("a", JobType::Service, version + 1), ago(500));
        let deployment = Deployment {
            id: DeploymentId(version.into()),
            job: job.reference(),
            job_create_index: job.create_index,
            progress: None,
            groups: BTreeMap::new(),
            status: if [0, 5].contains(&version) { DeploymentStatus::Failed } else { DeploymentStatus::Successful },
            status_description: "".into(),
            create_index: 0,
            modify_index: 0,
            create_time: ago(500),
            modify_time: ago(500),
        };
        state.execute(Plan { new_deployments: vec![deployment], created_at: ago(500), ..Plan::default() });
    }
    assert_eq!(collected(&state).deployments, [0, 1, 2, 3, 4, 6].map(DeploymentId));
}

#[test]
fn instances_of_system_jobs_do_not_keep_a_dead_node_forever() {
    for (job_type, age, is_purged) in [(JobType::System, 25, true), (JobType::System, 23, false), (JobType::Service, 25, false)] {
        let (mut state, _, id) = cluster(job_type, age);
        let (node, status, at) = (NodeId(1), NodeStatus::Down, ago(age));
        state.must(Command::SetNodeStatus { node, status, description: "".into(), evaluations: Vec::new(), at, event: None });
        state.report(id, AllocClientStatus::Unknown, at);
        assert_eq!(nodes_to_purge(&state, &GarbageConfig::default(), NOW) == [node], is_purged, "{job_type:?} after {age} h");
    }
}

#[test]
fn a_stopped_job_with_a_host_stays_where_strangers_can_submit() {
    let mut state = State::default();
    let at = ago(100);
    let mut job = fixtures::served_job("default", "shop", None);
    job.groups[0].services[0].ingress.push(Ingress { hosts: vec!["shop.test".into()], ..Ingress::default() });
    let key = state.register(job, at).key.clone();
    state.must(Command::DeregisterJob { key, purge: false, evaluation: None, no_shutdown_delay: false, at, submitter: None });
    assert_eq!(collect(&state, &with_job_threshold(4), NOW).jobs.len(), 1);

    state.must(Write::put(AclPolicy { name: "deploy-blog".into(), ..AclPolicy::default() }).into());
    assert!(collect(&state, &with_job_threshold(4), NOW).jobs.is_empty());
}

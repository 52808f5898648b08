//! Counts the rows that each controller visits for one change, in a small cluster and in one that is ten times as large.
//!
//! The counts do not depend on the machine; `--nocapture` shows them. The runtime has one thread, so the thread's counter has all visits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;

use futures_util::future::{BoxFuture, join_all};

use super::*;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::volume::VolumeStatus;
use pannier_model::volume_copy::{CopyRecord, VolumeCopy};
use pannier_model::{AllocClientStatus, AllocationUpdate, DeploymentStatus, Volume, VolumeId};
use pannier_rpc::volumes::VolumeReport;
use pannier_state::objects::Write;

/// The numbers of nodes, services and volumes in the two clusters.
const SMALL: u32 = 20;
const LARGE: u32 = 200;

/// The limit for one controller and one change.
const MAX_ROWS: u64 = 16;

/// How many more rows a controller may visit in the large cluster. It may see two entries in one round or in two.
const MAX_GROWTH: u64 = 8;

/// These controllers read all nodes at fixed intervals, and no change wakes them.
const PERIODIC: [&str; 2] = ["down_nodes", "suspect_nodes"];

/// Timers add to the counts of some changes, so each change is repeated and its lowest count is taken.
const REPETITIONS: u32 = 3;

/// This is longer than each pause with which a controller collects changes.
const LONGEST_PAUSE: Duration = Duration::from_secs(16);

/// A round that writes nothing ends within this many turns of the runtime.
const TURNS: u32 = 50;

/// The node that has all volumes.
const STORAGE: NodeId = NodeId(1);

/// Visited rows by the name of the controller.
type Counts = BTreeMap<&'static str, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    NewJob,
    StatusReport,
    NewVolume,
}

thread_local! {
    static COUNTS: RefCell<Counts> = const { RefCell::new(Counts::new()) };
}

/// Charges a controller with the rows that its task visits, in its rounds and while it waits.
pub(crate) fn counted(name: &'static str, mut controller: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    Box::pin(poll_fn(move |context| {
        let before = State::visited_rows();
        let poll = controller.as_mut().poll(context);
        COUNTS.with_borrow_mut(|counts| *counts.entry(name).or_default() += State::visited_rows() - before);
        poll
    }))
}

fn service(number: u32) -> Job {
    let mut job = fixtures::job(&format!("job-{number}"), JobType::Service, 1);
    job.groups[0].update = Some(Default::default());
    job
}

async fn add_services(lone: &Lone, numbers: Range<u32>) {
    join_all(numbers.map(|number| lone.register(service(number)))).await;
    finish_evaluations(&lone.server).await;
}

async fn report_running(server: &Server, numbers: Range<u32>) {
    let state = server.store().load();
    let running = |number| AllocationUpdate {
        id: state.allocations_of_job(&service(number).key).next().unwrap().id,
        client_status: AllocClientStatus::Running,
        client_description: "Tasks are running".into(),
        task_states: Default::default(),
        health: None,
        at: Timestamp::now(),
        endpoints: Default::default(),
        outputs: Default::default(),
    };
    server.update_allocations(numbers.map(running).collect()).await.unwrap();
}

async fn end_deployments(server: &Server) {
    let state = server.store().load();
    let ends = state.deployments().map(|deployment| {
        let update = DeploymentUpdate {
            id: deployment.id,
            status: DeploymentStatus::Successful,
            description: "".into(),
            promote: Vec::new(),
            revert_to: None,
            is_unproven: false,
            progress: None,
        };
        server.update_deployment(&state, deployment, update)
    });
    for ended in join_all(ends).await {
        ended.unwrap();
    }
}

/// Adds the rows of volumes, and then the report of their node about its copies.
async fn add_volumes(server: &Arc<Server>, numbers: Range<u32>) {
    let volume = |number: u32| Volume {
        status: VolumeStatus::Ready { path: format!("/data/volume-{number}").into(), size: 0 },
        ..Volume::new(VolumeId(number.into()), "default".into(), format!("volume-{number}").into(), STORAGE, Timestamp::now())
    };
    let writes = numbers.map(|number| Write::put(volume(number)).into()).collect();
    server.propose(Command::WriteObjects { writes }).await.unwrap();
    let state = server.store().load();
    let copy = |volume: &Arc<Volume>| {
        let record = CopyRecord { volume: Arc::clone(volume), seen_at: state.index(), replaced_by: 0, copied_at: None };
        VolumeCopy { volume: volume.id, number: 0, path: volume.path().unwrap().clone(), retired_at: None, record: Some(record) }
    };
    server.record_volume_report(STORAGE, VolumeReport::Copies(state.volumes().map(copy).collect())).await.unwrap();
    assert_eq!(server.store().load().listed_copies().count(), state.volumes().count());
}

async fn finish_evaluations(server: &Server) {
    let mut evaluations = server.store().watch_table(Table::Evaluations);
    while server.store().load().open_evaluations().next().is_some() {
        tokio::time::timeout(Duration::from_secs(60), evaluations.changed()).await.unwrap().unwrap();
    }
}

async fn run_other_tasks() {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
}

/// Lets all controllers react, also those that pause first. Returns their visits since the last call.
async fn settle(server: &Server) -> Counts {
    finish_evaluations(server).await;
    run_other_tasks().await;
    // The clock must not stay paused: it would jump whenever the server waits for its disk.
    tokio::time::pause();
    tokio::time::advance(LONGEST_PAUSE).await;
    tokio::time::resume();
    run_other_tasks().await;
    COUNTS.take()
}

/// The visits for each event and controller in a cluster with `size` nodes, services and volumes.
async fn visits_with(size: u32) -> BTreeMap<(Event, &'static str), u64> {
    // The nodes send no heartbeats.
    let configure = |config: &mut ServerConfig| config.heartbeats.min_heartbeat_ttl = Duration::from_secs(24 * 3600);
    let lone = Lone::start_configured(tempfile::tempdir().unwrap(), configure).await;
    let server = &lone.server;
    for registered in join_all((1..=size).map(|id| server.register_node(fixtures::node(id.into())))).await {
        registered.unwrap();
    }
    add_services(&lone, 0..size).await;
    report_running(server, 0..size).await;
    end_deployments(server).await;
    add_volumes(server, 0..size).await;
    settle(server).await;

    let mut samples: BTreeMap<Event, Vec<Counts>> = BTreeMap::new();
    for number in size..size + REPETITIONS {
        for event in [Event::NewJob, Event::StatusReport, Event::NewVolume] {
            match event {
                Event::NewJob => add_services(&lone, number..number + 1).await,
                Event::StatusReport => report_running(server, number..number + 1).await,
                Event::NewVolume => add_volumes(server, number..number + 1).await,
            }
            let counts = settle(server).await;
            samples.entry(event).or_default().push(counts);
        }
    }
    lone.stop().await;

    let mut visits = BTreeMap::new();
    for (event, repetitions) in samples {
        for name in repetitions[0].keys() {
            let lowest = repetitions.iter().map(|counts| counts.get(name).copied().unwrap_or(0)).min().unwrap();
            visits.insert((event, *name), lowest);
        }
    }
    visits
}

#[tokio::test]
async fn controllers_visit_no_more_rows_for_a_change_in_a_larger_cluster() {
    let small = Box::pin(visits_with(SMALL)).await;
    let large = Box::pin(visits_with(LARGE)).await;
    let mut exceeded = Vec::new();
    for (&(event, name), &in_large) in large.iter().filter(|(_, rows)| **rows > 0) {
        let in_small = small.get(&(event, name)).copied().unwrap_or(0);
        println!("{event:?}: {name} visits {in_small} rows among {SMALL}, and {in_large} among {LARGE}");
        if !PERIODIC.contains(&name) && in_large > MAX_ROWS.min(in_small + MAX_GROWTH) {
            exceeded.push((event, name));
        }
    }
    assert!(large[&(Event::NewJob, "deployments")] > 0, "the visit of the new deployment is counted");
    assert!(exceeded.is_empty(), "over the limit: {exceeded:?}");
}

//! Counts the work for each placed instance. The counts do not depend on the machine; `--nocapture` shows them.

use pannier_model::task_event::{TaskEvent, Usual};
use pannier_model::{AllocId, TaskRunState, TaskState};
use pannier_rpc::{AssignmentBatch, Message, PackedBatch};

use super::*;
use crate::nodes::link::assignment;
use crate::nodes::packed_jobs::PackedJobs;
use crate::tests::heap;

/// The limits for one instance. Each is about a tenth above its count.
#[rustfmt::skip]
const LIMITS: &[(&str, f64)] = &[
    ("planning: heap allocations",                    1.0),
    ("planning: bytes kept",                        490.0),
    ("plan: heap allocations",                        4.9),
    ("plan: bytes kept",                            505.0),
    ("plan: log bytes",                               8.0),
    ("link: heap allocations",                        7.3),
    ("link: bytes sent",                            265.0),
    ("link: heap allocations on the node",           32.0),
    ("reports: heap allocations",                     4.9),
    ("reports: bytes kept",                         180.0),
    ("reports: log bytes",                          120.0),
    ("planning different groups: heap allocations",  27.0),
];

const INSTANCES: u32 = 1_000;
const NODES: u128 = 500;

/// A server writes the reports of several nodes in one entry.
const REPORTS_PER_ENTRY: usize = 100;

/// The use of the heap by some work.
struct Cost {
    allocations: f64,
    bytes_kept: f64,
}

fn cost_of(work: impl FnOnce()) -> Cost {
    let allocations = heap::allocations();
    let bytes = heap::bytes();
    work();
    Cost { allocations: (heap::allocations() - allocations) as f64, bytes_kept: (heap::bytes() - bytes) as f64 }
}

/// Prints each total per instance, and then compares it with its limit.
fn assert_within_limits(totals: &[(&str, f64)]) {
    let mut exceeded = Vec::new();
    for (name, total) in totals {
        let (_, limit) = LIMITS.iter().find(|(known, _)| known == name).unwrap();
        let each = total / f64::from(INSTANCES);
        println!("{name:<44} {each:>9.2} per instance, limit {limit}");
        if each > *limit {
            exceeded.push(name);
        }
    }
    assert!(exceeded.is_empty(), "over the limit: {exceeded:?}");
}

/// A registered job whose plan is not applied yet.
struct Planned {
    state: State,
    key: JobKey,
    entries: Vec<Vec<u8>>,
    cost: Cost,
}

impl Planned {
    fn new(job: Job) -> Self {
        let mut cluster = Cluster::new(Limits::default().rows);
        (1..=NODES).for_each(|id| cluster.node(node(id, "")));
        // The first decision also reads all nodes.
        cluster.register(service("first", 1));
        cluster.settle();
        let key = cluster.register(job);
        let cost = cost_of(|| assert!(cluster.step() > 0));
        let entry = |Proposal { ticket, plan }| encode(ticket, Command::ApplyPlan { plan: Box::new(plan) });
        let entries = cluster.log.drain(..).map(entry).collect();
        Self { state: cluster.state, key, entries, cost }
    }

    fn apply(&mut self) -> Cost {
        let cost = apply_entries(&mut self.state, &self.entries);
        assert_eq!(self.state.allocations_of_job(&self.key).count(), INSTANCES as usize);
        cost
    }
}

fn encode(id: u128, command: Command) -> Vec<u8> {
    pannier_codec::encode(&Request { id, command }).unwrap()
}

/// Decodes and applies the entries, as a follower does.
fn apply_entries(state: &mut State, entries: &[Vec<u8>]) -> Cost {
    cost_of(|| {
        for entry in entries {
            // Readers hold the previous state, so each entry copies the parts of the tables that it changes.
            let _published = state.clone();
            let request: Request = pannier_codec::decode(entry).unwrap();
            let index = state.index() + 1;
            state.apply(index, &request).0.unwrap();
        }
    })
}

fn total_bytes(entries: &[Vec<u8>]) -> f64 {
    entries.iter().map(Vec::len).sum::<usize>() as f64
}

fn service(id: &str, count: u32) -> Job {
    let mut job = fixtures::job(id, JobType::Service, count);
    job.groups[0].update = Some(Default::default());
    job
}

fn running(id: AllocId, at: Timestamp) -> AllocationUpdate {
    let task = TaskState {
        state: TaskRunState::Running,
        failed: false,
        restarts: 0,
        last_restart: None,
        started_at: Some(at),
        finished_at: None,
        events: [Usual::Received, Usual::TaskSetup, Usual::Started].map(|what| TaskEvent::usual(what, at)).into(),
    };
    AllocationUpdate {
        id,
        client_status: AllocClientStatus::Running,
        client_description: "Tasks are running".into(),
        task_states: [("main".into(), task)].into_iter().collect(),
        health: None,
        at,
        endpoints: Default::default(),
        outputs: Default::default(),
    }
}

#[test]
fn planning_a_service_costs_little_for_each_instance() {
    let Planned { cost, .. } = Planned::new(service("web", INSTANCES));
    assert_within_limits(&[("planning: heap allocations", cost.allocations), ("planning: bytes kept", cost.bytes_kept)]);
}

#[test]
fn applying_a_plan_costs_little_for_each_instance() {
    let mut planned = Planned::new(service("web", INSTANCES));
    let cost = planned.apply();
    assert_within_limits(&[
        ("plan: heap allocations", cost.allocations),
        ("plan: bytes kept", cost.bytes_kept),
        ("plan: log bytes", total_bytes(&planned.entries)),
    ]);
}

/// The encoded response to a node that asks for its changes after `index`.
fn response_to(state: &State, node: NodeId, index: u64, jobs: &mut PackedJobs) -> Vec<u8> {
    let no_reasons = Arc::default();
    let assignments = state.allocations_changed_on_node(node, index).filter_map(|row| assignment(state, row, &no_reasons)).collect();
    let batch = AssignmentBatch { index: state.index(), assignments, ..AssignmentBatch::default() };
    let packed = PackedBatch::new(batch, |job| jobs.get(job, pannier_codec::LEVEL)).unwrap();
    pannier_codec::encode(&Message(packed)).unwrap()
}

#[test]
fn sending_assignments_costs_little_for_each_instance() {
    let mut planned = Planned::new(service("web", INSTANCES));
    let known_index = planned.state.index();
    planned.apply();
    let state = planned.state;
    let mut jobs = PackedJobs::default();
    let mut responses = Vec::new();
    let sending = cost_of(|| responses.extend(state.nodes().map(|row| response_to(&state, row.id, known_index, &mut jobs))));
    let mut received = 0;
    let receiving = cost_of(|| {
        for response in &responses {
            let Message(packed) = pannier_codec::decode::<Message<PackedBatch>>(response).unwrap();
            received += packed.unpack().unwrap().assignments.len();
        }
    });
    assert_eq!(received, INSTANCES as usize);
    assert_within_limits(&[
        ("link: heap allocations", sending.allocations),
        ("link: bytes sent", total_bytes(&responses)),
        ("link: heap allocations on the node", receiving.allocations),
    ]);
}

#[test]
fn a_row_keeps_the_task_states_of_its_report() {
    let mut planned = Planned::new(service("web", INSTANCES));
    planned.apply();
    let Planned { mut state, key, .. } = planned;
    let at = Timestamp(1);
    let updates = state.allocations_of_job(&key).take(2).map(|row| running(row.id, at)).collect();
    let entry = encode(1, Command::UpdateAllocations { updates, evaluations: Vec::new(), at });
    let request: Request = pannier_codec::decode(&entry).unwrap();
    state.apply(state.index() + 1, &request).0.unwrap();
    let Command::UpdateAllocations { updates, .. } = &request.command else { panic!("the entry has reports") };
    let name = |update: &AllocationUpdate| Arc::clone(update.task_states.iter().next().unwrap().0);
    assert!(Arc::ptr_eq(&name(&updates[0]), &name(&updates[1])));
    for update in updates {
        let row = state.allocation(update.id).unwrap();
        assert!(std::ptr::eq(&row.task_states["main"], &update.task_states["main"]));
    }
}

#[test]
fn applying_reports_costs_little_for_each_instance() {
    let mut planned = Planned::new(service("web", INSTANCES));
    planned.apply();
    let Planned { mut state, key, .. } = planned;
    // A date of this century, since the length of an encoded number may depend on its size.
    let at = Timestamp(1_800_000_000_000_000_000);
    let mut placed: Vec<(NodeId, AllocId)> = state.allocations_of_job(&key).map(|row| (row.node_id, row.id)).collect();
    placed.sort_unstable();
    let mut entries = Vec::new();
    for (request, reported) in (1..).zip(placed.chunks(REPORTS_PER_ENTRY)) {
        let updates = reported.iter().map(|(_, id)| running(*id, at)).collect();
        entries.push(encode(request, Command::UpdateAllocations { updates, evaluations: Vec::new(), at }));
    }
    let cost = apply_entries(&mut state, &entries);
    assert!(state.allocations_of_job(&key).all(|row| row.client_status == AllocClientStatus::Running));
    assert_within_limits(&[
        ("reports: heap allocations", cost.allocations),
        ("reports: bytes kept", cost.bytes_kept),
        ("reports: log bytes", total_bytes(&entries)),
    ]);
}

#[test]
fn planning_costs_little_for_each_group_when_all_requests_differ() {
    let group = |number: u32| {
        let mut group = fixtures::group(&format!("group-{number}"), JobType::Batch, 1);
        group.tasks[0].resources.cpu = MegaHertz((100 + number % 40 * 10).into());
        group.tasks[0].resources.memory = MebiBytes((128 + number).into());
        group
    };
    let groups: Vec<_> = (0..INSTANCES).map(group).collect();
    let mut planned = Planned::new(Job { groups: groups.into(), ..fixtures::job("different", JobType::Batch, 1) });
    planned.apply();
    assert_within_limits(&[("planning different groups: heap allocations", planned.cost.allocations)]);
}

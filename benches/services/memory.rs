//! Measures the memory of a server for each instance of a service, and the requests of nodes that follow services without changes.

use std::time::Duration;

use pannier::codec::encode;
use pannier::model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
use pannier::model::{AllocClientStatus, AllocId, AllocationUpdate, JobType, MebiBytes, MegaHertz, NodeId, fixtures};
use pannier::rpc::Message;
use pannier::rpc::node_data::{Followed, Subject};
use pannier::state::{Command, State};
use pannier::util::clock::Timestamp;

use super::report;

const SERVICES: u32 = 10_000;
const INSTANCES: u32 = 10;

pub fn measure() {
    let mut state = State::default();
    let at = Timestamp(1);
    state.add_node(1, at);
    let mut job = fixtures::job("many", JobType::Service, SERVICES * INSTANCES);
    // Without resources, all instances fit on one node.
    job.groups[0].ephemeral_disk.size = MebiBytes(0);
    for task in &mut job.groups[0].tasks {
        (task.resources.cpu, task.resources.memory) = (MegaHertz(0), MebiBytes(0));
    }
    let job = state.register(job, at);
    state.execute(fixtures::placing(&job, NodeId(1), 0, SERVICES * INSTANCES, 1));
    let ids: Vec<AllocId> = state.allocations().map(|row| row.id).collect();
    assert_eq!(ids.len(), (SERVICES * INSTANCES) as usize, "all are placed");
    update(&mut state, &ids, |_| Endpoints::default());
    let before = resident();
    update(&mut state, &ids, |ordinal| Endpoints { services: vec![instance(ordinal)], ..Endpoints::default() });
    let bytes = resident().saturating_sub(before) as f64 * 1024.0;
    report("memory of a server for each of 100,000 instances", bytes / f64::from(SERVICES * INSTANCES), "bytes");

    let names = (0..10).map(|name| (Subject::Service { name: format!("service-{name}").into(), namespace: None }, Some(u64::MAX)));
    let question = encode(&Message((NodeId(1), names.collect::<Followed>()))).expect("it can be sent");
    report("what a node that follows 10 names asks each minute without news", question.len() as f64, "bytes");
}

fn update(state: &mut State, ids: &[AllocId], endpoints: impl Fn(u32) -> Endpoints) {
    for (part, ids) in ids.chunks(1_000).enumerate() {
        let updates = ids.iter().enumerate().map(|(position, id)| AllocationUpdate {
            id: *id,
            client_status: AllocClientStatus::Running,
            client_description: "".into(),
            task_states: Default::default(),
            health: None,
            at: Timestamp(2),
            endpoints: endpoints((part * 1_000 + position) as u32),
            outputs: Default::default(),
        });
        state.must(Command::UpdateAllocations { updates: updates.collect(), evaluations: Vec::new(), at: Timestamp(2) });
    }
}

fn instance(ordinal: u32) -> ServiceInstance {
    ServiceInstance {
        name: format!("service-{}", ordinal % SERVICES).into(),
        task: "".into(),
        port_label: "http".into(),
        address: "10.0.0.5".into(),
        port: 20_000 + (ordinal % 10_000) as u16,
        tags: Default::default(),
        canary_tags: Default::default(),
        meta: Default::default(),
        canary_meta: Default::default(),
        status: ServiceStatus::Passing,
        is_tolerated: false,
        keeps_traffic: false,
        cluster_address: None,
    }
}

/// The resident memory of this process in kB, after the allocator has returned free memory.
#[allow(clippy::disallowed_methods)] // The allocator does not report when it is done.
fn resident() -> u64 {
    std::thread::sleep(Duration::from_secs(3));
    let status = std::fs::read_to_string("/proc/self/status").expect("/proc");
    status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse().ok()).expect("a size")
}

//! Jobs stay within their quotas, and go on when a quota has room.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::View;
use pannier_model::namespace::Namespace;
use pannier_model::policy::UpdateStrategy;
use pannier_model::quota::{Quota, QuotaDimension, QuotaResource, RegionLimit, TaskLimits};
use pannier_model::{DeviceGroup, DeviceInstance, DeviceRequest, Network, Port};
use pannier_scheduler::Scheduler;
use pannier_state::objects::Write;
use pannier_state::snapshot;

const NAMESPACES: [&str; 3] = ["a", "b", "free"];

pub fn memory(memory: i64) -> TaskLimits {
    TaskLimits { memory, ..TaskLimits::default() }
}

pub fn in_namespace(namespace: &str, job: Job) -> Job {
    Job { key: JobKey::new(namespace, job.key.id.clone()), ..job }
}

impl Cluster {
    /// The namespaces `a` and `b` share a quota, and `free` has none.
    pub fn with_quota(nodes: u128, total: TaskLimits) -> Self {
        let mut cluster = Self::new(5);
        (1..=nodes).for_each(|id| cluster.node(node(id, "")));
        cluster.set_quota(total, Vec::new());
        NAMESPACES.into_iter().for_each(|name| cluster.set_namespace(name, name != "free"));
        cluster
    }

    fn set_quota(&mut self, total: TaskLimits, node_pools: Vec<(pannier_model::Text, TaskLimits)>) {
        let limit = Some(RegionLimit { total, node_pools, ..RegionLimit::default() });
        self.apply(0, Write::put(Quota { name: "q".into(), limit, ..Quota::default() }).into());
    }

    pub fn set_namespace(&mut self, name: &str, has_quota: bool) {
        self.apply(0, Write::put(Namespace { name: name.into(), quota: has_quota.then(|| "q".into()), ..Namespace::default() }).into());
    }

    pub fn run(&mut self, namespace: &str, job: Job) -> JobKey {
        let key = self.register(in_namespace(namespace, job));
        self.settle();
        key
    }

    pub fn finish_one(&mut self, job: &JobKey) {
        let row = Arc::clone(self.state.allocations_of_job(job).find(|row| row.occupies()).unwrap());
        self.report(&row, AllocClientStatus::Complete);
    }

    /// Lets the stopped allocations end.
    fn end_stopped(&mut self) {
        let rows: Vec<_> = self.state.allocations().filter(|row| row.is_server_terminal() && row.occupies()).cloned().collect();
        rows.iter().for_each(|row| self.report(row, AllocClientStatus::Complete));
        self.settle();
    }

    fn why(&self, job: &JobKey) -> String {
        self.blocked(job).unwrap().exhausted_quotas().map(ToString::to_string).collect()
    }

    fn versions(&self, job: &JobKey) -> Vec<u64> {
        let mut versions: Vec<_> = self.state.allocations_of_job(job).filter(|row| !row.is_terminal()).map(|row| row.job.version).collect();
        versions.sort_unstable();
        versions
    }

    /// The memory of the namespaces with the quota, computed from the rows.
    fn memory_in_quota(&self) -> u64 {
        let rows = self.state.allocations().filter(|row| !row.is_terminal() && self.state.quota_of(&row.job.key.namespace).is_some());
        rows.map(|row| row.requested.memory.0).sum()
    }
}

fn changed(mut job: Job) -> Job {
    job.groups[0].tasks[0].env.insert("VERSION".into(), "next".into());
    job
}

fn with_static_port(mut job: Job) -> Job {
    let port = Port { label: "http".into(), static_port: Some(80), to: 0, host_network: "".into(), ignore_collision: false, range: None };
    job.groups[0].networks.push(Network { ports: vec![port], ..Network::default() });
    job
}

#[test]
fn a_job_places_what_fits_and_goes_on_when_there_is_room() {
    let mut cluster = Cluster::with_quota(1, memory(300));
    let first = cluster.run("a", job("first", 1, 100));
    let second = cluster.run("b", job("second", 6, 100));
    let free = cluster.run("free", job("free", 6, 100));
    assert_eq!((cluster.running(&second), cluster.running(&free)), (2, 6));
    assert_eq!(cluster.why(&second), "quota \"q\" is reached: memory exhausted (400 MiB needed > 300 MiB limit)");
    let advice = cluster.blocked(&second).unwrap().failed_groups["web"].changes[0].clone();
    assert_eq!(&*advice, "raise quota \"q\": memory to 700 MiB");

    let decided = cluster.decided;
    cluster.finish_one(&free);
    cluster.settle();
    assert_eq!(cluster.decided, decided, "free capacity does not help");
    cluster.finish_one(&first);
    cluster.settle();
    assert_eq!(cluster.running(&second), 3);
    cluster.set_quota(memory(400), Vec::new());
    cluster.settle();
    assert_eq!(cluster.running(&second), 4);
    cluster.set_namespace("b", false);
    cluster.settle();
    assert_eq!((cluster.running(&second), cluster.blocked(&second)), (6, None));
}

#[test]
fn each_resource_is_limited() {
    let none = TaskLimits::default;
    for (limits, of_pool, expected) in [
        (none(), none(), 4),
        (TaskLimits { cpu: 2_500, ..none() }, none(), 2),
        (TaskLimits { cores: 3, ..none() }, none(), 3),
        (TaskLimits { cores: -1, ..none() }, none(), 0),
        (TaskLimits { memory_max: 500, ..none() }, none(), 1),
        (TaskLimits { devices: vec![("nvidia/gpu".into(), 1)], ..none() }, none(), 2),
        (TaskLimits { devices: vec![("fpga".into(), -1)], ..none() }, none(), 4),
        (none(), memory(300), 3),
    ] {
        let mut cluster = Cluster::with_quota(0, none());
        let instance = |id: &str| DeviceInstance {
            id: id.into(),
            healthy: true,
            health_description: "".into(),
            pci_bus_id: "".into(),
            numa_node: None,
        };
        let mut row = node(1, "");
        let instances = vec![instance("0"), instance("1")];
        row.resources.devices.push(DeviceGroup { vendor: "nvidia".into(), kind: "gpu".into(), instances, ..DeviceGroup::default() });
        cluster.node(row);
        cluster.set_quota(limits.clone(), vec![("default".into(), of_pool), ("other".into(), memory(-1))]);
        let mut wanted = job("web", 4, 100);
        let resources = &mut wanted.groups[0].tasks[0].resources;
        (resources.cpu, resources.cores, resources.memory_max) = (MegaHertz(0), 1, MebiBytes(300));
        let share = pannier_model::DeviceShare(500);
        resources.devices.push(DeviceRequest { name: "gpu".into(), count: 1, share, ..DeviceRequest::default() });
        let key = cluster.run("a", wanted);
        assert_eq!(cluster.running(&key), expected, "{limits:?}");
    }
}

#[test]
fn a_system_job_gets_as_many_nodes_as_its_quota_allows() {
    let mut cluster = Cluster::with_quota(3, memory(200));
    let key = cluster.run("a", Job { job_type: JobType::SysBatch, ..job("everywhere", 1, 100) });
    assert_eq!((cluster.running(&key), cluster.blocked(&key).unwrap().queued["web"]), (2, 1));
    cluster.finish_one(&key);
    cluster.settle();
    assert_eq!((cluster.running(&key), cluster.blocked(&key)), (2, None));
}

#[test]
fn a_full_or_lowered_quota_allows_updates_that_do_not_grow() {
    let mut cluster = Cluster::with_quota(1, memory(300));
    let key = cluster.run("a", job("web", 3, 100));
    cluster.run("a", changed(job("web", 3, 100)));
    assert_eq!(cluster.versions(&key), [1, 1, 1]);
    cluster.set_quota(memory(100), Vec::new());
    cluster.run("a", job("web", 3, 101));
    assert_eq!(cluster.versions(&key), [1, 1, 1], "nothing is stopped");
    cluster.run("a", job("web", 3, 90));
    assert_eq!((cluster.versions(&key), cluster.blocked(&key)), (vec![3, 3, 3], None));
}

#[test]
fn an_update_that_stops_its_instance_first_keeps_its_part_of_the_quota() {
    let mut cluster = Cluster::with_quota(1, memory(100));
    let web = cluster.run("a", with_static_port(job("web", 1, 100)));
    let rival = cluster.run("b", Job { priority: 90, ..job("rival", 1, 100) });
    cluster.run("a", changed(with_static_port(job("web", 1, 100))));
    assert_eq!((cluster.running(&web), cluster.running(&rival)), (0, 0));
    cluster.end_stopped();
    assert_eq!((cluster.versions(&web), cluster.running(&rival)), (vec![1], 0));

    // Above the limit, the replacement could not follow.
    cluster.set_quota(memory(50), Vec::new());
    cluster.run("a", with_static_port(job("web", 1, 100)));
    assert_eq!(cluster.versions(&web), [1]);
    assert!(cluster.why(&web).contains("100 MiB needed > 50 MiB limit"));
}

#[test]
fn a_canary_needs_room_of_its_own() {
    let mut cluster = Cluster::with_quota(1, memory(200));
    let mut service = Job { job_type: JobType::Service, ..job("web", 2, 100) };
    service.groups[0].update = Some(UpdateStrategy { canary: 1, max_parallel: 1, ..UpdateStrategy::default() });
    let key = cluster.run("a", service.clone());
    cluster.run("a", changed(service));
    assert_eq!(cluster.versions(&key), [0, 0]);
    assert!(cluster.blocked(&key).unwrap().failed_groups["web"].changes.iter().any(|change| change.contains("canaries")));
    cluster.set_quota(memory(300), Vec::new());
    cluster.settle();
    assert_eq!(cluster.versions(&key), [0, 0, 1]);
}

#[test]
fn an_update_in_place_does_not_enter_a_full_node_pool() {
    let mut cluster = Cluster::with_quota(1, memory(0));
    cluster.set_quota(memory(0), vec![("gpu".into(), memory(100))]);
    let key = cluster.run("a", job("web", 2, 100));
    cluster.run("a", Job { node_pool: "all".into(), ..job("web", 2, 100) });
    assert_eq!(cluster.versions(&key), [0, 1]);
    assert!(cluster.why(&key).contains("memory in node pool gpu exhausted"));
}

#[test]
fn a_job_over_its_quota_preempts_nothing() {
    let mut cluster = Cluster::with_quota(1, memory(4_000));
    let mut config = cluster.state.scheduler_config().clone();
    config.preempt_batch = true;
    cluster.apply(0, Command::SetSchedulerConfig { config, check_index: None });
    let low = cluster.run("free", job("low", 2, 4_000));
    let high = cluster.run("a", Job { priority: 90, ..job("high", 2, 4_000) });
    assert_eq!((cluster.running(&low), cluster.running(&high)), (1, 1));
}

#[test]
fn of_a_backlog_only_some_are_decided_and_rewritten_for_one_free_part() {
    let mut cluster = Cluster::with_quota(1, memory(100));
    cluster.pipeline = PlanPipeline::new(&cluster.state, Limits::default());
    let jobs: Vec<JobKey> = (0..300).map(|number| cluster.register(in_namespace("a", job(&format!("j{number:03}"), 1, 100)))).collect();
    cluster.settle();
    let (decided, index) = (cluster.decided, cluster.state.index());
    cluster.finish_one(&jobs[0]);
    cluster.settle();
    assert_eq!(cluster.running(&jobs[1]), 1);
    assert!(cluster.decided - decided <= 16, "{} were decided", cluster.decided - decided);
    assert_eq!(cluster.state.evaluations().filter(|row| row.modify_index > index).count(), 1);
}

#[derive(Clone, Debug)]
enum Event {
    Register { id: usize, count: u32, size: u64 },
    Report { nth: usize, failed: bool },
    Limit(i64),
    Attach { namespace: usize, has_quota: bool },
    Step,
    Commit,
    Lose,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        5 => (0..8usize, 0..8u32, 1..4u64).prop_map(|(id, count, size)| Event::Register { id, count, size }),
        4 => (0..64usize, any::<bool>()).prop_map(|(nth, failed)| Event::Report { nth, failed }),
        1 => (1..12i64).prop_map(Event::Limit),
        1 => (0..3usize, any::<bool>()).prop_map(|(namespace, has_quota)| Event::Attach { namespace, has_quota }),
        6 => Just(Event::Step),
        5 => Just(Event::Commit),
        1 => Just(Event::Lose),
    ]
}

/// Applies one entry. It must not raise the usage above the limit.
fn commit_within(cluster: &mut Cluster, limit: i64) -> bool {
    let before = cluster.memory_in_quota();
    let has_committed = cluster.commit();
    let after = cluster.memory_in_quota();
    assert!(after <= before.max(limit.cast_unsigned()), "from {before} to {after}, with a limit of {limit}");
    has_committed
}

fn settle_within(cluster: &mut Cluster, limit: i64) {
    while cluster.step() > 0 || commit_within(cluster, limit) {}
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, rng_seed: RngSeed::Fixed(40), ..ProptestConfig::default() })]

    #[test]
    fn no_plan_exceeds_a_quota_and_no_job_waits_in_vain(events in proptest::collection::vec(event(), 1..80), holds_room in any::<bool>()) {
        let mut limit = 4_000;
        let mut cluster = Cluster::with_quota(2, memory(limit));
        // Plans are not split. Above the limit, the later entries of a plan use again what its first entries have stopped.
        cluster.pipeline = PlanPipeline::new(&cluster.state, Limits::default());
        if !holds_room {
            cluster.pipeline.scheduler_mut().turn_off_reservations();
        }
        for event in events {
            match event {
                Event::Register { id, count, size } => {
                    let mut wanted = job(&format!("job-{id}"), count, size * 500);
                    wanted.all_at_once = id == 3;
                    if id == 4 {
                        (wanted.job_type, wanted.groups[0].count) = (JobType::SysBatch, 1);
                    }
                    cluster.register(in_namespace(NAMESPACES[id % 3], if id == 6 { with_static_port(wanted) } else { wanted }));
                }
                Event::Report { nth, failed } => {
                    // Above the limit, a plan in flight may replace an instance that ends meanwhile.
                    if cluster.memory_in_quota() > limit.cast_unsigned() {
                        settle_within(&mut cluster, limit);
                    }
                    let rows: Vec<_> = cluster.state.allocations().filter(|row| row.occupies()).cloned().collect();
                    if let Some(row) = rows.get(nth % rows.len().max(1)) {
                        cluster.report(row, if failed { AllocClientStatus::Failed } else { AllocClientStatus::Complete });
                    }
                }
                // Plans in flight were decided under the old limits.
                Event::Limit(steps) => {
                    settle_within(&mut cluster, limit);
                    limit = steps * 500;
                    cluster.set_quota(memory(limit), Vec::new());
                }
                Event::Attach { namespace, has_quota } => {
                    settle_within(&mut cluster, limit);
                    cluster.set_namespace(NAMESPACES[namespace], has_quota);
                }
                Event::Step => _ = cluster.step(),
                Event::Commit => _ = commit_within(&mut cluster, limit),
                Event::Lose => cluster.lose(),
            }
        }
        settle_within(&mut cluster, limit);
        let state = &cluster.state;
        let used = state.quota_state(state.named("q").unwrap()).used.of(&QuotaDimension::total(QuotaResource::Memory));
        prop_assert_eq!(used, i128::from(cluster.memory_in_quota()));
        prop_assert!(snapshot::decode(&snapshot::encode(state).unwrap()).unwrap() == *state, "counting again gives other sums");
        let blocked = state.open_evaluations().filter(|row| row.status == EvalStatus::Blocked);
        let alone: Vec<_> = blocked.map(|row| (row, Scheduler::new().process(&View(state), &[Arc::clone(row)], 1, cluster.now()))).collect();
        // The jobs may run on both nodes, so at most one node holds room, and only for a job that does not fit.
        let may_hold = holds_room && alone.iter().any(|(row, plan)| {
            let current = plan.evaluations.iter().find(|written| written.id == row.id).unwrap_or(row);
            plan.instances() == 0 && (current.reserves_quota() || current.failed_groups.values().any(|metrics| metrics.nodes_exhausted > 0))
        });
        for (row, plan) in &alone {
            let nodes: BTreeSet<_> = plan.placements.iter().flat_map(|placement| &placement.runs).map(|run| run.node).collect();
            let is_held_back = may_hold && (nodes.len() == 1 || state.job(&row.job).unwrap().all_at_once);
            // Quota is held for one instance of another job, and only against batch work that does not fit beside it.
            let is_limited = |key: &JobKey| state.quota_of(&key.namespace).is_some();
            let size = |key: &JobKey| i128::from(state.job(key).unwrap().groups[0].requested().memory.0);
            let at_once = if state.job(&row.job).unwrap().all_at_once { i128::from(plan.instances()) } else { 1 };
            let reserved: i128 = alone.iter().filter(|(other, _)| other.reserves_quota() && is_limited(&other.job))
                .map(|(other, _)| size(&other.job) * i128::from(other.queued["web"])).sum();
            let spare = i128::from(limit) - used - reserved - size(&row.job) * at_once;
            let has_holder = alone.iter().any(|(other, _)| {
                other.job != row.job && is_limited(&other.job) && size(&other.job) > spare && size(&other.job) <= i128::from(limit)
            });
            let leaves_quota = holds_room && row.job_type == JobType::Batch && is_limited(&row.job) && has_holder;
            prop_assert!(nodes.is_empty() || is_held_back || leaves_quota, "{} sleeps though it could run", row.job);
        }
        // A job that may be held back really is: a decision on all waiting jobs places nothing.
        let waiting: Vec<_> = alone.iter().map(|&(row, _)| Arc::clone(row)).collect();
        let now = cluster.now();
        let plans = cluster.pipeline.scheduler_mut().process_each(&View(state), &waiting, 1, now);
        for (key, plan) in plans {
            prop_assert_eq!(plan.instances(), 0, "{} sleeps though nothing holds it back", key);
        }
    }
}

//! Reads what the machine and its allocations use. Rates are the differences to the reading before.

use std::collections::BTreeMap;
use std::time::Duration;

use super::interfaces::Interfaces;
use pannier_history::{Key, Metric, Round, Sample};
use pannier_model::node_usage::{NodeUsage, Utilization};
use pannier_model::{AllocId, MebiBytes, Node, TaskState, Text, event_kind};
use pannier_node::NodeHandle;
use pannier_node::alloc_runner::AllocView;
use pannier_node::stats::HostStats;
use pannier_runtime::cgroup::CgroupPaths;
use pannier_runtime::cgroup::stats::{reached_limit, read_brief};
use pannier_util::clock::Timestamp;

/// The disk of an allocation gets a new value once in this many rounds. Equal samples take no memory.
const DISK_ROUNDS: u64 = 6;

#[derive(Default)]
pub struct Sampler {
    last: Reading,
    rounds: u64,
}

#[derive(Default)]
struct Reading {
    host: HostStats,
    interfaces: Interfaces,
    allocations: BTreeMap<AllocId, AllocReading>,
}

#[derive(Default)]
struct AllocReading {
    disk: Option<MebiBytes>,
    tasks: Vec<TaskReading>,
}

struct TaskReading {
    name: Text,
    restarts: u32,
    cpu_total: Option<Duration>,
    started_at: Option<Timestamp>,
    /// The processes that were killed for memory since then.
    kills: Option<u64>,
}

/// The time between two readings.
struct Interval<'a> {
    node: &'a NodeHandle,
    before: &'a Reading,
    interfaces: &'a Interfaces,
    seconds: f32,
    /// The MHz of one core.
    core_rate: f32,
    takes_disk: bool,
}

impl Sampler {
    /// Blocks. The result and the samples of the first call are not valid. `None` if the machine cannot be measured.
    pub fn sample(&mut self, handle: &NodeHandle, round: &mut Round) -> Option<NodeUsage> {
        let (node, host, interfaces) = (handle.node(), handle.host_stats().ok()?, Interfaces::read());
        let interval = Interval {
            node: handle,
            before: &self.last,
            interfaces: &interfaces,
            seconds: host.at.since(self.last.host.at).as_secs_f32().max(0.001),
            core_rate: handle.core_rate().0 as f32,
            takes_disk: self.rounds.is_multiple_of(DISK_ROUNDS),
        };
        let usage = interval.sample_machine(&node, &host, round.sample(Key::default()));
        let mut allocations = BTreeMap::new();
        for view in handle.allocations() {
            let has_just_ended = || view.task_states.values().any(|state| state.finished_at > Some(self.last.host.at));
            if !view.over || has_just_ended() {
                allocations.insert(view.assignment.allocation.id, interval.sample_allocation(&view, round));
            }
        }
        *self = Self { last: Reading { host, interfaces, allocations }, rounds: self.rounds + 1 };
        Some(usage)
    }
}

impl Interval<'_> {
    fn sample_machine(&self, node: &Node, host: &HostStats, sample: &mut Sample) -> NodeUsage {
        let spent = host.cpu.since(self.before.host.cpu);
        let busy = spent.user + spent.system;
        let share = busy.as_secs_f64() / (busy + spent.idle).as_secs_f64().max(f64::MIN_POSITIVE);
        let usage = NodeUsage {
            cpu: Utilization { used: (share * node.resources.cpu.0 as f64) as u64, total: node.resources.cpu.0 },
            memory: Utilization { used: host.memory.total.saturating_sub(host.memory.available), total: host.memory.total },
            disk: Utilization { used: host.disk_used, total: host.disk_used + host.disk_available },
            inodes: Utilization { used: host.inodes_used, total: host.inodes_total },
            task_memory: self.node.task_memory().unwrap_or_default(),
        };
        for (used, capacity, values) in [
            (Metric::Cpu, Metric::CpuCapacity, usage.cpu),
            (Metric::Memory, Metric::MemoryCapacity, usage.memory),
            (Metric::Disk, Metric::DiskCapacity, usage.disk),
        ] {
            sample.add(used, values.used as f32);
            sample.add(capacity, values.total as f32);
        }
        // The allocations add their parts.
        for metric in
            [Metric::CpuReserved, Metric::MemoryReserved, Metric::DiskReserved, Metric::Instances, Metric::Tasks, Metric::Restarts]
        {
            sample.add(metric, 0.0);
        }
        let networks = &node.resources.networks;
        for (position, network) in networks.iter().enumerate() {
            if networks[..position].iter().all(|earlier| earlier.device != network.device) {
                self.add_traffic(sample, &network.device, [Metric::NetworkIn, Metric::NetworkOut]);
            }
        }
        // The leader alerts about a disk that fills. Unused images and caches give way by themselves.
        let used = usage.disk.used.saturating_sub(self.node.spare_disk_bytes());
        NodeUsage { disk: Utilization { used, ..usage.disk }, ..usage }
    }

    fn sample_allocation(&self, view: &AllocView, round: &mut Round) -> AllocReading {
        let (allocation, job, sources) = (&view.assignment.allocation, &view.assignment.job, &view.usage_sources);
        let before = self.before.allocations.get(&allocation.id);
        let own_key = Key { allocation: allocation.id.to_string().into(), ..group_key(&job.key.namespace, &job.key.id, &allocation.group) };
        // The parent of a scheduled run may itself be a dispatched job.
        let registered = job.parent_id.as_deref().and_then(|parent| parent.split("/dispatch-").next()).unwrap_or(&job.key.id);
        let group = group_key(&job.key.namespace, registered, &allocation.group);
        let disk = before.and_then(|before| before.disk).filter(|_| !self.takes_disk).or(sources.disk);
        let mut reading = AllocReading { disk, tasks: Vec::with_capacity(view.task_states.len()) };

        for (name, state) in &view.task_states {
            let earlier = before.and_then(|before| before.tasks.iter().find(|task| task.name == *name));
            let running = sources.tasks.iter().find(|task| task.name == *name);
            let cgroup = running.and_then(|task| task.handle.cgroup());
            let stats = cgroup.map(read_brief);
            let cpu_total = stats.and_then(|stats| stats.cpu_total);
            let all_kills = cgroup.map(CgroupPaths::oom_kills);
            reading.tasks.push(TaskReading {
                name: name.clone(),
                restarts: state.restarts,
                cpu_total,
                started_at: state.started_at,
                kills: all_kills,
            });
            let new_kills = all_kills.zip(known_kills(earlier, state)).map_or(0, |(all, known)| all.saturating_sub(known));
            if let Some((total, cgroup)) = all_kills.zip(cgroup).filter(|_| new_kills > 0) {
                self.node.report_memory_kills(allocation.id, name, state, total, reached_limit(cgroup));
            }

            let restarts = state.restarts.saturating_sub(earlier.map_or(0, |earlier| earlier.restarts));
            let kills = new_kills + memory_kills(state, self.before.host.at) as u64;
            if running.is_none() && restarts == 0 && kills == 0 {
                continue;
            }
            let task_key = Key { task: (**name).into(), ..group.clone() };
            for key in [Key::default(), task_key.clone()] {
                let sample = round.sample(key);
                sample.add(Metric::Restarts, restarts as f32);
                sample.add(Metric::Tasks, f32::from(u8::from(running.is_some())));
                if kills > 0 {
                    sample.add(Metric::MemoryKills, kills as f32);
                }
            }
            let cpu = cpu_total.and_then(|total| self.cpu(total, earlier, state));
            let memory = stats.and_then(|stats| stats.memory).map(|bytes| bytes as f32);
            let sample = round.sample(task_key);
            add_measured(sample, &[(Metric::Cpu, cpu), (Metric::Memory, memory), (Metric::TaskMemoryPeak, memory)]);
            if let Some(task) = running.and(job.group(&allocation.group)).and_then(|group| group.task(name)) {
                sample.add(Metric::CpuReserved, task.resources.cpu.0 as f32 + f32::from(task.resources.cores) * self.core_rate);
                sample.add(Metric::MemoryReserved, bytes(task.resources.memory));
            }
            if stats.is_some() {
                add_measured(round.sample(own_key.clone()), &[(Metric::Cpu, cpu), (Metric::Memory, memory)]);
            }
        }

        let (requested, is_running) = (allocation.requested, !sources.tasks.is_empty());
        if !view.over {
            let machine = round.sample(Key::default());
            machine.add(Metric::CpuReserved, requested.cpu.0 as f32);
            machine.add(Metric::MemoryReserved, bytes(requested.memory));
            machine.add(Metric::DiskReserved, bytes(requested.disk));
            machine.add(Metric::Instances, f32::from(u8::from(is_running)));
        }
        if is_running {
            let sample = round.sample(group);
            sample.add(Metric::Instances, 1.0);
            add_measured(sample, &[(Metric::Disk, disk.map(bytes)), (Metric::DiskReserved, Some(bytes(requested.disk)))]);
            for address in &sources.bridge_addresses {
                // The bridge receives what the instance sends.
                self.add_traffic(sample, &pannier_network::port_name(*address), [Metric::NetworkOut, Metric::NetworkIn]);
            }
        }
        reading
    }

    /// In MHz. `None` for a task that was adopted from an earlier agent and has not been read before.
    fn cpu(&self, total: Duration, earlier: Option<&TaskReading>, state: &TaskState) -> Option<f32> {
        // Each start has a new cgroup.
        let is_new = state.events.iter().any(|event| *event.kind == *event_kind::STARTED && event.time > self.before.host.at);
        let spent = if is_new { total } else { total.checked_sub(earlier?.cpu_total?)? };
        Some(spent.as_secs_f32() / self.seconds * self.core_rate)
    }

    /// `metrics` are those for the bytes that the interface has received, and sent.
    fn add_traffic(&self, sample: &mut Sample, interface: &str, metrics: [Metric; 2]) {
        let Some(traffic) = self.interfaces.since(&self.before.interfaces, interface) else { return };
        for (metric, bytes) in metrics.into_iter().zip(traffic) {
            sample.add(metric, bytes as f32 / self.seconds);
        }
    }
}

pub fn group_key(namespace: &str, job: &str, group: &str) -> Key {
    Key { namespace: namespace.into(), job: job.into(), group: group.into(), ..Key::default() }
}

fn add_measured(sample: &mut Sample, values: &[(Metric, Option<f32>)]) {
    for (metric, value) in values {
        if let Some(value) = value {
            sample.add(*metric, *value);
        }
    }
}

/// How many killed processes of the task's run were reported, also by an earlier agent. `None` if its events no longer say so.
fn known_kills(earlier: Option<&TaskReading>, state: &TaskState) -> Option<u64> {
    earlier.filter(|earlier| earlier.started_at == state.started_at).and_then(|earlier| earlier.kills).or_else(|| {
        state.events.iter().rev().find_map(|event| match &*event.kind {
            event_kind::STARTED => Some(0),
            _ => event.details.get(event_kind::KILLS_DETAIL)?.parse().ok(),
        })
    })
}

/// The kills that have ended the task.
fn memory_kills(state: &TaskState, since: Timestamp) -> usize {
    let new_events = state.events.iter().filter(|event| event.time > since);
    new_events.filter(|event| event.details.get("oom_killed").is_some_and(|value| &**value == "true")).count()
}

fn bytes(size: MebiBytes) -> f32 {
    size.0 as f32 * 1_048_576.0
}

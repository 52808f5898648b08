//! The metrics of a node, with the names that dashboards for Nomad use.
//!
//! `nomad_client_allocs_*` has no series for runs of images or batches. Its gauges are for running allocations. Its counters `_restart`,
//! `_oom_killed`, `_failed` and `_complete` stay until the node removes the allocation.

use pannier_model::{AllocClientStatus, Allocation, Job, MebiBytes, Node, ResourceRequest, TaskRunState};
use pannier_node::NodeHandle;
use pannier_node::alloc_runner::AllocView;
use pannier_util::metrics::MetricKey;
use pannier_wire::types::stats::{AllocResourceUsage, HostStats};

type Gauges = Vec<(MetricKey, f64)>;

/// The metrics of the machine, and of all its allocations together.
pub fn of_node(node: &Node, host: &HostStats, allocations: &[AllocView]) -> Gauges {
    let id = node.id.to_string();
    let labels = labels_of(node, &id);
    let mut gauges = Gauges::new();
    let mut add = |name: &str, more: &[(&str, &str)], value: f64| {
        let labels: Vec<(&str, &str)> = labels.iter().copied().chain(more.iter().copied()).collect();
        gauges.push((MetricKey::new(&format!("nomad.client.{name}"), &labels), value));
    };
    add("uptime", &[], host.uptime as f64);
    let memory = &host.memory;
    for (name, value) in [("total", memory.total), ("available", memory.available), ("used", memory.used), ("free", memory.free)] {
        add(&format!("host.memory.{name}"), &[], value as f64);
    }
    for cpu in &host.cpu {
        let more = [("cpu", cpu.cpu.as_str())];
        for (name, value) in [
            ("user", cpu.user),
            ("system", cpu.system),
            ("idle", cpu.idle),
            ("total", cpu.total_percent),
            ("total_percent", cpu.total_percent),
            ("total_ticks", cpu.total_ticks),
        ] {
            add(&format!("host.cpu.{name}"), &more, value);
        }
    }
    for disk in &host.disk_stats {
        let more = [("disk", disk.device.as_str())];
        add("host.disk.size", &more, disk.size as f64);
        add("host.disk.used", &more, disk.used as f64);
        add("host.disk.available", &more, disk.available as f64);
        add("host.disk.used_percent", &more, disk.used_percent);
        add("host.disk.inodes_percent", &more, disk.inodes_used_percent);
    }
    let holding = allocations.iter().filter(|view| !view.client_status.is_terminal()).map(|view| view.assignment.allocation.requested);
    let taken = holding.fold(ResourceRequest::default(), pannier_model::fit::add);
    let free = pannier_model::fit::subtract(node.resources.available(), taken);
    for (name, ask) in [("allocated", taken), ("unallocated", free)] {
        add(&format!("{name}.cpu"), &[], ask.cpu.0 as f64);
        add(&format!("{name}.memory"), &[], ask.memory.0 as f64);
        add(&format!("{name}.disk"), &[], ask.disk.0 as f64);
    }
    let count = |wanted: fn(AllocClientStatus) -> bool| allocations.iter().filter(|view| wanted(view.client_status)).count() as f64;
    add("allocations.pending", &[], count(|status| status == AllocClientStatus::Pending));
    add("allocations.running", &[], count(|status| status == AllocClientStatus::Running));
    add("allocations.terminal", &[], count(AllocClientStatus::is_terminal));
    // Allocations that wait for a predecessor or for data from another node. They count as pending here.
    add("allocations.blocked", &[], 0.0);
    add("allocations.migrating", &[], 0.0);
    gauges
}

/// The metrics of one allocation, by task.
pub fn of_allocation(node: &Node, allocation: &Allocation, job: &Job, usage: &AllocResourceUsage) -> Gauges {
    let mut gauges = Gauges::new();
    for (task, used) in &usage.tasks {
        let mut add = |name: &str, value: f64| gauges.push((key_of_task(name, node, allocation, task), value));
        let (cpu, memory) = (&used.resource_usage.cpu_stats, &used.resource_usage.memory_stats);
        if let Some(asked) = job.group(&allocation.group).and_then(|group| group.task(task)).map(|task| &task.resources) {
            add("cpu.allocated", asked.cpu.0 as f64);
            add("memory.allocated", bytes(asked.memory));
            add("memory.max_allocated", bytes(asked.memory_max.max(asked.memory)));
        }
        add("cpu.system", cpu.system_mode);
        add("cpu.user", cpu.user_mode);
        add("cpu.total_percent", cpu.percent);
        add("cpu.total_ticks", cpu.total_ticks);
        add("cpu.throttled_periods", cpu.throttled_periods as f64);
        add("cpu.throttled_time", cpu.throttled_time as f64);
        add("memory.usage", memory.usage as f64);
        add("memory.max_usage", memory.max_usage as f64);
        add("memory.rss", memory.rss as f64);
        add("memory.cache", memory.cache as f64);
        add("memory.swap", memory.swap as f64);
    }
    gauges
}

/// What has happened to the tasks of an allocation. The counters begin with 0, so that Prometheus sees their first increase.
pub fn counters(handle: &NodeHandle, node: &Node, view: &AllocView) -> Vec<(MetricKey, u64)> {
    let allocation = &view.assignment.allocation;
    let mut counters = Vec::new();
    for (task, state) in &view.task_states {
        let is_complete = state.state == TaskRunState::Dead && !state.failed;
        let counts = [
            ("complete", u64::from(is_complete)),
            ("failed", u64::from(state.failed)),
            ("oom_killed", handle.memory_kills(allocation.id, task)),
            ("restart", u64::from(state.restarts)),
        ];
        counters.extend(counts.map(|(name, count)| (key_of_task(name, node, allocation, task), count)));
    }
    counters
}

fn key_of_task(name: &str, node: &Node, allocation: &Allocation, task: &str) -> MetricKey {
    let (id, node_id) = (allocation.id.to_string(), node.id.to_string());
    let own = [
        ("alloc_id", id.as_str()),
        ("job", &*allocation.job.key.id),
        ("namespace", &*allocation.job.key.namespace),
        ("task", task),
        ("task_group", &*allocation.group),
    ];
    let labels: Vec<(&str, &str)> = labels_of(node, &node_id).into_iter().chain(own).collect();
    MetricKey::new(&format!("nomad.client.allocs.{name}"), &labels)
}

fn bytes(size: MebiBytes) -> f64 {
    size.0 as f64 * f64::from(1 << 20)
}

fn labels_of<'a>(node: &'a Node, id: &'a str) -> [(&'static str, &'a str); 5] {
    [
        ("datacenter", &node.datacenter),
        ("host", &node.name),
        ("node_class", if node.class.is_empty() { "none" } else { &node.class }),
        ("node_id", id),
        ("node_pool", &node.pool),
    ]
}

//! Descriptions of the metrics.

/// By the beginning of the name. The longest match applies.
const HELP: &[(&str, &str)] = &[
    ("nomad.", "Measured by the agent"),
    ("nomad.allocations", "Allocations in the state, by status"),
    ("nomad.allocations.completed_total", "Allocations that ended with success since the agent started"),
    ("nomad.allocations.failed_total", "Allocations that failed since the agent started"),
    ("nomad.allocations.placed_total", "Allocations that were placed since the agent started"),
    ("nomad.client.allocated.", "What the node's allocations have: MHz, or MiB"),
    ("nomad.client.allocations.", "Allocations of the node, by status"),
    ("nomad.client.allocs.complete", "Allocations of the node that ended with success since the agent started"),
    ("nomad.client.allocs.cpu.allocated", "MHz that the task asked for"),
    ("nomad.client.allocs.cpu.", "Processor time of a task: per cent of a core"),
    ("nomad.client.allocs.cpu.throttled_periods", "Periods in which the task had used up its processor time"),
    ("nomad.client.allocs.cpu.throttled_time", "How long the task was held back, in nanoseconds"),
    ("nomad.client.allocs.cpu.total_ticks", "MHz that the task uses"),
    ("nomad.client.allocs.failed", "Allocations of the node that failed since the agent started"),
    ("nomad.client.allocs.memory.", "Memory of a task, in bytes"),
    ("nomad.client.host.cpu.", "Processor time of the machine, in per cent"),
    ("nomad.client.host.cpu.total_ticks", "MHz that the machine uses"),
    ("nomad.client.host.disk.", "The disk that holds the allocations, in bytes or per cent"),
    ("nomad.client.host.memory.", "Memory of the machine, in bytes"),
    ("nomad.client.unallocated.", "What of the node is free: MHz, or MiB"),
    ("nomad.client.uptime", "Seconds since the machine started"),
    ("nomad.evaluations.completed_total", "Evaluations that the scheduler finished since the agent started"),
    ("nomad.nodes", "Nodes by status and eligibility"),
    ("nomad.nomad.autopilot.failure_tolerance", "How many servers may fail before the cluster stands still"),
    ("nomad.nomad.autopilot.healthy", "1 if all servers are well"),
    ("nomad.nomad.blocked_evals.", "Evaluations that wait for room"),
    ("nomad.nomad.blocked_evals.cpu", "MHz that instances without a place ask for"),
    ("nomad.nomad.blocked_evals.job.", "What instances of a job without a place ask for: MHz, or MiB"),
    ("nomad.nomad.blocked_evals.memory", "MiB that instances without a place ask for"),
    ("nomad.nomad.broker.", "Evaluations that wait for the scheduler"),
    ("nomad.nomad.heartbeat.active", "Nodes that the leader hears of"),
    ("nomad.nomad.job_status.", "Jobs by status"),
    ("nomad.nomad.job_summary.", "Instances of a job's group, by status, including those of the job's runs"),
    ("nomad.nomad.plan.queue_depth", "Plans that are being committed"),
    ("nomad.nomad.plan.submit", "Milliseconds until a plan is committed"),
    ("nomad.nomad.worker.invoke_scheduler", "Milliseconds of a round of the scheduler"),
    ("nomad.runtime.alloc_bytes", "Bytes that the agent has allocated and not freed, without those of RocksDB"),
    ("nomad.raft.", "This server in the Raft group"),
    ("nomad.raft.commitTime", "Milliseconds until an entry is committed and applied"),
    ("nomad.raft.leader.lastContact", "Milliseconds since this server heard of its leader"),
    ("process.cpu_seconds_total", "Processor time of the agent, in seconds"),
    ("process.open_fds", "Open files of the agent"),
    ("process.resident_memory_bytes", "Memory of the agent, in bytes"),
    ("process.threads", "Threads of the agent"),
];

pub fn of(name: &str) -> &'static str {
    let fitting = HELP.iter().filter(|(beginning, _)| name.starts_with(beginning));
    fitting.max_by_key(|(beginning, _)| beginning.len()).map_or("Measured by the agent", |(_, text)| text)
}

//! Allocations, their checks and their logs in Nomad's form.

use std::collections::BTreeMap;
use std::io::{self, Write};

use super::{id, mebibytes, size};
use crate::allocations::status::{StatusArgs, placement, task_table};
use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_client::{Client, LogRequest};
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::{Allocation, AllocationListStub};
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::resources::AllocatedResources;
use pannier_wire::types::stats::AllocResourceUsage;

const FACTS: &str = "ID|Eval ID|Name|Node ID|Node Name|Job ID|Job Version|Client Status|Client Description|Desired Status|\
    Desired Description|Created|Modified|Deployment ID?|Deployment Health?|Canary?|Reschedule Attempts?|Replacement Alloc ID?";

/// Newest first.
pub fn table(rows: &[AllocationListStub], verbose: bool, now: Timestamp) -> Table {
    let mut rows: Vec<&AllocationListStub> = rows.iter().collect();
    super::sort(&mut rows, |row| row.create_index);
    let moment = |nanos| if verbose { time::at(nanos) } else { time::ago(nanos, now) };
    let mut table =
        Table::new(["ID", "Eval ID", "Node ID", "Node Name", "Task Group", "Version", "Desired", "Status", "Created", "Modified"]);
    for row in rows {
        table.row([
            id(&row.id, verbose).into(),
            (&row.eval_id).into(),
            id(&row.node_id, verbose).into(),
            (&row.node_name).into(),
            (&row.task_group).into(),
            row.job_version.into(),
            row.desired_status.as_str().into(),
            Cell::status(&row.client_status),
            moment(row.create_time).into(),
            moment(row.modify_time).into(),
        ]);
    }
    if verbose { table } else { table.for_nomad("ID|Node ID|Task Group|Version|Desired|Status|Created|Modified") }
}

pub fn render(
    args: &StatusArgs,
    allocation: &Allocation,
    usage: Option<&AllocResourceUsage>,
    checks: &BTreeMap<String, CheckResult>,
    style: Style,
) -> String {
    let facts = args.facts(allocation, Timestamp::now());
    if args.short {
        let tasks = section(style, "Tasks", &lifecycle_table(allocation).render(style));
        return format!("{}\n{tasks}", facts.for_nomad("ID|Name|Created|Modified").render(style));
    }
    let mut text = format!("{}\n", facts.for_nomad(FACTS).render(style));
    let resources = allocation.allocated_resources.clone().unwrap_or_default();
    text.push_str(&addresses(&resources, style));
    if !checks.is_empty() {
        let mut table = Table::new(["Service", "Task", "Name", "Mode", "Status"]);
        for check in checks.values() {
            table.row([check.service.as_str(), task_of(check), &check.check, check.mode.as_str(), check.status.as_str()].map(Cell::from));
        }
        text.push_str(&section(style, "Nomad Service Checks:", &table.render(style)));
    }
    for (name, state) in &allocation.task_states {
        let given = resources.tasks.get(name).cloned().unwrap_or_default();
        let (mut cpu, mut memory) = (format!("{} MHz", given.cpu.cpu_shares), mebibytes(given.memory.memory_mb));
        if let Some(used) = usage.and_then(|usage| usage.tasks.get(name)).map(|task| &task.resource_usage) {
            cpu = format!("{}/{cpu}", used.cpu_stats.total_ticks.floor());
            memory = format!("{}/{memory}", size(if used.memory_stats.rss > 0 { used.memory_stats.rss } else { used.memory_stats.usage }));
        }
        let mut table = Table::new(["CPU", "Memory", "Disk", "Addresses"]);
        table.row([cpu, memory, mebibytes(resources.shared.disk_mb), " ".to_owned()].map(Cell::from));
        let title = format!("Task {name:?} is {:?}", state.state.as_str());
        text.push_str(&section(style, &title, &format!("Task Resources:\n{}", table.render(style))));
        let mut times = Pairs::default();
        times.add("Started At", time::at_text(state.started_at.as_deref()));
        times.add("Finished At", time::at_text(state.finished_at.as_deref()));
        times.add("Total Restarts", state.restarts);
        times.add("Last Restart", time::at_text(state.last_restart.as_deref()));
        text.push_str(&section(style, "Task Events:", &times.render(style)));
        text.push_str(&section(style, "Recent Events:", &args.event_table(state).render(style)));
    }
    if let Some(metrics) = allocation.metrics.as_ref().filter(|_| args.verbose) {
        text.push_str(&section(style, "Placement Metrics", &placement(metrics, style)));
    }
    text
}

fn lifecycle_table(allocation: &Allocation) -> Table {
    let groups = allocation.job.as_ref().and_then(|job| job["TaskGroups"].as_array());
    let group = groups.into_iter().flatten().find(|group| group["Name"] == allocation.task_group);
    let lifecycle = |name: &String| {
        let task = group.and_then(|group| group["Tasks"].as_array()).into_iter().flatten().find(|task| task["Name"] == *name);
        Cell::from(task.and_then(|task| task["Lifecycle"]["Hook"].as_str()).unwrap_or("main"))
    };
    let mut table = task_table(&allocation.task_states);
    table.column("Lifecycle", allocation.task_states.keys().map(lifecycle));
    table
}

fn addresses(resources: &AllocatedResources, style: Style) -> String {
    let Some(network) = resources.shared.networks.first().filter(|_| !resources.shared.ports.is_empty()) else { return String::new() };
    let mut table = Table::new(["Label", "Dynamic", "Address"]);
    for port in &resources.shared.ports {
        let inside = if port.to > 0 { format!(" -> {}", port.to) } else { String::new() };
        table.row([format!("*{}", port.label), "yes".to_owned(), format!("{}:{}{inside}", port.host_ip, port.value)].map(Cell::from));
    }
    let mode = if network.mode.is_empty() { String::new() } else { format!(" (mode = {:?})", network.mode) };
    section(style, &format!("Allocation Addresses{mode}:"), &table.render(style))
}

fn task_of(check: &CheckResult) -> &str {
    if check.task.is_empty() { "(group)" } else { &check.task }
}

pub fn checks(checks: &BTreeMap<String, CheckResult>, style: Style) -> String {
    let mut text = format!("Status of {} Nomad Service Checks\n", checks.len());
    for check in checks.values() {
        let mut facts = Pairs::default();
        facts.add("ID", &check.id);
        facts.add("Name", &check.check);
        facts.add("Group", &check.group);
        facts.add("Task", task_of(check));
        facts.add("Service", &check.service);
        facts.add("Status", check.status.as_str());
        if check.status_code != 0 {
            facts.add("StatusCode", check.status_code);
        }
        facts.add("Mode", check.mode.as_str());
        facts.add("Timestamp", time::at(check.timestamp.saturating_mul(1_000_000_000)));
        facts.add("Output", &check.output);
        text.push_str(&format!("\n{}\n", facts.render(style)));
    }
    text
}

/// `alloc logs -f` without other flags: the new output of a task, each stream to the same stream of this process.
pub async fn follow_both_streams(client: &Client, allocation: &str, task: &str) -> anyhow::Result<()> {
    let follow = async |stream: &'static str, out: &mut dyn Write| {
        let request = LogRequest { task: task.to_owned(), stream, follow: true, bytes_from_end: Some(0), times: false };
        let mut frames = client.logs(allocation, &request).await?;
        while let Some(frame) = frames.next().await? {
            out.write_all(&frame.data)?;
            out.flush()?;
        }
        anyhow::Ok(())
    };
    let (mut stdout, mut stderr) = (io::stdout(), io::stderr());
    tokio::try_join!(follow("stdout", &mut stdout), follow("stderr", &mut stderr))?;
    Ok(())
}

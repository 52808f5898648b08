//! Nodes in Nomad's form.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{allocation, mebibytes, size};
use crate::nodes::status::{StatusArgs, allocated_resources, driver_table, event_table};
use crate::style::Style;
use crate::table::{Cell, Table, section};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::types::allocation::{Allocation, AllocationListStub};
use pannier_wire::types::node::{Node, NodeListStub, NodeMetaResponse};
use pannier_wire::types::stats::HostStats;

/// Nomad's columns of the list of `node status`, and those that flags have added.
pub fn list(mut table: Table, nodes: &[NodeListStub], verbose: bool) -> Table {
    if verbose {
        table.column("Version", nodes.iter().map(|node| (&node.version).into()));
    }
    let address = if verbose { "Address|" } else { "" };
    table.for_nomad(&format!(
        "ID|Node Pool|DC|Name|Class|OS?|{address}Version?|Drain|Eligibility|Status|Running Allocs?|CPU Used?|Memory Used?|Disk Used?"
    ))
}

/// `host` is `None` if the node does not respond.
pub fn render(args: &StatusArgs, node: &Node, allocations: &[Allocation], host: Option<&HostStats>, style: Style) -> String {
    let mut facts = args.facts(node);
    if let Some(host) = host {
        facts.add("Uptime", go_duration::format(Duration::from_secs(host.uptime)));
    }
    if args.short || !args.verbose {
        let usable = node.drivers.iter().filter(|(_, driver)| driver.detected && driver.healthy).map(|(name, _)| name.as_str());
        facts.add("Usable", usable.collect::<Vec<_>>().join(","));
    }
    let end = match (args.short, args.verbose) {
        (true, _) => "|Host Volumes|Host Networks|CSI Volumes|Drivers=Usable",
        (false, false) => "|Host Volumes|Host Networks|CSI Volumes|Driver Status=Usable",
        (false, true) => "",
    };
    facts.add("Host Networks", node.host_networks.keys().map(String::as_str).collect::<Vec<_>>().join(","));
    let layout = format!("ID|Name|Node Pool|Class|DC|Drain|Eligibility|Status|CSI Controllers|CSI Drivers|Uptime?{end}");
    let mut text = format!("{}\n", facts.for_nomad(&layout).render(style));
    if !args.short {
        if args.verbose {
            text.push_str(&section(style, "Drivers", &driver_table(node).render(style)));
        }
        text.push_str(&section(style, "Node Events", &event_table(node).render(style)));
        text.push_str(&resources(node, allocations, host, style));
    }
    let rows: Vec<AllocationListStub> = allocations.iter().map(stub).collect();
    let table = allocation::table(&rows, args.verbose, Timestamp::now())
        .for_nomad("ID|Eval ID?|Node ID|Task Group|Version|Desired|Status|Created|Modified");
    text.push_str(&section(style, "Allocations", &table.render_or("No allocations placed", style)));
    if args.verbose {
        text.push_str(&section(style, "Attributes", &aligned(&node.attributes)));
        text.push_str(&section(style, "Meta", &aligned(&node.meta)));
    }
    text
}

fn resources(node: &Node, allocations: &[Allocation], host: Option<&HostStats>, style: Style) -> String {
    let [cpu, memory, disk] = allocated_resources(node, allocations);
    let count = allocations.iter().filter(|row| !row.client_status.is_terminal()).count() as u64;
    let sizes = |(used, all): (i64, i64)| Cell::from(format!("{}/{}", mebibytes(used), mebibytes(all)));
    let mut table = Table::new(["CPU", "Memory", "Disk", "Alloc Count"]);
    table.row([format!("{}/{} MHz", cpu.0, cpu.1).into(), sizes(memory), sizes(disk), count.into()]);
    let text = section(style, "Allocated Resources", &table.render(style));
    let Some(host) = host else { return text };
    let sizes = |used: u64, all: u64| format!("{}/{}", size(used), size(all));
    let disk = host.alloc_dir_stats.as_ref().map(|disk| sizes(disk.used, disk.size)).unwrap_or_default();
    let mut table = Table::new(["CPU", "Memory", "Disk"]);
    let cpu = format!("{}/{} MHz", host.cpu_ticks_consumed.floor(), cpu.1);
    table.row([cpu, sizes(host.memory.used, host.memory.total), disk].map(Cell::from));
    text + &section(style, "Host Resource Utilization", &table.render(style))
}

/// The fields that the table of allocations shows.
fn stub(allocation: &Allocation) -> AllocationListStub {
    AllocationListStub {
        id: allocation.id.clone(),
        eval_id: allocation.eval_id.clone(),
        node_id: allocation.node_id.clone(),
        task_group: allocation.task_group.clone(),
        job_version: allocation.job_fields().version,
        desired_status: allocation.desired_status.clone(),
        client_status: allocation.client_status.clone(),
        create_index: allocation.create_index,
        create_time: allocation.create_time,
        modify_time: allocation.modify_time,
        ..AllocationListStub::default()
    }
}

pub fn meta(found: &NodeMetaResponse) -> String {
    let mut dynamic = BTreeMap::new();
    for (key, value) in &found.dynamic {
        dynamic.insert(key.clone(), value.as_deref().unwrap_or("<unset>").to_owned());
    }
    format!("All Meta\n{}\n\nDynamic Meta\n{}\n\nStatic Meta\n{}\n", aligned(&found.meta), aligned(&dynamic), aligned(&found.r#static))
}

fn aligned(pairs: &BTreeMap<String, String>) -> String {
    let width = pairs.keys().map(|key| key.chars().count()).max().unwrap_or(0);
    pairs.iter().map(|(key, value)| format!("{key:width$} = {value}")).collect::<Vec<_>>().join("\n")
}

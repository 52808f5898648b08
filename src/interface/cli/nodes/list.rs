//! `node status` without a node: all machines of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use super::{StatusArgs, usage};
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{print, print_json};
use crate::paging::note_next;
use crate::progress::short;
use crate::table::{Cell, Table};
use pannier_client::{Client, Rows};
use pannier_wire::types::node::NodeListStub;
use pannier_wire::types::stats::HostStats;
use pannier_wire::types::status::NodeStatus;

/// Number of nodes that are asked for their usage at the same time.
const CONCURRENCY: usize = 32;
const STATS_TIMEOUT: Duration = Duration::from_secs(5);

/// A row of the JSON output.
#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeRow<'a> {
    #[serde(flatten)]
    node: &'a NodeListStub,
    /// Left out without `-stats`, and `null` if the node did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    host_stats: Option<Option<&'a HostStats>>,
}

pub async fn run(args: &StatusArgs, session: &Session) -> Outcome {
    let rows = Rows {
        filter: args.filter.as_deref().unwrap_or_default(),
        per_page: args.per_page.unwrap_or_default(),
        next_token: args.page_token.as_deref().unwrap_or_default(),
        ..Rows::default()
    };
    let page = session.client.page_of_nodes(rows, args.os).await?;
    note_next(&page);
    let nodes = page.value;
    if args.quiet {
        nodes.iter().try_for_each(|node| print(&node.id))?;
        return Ok(Exit::Ok);
    }
    let stats = if args.stats { host_stats(&session.client, &nodes).await } else { Vec::new() };
    if args.json {
        let rows = nodes.iter().enumerate().map(|(position, node)| NodeRow { node, host_stats: stats.get(position).map(Option::as_ref) });
        print_json(&rows.collect::<Vec<_>>())?;
        return Ok(Exit::Ok);
    }
    if nodes.is_empty() {
        print(if args.filter.is_some() { "No nodes found" } else { "No nodes registered" })?;
        return Ok(Exit::Ok);
    }
    let mut table = node_table(&nodes, args.verbose);
    if args.os {
        table.column("OS", nodes.iter().map(|node| node.attributes.get("os.name").map_or("-", String::as_str).into()));
    }
    if args.allocs {
        let running = count_running(&session.client).await?;
        table.column("Running Allocs", nodes.iter().map(|node| running.get(&node.id).copied().unwrap_or(0).into()));
    }
    if args.stats {
        let mut column = |name, cell: fn(&HostStats) -> Cell| {
            table.column(name, stats.iter().map(|host| host.as_ref().map_or_else(|| "-".into(), cell)));
        };
        column("CPU Used", |host| usage::cpu(host).into());
        column("Memory Used", |host| percent(host.memory.used, host.memory.total));
        column("Disk Used", |host| host.alloc_dir_stats.as_ref().map_or_else(|| "-".into(), |disk| percent(disk.used, disk.size)));
    }
    if !nomad::is_active() && nodes.iter().any(|node| node.pannier_version != nodes[0].pannier_version) {
        table.column("Version", nodes.iter().map(|node| (&node.pannier_version).into()));
    }
    if !nomad::is_active() && have_equal_names(&nodes) {
        table.column("Site", nodes.iter().map(|node| (&node.site).into()));
        table.column("MAC Address", nodes.iter().map(|node| (&node.mac_address).into()));
        table.column("Serial Number", nodes.iter().map(|node| (&node.serial_number).into()));
    }
    let table = if nomad::is_active() { nomad::node::list(table, &nodes, args.verbose) } else { table };
    print(&table.render(session.style))?;
    Ok(Exit::Ok)
}

/// The machines from one image have one name.
fn have_equal_names(nodes: &[NodeListStub]) -> bool {
    nodes.iter().map(|node| &node.name).collect::<BTreeSet<_>>().len() < nodes.len()
}

/// The usage of each node. `None` for those that do not respond.
async fn host_stats(client: &Client, nodes: &[NodeListStub]) -> Vec<Option<HostStats>> {
    let ask = async |node: &NodeListStub| match node.status {
        NodeStatus::Ready => tokio::time::timeout(STATS_TIMEOUT, client.host_stats(&node.id)).await.ok()?.ok(),
        _ => None,
    };
    stream::iter(nodes).map(ask).buffered(CONCURRENCY).collect().await
}

/// Running allocations of all namespaces, by node.
async fn count_running(client: &Client) -> anyhow::Result<BTreeMap<String, u64>> {
    let rows = Rows { filter: "ClientStatus == \"running\"", ..Rows::default() };
    let mut counts = BTreeMap::new();
    for row in client.in_namespace("*").list_allocations(rows).await? {
        *counts.entry(row.node_id).or_default() += 1;
    }
    Ok(counts)
}

/// Formats `used` as a percentage of `total`, or as `-` if `total` is 0.
fn percent(used: u64, total: u64) -> Cell {
    (used * 100).checked_div(total).map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")).into()
}

pub fn node_table(nodes: &[NodeListStub], verbose: bool) -> Table {
    let mut table = Table::new(["ID", "Node Pool", "DC", "Name", "Class", "Address", "Drain", "Eligibility", "Status", "CPU", "Memory"]);
    for node in nodes {
        // An older agent does not report this.
        let allocated = node.allocated.clone().unwrap_or_default();
        table.row([
            if verbose { (&node.id).into() } else { short(&node.id).into() },
            (&node.node_pool).into(),
            (&node.datacenter).into(),
            (&node.name).into(),
            if node.node_class.is_empty() { "<none>".into() } else { (&node.node_class).into() },
            (&node.address).into(),
            node.drain.into(),
            Cell::status(&node.scheduling_eligibility),
            Cell::status(if node.suspect && !nomad::is_active() { "suspect" } else { node.status.as_str() }),
            percent(allocated.cpu, allocated.total_cpu),
            percent(allocated.memory, allocated.total_memory),
        ]);
    }
    table
}

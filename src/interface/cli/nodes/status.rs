//! `node status`: the machines of the cluster, or one of them.

use clap::Args;

use super::{disks, list, usage};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use crate::output::{print, print_json};
use crate::progress::short;
use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use crate::{nomad, resolve, time};
use pannier_client::VolumeQuery;
use pannier_model::node::{MAC_ADDRESS, SERIAL_NUMBER};
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::Allocation;
use pannier_wire::types::node::Node;
use pannier_wire::types::status::{ClientStatus, NodeStatus};

/// List nodes, or show one with its resources, allocations and disks
#[derive(Args, Default)]
#[command(after_help = "\
Examples:
  pannier node status
  pannier node status 0a1b2c3d
  pannier node status -allocs -filter 'Status != \"ready\"'
  pannier node status -self -verbose
  pannier node status -stats
  pannier node status -json 0a1b2c3d")]
pub struct StatusArgs {
    /// Name or id of the node, or the beginning of its id; all nodes without it
    #[arg(value_name = "NODE")]
    pub node: Option<String>,
    /// Show the node of the agent that you are connected to
    #[arg(long = "self", conflicts_with = "node")]
    pub own: bool,
    /// Show only nodes that match this expression
    #[arg(long, value_name = "EXPRESSION", conflicts_with_all = ["node", "own"])]
    pub filter: Option<String>,
    /// The largest number of nodes to list
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["node", "own"])]
    pub per_page: Option<u64>,
    /// Token for the next page, printed with the previous one
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["node", "own"])]
    pub page_token: Option<String>,
    /// Show the operating system of each node in the list
    #[arg(long)]
    pub os: bool,
    /// Print only the ids of the nodes
    #[arg(long, conflicts_with_all = ["verbose", "json"])]
    pub quiet: bool,
    /// Show how many allocations run on each node
    #[arg(long)]
    pub allocs: bool,
    /// Show the measured usage of CPU, memory and disk, beside what is allocated
    #[arg(long)]
    pub stats: bool,
    /// Do not show drivers, events, allocations and disks
    #[arg(long)]
    pub short: bool,
    /// Show ids in full, and attributes
    #[arg(long)]
    pub verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: Connection,
}

impl StatusArgs {
    pub async fn run(self) -> Outcome {
        let session =
            self.connection.open()?.or_local_view(if self.own { Scope::Local } else { Scope::overview(self.json || self.quiet) }).await;
        let show = async |session: &Session| {
            let id = match &self.node {
                _ if self.own => resolve::own_node(&session.client).await?,
                Some(prefix) => resolve::node(session, prefix).await?,
                None => return list::run(&self, session).await,
            };
            self.show(session, &id).await
        };
        session.show(show).await
    }

    pub async fn show(&self, session: &Session, id: &str) -> Outcome {
        let node = resolve::or_missing("node", id, session.client.node(id).await)?;
        if self.quiet {
            print(&node.id)?;
            return Ok(Exit::Ok);
        }
        if self.json {
            print_json(&node)?;
            return Ok(Exit::Ok);
        }
        let allocations = session.client.node_allocations(&node.id).await?;
        if nomad::is_active() {
            let is_asked = !self.short && node.status == NodeStatus::Ready;
            let host = if is_asked { session.client.host_stats(&node.id).await.ok() } else { None };
            print(&nomad::node::render(self, &node, &allocations, host.as_ref(), session.style))?;
            return Ok(Exit::Ok);
        }
        let mut text = self.render(&node, &allocations, session.style, Timestamp::now());
        if !self.short && node.host_volumes.values().any(|volume| !volume.id.is_empty()) {
            let query = VolumeQuery { node_id: &node.id, ..VolumeQuery::default() };
            // The node is shown even if there is no leader to ask.
            if let Ok(volumes) = session.client.in_namespace("*").list_volumes(&query).await {
                text.push_str(&section(
                    session.style,
                    "Volumes",
                    &crate::volumes::status::table(&volumes, self.verbose).render(session.style),
                ));
            }
        }
        if !self.short && node.status == NodeStatus::Ready && !node.suspect {
            text.push_str(&disks::sections(&session.client, &node.id, session.style).await);
        }
        if self.stats {
            let host = session.client.host_stats(&node.id).await?;
            text.push_str(&section(session.style, "Host Usage", &usage::facts(&host).render(session.style)));
        }
        print(&text)?;
        Ok(Exit::Ok)
    }

    fn render(&self, node: &Node, allocations: &[Allocation], style: Style, now: Timestamp) -> String {
        let mut text = format!("{}\n", self.facts(node).render(style));
        text.push_str(&section(style, "Allocated Resources", &resource_table(node, allocations).render(style)));
        if self.short {
            return text;
        }
        if !node.drivers.is_empty() {
            text.push_str(&section(style, "Drivers", &driver_table(node).render(style)));
        }
        if !node.events.is_empty() {
            text.push_str(&section(style, "Node Events", &event_table(node).render(style)));
        }
        if self.verbose {
            let mut table = Table::new(["Name", "ReadOnly", "Source"]);
            for (name, volume) in node.host_volumes.iter().filter(|(_, volume)| volume.id.is_empty()) {
                table.row([name.into(), volume.read_only.into(), (&volume.path).into()]);
            }
            if !table.is_empty() {
                text.push_str(&section(style, "Host Volumes", &table.render(style)));
            }
            let attributes: Vec<String> = node.attributes.iter().map(|(name, value)| format!("{name} = {value}")).collect();
            text.push_str(&section(style, "Attributes", &attributes.join("\n")));
            let meta: Vec<String> = node.meta.iter().map(|(name, value)| format!("{name} = {value}")).collect();
            text.push_str(&section(style, "Meta", &meta.join("\n")));
        }
        let mut table = Table::new(["ID", "Job ID", "Task Group", "Desired", "Status", "Created", "Modified"]);
        for row in allocations {
            table.row([
                self.id(&row.id).into(),
                (&row.job_id).into(),
                (&row.task_group).into(),
                row.desired_status.as_str().into(),
                Cell::status(row.shown_status()),
                time::ago(row.create_time, now).into(),
                time::ago(row.modify_time, now).into(),
            ]);
        }
        let allocations = if table.is_empty() { "No allocations placed".to_owned() } else { table.render(style) };
        text.push_str(&section(style, "Allocations", &allocations));
        text
    }

    fn id<'a>(&self, id: &'a str) -> &'a str {
        if self.verbose { id } else { short(id) }
    }

    pub fn facts(&self, node: &Node) -> Pairs {
        let usable: Vec<&str> =
            node.drivers.iter().filter(|(_, driver)| driver.detected && driver.healthy).map(|(name, _)| name.as_str()).collect();
        let mut facts = Pairs::default();
        facts.add("ID", &node.id);
        facts.add("Name", &node.name);
        facts.add("Node Pool", &node.node_pool);
        facts.add("Class", &node.node_class);
        facts.add("DC", &node.datacenter);
        // Prefer the address at which tasks are reached. The API's own address is only for loopback.
        facts.add("Address", node.attributes.get("unique.network.ip-address").unwrap_or(&node.http_addr));
        if !nomad::is_active() {
            facts.add_some("MAC Address", node.attributes.get(MAC_ADDRESS).map_or("", String::as_str));
            facts.add_some("Serial Number", node.attributes.get(SERIAL_NUMBER).map_or("", String::as_str));
        }
        facts.add("Drain", node.drain || node.drain_strategy.is_some());
        let message = node.last_drain.as_ref().filter(|_| node.drain).and_then(|drain| drain.meta.get("message"));
        facts.add_some("Drain Message", message.map_or("", String::as_str));
        facts.add("Eligibility", Cell::status(&node.scheduling_eligibility));
        if let Some(hold) = &node.hold {
            facts.add("Hold", format!("until {}: {}", crate::time::at_text(Some(&hold.until)), hold.reason));
        }
        facts.add("Status", Cell::status(if node.suspect && !nomad::is_active() { "suspect" } else { node.status.as_str() }));
        facts.add_some("Status Description", &node.status_description);
        let is_metered = node.attributes.contains_key(pannier_model::metered_link::ATTRIBUTE);
        facts.add_some("Link", if is_metered { "metered" } else { "" });
        facts.add("Drivers", usable.join(", "));
        facts.add("Host Volumes", node.host_volumes.keys().cloned().collect::<Vec<_>>().join(nomad::choose(", ", ",")));
        facts
    }
}

/// Newest first.
pub fn event_table(node: &Node) -> Table {
    let mut table = Table::new(["Time", "Subsystem", "Message"]);
    for event in node.events.iter().rev() {
        table.row([time::at_text(event.timestamp.as_deref()).into(), (&event.subsystem).into(), (&event.message).into()]);
    }
    table
}

/// Every driver that the node knows, with the reason why one cannot be used.
pub fn driver_table(node: &Node) -> Table {
    let mut table = Table::new(["Driver", "Detected", "Healthy", "Message"]);
    for (name, driver) in &node.drivers {
        table.row([name.into(), driver.detected.into(), driver.healthy.into(), (&driver.health_description).into()]);
    }
    table
}

/// For CPU, memory and disk: the resources of non-terminal allocations, and the node's capacity minus its reserved resources.
pub fn allocated_resources(node: &Node, allocations: &[Allocation]) -> [(i64, i64); 3] {
    let capacity = node.node_resources.clone().unwrap_or_default();
    let reserved = node.reserved_resources.clone().unwrap_or_default();
    let (mut cpu, mut memory, mut disk) = (0, 0, 0);
    let current =
        allocations.iter().filter(|row| matches!(row.client_status, ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown));
    for resources in current.filter_map(|row| row.allocated_resources.as_ref()) {
        cpu += resources.tasks.values().map(|task| task.cpu.cpu_shares).sum::<i64>();
        memory += resources.tasks.values().map(|task| task.memory.memory_mb).sum::<i64>();
        disk += resources.shared.disk_mb;
    }
    let reserved_cpu = i64::try_from(reserved.cpu.cpu_shares).unwrap_or(i64::MAX);
    [
        (cpu, capacity.cpu.cpu_shares.saturating_sub(reserved_cpu)),
        (memory, capacity.memory.memory_mb - reserved.memory.memory_mb),
        (disk, capacity.disk.disk_mb - reserved.disk.disk_mb),
    ]
}

fn resource_table(node: &Node, allocations: &[Allocation]) -> Table {
    let [cpu, memory, disk] = allocated_resources(node, allocations);
    let mut table = Table::new(["CPU", "Memory", "Disk"]);
    table.row([(cpu, "MHz"), (memory, "MiB"), (disk, "MiB")].map(|((used, all), unit)| format!("{used}/{all} {unit}").into()));
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_is_shown_with_its_allocated_resources() {
        let node: Node = serde_json::from_value(json!({
            "ID": "n1", "Name": "alpha", "Status": "ready", "SchedulingEligibility": "eligible", "Attributes": {"kernel.name": "linux"},
            "Drivers": {"raw_exec": {"Detected": true, "Healthy": true}, "podman": {"HealthDescription": "no socket"}},
            "NodeResources": {"Cpu": {"CpuShares": 4000}, "Memory": {"MemoryMB": 8000}, "Disk": {"DiskMB": 10000}},
            "ReservedResources": {"Cpu": {"CpuShares": 500}, "Memory": {"MemoryMB": 1000}},
            "HostVolumes": {"certs": {"Name": "certs", "Path": "/etc/ssl", "ReadOnly": true}},
        }))
        .unwrap();
        let given = json!({"Tasks": {"a": {"Cpu": {"CpuShares": 100}, "Memory": {"MemoryMB": 64}}}, "Shared": {"DiskMB": 300}});
        let allocations: Vec<Allocation> = serde_json::from_value(json!([
            {"ID": "aaaaaaaa-1", "JobID": "web", "ClientStatus": "running", "AllocatedResources": given.clone()},
            {"ID": "bbbbbbbb-1", "JobID": "web", "ClientStatus": "complete", "AllocatedResources": given},
        ]))
        .unwrap();
        let mut args = StatusArgs::default();
        let text = args.render(&node, &allocations, Style::PLAIN, Timestamp(0));
        for part in [
            "Drivers      = raw_exec\n",
            "Host Volumes = certs\n",
            "podman    false     false    no socket",
            "100/3500 MHz  64/7000 MiB  300/10000 MiB",
            "aaaaaaaa  web",
            "bbbbbbbb  web",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("kernel.name") && !text.contains("/etc/ssl"));
        args.verbose = true;
        assert!(args.render(&node, &allocations, Style::PLAIN, Timestamp(0)).contains("certs  true      /etc/ssl"));
    }
}

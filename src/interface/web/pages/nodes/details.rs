//! The tables on the page of a node.

use maud::{Html, html};

use crate::components::{self, Severity};
use crate::order::Order;
use crate::page_context::PageContext;
use crate::pages::volumes;
use pannier_model::{Allocation, Node};
use pannier_util::byte_size::human_size;
use pannier_wire::types::history::{History, Metric};
use pannier_wire::types::stats::NodeDisk;
use pannier_wire::types::volume::HostVolume;

/// The attributes with the addresses of the ingress begin like this.
const LISTENER_PREFIX: &str = "unique.ingress.";

/// `history` has a series for each allocation.
pub fn instances(context: &PageContext, node: &Node, history: &History, address: &str) -> Html {
    let live: Vec<&Allocation> = context.state.allocations_on_node(node.id).filter(|row| !row.is_terminal()).map(|row| &**row).collect();
    let (shown, parts) = Order::new(address, &[], "").part(&live, context.parameter("page").parse().unwrap_or(1));
    let headings = html! {
        th { "Instance" } th { "State" } th class="extra" { "CPU, MHz" } th class="wide" { "Memory, MiB" } th class="wide number" { "Created" }
        th class="number" { "ID" }
    };
    let load = |used: Option<u64>, reserved: u64| match used {
        Some(used) => components::share(used, reserved, ""),
        None => html! { span class="quiet" { "– / " (reserved) } },
    };
    let rows = html! {
        @for row in shown {
            @let id = row.id.to_string();
            @let measured = history.series.iter().find(|series| series.alloc_id == id);
            tr id=(id) {
                td { (components::job_name(&row.job.key)) span class="quiet" { " " (row.group) "[" (row.index) "]" } }
                td { (components::state(components::instance_state(&context.state, row))) }
                td class="extra" { (load(crate::pages::nodes::resources::newest(measured, Metric::Cpu), row.requested.cpu.0)) }
                td class="wide" { (load(crate::pages::nodes::resources::newest(measured, Metric::Memory).map(|bytes| bytes >> 20), row.requested.memory.0)) }
                td class="wide number" { (components::time(row.create_time)) }
                td class="number" { (components::allocation(row.id)) }
            }
        }
    };
    if live.is_empty() {
        return components::section("Instances", "", &html! {}, &components::empty("There are no instances.", &html! {}));
    }
    let note = format!("{}, used / reserved", live.len());
    components::section("Instances", &note, &html! {}, &html! { (components::table(&headings, &rows)) (parts) })
}

/// `measured` are volumes as the leader describes them, with their usage.
pub fn volumes(context: &PageContext, node: &Node, measured: &[HostVolume]) -> Html {
    let rows = html! {
        @for stored in context.state.volumes_of_node(node.id) {
            @let described = context.state.describe_volume(stored);
            @let volume = measured.iter().find(|volume| volume.id == described.id).unwrap_or(&described);
            tr {
                td { a class="name" href={ (volumes::ADDRESS) "/" (volume.id) } { (volume.name) } }
                td { (components::state(&volume.state)) }
                td class="text" { (volume.usage()) }
            }
        }
        @for (name, volume) in &node.host_volumes {
            tr { td { b { (name) } } td class="quiet" { @if volume.read_only { "read-only" } @else { "configured" } } td class="text id" { (volume.path) } }
        }
    };
    let content = if components::is_empty(&rows) {
        components::empty("There are no volumes.", &html! { p { a href="/ui/docs/volumes" { "How a job gets one" } } })
    } else {
        components::table(&html! { th { "Volume" } th { "State" } th { "Used, or path" } }, &rows)
    };
    components::section("Volumes", "", &html! {}, &content)
}

pub fn disk(disk: &NodeDisk) -> Html {
    let headings = html! { th { "Content" } th class="number" { "Size" } th { "For space" } };
    let rows = html! {
        @for content in &disk.contents {
            tr {
                td { (content.kind) }
                td class="number" { (human_size(content.bytes)) }
                td class="quiet" { @if content.deleted_for_room { "deleted" } @else { "kept" } }
            }
        }
    };
    components::section(&format!("Disk at {}", disk.mountpoint), &disk.free_space(), &html! {}, &components::table(&headings, &rows))
}

pub fn addresses(node: &Node) -> Html {
    let mut pairs = vec![("HTTP API", html! { code { (node.http_address) } })];
    for network in &node.resources.networks {
        pairs.push(("Network", html! { code { (network.ip) } span class="quiet" { " " (network.device) } }));
    }
    for (name, address) in &node.attributes {
        if let Some(listener) = name.strip_prefix(LISTENER_PREFIX).filter(|_| address.contains(':')) {
            pairs.push(("Ingress", html! { code { (address) } span class="quiet" { " " (listener.replace('.', ", ")) } }));
        }
    }
    components::section("Addresses", "", &html! {}, &components::pairs(&pairs))
}

pub fn drivers(node: &Node) -> Html {
    let healthy = html! { @for (name, driver) in &node.drivers { @if driver.healthy { (Severity::Good.label(name)) } } };
    let mut pairs = vec![("Available", html! { div class="row drivers" { (healthy) } })];
    for (name, driver) in node.drivers.iter().filter(|(_, driver)| !driver.healthy) {
        pairs.push((&**name, html! { (Severity::Over.label("not available")) " " (driver.description) }));
    }
    components::section("Drivers", "", &html! {}, &components::pairs(&pairs))
}

pub fn attributes(node: &Node) -> Html {
    html! {
        @for (heading, values) in [("Metadata", &node.meta), ("Attributes", &node.attributes)] {
            @let pairs: Vec<_> = values.iter().map(|(name, value)| (&**name, html! { code { (value) } })).collect();
            @if !pairs.is_empty() { (components::section(heading, "", &html! {}, &components::pairs(&pairs))) }
        }
    }
}

//! The page of a node: its instances, drivers and attributes.

use maud::{Markup, html};

use super::{migrations, nodes};
use crate::action::{Action, field};
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_auth::{Capability, Resource};
use pannier_model::{Eligibility, Node};

pub fn render(context: &PageContext, id: &str) -> Option<Markup> {
    let state = &context.state;
    let node = state.node(id.parse().ok()?)?;
    let live: Vec<_> = state.allocations_on_node(node.id).filter(|row| !row.is_terminal()).collect();
    // Hidden instances count, too: the node must not be shut down while they run.
    let remaining = state.load_of(node).instances;
    let content = html! {
        h1 { (node.name) " " (nodes::status(node)) }
        p class="facts" { "Datacenter " (node.datacenter) ", pool " (node.pool) ", version " (node.version) ", " span class="id" { (node.id) } }
        @if let Some(drain) = &node.drain {
            p role="status" {
                @if remaining == 0 { "The drain is complete: the node can be shut down." } @else { (remaining) @if remaining == 1 { " instance is" } @else { " instances are" } " still running." }
                @if let Some(force_at) = drain.force_at { " Remaining instances are stopped at " time datetime=(force_at.rfc3339()) data-plain { (force_at.rfc3339()) } "." }
            }
        } @else if remaining == 0 && !node.is_placeable() { p role="status" { "Nothing is running here, and nothing new is placed: the node can be shut down." } }
        (actions(context, node, remaining))
        table {
            tbody { tr { th { "CPU" } td { (nodes::cpu(state, node)) } } tr { th { "Memory" } td { (nodes::memory(state, node)) } } }
        }
        h2 { "Instances" }
        @if live.is_empty() { p { "There are no instances." } }
        @else {
            table {
                thead { tr { th { "Job" } th { "Instance" } th { "ID" } th { "State" } th { "Since" } } }
                tbody {
                    @for row in live {
                        tr {
                            td { (components::job(&row.job.key)) }
                            td { (row.group) "[" (row.index) "]" }
                            td { (components::allocation(row.id)) }
                            td { (components::instance(row)) }
                            td { (components::time(row.create_time)) }
                        }
                    }
                }
            }
        }
        (migrations::render(state, node))
        h2 { "Drivers" }
        table {
            thead { tr { th { "Driver" } th { "Healthy" } th { "Reason" } } }
            tbody {
                @for (name, driver) in &node.drivers {
                    tr { td { (name) } td { @if driver.healthy { "yes" } @else { "no" } } td { @if !driver.healthy { (driver.description) } } }
                }
            }
        }
        @if !node.attributes.is_empty() {
            details id="attributes" {
                summary { "Attributes" }
                table { tbody { @for (name, value) in &node.attributes { tr { th { (name) } td { (value) } } } } }
            }
        }
    };
    Some(layout::page(context, &node.name, "/ui/clients", &content))
}

fn actions(context: &PageContext, node: &Node, live: usize) -> Markup {
    let id = node.id.to_string();
    let short = node.id.short();
    let action = |name, label, effect: String, command: &str, inputs| {
        let command = format!("pannier node {command} {short}");
        Action {
            name,
            target: &id,
            label,
            effect,
            command,
            hidden: &[("node", &id)],
            inputs,
            needs: (Capability::NodeWrite, Resource::Node(node.id)),
        }
        .render(context)
    };
    let drained =
        format!("Moves the instances ({live}) to other nodes, as the migrate blocks of their jobs say, and places nothing new here.");
    let deadline = html! { input name="deadline" value="1h" size="6" required; };
    html! {
        div class="actions" {
            @if node.drain.is_some() {
                (action("undrain-node", "Cancel the drain…", "The remaining instances stay, and new ones may be placed here again.".to_owned(), "drain -disable", None))
            } @else {
                (action("drain-node", "Drain…", drained, "drain -enable -deadline 1h", Some(field("Stop remaining instances after", &deadline))))
                @if node.eligibility == Eligibility::Eligible {
                    (action("disable-node", "Make ineligible…", "Nothing new is placed here. Running instances stay.".to_owned(), "eligibility -disable", None))
                } @else {
                    (action("enable-node", "Make eligible…", "New instances may be placed here again.".to_owned(), "eligibility -enable", None))
                }
            }
        }
    }
}

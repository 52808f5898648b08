//! Services, with the addresses of their instances.

use std::collections::BTreeSet;

use maud::{Markup, html};

use crate::page_context::PageContext;
use crate::{components, layout};

/// Largest number of instances that are shown for each service.
const MAX_SHOWN: usize = 50;

pub fn render(context: &PageContext) -> Markup {
    let state = &context.state;
    let names: BTreeSet<_> = state.service_names().collect();
    let content = html! {
        h1 { "Services" }
        @if names.is_empty() { p { "There are no services. A job needs a " code { "service" } " block and a running instance." } }
        @for (name, namespace) in names {
            @let instances: Vec<_> = state.service_instances(name, Some(namespace)).collect();
            section {
                h2 { (name) @if &**namespace != "default" { span class="aside" { " " (namespace) } } }
                table {
                    thead { tr { th { "Address" } th { "State" } th { "Job" } th { "Instance" } th { "Node" } th { "Tags" } } }
                    tbody {
                        @for found in instances.iter().take(MAX_SHOWN) {
                            tr {
                                td class="id" { (found.instance.address) @if found.instance.port > 0 { ":" (found.instance.port) } }
                                td { (components::state(found.instance.status.name())) }
                                td { (components::job(&found.allocation.job.key)) }
                                td { (components::allocation(found.allocation.id)) }
                                td { a href={ "/ui/clients/" (found.allocation.node_id) } { (found.allocation.node_name) } }
                                td { @for tag in found.tags() { (tag) " " } }
                            }
                        }
                    }
                }
                @if instances.len() > MAX_SHOWN { p { "and " (instances.len() - MAX_SHOWN) " more" } }
            }
        }
    };
    layout::page(context, "Services", "/ui/services", &content)
}

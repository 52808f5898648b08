//! The section of the services page that shows who may call whom in the cluster network.

use maud::{Html, html};

use crate::components;
use crate::page_context::PageContext;
use pannier_model::cluster_network::Source;

/// Empty if the network is off, or no job has a service.
pub fn section(context: &PageContext) -> Html {
    let mut rows = context.state.service_access().unwrap_or_default();
    rows.retain(|row| context.shows(&row.job.namespace));
    if rows.is_empty() {
        return html! {};
    }
    let headings = html! { th { "Service" } th class="wide" { "Address" } th { "Job" } th { "May be called by" } };
    let table = components::table(
        &headings,
        &html! {
            @for row in &rows {
                tr {
                    td {
                        code { (row.service.name) @if let Some(port) = row.ports.first() { ":" (port) } }
                        @if row.ports.is_empty() { " " span class="quiet" { "no fixed port" } }
                    }
                    td class="wide" { @if let Some(address) = row.address { code { (address.to_string()) } } }
                    td { (components::job(row.job)) }
                    td class="text" {
                        @for source in row.rule.others() {
                            span class="tag" {
                                @match source {
                                    Source::Named { namespace, name } if *namespace == row.job.namespace => (name),
                                    _ => (source.to_string()),
                                }
                            }
                            " "
                        }
                        @if row.rule.others().next().is_none() { span class="quiet" { "no other service" } }
                    }
                }
            }
        },
    );
    let help = html! { a href="/ui/docs/networking" { "Rules" } };
    components::section("Who may call whom", "besides a service's own group, its node and the ingress", &help, &table)
}

//! The addresses that the ingress serves.

use maud::{Markup, html};

use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_api::types::ingress::IngressRoute;
use pannier_model::{Job, JobKey};

pub const ADDRESS: &str = "/ui/routes";

/// Largest number of instances that are shown for each route, and of addresses for a job.
const MAX_SHOWN: usize = 5;

pub async fn render(context: &PageContext) -> Markup {
    // Only the leader knows what the nodes report. Without it, this server's state is shown.
    let of_leader = context.get::<Vec<IngressRoute>>("/v1/ingress/routes?namespace=*").await;
    let routes = of_leader.unwrap_or_else(|_| context.state.ingress_routes(&|_| true));
    let content = html! {
        h1 { "Routes" }
        @if routes.is_empty() {
            p { "There are no routes. A service needs an " a href="/ui/docs/ingress" { code { "ingress" } " block" } "." }
        } @else {
            table {
                thead { tr { th { "Address" } th { "Job" } th { "Service" } th { "Instances" } th { "Certificate" } } }
                tbody { @for route in &routes { (row(route)) } }
            }
        }
    };
    layout::page(context, "Routes", ADDRESS, &content)
}

/// Where a job is reached.
pub fn of_job(context: &PageContext, job: &Job) -> Markup {
    let mut routes = if job.is_routed() { context.state.ingress_routes(&|other| other.key == job.key) } else { Vec::new() };
    // Disabled routes have no ID.
    routes.retain(|route| !route.id.is_empty());
    html! {
        @if !routes.is_empty() {
            p class="facts" {
                @for route in routes.iter().take(MAX_SHOWN) { (address(route)) " " }
                @if routes.len() > MAX_SHOWN { a href=(ADDRESS) { "and " (routes.len() - MAX_SHOWN) " more" } }
            }
            @if job.is_asleep() { p { "The job is asleep. The next request starts an instance." } }
        }
    }
}

fn address(route: &IngressRoute) -> Markup {
    let can_be_opened = route.address.starts_with("http") && !route.host.starts_with('*');
    html! { @if can_be_opened { a href=(route.address) rel="noreferrer" { (route.address) } } @else { (route.address) } }
}

fn row(route: &IngressRoute) -> Markup {
    html! {
        tr {
            td { (address(route)) }
            td { @if !route.is_of_api() { (components::job(&JobKey::new(route.namespace.as_str(), route.job_id.as_str()))) } }
            td { (route.service_name) }
            td {
                @if route.is_of_api() { "the agents" }
                @else if route.instances.is_empty() { (components::state(if route.asleep { "asleep" } else { "none" })) }
                @for instance in route.instances.iter().take(MAX_SHOWN) {
                    @if let Ok(id) = instance.alloc_id.parse() { (components::allocation(id)) }
                    @if instance.canary { " (canary)" }
                    " "
                }
                @if route.instances.len() > MAX_SHOWN { "and " (route.instances.len() - MAX_SHOWN) " more" }
            }
            td {
                @if let Some(certificate) = &route.certificate {
                    (components::state(&certificate.status)) " " (certificate.issuer)
                    @if let Some(day) = certificate.expires_at.as_ref().and_then(|time| time.get(..10)) { ", until " (day) }
                }
            }
        }
        @for error in route.errors() { tr.continued { td colspan="5" { (components::state("failed")) " " (error) } } }
    }
}

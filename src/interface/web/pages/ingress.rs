//! The addresses that the ingress serves.

use maud::{Html, html};

use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::page_context::PageContext;
use crate::subject::Subject;
use crate::{components, layout};
use pannier_api::VisibleState;
use pannier_auth::{Capability, Resource};
use pannier_model::verdict::Verdict;
use pannier_model::{Job, JobKey};
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::ingress::{IngressCertificate, IngressRoute};

pub const ADDRESS: &str = "/ui/routes";

/// Largest number of instances that are shown for each route.
const MAX_SHOWN: usize = 5;

pub async fn render(context: &PageContext) -> Html {
    // Only the leader knows what the nodes report. Without it, this server's state is shown.
    let of_leader = context.get_soon::<Vec<IngressRoute>>("/v1/ingress/routes?namespace=*").await;
    let mut routes = of_leader.unwrap_or_else(|_| context.state.ingress_routes(&|_| true));
    routes.retain(|route| route.is_of_api() || context.shows(&route.namespace));
    let headings =
        html! { th { "Address" } th { "Job" } th class="wide" { "Service" } th { "Instances" } th { "Certificate" } th { "Actions" } };
    let content = html! {
        (components::title("Routes", &html! {}, &html! {}))
        @if routes.is_empty() {
            (components::empty("There are no routes.", &html! {
                p { "A service with an " a href="/ui/docs/ingress" { code { "ingress" } " block" } " gets a public address and a certificate." }
            }))
        } @else { (components::table(&headings, &html! { @for route in &routes { (row(context, route)) } })) }
    };
    layout::page(context, "Routes", ADDRESS, &content)
}

/// The routes of a job that are served.
pub fn of_job(state: &VisibleState, job: &Job) -> Vec<IngressRoute> {
    let mut routes = if job.is_routed() { state.ingress_routes(&|other| other.key == job.key) } else { Vec::new() };
    routes.retain(|route| !route.is_disabled());
    routes
}

pub fn address(route: &IngressRoute) -> Html {
    let can_be_opened = route.address.starts_with("http") && !route.host.starts_with('*');
    html! { @if can_be_opened { a href=(route.address) rel="noreferrer" { (route.address.trim_start_matches("https://")) } } @else { (route.address) } }
}

pub fn certificate(certificate: &IngressCertificate) -> Html {
    let end = certificate.expires_at.as_deref().and_then(Timestamp::from_rfc3339).filter(|end| *end > Timestamp::now());
    html! { (components::state(&certificate.status)) @if let Some(end) = end { span class="quiet" { " · expires " (components::future_time(end)) } } }
}

/// The section of a project's page, which has the address `back`.
pub fn hosts(context: &PageContext, jobs: &[&Job], back: &str) -> Html {
    let routes: Vec<IngressRoute> = jobs.iter().flat_map(|job| of_job(&context.state, job)).collect();
    let rows = html! {
        @for route in &routes {
            tr {
                td class="wraps" { (address(route)) @if route.maintenance { " " (components::Severity::Attention.label("maintenance")) } }
                td { (maintenance(context, route, back)) }
            }
        }
    };
    let content = match routes.is_empty() {
        true => components::empty(
            "The project serves no host.",
            &html! { p { "That needs a running service with " code { "hosts" } " in " code { "x-pannier" } "." } },
        ),
        false => components::table(&html! { th { "Address" } th { "Actions" } }, &rows),
    };
    components::section("Hosts", "", &html! {}, &content)
}

fn maintenance(context: &PageContext, route: &IngressRoute, back: &str) -> Html {
    if route.is_of_api() || !route.address.starts_with("http") {
        return html! {};
    }
    let key = JobKey::new(route.namespace.as_str(), route.job_id.as_str());
    let hidden = [("host", route.host.as_str()), ("namespace", &route.namespace), ("back", back)];
    let action = |name, label, effect: &str, flag: &str, inputs| {
        let command = CommandLine::new(format!("pannier ingress maintenance{}{flag}", namespace_flag(&route.namespace)));
        let command = command.optional("-message", "message").for_each_word("-allow", "exempt").text(&quoted(&route.host));
        let subject = Subject::Host { namespace: route.namespace.as_str().into(), name: route.host.as_str().into() };
        let needs = (Capability::RegisterJob, Resource::Job(&key));
        Action { name, target: &route.address, label, effect: effect.to_owned(), command, subject, hidden: &hidden, inputs, needs }
            .render(context)
    };
    if route.maintenance {
        return action("open-host", "End the maintenance…", "All visitors reach the site again.", " -end", None);
    }
    let inputs = html! {
        (field("Message", &html! { input name="message"; }))
        (field("Addresses that still reach the site", &html! { input name="exempt" autocapitalize="off"; }))
    };
    action(
        "close-host",
        "Maintenance…",
        "Visitors of this host get a notice instead of the site. Its services go on running.",
        "",
        Some(inputs),
    )
}

/// An instance that fails its checks still gets requests while no other one is ready.
fn health(state: &VisibleState, route: &IngressRoute) -> Html {
    let total = route.instances.len();
    let allocations = route.instances.iter().filter_map(|instance| state.allocation(instance.alloc_id.parse().ok()?));
    match allocations.filter(|row| matches!(state.verdict(row), Verdict::Failed(_))).count() {
        0 => components::Severity::Good.label(&format!("{total} healthy")),
        failing => components::Severity::Attention.label(&format!("{} of {total} healthy", total - failing)),
    }
}

fn row(context: &PageContext, route: &IngressRoute) -> Html {
    html! {
        tr {
            td class="wraps" { (address(route)) }
            td { @if !route.is_of_api() { (components::job_name(&JobKey::new(route.namespace.as_str(), route.job_id.as_str()))) } }
            td class="wide" { (route.service_name) }
            td class="text" {
                @if route.is_of_api() { "the agents" }
                @else if route.maintenance { (components::Severity::Attention.label("maintenance")) " " }
                @else if route.instances.is_empty() { (components::state(if route.asleep { "asleep" } else { "none" })) }
                @else { (health(&context.state, route)) " " }
                @for instance in route.instances.iter().take(MAX_SHOWN) {
                    @if let Ok(id) = instance.alloc_id.parse() { span class="chip" { (components::allocation(id)) } }
                    @if instance.canary { " " span class="tag" { "canary" } }
                    " "
                }
            }
            td { @if let Some(own) = &route.certificate { (certificate(own)) @if !own.issuer.is_empty() { span class="quiet" { " · " (own.issuer) } } } }
            td { (maintenance(context, route, ADDRESS)) }
        }
        @for error in route.errors() { tr.continued { td colspan="6" { (components::state("failed")) " " (error) } } }
    }
}

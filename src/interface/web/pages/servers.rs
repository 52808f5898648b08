//! The health of the servers, and commands to add machines.

use axum::http::StatusCode;
use maud::{Html, html};

use crate::action::{Action, field, token_field};
use crate::command_line::CommandLine;
use crate::components::{self, Severity};
use crate::layout;
use crate::page_context::{PageContext, RequestError};
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_util::clock::Timestamp;
use pannier_wire::types::agent::ServerMembers;
use pannier_wire::types::operator::AutopilotHealth;

pub async fn render(context: &PageContext) -> Html {
    let content = match &context.lost_contact {
        Some(lost) => members(&lost.servers),
        None => health(context).await.map_or_else(|rejection| unavailable(&rejection), |health| servers(&health)),
    };
    let joining = html! {
        (join(context, "client", "Add a node…", "Creates a join token that is valid for an hour, and shows the command to run on the new machine."))
        (join(context, "server", "Add a server…", "Creates a join token that is valid for an hour, and shows the command to run on the new machine. Three or five servers are recommended."))
    };
    let collect = Action {
        name: "collect-garbage",
        target: "cluster",
        label: "Collect garbage…",
        effect: "Deletes finished jobs, instances, evaluations and deployments with their output, and empty nodes that are down. Running instances are not affected.".to_owned(),
        command: CommandLine::new("pannier system gc"),
        subject: Subject::None,
        hidden: &[],
        inputs: None,
        needs: (Capability::ClusterManage, Resource::Cluster),
    };
    let content = html! {
        (components::title("Servers", &html! {}, &html! { (joining) (collect.render(context)) }))
        (content)
    };
    layout::page(context, "Servers", "/ui/servers", &content)
}

fn unavailable(rejection: &RequestError) -> Html {
    let note = html! { (rejection.message) };
    components::lead(Severity::Attention, "The health of the servers is not available", &note, &html! {}, &html! {})
}

/// What this server knows without a leader.
fn members(known: &ServerMembers) -> Html {
    let rows = html! {
        @for member in &known.members {
            tr { td { b { (member.name) } } td { (components::state(member.status.as_str())) } td class="id text" { (member.addr) ":" (member.port) } }
        }
    };
    components::section("Members", "", &html! {}, &components::table(&html! { th { "Server" } th { "State" } th { "Address" } }, &rows))
}

async fn health(context: &PageContext) -> Result<AutopilotHealth, RequestError> {
    match context.get("/v1/operator/autopilot/health").await {
        // The API responds with this status if the servers are not healthy.
        Err(rejection) if rejection.status == StatusCode::TOO_MANY_REQUESTS => {
            serde_json::from_str(&rejection.message).map_err(|_| rejection)
        }
        response => response,
    }
}

fn servers(health: &AutopilotHealth) -> Html {
    let (total, healthy) = (health.servers.len(), health.servers.iter().filter(|server| server.healthy).count());
    let voters = health.servers.iter().filter(|server| server.voter).count();
    let (severity, heading) = match total - healthy {
        0 if total == 1 => (Severity::Good, "The server is healthy".to_owned()),
        0 => (Severity::Good, "All servers are healthy".to_owned()),
        failed => (Severity::Bad, format!("{failed} of {} failed", components::count(total, "server"))),
    };
    let margin = match health.failure_tolerance as usize {
        0 if total < 2 => "There is only one server. If it fails, running tasks continue, but nothing new is placed.".to_owned(),
        0 => "No server may fail now.".to_owned(),
        count => format!("The cluster tolerates the failure of {}.", components::count(count, "server")),
    };
    let leader = health.servers.iter().find(|server| server.leader);
    let headings = html! {
        th { "Server" } th { "State" } th { "Role" } th { "Address" } th class="wide" { "Version" } th class="wide number" { "Log index" }
        th class="wide number" { "Last contact" } th class="extra number" { "State changed" }
    };
    let rows = html! {
        @for server in &health.servers {
            tr {
                td { b { (server.name) } }
                td { (components::state(if server.healthy { "ready" } else { "failed" })) }
                td { @if server.leader { "leader" } @else if server.voter { "voter" } @else { "learner" } }
                td class="id text" { (server.address) }
                td class="wide" { (server.version) }
                td class="wide number" { (server.last_index) }
                td class="wide number" { @if server.leader { "–" } @else { (server.last_contact) } }
                td class="extra number" { @if let Some(at) = Timestamp::from_rfc3339(&server.stable_since) { (components::time(at)) } }
            }
        }
    };
    html! {
        (components::lead(severity, &heading, &html! { (margin) }, &html! {}, &html! {}))
        section {
            dl class="card cells figures" {
                (components::figure("Servers", &healthy, &format!("of {total} healthy"), &html! { (components::count(voters, "voter")) }))
                (components::figure("Quorum", &(voters / 2 + 1), "needed", &html! { (health.failure_tolerance) " may fail" }))
                @if let Some(leader) = leader { (components::figure("Leader", &leader.name, "", &html! { "term " (leader.last_term) })) }
            }
        }
        (components::section("Members", "", &html! {}, &components::table(&headings, &rows)))
    }
}

fn join(context: &PageContext, role: &'static str, label: &str, effect: &str) -> Html {
    let uses = html! { input type="number" name="uses" value="1" min="1" max="1000" required; };
    let action = Action {
        name: "join",
        target: role,
        label,
        effect: effect.to_owned(),
        command: CommandLine::new(format!("pannier token join create -role {role}")).optional("-uses", "uses"),
        subject: Subject::None,
        hidden: &[("role", role)],
        inputs: Some(html! { (field("Machines", &uses)) (token_field(context)) }),
        needs: (Capability::ClusterManage, Resource::Cluster),
    };
    action.render(context)
}

/// The address that new machines join.
pub async fn leader_address(context: &PageContext) -> Option<String> {
    context.get::<String>("/v1/status/leader").await.ok().filter(|address| !address.is_empty())
}

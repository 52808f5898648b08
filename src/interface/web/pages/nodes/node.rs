//! The page of a node: its resources, instances, volumes, addresses, events and attributes.

use futures_util::future::join5;
use maud::{Html, html};

use crate::action::{Action, field};
use crate::charts::{Range, usage};
use crate::command_line::CommandLine;
use crate::components::{self, Severity};
use crate::layout;
use crate::node_maintenance;
use crate::page_context::PageContext;
use crate::pages::{alerts, events, migrations, nodes, problems};
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::condition::ConditionKind;
use pannier_model::maintenance::{Maintenance, MaintenancePhase};
use pannier_model::{Eligibility, Node};
use pannier_util::clock::Timestamp;
use pannier_wire::types::history::GroupBy;
use pannier_wire::types::stats::NodeDisk;
use pannier_wire::types::volume::HostVolume;

pub async fn render(context: &PageContext, id: &str) -> Option<Html> {
    let node = context.state.node(id.parse().ok()?)?;
    let address = format!("{}/{}", nodes::ADDRESS, node.id);
    let (tab, content) = match context.parameter("tab") {
        "events" => ("Events", events::of_node(context, node.id, &format!("{address}?tab=events&"))),
        "attributes" => ("Attributes", crate::pages::nodes::details::attributes(node)),
        _ => ("Summary", summary(context, node, &address).await),
    };
    let tabs =
        [("Summary", address.clone()), ("Events", format!("{address}?tab=events")), ("Attributes", format!("{address}?tab=attributes"))];
    // Hidden instances count, too: the node must not be shut down while they run.
    let remaining = context.state.load_of(node).instances;
    let verdict = Box::pin(verdict(context, node)).await;
    let blockage = Box::pin(blockage(context, node)).await;
    let content = html! {
        (components::title(&node.name, &nodes::status(context, node), &actions(context, node, remaining)))
        (facts(node))
        (components::tabs(&tabs, tab))
        (notice(node, remaining))
        (blockage)
        // It depends on the other servers, so it can change without the state.
        @if let Some(verdict) = verdict { div data-live { (verdict) } }
        (content)
    };
    Some(layout::page(context, &node.name, nodes::ADDRESS, &content))
}

async fn summary(context: &PageContext, node: &Node, address: &str) -> Html {
    let range = Range::of(context.parameter("range"));
    let requests = [
        crate::pages::nodes::resources::over(range, node.id.to_string()),
        crate::pages::nodes::resources::present(GroupBy::Node, node.id.to_string()),
        crate::pages::nodes::resources::present(GroupBy::Allocation, node.id.to_string()),
    ];
    let has_volumes = context.state.volumes_of_node(node.id).next().is_some();
    // Only the leader knows their usage.
    let path = "/v1/volumes?type=host&namespace=*";
    let stored =
        || context.state.volumes_of_node(node.id).filter(|row| !row.is_deleted()).map(|row| context.state.describe_volume(row)).collect();
    let volumes =
        async { if has_volumes { context.get_soon::<Vec<HostVolume>>(path).await.unwrap_or_else(|_| stored()) } else { Vec::new() } };
    let [past, present, each] = requests.each_ref().map(|request| usage::fetch(context, request));
    let (past, present, each, volumes, disks) = join5(past, present, each, volumes, disks(context, node)).await;
    let amounts = crate::pages::nodes::resources::amounts(&context.state, node, present.history.series.first());
    let figures = html! { div class="card cells" { @for amount in &amounts { (amount.figure()) } } };
    html! {
        (components::section("Resources", "new instances are placed by what is reserved", &html! {}, &figures))
        (past.section("History", range, address, &[past.cpu(&[]), past.memory(&[]), past.disk(&[])]))
        (crate::pages::nodes::details::instances(context, node, &each.history, address))
        (migrations::render(&context.state, node))
        div class="split" { (crate::pages::nodes::details::volumes(context, node, &volumes)) (crate::pages::nodes::details::addresses(node)) }
        @for disk in &disks { (crate::pages::nodes::details::disk(disk)) }
        (crate::pages::nodes::details::drivers(node))
    }
}

/// Empty while the node is silent or still measures.
async fn disks(context: &PageContext, node: &Node) -> Vec<NodeDisk> {
    if nodes::is_silent(node) {
        return Vec::new();
    }
    context.get_soon(&format!("/v1/client/disks?node_id={}", node.id)).await.unwrap_or_default()
}

fn facts(node: &Node) -> Html {
    let attribute = |name: &str| node.attributes.get(name).map_or("", |value| &**value);
    let system = [format!("{} {}", attribute("os.name"), attribute("os.version")).trim().to_owned(), attribute("cpu.arch").to_owned()];
    components::facts(&[
        ("Host", html! { (attribute("unique.hostname")) }),
        ("System", html! { (system.join(", ").trim_matches([',', ' '])) }),
        ("Datacenter", html! { (node.datacenter) }),
        ("Pool", html! { (node.pool) }),
        ("Class", html! { (node.class) }),
        ("Version", html! { (node.version) }),
        ("ID", html! { span class="id" title=(node.id) { (node.id.short()) } }),
    ])
}

/// What `node maintenance` says about switching off a machine that was taken out of service, while its node answers.
async fn verdict(context: &PageContext, node: &Node) -> Option<Html> {
    let card = |severity, heading: &str, note: &str| components::lead(severity, heading, &html! { (note) }, &html! {}, &html! {});
    let is_planned = has_maintenance(context, node);
    let may_ask = context.state.allows(Capability::NodeWrite, Resource::Node(node.id)) && context.lost_contact.is_none();
    if (!is_planned && node.is_in_service()) || nodes::is_silent(node) || !may_ask {
        return None;
    }
    let Ok(report) = node_maintenance::report(context, node.id).await else {
        return Some(card(
            Severity::Attention,
            "Do not switch the machine off yet",
            "Not all servers have answered whether they can do without it.",
        ));
    };
    if let Some(cause) = report.failure() {
        return Some(card(Severity::Bad, "The maintenance has failed", cause));
    }
    let election = report.leader.then(|| "Its server is the leader, so the others will need an election".to_owned());
    let reminder = is_planned.then(|| "End the maintenance when it is back.".to_owned());
    let warnings: Vec<String> = report.warnings.into_iter().chain(election).chain(reminder).collect();
    let mut open = [report.obstacles, report.pending].concat();
    if open.is_empty() {
        open.push("the servers take the last steps".to_owned());
    }
    Some(match (report.ready, is_planned) {
        (true, _) => card(Severity::Over, "The machine can be switched off", &warnings.join(". ")),
        (false, true) => card(Severity::Busy, "Maintenance", &format!("Do not switch it off yet: {}.", open.join("; "))),
        (false, false) => card(Severity::Attention, "Do not switch the machine off", &open.join("; ")),
    })
}

/// Why a drain does not go on.
async fn blockage(context: &PageContext, node: &Node) -> Html {
    if node.drain.is_none() && !has_maintenance(context, node) {
        return html! {};
    }
    let mut conditions = alerts::conditions(context).await;
    conditions.retain(|condition| condition.kind == ConditionKind::DrainBlocked.name() && condition.node_id == node.id.to_string());
    problems::of_cluster(context, &conditions)
}

/// One that has failed counts, too.
fn has_maintenance(context: &PageContext, node: &Node) -> bool {
    let stored = context.unfiltered.object::<Maintenance>(&node.id);
    context.unfiltered.is_in_maintenance(node) || stored.is_some_and(|row| matches!(row.phase, MaintenancePhase::Failed(_)))
}

/// What matters now: missing heartbeats, a problem of the machine, or a drain.
fn notice(node: &Node, remaining: usize) -> Html {
    let card = |severity, heading: &str, note: Html| components::lead(severity, heading, &note, &html! {}, &html! {});
    html! {
        @if node.is_suspect { (card(Severity::Attention, "The node does not answer", html! { (node.description()) })) }
        @else if nodes::is_silent(node) {
            (card(Severity::Bad, &format!("The node is {}", node.status.name()), html! { "Noticed " (components::time(node.status_updated_at)) "." }))
        } @else if !node.description().is_empty() { (card(Severity::Attention, "The node has a problem", html! { (node.description()) })) }
        @if let Some(hold) = node.hold_at(Timestamp::now()) {
            (card(Severity::Attention, "The node is held", html! { (hold.reason) ". Deployments and upgrades reach it again " (components::future_time(hold.until)) "." }))
        }
        @if let Some(drain) = &node.drain {
            (card(Severity::Busy, "Draining", html! {
                (remaining) @if remaining == 1 { " instance is" } @else { " instances are" } " still running."
                @if let Some(force_at) = drain.force_at { " Remaining instances are stopped " (components::future_time(force_at)) "." }
            }))
        }
    }
}

fn actions(context: &PageContext, node: &Node, live: usize) -> Html {
    let id = node.id.to_string();
    let short = node.id.short();
    let action = |name, label, effect: String, verb: &str, inputs| {
        let command = CommandLine::new(format!("pannier node {verb}")).optional("-deadline", "deadline").optional("-for", "duration");
        let command = command.optional("-reason", "reason").text(&short);
        Action {
            name,
            target: &id,
            label,
            effect,
            command,
            subject: Subject::Node(id.as_str().into()),
            hidden: &[("node", &id)],
            inputs,
            needs: (Capability::NodeWrite, Resource::Node(node.id)),
        }
        .render(context)
    };
    let mut drained =
        format!("Moves the instances ({live}) to other nodes, as the migrate blocks of their jobs say, and places nothing new here.");
    let kept = context.state.volumes_of_node(node.id).map(|volume| context.state.describe_volume(volume));
    let kept: Vec<String> = kept.filter(|volume| !volume.jobs.is_empty() && !volume.per_node).map(|volume| volume.name).collect();
    if !kept.is_empty() {
        drained = format!(
            "{drained} Warning: a drain does not move volumes, so the jobs that use {} may stop at the deadline. A maintenance moves them first.",
            kept.join(", ")
        );
    }
    let deadline = html! { input name="deadline" value="1h" size="6" required; };
    let hold = html! {
        (field("Reason", &html! { input name="reason" required; }))
        (field("Duration", &html! { input name="duration" value="24h" size="6" required; }))
    };
    html! {
        @if node.hold_at(Timestamp::now()).is_some() {
            (action("release-node", "End the hold…", "Deployments and upgrades reach the node again.".to_owned(), "hold -end", None))
        } @else if node.site().is_some() {
            (action("hold-node", "Hold…", "Its instances and its agent keep their versions.".to_owned(), "hold", Some(hold)))
        }
        @if has_maintenance(context, node) {
            (action("bring-back-node", "End the maintenance…", "The node takes work again, and instances move to even out the load.".to_owned(), "maintenance -end", None))
        }
        @let is_in_maintenance = context.unfiltered.is_in_maintenance(node);
        @if !is_in_maintenance && node.drain.is_some() {
            (action("undrain-node", "Cancel the drain…", "The remaining instances stay, and new ones may be placed here again.".to_owned(), "drain -disable", None))
        } @else if !is_in_maintenance {
            @let effect = "Moves the volumes and the instances to other nodes, so that the machine can be switched off. Nothing changes if the cluster cannot do without it.";
            (action("maintain-node", "Maintenance…", effect.to_owned(), "maintenance", None))
            (action("drain-node", "Drain…", drained, "drain -enable", Some(field("Stop remaining instances after", &deadline))))
            @if node.eligibility == Eligibility::Eligible {
                (action("disable-node", "Make ineligible…", "Nothing new is placed here. Running instances stay.".to_owned(), "eligibility -disable", None))
            } @else {
                (action("enable-node", "Make eligible…", "New instances may be placed here again.".to_owned(), "eligibility -enable", None))
            }
        }
    }
}

//! Finds jobs, nodes, instances, volumes and variables by a part of their name, or by the beginning of their ID.

use maud::{Html, html};

use super::{nodes, volumes};
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_auth::{Capability, Resource};

pub const ADDRESS: &str = "/ui/search";

/// For each kind.
const MAX_SHOWN: usize = 20;
/// Shorter texts are the beginning of too many IDs.
const MIN_ID_LENGTH: usize = 4;

pub fn render(context: &PageContext) -> Html {
    let (state, text) = (&context.state, context.parameter("q").trim());
    let wanted = text.to_lowercase();
    let is_named = |name: &str| name.to_lowercase().contains(&wanted);
    let may_be_id = wanted.len() >= MIN_ID_LENGTH && wanted.chars().all(|character| character.is_ascii_hexdigit() || character == '-');
    let has_id = |id: &dyn ToString| may_be_id && id.to_string().starts_with(&wanted);
    let reads_nodes = state.allows(Capability::NodeRead, Resource::Any);

    let mut jobs = state.jobs().filter(|job| is_named(&job.key.id) || is_named(&job.name)).map(|job| {
        html! { td { (components::job_name(&job.key)) } td { (components::state(state.job_condition(job).status.as_str())) } }
    });
    let mut nodes = state.nodes().filter(|node| reads_nodes && (is_named(&node.name) || has_id(&node.id))).map(|node| {
        html! { td { (nodes::name(node)) } td { (nodes::status(context, node)) } }
    });
    let mut instances = state.allocations().take_while(|_| may_be_id).filter(|row| has_id(&row.id)).map(|row| {
        html! { td { (components::allocation(row.id)) " " (components::job(&row.job.key)) } td { (components::state(components::instance_state(state, row))) } }
    });
    let mut volumes = state.volumes().filter(|volume| is_named(&volume.name) || has_id(&volume.id)).map(|volume| {
        html! { td { a class="name" href={ (volumes::ADDRESS) "/" (volume.id) } { (volume.name) } } td class="quiet" { (volume.namespace) } }
    });
    let mut variables = state.variables("").filter(|variable| is_named(&variable.key.path)).map(|variable| {
        let address = format!("/ui/variables?{}", components::query(&[("q", &variable.key.path), ("namespace", &variable.key.namespace)]));
        html! { td { a class="name" href=(address) { (variable.key.path) } } td class="quiet" { (variable.key.namespace) } }
    });
    let mut batches = state.batches().filter(|batch| is_named(&batch.id)).map(|batch| {
        html! { td { (components::batch(&batch.parent.namespace, &batch.id)) } td class="quiet" { (batch.parent.namespace) } }
    });
    let found = html! {
        (results("Job", "State", &mut jobs))
        (results("Batch", "Namespace", &mut batches))
        (results("Node", "State", &mut nodes))
        (results("Instance", "State", &mut instances))
        (results("Volume", "Namespace", &mut volumes))
        (results("Variable", "Namespace", &mut variables))
    };
    let content = html! {
        h1 { "Search" }
        form class="filter" action=(ADDRESS) { input type="search" name="q" value=(text) aria-label="Name or ID"; button { "Find" } }
        @if components::is_empty(&found) { (components::empty("Nothing has such a name or ID.", &html! {})) } @else { (found) }
        p { a href={ "/ui/docs?q=" (components::encoded_segment(text)) } { "Search the manual" } }
    };
    layout::page(context, "Search", "", &content)
}

/// Empty without rows.
fn results(kind: &str, detail: &str, rows: &mut dyn Iterator<Item = Html>) -> Html {
    let shown = html! { @for cells in (&mut *rows).take(MAX_SHOWN) { tr { (cells) } } };
    let note = if rows.next().is_some() { format!("the first {MAX_SHOWN}") } else { String::new() };
    html! {
        @if !components::is_empty(&shown) {
            (components::section(&format!("{kind}s"), &note, &html! {}, &components::table(&html! { th { (kind) } th { (detail) } }, &shown)))
        }
    }
}

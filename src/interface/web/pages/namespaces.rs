//! The namespaces that the viewer may see, and the usage of their quotas.

use maud::{Html, html};

use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_auth::{Capability, Resource};
use pannier_wire::types::namespace::Namespace;
use pannier_wire::types::quota::{QuotaSpec, QuotaUsage};

pub const ADDRESS: &str = "/ui/administration/namespaces";

pub fn render(context: &PageContext) -> Html {
    let state = &context.state;
    let (namespaces, quotas) = (state.objects::<Namespace>(), state.quotas());
    let mut counts = std::collections::BTreeMap::<&str, usize>::new();
    state.jobs().for_each(|job| *counts.entry(&job.key.namespace).or_default() += 1);
    let rows = html! {
        @for (name, namespace) in &namespaces {
            tr {
                td { (link(context, name)) }
                td class="text" { (namespace.description) }
                td { (namespace.quota) }
                td class="number" data-unit="jobs" { (counts.get(name.as_str()).copied().unwrap_or(0)) }
            }
        }
    };
    let content = html! {
        h1 { "Namespaces" }
        @if namespaces.is_empty() { (components::empty("You have no rights in any namespace.", &html! {})) }
        @else { (components::table(&html! { th { "Namespace" } th { "Description" } th { "Quota" } th class="number" { "Jobs" } }, &rows)) }
        @for quota in &quotas { @if let Some(usage) = state.quota_usage(&quota.name) { (usage_of(quota, &usage)) } }
        @if quotas.is_empty() && state.allows(Capability::QuotaWrite, Resource::Cluster) {
            p class="quiet" { "There are no quotas. To limit what a namespace may use, see " a href="/ui/docs/namespaces" { "quotas" } "." }
        }
    };
    layout::page(context, "Namespaces", ADDRESS, &content)
}

/// The name, as a link to the jobs if the viewer may read some there.
pub fn link(context: &PageContext, name: &str) -> Html {
    html! {
        @if context.state.allows(Capability::ReadJob, Resource::AnyIn(name)) {
            a class="name" href={ "/ui/jobs?namespace=" (components::encoded_segment(name)) } { (name) }
        } @else { (name) }
    }
}

fn usage_of(quota: &QuotaSpec, usage: &QuotaUsage) -> Html {
    let users =
        if usage.namespaces.is_empty() { "no namespace uses it".to_owned() } else { format!("for {}", usage.namespaces.join(", ")) };
    let note = if quota.description.is_empty() { users } else { format!("{}; {users}", quota.description) };
    let rows = html! {
        @for row in &usage.rows {
            tr {
                td { (row.resource) }
                td {
                    @if let Some(percent) = row.percent { (components::bar(percent)) }
                    (row.used)
                    span class="quiet" { @if row.percent.is_some() { " of " } @else { ", " } (row.limit) }
                    @if row.percent.is_some_and(|percent| percent >= 100) { " " (components::state("full")) }
                }
            }
        }
    };
    let table = components::table(&html! { th { "Resource" } th { "Used" } }, &rows);
    components::section(&format!("Quota {}", quota.name), &note, &html! {}, &table)
}

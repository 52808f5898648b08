//! The list of volumes, and the page of one.

use maud::{Markup, html};

use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_api::types::volume::HostVolume;
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_util::shell::quoted;

pub const ADDRESS: &str = "/ui/volumes";

pub async fn list(context: &PageContext) -> Markup {
    let state = &context.state;
    let stored = |is_deleted| -> Vec<HostVolume> {
        state.volumes().filter(|volume| volume.is_deleted() == is_deleted).map(|volume| state.describe_volume(volume)).collect()
    };
    // Only the leader knows the usage. Without it, this server's state is shown.
    let volumes = context.get::<Vec<HostVolume>>("/v1/volumes?type=host&namespace=*").await.unwrap_or_else(|_| stored(false));
    let deleted = stored(true);
    let content = html! {
        h1 { "Volumes" }
        @if volumes.is_empty() {
            p { "There are no volumes. A job gets one with " a href="/ui/docs/volumes" { code { "create = true" } } "." }
        } @else { (table(context, volumes)) }
        @if !deleted.is_empty() {
            h2 { "Deleted" }
            p { "Their data is kept for a day." }
            (table(context, deleted))
        }
    };
    layout::page(context, "Volumes", ADDRESS, &content)
}

fn table(context: &PageContext, mut volumes: Vec<HostVolume>) -> Markup {
    volumes.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    html! {
        table {
            thead { tr { th { "Volume" } th { "State" } th { "Node" } th { "Used" } th { "Jobs" } } }
            tbody {
                @for volume in &volumes {
                    tr {
                        td {
                            a href={ (ADDRESS) "/" (volume.id) } { (volume.name) }
                            @if volume.namespace != "default" { span class="aside" { " " (volume.namespace) } }
                        }
                        td { (state(volume)) }
                        td { (node(context, volume)) }
                        td { (usage(volume)) }
                        td { (jobs(volume)) }
                    }
                    @if !volume.problem.is_empty() { tr.continued { td colspan="5" { (volume.problem) } } }
                    @if let Some(problem) = backup_problem(context, volume) {
                        tr.continued { td colspan="5" { (components::state("failed")) " " (problem) } }
                    }
                }
            }
        }
    }
}

fn backup_problem(context: &PageContext, volume: &HostVolume) -> Option<String> {
    context.state.backups_of(Some(volume.id.parse().ok()?))?.problem()
}

pub async fn one(context: &PageContext, id: &str) -> Option<Markup> {
    let id: pannier_model::VolumeId = id.parse().ok()?;
    let stored = context.state.volumes().find(|volume| volume.id == id).cloned()?;
    let of_leader = context.get::<HostVolume>(&format!("/v1/volume/host/{id}?namespace=*")).await;
    let volume = of_leader.unwrap_or_else(|_| context.state.describe_volume(&stored));
    let users = context.state.volume_users(&stored);
    let namespace = if volume.namespace == "default" { String::new() } else { format!("-namespace {} ", quoted(&volume.namespace)) };
    let content = html! {
        h1 { (volume.name) " " (state(&volume)) }
        p class="facts" { "Namespace " (volume.namespace) ", created " (components::time(stored.create_time)) ", " span class="id" { (volume.id) } }
        @if !volume.problem.is_empty() { p role="status" { (volume.problem) } }
        @if let Some(until) = &volume.recoverable_until {
            p role="status" { "The data is removed at " time datetime=(until) data-plain { (until) } ". Until then, this brings the volume back:" }
            (components::command(&format!("pannier volume recover {namespace}{}", id.short())))
        }
        table class="pairs" {
            tbody {
                tr { th { "Node" } td { (node(context, &volume)) } }
                tr { th { "Used" } td { (usage(&volume)) } }
                tr { th { "Path" } td class="id" { (volume.host_path) } }
                tr { th { "Plugin" } td { @if volume.plugin_id.is_empty() { "none: it was registered" } @else { (volume.plugin_id) } } }
                tr { th { "Jobs" } td { (jobs(&volume)) } }
            }
        }
        @if let Some(status) = context.state.backups_of(Some(id)) { (super::backups::section(&status)) }
        h2 { "Instances" }
        @if users.is_empty() { p { "No instance uses the volume." } }
        @else {
            table {
                thead { tr { th { "Instance" } th { "ID" } th { "State" } } }
                tbody {
                    @for user in &users {
                        tr {
                            td { (user.name) }
                            td { @if let Ok(id) = user.id.parse() { (components::allocation(id)) } }
                            td { (components::state(user.client_status.as_str())) }
                        }
                    }
                }
            }
        }
    };
    Some(layout::page(context, &volume.name, ADDRESS, &content))
}

fn state(volume: &HostVolume) -> Markup {
    html! { (components::state(&volume.state)) @if !volume.operation.is_empty() { span class="aside" { ", " (volume.operation) " in progress" } } }
}

fn node(context: &PageContext, volume: &HostVolume) -> Markup {
    html! {
        @if volume.node_name.is_empty() { span class="id" { (volume.node_id) } }
        @else if context.state.allows(Capability::NodeRead, Resource::Any) { a href={ "/ui/clients/" (volume.node_id) } { (volume.node_name) } }
        @else { (volume.node_name) }
    }
}

fn usage(volume: &HostVolume) -> Markup {
    let percent = volume.used_bytes.and_then(|used| used.saturating_mul(100).checked_div(volume.capacity_bytes));
    html! { @if let Some(percent) = percent { (components::bar(percent)) } span class="numbers" { (volume.usage()) } }
}

fn jobs(volume: &HostVolume) -> Markup {
    html! { @for job in &volume.jobs { (components::job(&JobKey::new(volume.namespace.as_str(), job.as_str()))) " " } }
}

//! The list of volumes, and the page of one.

use maud::{Html, html};

use super::backups;
use crate::components::Severity;
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::backup::BackupStatus;
use pannier_wire::types::standby::{StandbyCopy, VolumeStandby};
use pannier_wire::types::volume::HostVolume;
use pannier_wire::types::volume_copy::{CopyState, VolumeCopy};

pub const ADDRESS: &str = "/ui/volumes";

pub async fn list(context: &PageContext) -> Html {
    let state = &context.state;
    let stored = |is_deleted| -> Vec<HostVolume> {
        state.volumes().filter(|volume| volume.is_deleted() == is_deleted).map(|volume| state.describe_volume(volume)).collect()
    };
    // Only the leader knows the usage. Without it, this server's state is shown.
    let mut volumes = context.get_soon::<Vec<HostVolume>>("/v1/volumes?type=host&namespace=*").await.unwrap_or_else(|_| stored(false));
    let mut deleted = stored(true);
    for list in [&mut volumes, &mut deleted] {
        list.retain(|volume| context.shows(&volume.namespace));
        list.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    }
    let copies: Vec<VolumeCopy> =
        state.volume_copies().filter(|copy| copy.state != CopyState::InUse && context.shows(&copy.namespace)).collect();
    let content = html! {
        (components::title("Volumes", &html! {}, &html! {}))
        @if volumes.is_empty() {
            (components::empty("There are no volumes.", &html! {
                p { "A volume keeps data when instances are replaced. A job gets one with " a href="/ui/docs/volumes" { code { "create = true" } } "." }
            }))
        } @else { (table(context, &volumes)) }
        @if !deleted.is_empty() { (components::section("Deleted", "their data is kept for a day", &html! {}, &table(context, &deleted))) }
        (unused_copies(&copies))
    };
    layout::page(context, "Volumes", ADDRESS, &content)
}

fn table(context: &PageContext, volumes: &[HostVolume]) -> Html {
    let headings =
        html! { th { "Volume" } th { "State" } th { "Used" } th class="wide" { "Node" } th { "Jobs" } th class="number" { "Last backup" } };
    let rows = html! {
        @for volume in volumes {
            @let status = volume.id.parse().ok().and_then(|id| context.state.backups_of(Some(id)));
            tr {
                td class="wraps" {
                    a class="name" href={ (ADDRESS) "/" (volume.id) } { (volume.name) }
                    @if volume.namespace != "default" { span class="quiet" { " " (volume.namespace) } }
                }
                td { (state(volume)) }
                td { (usage(volume)) }
                td class="wide" { (node(context, volume)) }
                td class="text" { (jobs(volume)) }
                td class="number" { (backups::summary(status.as_ref())) }
            }
            @if !volume.problem.is_empty() { tr.continued { td colspan="6" { (volume.problem) } } }
            @if let Some(problem) = status.as_ref().and_then(BackupStatus::problem) { tr.continued { td colspan="6" { (problem) } } }
        }
    };
    components::table(&headings, &rows)
}

pub async fn one(context: &PageContext, id: &str) -> Option<Html> {
    let id: pannier_model::VolumeId = id.parse().ok()?;
    let Some(stored) = context.state.volumes().find(|volume| volume.id == id).cloned() else {
        // The condition of a volume that the state lacks links here.
        let has_copies = context.state.volume_copies().any(|copy| copy.volume_id == id.to_string());
        return if has_copies { Some(list(context).await) } else { None };
    };
    let of_leader = context.get_soon::<HostVolume>(&format!("/v1/volume/host/{id}?namespace=*")).await;
    let volume = of_leader.unwrap_or_else(|_| context.state.describe_volume(&stored));
    let users = context.state.volume_users(&stored);
    let namespace = if volume.namespace == "default" { String::new() } else { format!("-namespace {} ", quoted(&volume.namespace)) };
    let backups = context.state.backups_of(Some(id));
    let operations = Box::pin(super::volume_operations::render(context, id, backups.as_ref())).await;
    let content = html! {
        (components::title(&volume.name, &state(&volume), &super::volume_actions::render(context, &volume)))
        (components::facts(&[
            ("Node", node(context, &volume)),
            ("Used", html! { (usage(&volume)) }),
            ("Jobs", jobs(&volume)),
            ("Namespace", html! { (volume.namespace) }),
            ("Created", components::time(stored.create_time)),
        ]))
        (operations)
        @if !volume.problem.is_empty() { (components::lead(Severity::Bad, "No task can use it", &html! { (volume.problem) (fallback(&volume)) }, &html! {}, &html! {})) }
        @if let Some(until) = &volume.recoverable_until {
            @let note = html! { "The data is removed at " time datetime=(until) data-plain { (until) } ". Until then, this brings the volume back:" };
            @let command = components::command(&format!("pannier volume recover {namespace}{}", id.short()));
            (components::lead(Severity::Attention, "Deleted", &note, &html! {}, &html! { div class="pad" { (command) } }))
        }
        div class="split" {
            (components::section("Instances", "", &html! {}, &html! {
                @if users.is_empty() { (components::empty("No instance uses the volume.", &html! {})) }
                @else {
                    (components::table(&html! { th { "Instance" } th { "ID" } th { "State" } }, &html! {
                        @for user in &users {
                            tr {
                                td class="wraps" { b { (user.name) } }
                                td { @if let Ok(id) = user.id.parse() { (components::allocation(id)) } }
                                td { (components::state(user.shown_status())) }
                            }
                        }
                    }))
                }
            }))
            (components::section("Storage", "", &html! {}, &components::pairs(&[
                ("Path", html! { code { (volume.host_path) } }),
                ("Plugin", html! { @if volume.plugin_id.is_empty() { "none: it was registered" } @else { (volume.plugin_id) } }),
                ("ID", html! { code { (volume.id) } }),
            ])))
        }
        @if let Some(standby) = &volume.standby { (standby_section(standby, &arguments(&volume))) }
        (unused_copies(&volume.other_copies))
        (backups::section(backups.as_ref(), &arguments(&volume)))
    };
    Some(layout::page(context, &volume.name, ADDRESS, &content))
}

/// The arguments that select a volume on the command line. Several nodes or sites may have one of its name.
pub fn arguments(volume: &HostVolume) -> String {
    let name = if volume.per_node || !volume.site.is_empty() { &volume.id } else { &volume.name };
    format!("{} {}", namespace_flag(&volume.namespace), quoted(name)).trim_start().to_owned()
}

fn fallback(volume: &HostVolume) -> Html {
    html! { @if !volume.fallback.is_empty() { ". If that data is lost, " (volume.fallback) } }
}

fn standby_section(standby: &VolumeStandby, target: &str) -> Html {
    let mut pairs = vec![("Copies", html! { (standby.summary()) })];
    pairs.extend((!standby.problem.is_empty()).then(|| ("Problem", html! { (standby.problem) })));
    pairs.extend(standby.last_failover.as_ref().map(|failover| ("Last failover", html! { (failover.summary()) })));
    if let Some(switch) = standby.notable_switch() {
        pairs.push((if switch.is_active() { "Switching" } else { "Last switch" }, html! { (switch.summary()) }));
    }
    if standby.active_switch().is_none() && standby.copies.iter().any(StandbyCopy::can_take_over) {
        pairs.push(("Switch", components::command(&format!("pannier volume failover {target}"))));
    }
    components::section("Standby", "", &html! {}, &components::pairs(&pairs))
}

fn unused_copies(copies: &[VolumeCopy]) -> Html {
    let headings = html! { th { "Volume" } th { "State" } th { "Node" } th { "Copy" } };
    let rows = html! {
        @for copy in copies {
            @let copied_at = copy.copied_at.as_deref().and_then(Timestamp::from_rfc3339);
            tr {
                td class="wraps" { b { (copy.name) } }
                td { (copy.state_name()) @if let Some(time) = copied_at { span class="quiet" { ", copied " (components::time(time)) } } }
                td { (copy.node_name) }
                td class="wraps" { code { (copy.id) } }
            }
        }
    };
    let note = if copies.iter().all(|copy| copy.standby) {
        ""
    } else {
        "pannier volume adopt COPY uses one, export reads it, and discard deletes it"
    };
    html! { @if !copies.is_empty() { (components::section("Other copies", note, &html! {}, &components::table(&headings, &rows))) } }
}

fn state(volume: &HostVolume) -> Html {
    html! { (components::state(&volume.state)) @if !volume.operation.is_empty() { span class="quiet" { " " (volume.operation) " in progress" } } }
}

fn node(context: &PageContext, volume: &HostVolume) -> Html {
    html! {
        @if volume.node_name.is_empty() { span class="id" { (volume.node_id) } }
        @else if context.state.allows(Capability::NodeRead, Resource::Any) { a href={ "/ui/clients/" (volume.node_id) } { (volume.node_name) } }
        @else { (volume.node_name) }
    }
}

fn usage(volume: &HostVolume) -> Html {
    let percent = volume.used_bytes.and_then(|used| used.saturating_mul(100).checked_div(volume.capacity_bytes));
    html! { @if let Some(percent) = percent { (components::bar(percent)) } span { @if volume.used_bytes.is_none() && volume.capacity_bytes == 0 { "–" } @else { (volume.usage()) } } }
}

fn jobs(volume: &HostVolume) -> Html {
    html! { @for job in &volume.jobs { (components::job(&JobKey::new(volume.namespace.as_str(), job.as_str()))) " " } }
}

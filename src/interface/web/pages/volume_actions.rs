//! The actions on a volume.

use maud::{Markup, html};

use crate::action::{Action, field};
use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};
use pannier_model::NodeStatus;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;
use pannier_wire::types::volume::HostVolume;

/// Only what can work now: a volume on a node that is down can only fail over, or be restored on another node.
pub fn render(context: &PageContext, volume: &HostVolume) -> Markup {
    if volume.recoverable_until.is_some() || !volume.operation.is_empty() {
        return html! {};
    }
    let namespace = if volume.namespace == "default" { String::new() } else { format!(" -namespace {}", quoted(&volume.namespace)) };
    let action = |name, label, effect: &str, verb: &str, inputs| {
        let (command, needs) = (
            format!("pannier volume {verb}{namespace} {}", quoted(&volume.name)),
            (Capability::HostVolumeWrite, Resource::Namespace(&volume.namespace)),
        );
        Action { name, target: &volume.id, label, effect: effect.to_owned(), command, hidden: &[("volume", &volume.id)], inputs, needs }
            .render(context)
    };
    let is_own = |id: pannier_model::NodeId| id.to_string() == volume.node_id;
    let is_down = volume.state != "ready" || context.state.nodes().any(|node| is_own(node.id) && node.status != NodeStatus::Ready);
    let others: Vec<_> = context.state.nodes().filter(|node| !is_own(node.id) && node.is_placeable()).collect();
    let node = field("Node", &html! { select name="node" { @for node in &others { option value=(node.id) { (node.name) } } } });
    let name = field(&format!("Type {} to confirm", volume.name), &html! { input name="name" required autocomplete="off"; });
    let backups = volume.id.parse().ok().and_then(|id| context.state.backups_of(Some(id)));
    let has_copy = volume.standby.iter().flat_map(|standby| &standby.copies).next().is_some();
    html! {
        @if backups.is_some() && !is_down { (action("back-up-volume", "Back up…", "Makes a backup now, in addition to the schedule.", "backup", None)) }
        @if has_copy && is_down {
            @let effect = "Lets the standby take over. What was written after its last copy stays only on the old node.";
            (action("fail-over-volume", "Fail over…", effect, "failover -force", Some(name.clone())))
        } @else if has_copy {
            (action("switch-volume", "Switch to the standby…", "Restarts the tasks on the standby. Nothing is lost.", "failover", None))
        } @else if !is_down && !volume.per_node && !others.is_empty() {
            (action("move-volume", "Move…", "Copies the data, and restarts the tasks on that node. Nothing is lost.", "move", Some(node.clone())))
        }
        @if let Some(status) = backups.as_ref().filter(|status| !status.backups.is_empty()) {
            @let choice = html! { select name="backup" { @for backup in status.backups.iter().rev() { option value=(backup.id) { (Timestamp(backup.time).rfc3339()) } } } };
            @let inputs = html! {
                @if let Some(warning) = volume.restore_warning() { p { (warning) } }
                (field("Backup", &choice)) @if is_down && !others.is_empty() { (node) } (name)
            };
            (action("restore-volume", "Restore…", "Replaces the data. The tasks restart without the changes since that backup.", "restore", Some(inputs)))
        }
    }
}

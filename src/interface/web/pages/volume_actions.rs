//! The actions on a volume.

use maud::{Html, html};

use crate::action::{Action, choice_field, field};
use crate::command_line::CommandLine;
use crate::page_context::PageContext;
use crate::pages::allocations::logs::time_parameter;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::NodeStatus;
use pannier_util::clock::Timestamp;
use pannier_wire::types::backup::CUT_OFF_WARNING;
use pannier_wire::types::standby::VolumeStandby;
use pannier_wire::types::status::SwitchPhase;
use pannier_wire::types::volume::HostVolume;

/// Only what can work now: a volume on a node that is down can only fail over, or be restored on another node.
pub fn render(context: &PageContext, volume: &HostVolume) -> Html {
    if volume.recoverable_until.is_some() {
        return html! {};
    }
    let start = |verb: &str| CommandLine::new(format!("pannier volume {verb} {}", super::volumes::arguments(volume)));
    let action = |name, label, effect: &str, command, inputs| {
        let subject = Subject::Volume(volume.id.as_str().into());
        let needs = (Capability::HostVolumeWrite, Resource::Namespace(&volume.namespace));
        let hidden = [("volume", volume.id.as_str())];
        Action { name, target: &volume.id, label, effect: effect.to_owned(), command, subject, hidden: &hidden, inputs, needs }
            .render(context)
    };
    let backups = volume.id.parse().ok().and_then(|id| context.state.backups_of(Some(id)));
    if let Some(run) = backups.as_ref().and_then(|status| status.run.as_ref()) {
        let label = if run.restore { "Cancel the restore…" } else { "Cancel the backup…" };
        return action(
            "cancel-backup-volume",
            label,
            "The volume keeps its data, and its earlier backups stay.",
            start("backup -cancel"),
            None,
        );
    }
    let standby = volume.standby.as_ref();
    let switch = standby.and_then(VolumeStandby::active_switch);
    if switch.is_some_and(|switch| matches!(switch.phase, SwitchPhase::CatchingUp | SwitchPhase::Stopping)) {
        return action("cancel-switch-volume", "Cancel the switch…", "The volume stays on its node.", start("failover -cancel"), None);
    }
    if switch.is_some() || !volume.operation.is_empty() {
        return html! {};
    }
    let is_own = |id: pannier_model::NodeId| id.to_string() == volume.node_id;
    let is_down = volume.state != "ready" || context.state.nodes().any(|node| is_own(node.id) && node.status != NodeStatus::Ready);
    let others: Vec<_> = context.state.nodes().filter(|node| !is_own(node.id) && node.is_placeable()).collect();
    let node = choice_field("Node", "node", &html! { @for node in &others { option value=(node.id) { (node.name) } } });
    let name = field(&format!("Type {} to confirm", volume.name), &html! { input name="name" required autocomplete="off"; });
    let has_copy = volume.standby.iter().flat_map(|standby| &standby.copies).next().is_some();
    // Without the leader's reports a copy has no age, so only a recorded obstacle counts here.
    let can_switch = standby.is_some_and(|standby| standby.copies.iter().any(|copy| copy.obstacle.is_empty()));
    let is_failover_due = standby.is_some_and(|standby| standby.failover_due);
    let restorable = if is_failover_due { None } else { backups.as_ref().filter(|status| !status.backups.is_empty()) };
    html! {
        @if backups.is_some() && !is_down { (action("back-up-volume", "Back up…", "Makes a backup now, in addition to the schedule.", start("backup"), None)) }
        @if has_copy && is_down {
            @let effect = "Lets the standby take over. What was written after its last copy stays only on the old node.";
            @let inputs = html! {
                @if let Some(warning) = standby.and_then(VolumeStandby::force_warning) { p { "Warning: " (warning) "." } }
                (name)
            };
            (action("fail-over-volume", "Fail over…", effect, start("failover -force"), Some(inputs)))
        } @else if can_switch {
            (action("switch-volume", "Switch to the standby…", "Restarts the tasks on the standby. Nothing is lost.", start("failover"), None))
        } @else if !is_down && !volume.per_node && !others.is_empty() {
            (action("move-volume", "Move…", "Copies the data, and restarts the tasks on that node. Nothing is lost.", start("move").required("", "node", "NODE"), Some(node.clone())))
        }
        @if let Some(status) = restorable {
            @let choice = html! { @for backup in status.backups.iter().rev() { option value=(backup.id) { (super::backups::short_id(backup)) " of " (time_parameter(Timestamp(backup.time))) } } };
            @let inputs = html! {
                @if let Some(warning) = volume.restore_warning() { p { (warning) } }
                @if is_down { p { (CUT_OFF_WARNING) } input type="hidden" name="abandon_node" value="true"; }
                (choice_field("Backup", "backup", &choice)) @if is_down && !others.is_empty() { (node) } (name)
            };
            (action("restore-volume", "Restore…", "Replaces the data. The tasks restart without the changes since that backup.", start("restore").required("-backup", "backup", "ID").optional("-node", "node"), Some(inputs)))
        }
    }
}

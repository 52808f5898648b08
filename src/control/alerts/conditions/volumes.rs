//! The volumes on dead nodes, and what their restores have left there.
//!
//! An unavailable volume is a minor condition if its node was made ineligible or its alert silenced. So is one without a standby, backup or
//! other copy, because the only remedy is to bring the node back.

use super::{Conditions, condition, jobs};
use pannier_model::alert::Alert;
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Eligibility, JobStatus, Node, NodeStatus, Volume};
use pannier_state::State;
use pannier_state::standby_copies::FailoverWait;
use pannier_util::clock::Timestamp;

/// Each volume has a condition of its own, because those who see the node's may not know its name. `is_silenced`: the node's is.
pub(super) fn add(found: &mut Conditions, state: &State, node: &Node, is_silenced: bool) {
    // The tasks of a disconnected node are meant to go on, so their data must not be restored beside them.
    if node.status == NodeStatus::Disconnected {
        return;
    }
    for volume in state.volumes_of_node(node.id).filter(|volume| !volume.is_deleted() && !volume.is_per_node()) {
        let mut affected = Vec::new();
        for job in state.jobs_of_volume(volume).into_iter().filter(|job| !job.stop && job.status != JobStatus::Dead) {
            let key = jobs::subject_of(job);
            if !affected.contains(&key) {
                affected.push(key);
            }
        }
        if affected.is_empty() {
            continue;
        }
        let mut cause = format!("it is on {}, which does not answer{}", node.name, ways_out(state, volume, &node.name));
        let other = state.copy_on_other_node(volume);
        if let Some(other) = other {
            let node = &other.list.node_name;
            cause += &format!(". But the ready node {node} reports the same copy: if it has the original disk, adopt that instead");
        }
        let commands: Vec<String> = other.map(|other| other.command("adopt")).into_iter().chain(state.recovery_command(volume)).collect();
        let has_no_way_out = commands.is_empty() && state.fallback(volume).is_none();
        let is_explained = has_no_way_out || is_silenced || node.eligibility == Eligibility::Ineligible;
        let subject = Subject::Volume { namespace: volume.namespace.clone(), id: volume.id };
        let may_work = state.failover_wait(volume) == Some(FailoverWait::Boot);
        let title = format!("Volume {} {} unavailable", title_of(volume), if may_work { "may be" } else { "is" });
        found.add(Condition {
            importance: Importance::Effect.when(is_explained),
            since: (!node.is_suspect).then_some(node.status_updated_at),
            jobs: affected,
            ..condition(ConditionKind::VolumeUnavailable, subject, &volume.name, &title, &cause, &commands)
        });
    }
}

/// The volume's name, with its site if it has one.
pub(super) fn title_of(volume: &Volume) -> String {
    volume.site.as_ref().map_or_else(|| volume.name.to_string(), |site| format!("{} at {site}", volume.name))
}

/// Continues the sentence that the volume's node, `name`, does not answer.
fn ways_out(state: &State, volume: &Volume, name: &str) -> String {
    if let Some(wait) = state.failover_wait(volume) {
        return format!(". Bring {name} back, or {}", wait.advice());
    }
    let backup_time = state.restore_command(volume).map(|(_, time)| whole_seconds(time));
    let without_standby = match backup_time {
        Some(time) => format!(". Bring {name} back; or make sure that it is off, and restore the backup of {time}"),
        None => format!(", and it has no backup that could replace it. Bring {name} back"),
    };
    let Some(fallback) = state.fallback(volume) else { return without_standby };
    let standby = &fallback.listed.list.node_name;
    if fallback.command.is_none() {
        format!("{without_standby}. If you can, {}", fallback.advice())
    } else if state.needs_failover(fallback.listed) {
        format!(". Bring {name} back; or make sure that it is off, and force the failover to its standby {standby}")
    } else {
        format!(". Bring {name} back; or make sure that it is off, and adopt {}", fallback.description())
    }
}

/// The note for the end of an alert during which a volume was restored on another node.
pub fn restore_note(state: &State, alert: &Alert) -> Option<String> {
    let mut copies = state.objects::<Backups>().filter_map(|row| Some((row.subject, row.left_copy.as_ref()?)));
    match (alert.condition.kind, &alert.condition.subject) {
        (ConditionKind::VolumeUnavailable, Subject::Volume { id, .. }) => {
            let (_, left) = copies.find(|(subject, left)| *subject == BackupSubject::Volume(*id) && left.left_at >= alert.began_at)?;
            let (time, path, node) = (whole_seconds(left.backup_time), &left.path, &state.node(left.node)?.name);
            let mut note = format!("the backup of {time} was restored. What was written after it is only in {path} on {node}");
            let kept = state.copies_of_volume(*id).filter(|listed| listed.copy.copied_at() > Some(left.backup_time));
            if let Some(listed) = kept.max_by_key(|listed| listed.copy.recency()) {
                note += &format!(", and for a day in the standby copy on {}: see pannier volume copies", listed.list.node_name);
            }
            Some(note)
        }
        (ConditionKind::NodeDown, Subject::Node(id)) => {
            copies.find(|(_, left)| left.node == *id && left.left_at >= alert.began_at).zip(state.node(*id))?;
            Some("it came back. It keeps the old data of volumes that were restored elsewhere, unused: see pannier status".to_owned())
        }
        _ => None,
    }
}

pub(super) fn whole_seconds(time: Timestamp) -> String {
    Timestamp(time.seconds() * 1_000_000_000).rfc3339()
}

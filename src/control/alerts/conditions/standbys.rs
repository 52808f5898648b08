//! The volumes that lack a working standby, and what a failover has lost.

use super::Conditions;
use super::volume_copies::about;
use super::volumes::whole_seconds;
use pannier_model::condition::{Condition, ConditionKind};
use pannier_model::standby::{Failover, LOSS_SHOWN, Loss, Readiness};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, NodeStatus, VolumeId};
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;
use pannier_util::clock::Timestamp;

pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    for volume in state.volumes().filter(|volume| !volume.is_deleted()) {
        let Some(standby) = &volume.standby else { continue };
        let status = format!("pannier volume status{} {}", namespace_flag(&volume.namespace), volume.name);
        if let Some(problem) = &standby.problem {
            let title = if standby.policy.copies == 0 {
                "has no snapshots"
            } else if standby.lacks_witness && volume.standby_nodes().any(|own| own.readiness == Readiness::Ready) {
                "has no automatic failover"
            } else {
                "is not protected by a standby"
            };
            found.add(about(state, volume, ConditionKind::StandbyFailing, title, problem, std::slice::from_ref(&status)));
        }
        let mut causes = Vec::new();
        let mut commands = vec![status];
        let mut since = None;
        for Failover { from, from_name, from_copy, at, loss } in standby.failovers.iter().rev() {
            let left = state.copies_of_volume(volume.id).find(|listed| (listed.list.node, listed.copy.number) == (*from, *from_copy));
            let Some(loss) = loss else { continue };
            let is_discarded = left.is_some_and(|left| left.is_discarded());
            // A backup does not say which copies were discarded. After a restore, only a copy that a node still keeps is worth an alert.
            let is_outdated = is_restored_since(state, volume.id, *at) && left.is_none_or(|left| left.copy.retired_at.is_some());
            if is_discarded || is_outdated || now.waited_since(*at) >= LOSS_SHOWN {
                continue;
            }
            let place = left.map(|left| format!(", in {}", left.copy.path)).unwrap_or_default();
            let export = if left.is_some() && is_away(state, *from) {
                format!(". The export works once {from_name} is back")
            } else {
                String::new()
            };
            causes.push(format!(
                "it went on from a copy of {}. What was written after that is only on {from_name}{place}; {}{export}",
                whole_seconds(loss.copied_at),
                end_of(loss)
            ));
            if let Some(left) = left {
                commands.push(format!("{} {}.tar", left.command("export"), left.id()));
                commands.push(left.command("discard"));
            }
            since.get_or_insert(*at);
        }
        if since.is_some() {
            let cause = causes.join(". Before that, ");
            found.add(Condition { since, ..about(state, volume, ConditionKind::VolumeFailedOver, "has failed over", &cause, &commands) });
        }
    }
}

fn is_away(state: &State, node: NodeId) -> bool {
    state.node(node).is_none_or(|node| node.status != NodeStatus::Ready || node.is_suspect || node.is_awaited())
}

/// Whether the volume, or the whole cluster, has come back from a backup after this time.
fn is_restored_since(state: &State, volume: VolumeId, time: Timestamp) -> bool {
    let subjects = [BackupSubject::Cluster, BackupSubject::Volume(volume)];
    subjects.iter().filter_map(|subject| state.object::<Backups>(subject)?.restored_at).any(|restored_at| restored_at > time)
}

fn end_of(loss: &Loss) -> String {
    match loss.until() {
        Some(until) => format!("its tasks there wrote until {} at the latest", until.ceil_to_second().rfc3339()),
        None => "the end of these writes is not known: a machine that is only cut off writes until it hears of the failover".to_owned(),
    }
}

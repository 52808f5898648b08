//! The volumes whose data is not where the cluster's state expects it.

use super::{Conditions, condition};
use pannier_model::condition::{Condition, ConditionKind, Subject};
use pannier_model::volume::VolumeStatus;
use pannier_model::{NodeStatus, Volume};
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;
use pannier_state::volume_copies::Conflict;

pub(super) fn add(found: &mut Conditions, state: &State) {
    for volume in state.volumes() {
        let status = || format!("pannier volume status{} {}", namespace_flag(&volume.namespace), volume.id.short());
        match (state.volume_conflict(volume), &volume.status) {
            // The unknown volume has the condition.
            (Some(Conflict::Namesake(_)), _) => {}
            (Some(conflict), _) => {
                let command = if matches!(conflict, Conflict::Replaced(_)) { status() } else { conflict.copy().command("adopt") };
                let problem = "has newer data than the cluster's state knows";
                let cause = match conflict {
                    Conflict::Replaced(_) => with_fallback(state, volume, conflict.cause()),
                    _ => conflict.cause(),
                };
                found.add(about(state, volume, ConditionKind::VolumeConflict, problem, &cause, &[command]));
            }
            (None, VolumeStatus::Unavailable { reason, .. }) if !volume.is_deleted() => {
                let Some(node) = state.node(volume.node).filter(|node| node.status == NodeStatus::Ready) else { continue };
                let cause = with_fallback(state, volume, format!("on {}, {reason}", node.name));
                found.add(about(state, volume, ConditionKind::VolumeUnavailable, "is unavailable", &cause, &[status()]));
            }
            (None, _) => {}
        }
    }
    for listed in state.listed_copies().filter(|listed| state.is_unknown_volume(*listed)) {
        let Some(volume) = listed.copy.recorded() else { continue };
        let node = &listed.list.node_name;
        let path = listed.place();
        let cause = format!("its data is on {node}, in {path}. Adopt it; if it is no longer needed, use `pannier volume discard` instead");
        let problem = "is missing from the cluster's state";
        found.add(about(state, volume, ConditionKind::VolumeConflict, problem, &cause, &[listed.command("adopt")]));
    }
}

/// Adds the way out that a standby's copy offers.
fn with_fallback(state: &State, volume: &Volume, cause: String) -> String {
    match state.standby_advice(volume) {
        Some(advice) => format!("{cause}. If that data is lost, {advice}"),
        None => cause,
    }
}

pub(super) fn about(state: &State, volume: &Volume, kind: ConditionKind, problem: &str, cause: &str, commands: &[String]) -> Condition {
    let subject = Subject::Volume { namespace: volume.namespace.clone(), id: volume.id };
    let jobs =
        state.jobs_of_volume(volume).into_iter().filter(|job| !job.stop && job.parent_id.is_none()).map(|job| job.key.clone()).collect();
    let title = format!("Volume {} {problem}", super::volumes::title_of(volume));
    Condition { jobs, ..condition(kind, subject, &volume.name, &title, cause, commands) }
}

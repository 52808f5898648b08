//! The state of a fleet is saved again soon after a release or the retirement of a box. A recovery from the nightly backup alone would
//! put old programs on the new data of every shop, and take a site from its new box.

use std::time::Duration;

use pannier_model::site::Site;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// A release changes the state for as long as it lasts, so these backups begin at least this far apart.
const MIN_GAP: Duration = Duration::from_secs(5 * 60);

/// When the state has to be saved for such a change. `None` if the last backup has all of them.
pub(super) fn next_backup(state: &State, row: &Backups, now: Timestamp) -> Option<Timestamp> {
    if row.subject != BackupSubject::Cluster || !row.is_scheduled || state.objects::<Site>().next().is_none() {
        return None;
    }
    let saved_at = row.last_run.as_ref().map_or(row.settled_at, |last| last.started_at);
    let retirements = state.objects::<Site>().flat_map(|site| site.retired.values().copied());
    let releases = state.deployments().filter(|deployment| state.job(&deployment.job.key).is_some_and(|job| job.is_project_at_sites()));
    let mut changes = retirements.chain(releases.map(|deployment| deployment.modify_time));
    changes.any(|changed_at| saved_at < changed_at && !changed_at.is_ahead_of(now)).then(|| saved_at + MIN_GAP)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;
    use pannier_state::Command;
    use pannier_state::objects::Write;

    #[test]
    fn a_retirement_after_the_last_backup_makes_another_one_due() {
        let mut state = State::default();
        let site = Site { retired: [(NodeId(1), Timestamp(20))].into(), ..Site::new("shop".into(), Timestamp(0)) };
        state.must(Command::WriteObjects { writes: vec![Write::put(site).into()] });
        let due_if_saved_at =
            |settled_at| next_backup(&state, &Backups { is_scheduled: true, settled_at, ..Backups::paused() }, Timestamp(40));
        assert_eq!(due_if_saved_at(Timestamp(10)), Some(Timestamp(10) + MIN_GAP));
        assert_eq!(due_if_saved_at(Timestamp(30)), None);
    }
}

//! Finds the volumes that are saved at one moment.
//!
//! Their runs are written in one command, and have the same start time. The node recognizes them by that.
//!
//! The volumes belong to one project or instance, are on one node, and have the same `cron`, `time_zone`, `max_pause` and `consistency`,
//! which is not `live`. A volume is saved at another moment if it is busy, if its backup fails or repairs its repository, or if the agent
//! restarts during its upload.

use super::decision::{current_row, volume_of};
use pannier_model::backup_policy::{BackupPolicy, Consistency};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Text, Volume};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// What a job uses a volume for.
struct Usage<'a> {
    project: Option<&'a str>,
    job: &'a Text,
    group: &'a Text,
    /// `None`: all instances have the same volume.
    instance: Option<u32>,
}

impl Usage<'_> {
    fn is_related(&self, other: &Self) -> bool {
        if self.job == other.job && self.group == other.group {
            return self.instance.zip(other.instance).is_none_or(|(own, other)| own == other);
        }
        self.project.is_some() && self.project == other.project
    }
}

/// The rows of the other idle volumes on the same node that belong to the same project or instance, and have the same schedule.
pub(super) fn related_rows(state: &State, row: &Backups, now: Timestamp) -> Vec<Backups> {
    let Some((volume, policy)) = volume_of(state, row).zip(row.policy.as_ref()) else { return Vec::new() };
    let mut candidates = Vec::new();
    for other in state.volumes_of_node(volume.node).filter(|other| other.id != volume.id && other.namespace == volume.namespace) {
        let Some(other_row) = current_row(state, BackupSubject::Volume(other.id), now) else { continue };
        let has_data = other.path().is_some() && !other.is_deleted() && !other_row.awaits_restore;
        let is_idle = other.operation.is_none() && other_row.run.is_none();
        let is_alike = other_row.is_scheduled && other_row.policy.as_ref().is_some_and(|its| can_share_pause(policy, its));
        if has_data && is_idle && is_alike {
            candidates.push((other_row, usages(state, other)));
        }
    }
    // A volume of two jobs connects the other volumes of both.
    let mut pending = usages(state, volume);
    let mut related = Vec::new();
    while let Some(usage) = pending.pop() {
        while let Some(position) = candidates.iter().position(|(_, its)| its.iter().any(|other| usage.is_related(other))) {
            let (other_row, its) = candidates.remove(position);
            related.push(other_row);
            pending.extend(its);
        }
    }
    related
}

/// Like [`related_rows`], for a backup that is due. One that keeps failing must not use up the `keep_last` of the others with its retries.
pub(super) fn scheduled_with(state: &State, row: &Backups, now: Timestamp) -> Vec<Backups> {
    let mut related = related_rows(state, row, now);
    if row.failure.as_ref().is_some_and(|failure| failure.count > 1) {
        related.retain(|other| other.failure.is_some() || other.next_backup(now).is_some_and(|due| due <= now));
    }
    related
}

/// The start of the row's backup, if that is in progress and has started with that of another volume.
pub(super) fn shared_start(state: &State, row: &Backups) -> Option<Timestamp> {
    let start = row.run.as_ref().filter(|run| !run.is_restore())?.started_at;
    let has_start = |other: &Backups| {
        other.run.as_ref().is_some_and(|run| run.started_at == start) || other.last_run.as_ref().is_some_and(|run| run.started_at == start)
    };
    state.objects::<Backups>().any(|other| other.subject != row.subject && has_start(other)).then_some(start)
}

fn can_share_pause(a: &BackupPolicy, b: &BackupPolicy) -> bool {
    let has_same_schedule = a.cron == b.cron && a.time_zone == b.time_zone;
    let has_same_pause = a.consistency == b.consistency && a.max_pause == b.max_pause;
    has_same_schedule && has_same_pause && a.consistency != Consistency::Live
}

fn usages<'a>(state: &'a State, volume: &Volume) -> Vec<Usage<'a>> {
    let mut found = Vec::new();
    for job in state.jobs_of_volume(volume) {
        for group in &job.groups {
            for request in group.volumes.values().filter(|request| request.names(&volume.name)) {
                let instance = request.instance_of(&volume.name);
                found.push(Usage { project: job.project(), job: &job.key.id, group: &group.name, instance });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_related_by_their_instance_or_their_project() {
        let [job, db, web] = ["shop", "db", "web"].map(Text::from);
        let usage = |project, group, instance| Usage { project, job: &job, group, instance };
        assert!(usage(None, &db, None).is_related(&usage(None, &db, Some(1))));
        assert!(!usage(None, &db, Some(0)).is_related(&usage(None, &db, Some(1))));
        assert!(!usage(None, &db, None).is_related(&usage(None, &web, None)));
        assert!(usage(Some("shop"), &db, None).is_related(&usage(Some("shop"), &web, None)));
    }
}

//! The volumes of a site, and their backups.

use pannier_model::volume::Volume;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_state::{FinalBackup, State};
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::site::{BackupState, FinalBackupState, SiteHealth, SiteProblem, SiteVolume};

/// The site that owns the volume. One without an owner belongs to the site of its node, unless that node is retired.
pub fn site_of_volume<'a>(state: &'a State, volume: &'a Volume) -> Option<&'a str> {
    volume.site.as_deref().or_else(|| state.node(volume.node).filter(|node| !state.is_retired(node.id))?.site())
}

fn scheduled<'a>(state: &'a State, volume: &Volume) -> Option<&'a Backups> {
    let row = state.object::<Backups>(&BackupSubject::Volume(volume.id))?;
    row.is_scheduled.then_some(&**row)
}

/// Of several volumes, the one with the least of these values has the worst backup.
pub(super) fn last_backup(state: &State, volume: &Volume) -> (BackupState, Option<Timestamp>) {
    match scheduled(state, volume).map(Backups::newest) {
        None => (BackupState::NoneConfigured, None),
        Some(None) => (BackupState::Never, None),
        Some(Some(newest)) => (BackupState::Saved, Some(newest.time)),
    }
}

pub(super) fn problem(state: &State, site: &str, volume: &Volume) -> Option<SiteProblem> {
    let row = scheduled(state, volume)?;
    let is_damaged = row.verification.as_ref().is_some_and(|verification| verification.is_damaged);
    let message = match &row.failure {
        Some(failure) => format!("the last backup of {} has failed: {}", volume.name, failure.message),
        None if is_damaged => format!("the backups of {} are damaged", volume.name),
        None => return None,
    };
    let command = format!("pannier volume backups{} -site {} {}", namespace_flag(&volume.namespace), quoted(site), quoted(&volume.name));
    Some(SiteProblem { health: SiteHealth::Warning, message, command })
}

pub(super) fn describe(state: &State, volume: &Volume) -> SiteVolume {
    let (backup_state, time) = last_backup(state, volume);
    SiteVolume {
        id: volume.id.to_string(),
        namespace: volume.namespace.to_string(),
        name: volume.name.to_string(),
        node_id: volume.node.to_string(),
        backup_state,
        last_backup: time.map(Timestamp::rfc3339),
        final_backup: final_backup(state, volume),
    }
}

fn final_backup(state: &State, volume: &Volume) -> Option<FinalBackupState> {
    Some(match state.final_backup(volume)? {
        FinalBackup::Saved => FinalBackupState::Saved,
        _ if state.are_backups_paused() => FinalBackupState::Postponed,
        FinalBackup::AwaitsBox => FinalBackupState::Postponed,
        FinalBackup::Failed if volume.operation.is_none() => FinalBackupState::Failed,
        FinalBackup::AwaitsStop | FinalBackup::Due | FinalBackup::Failed => FinalBackupState::Running,
    })
}

/// A closed site has a problem for as long as its backups lack the last writes.
pub(super) fn problem_of_closed_site(state: &State, site: &str, volume: &Volume) -> Option<SiteProblem> {
    let (reason, command) = match final_backup(state, volume)? {
        FinalBackupState::Saved | FinalBackupState::Running => return None,
        FinalBackupState::Failed => return problem(state, site, volume),
        FinalBackupState::Postponed if state.are_backups_paused() => ("the backups are paused", "pannier operator resume".to_owned()),
        FinalBackupState::Postponed => ("its node is offline", format!("pannier node status {}", volume.node.short())),
    };
    let message = format!("{} has no last backup yet, because {reason}", volume.name);
    Some(SiteProblem { health: SiteHealth::Warning, message, command })
}

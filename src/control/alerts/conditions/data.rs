//! The conditions of backups, certificates, alert channels and sources.

use std::time::Duration;

use super::{Conditions, condition};
use pannier_model::Job;
use pannier_model::alert::AlertChannel;
use pannier_model::certificate::{Certificate, CertificateFailureKind, CertificateState};
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::source::Source;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;

/// A failed renewal starts an alert if the certificate has less time left than this.
const CERTIFICATE_NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

pub(super) fn add_backups(found: &mut Conditions, state: &State) {
    let is_paused = state.are_backups_paused();
    if is_paused && state.objects::<Backups>().any(|row| row.is_scheduled) {
        let cause =
            "they would go to the targets of the cluster whose state was recovered here. Take over only if that one is out of service";
        let commands = ["pannier operator resume".to_owned()];
        found.add(condition(ConditionKind::BackupFailed, Subject::Cluster, "", "The backups are paused", cause, &commands));
    }
    for row in state.objects::<Backups>().filter(|row| (row.is_scheduled && !is_paused) || row.awaits_restore) {
        let Some(cause) = backup_problem(row) else { continue };
        let since = row.failure.as_ref().map(|failure| failure.at);
        let kind = ConditionKind::BackupFailed;
        let can_retry = row.failure.is_some() && !row.awaits_restore;
        let BackupSubject::Volume(id) = row.subject else {
            let title = "The backups of the cluster's state have a problem";
            let mut commands = vec!["pannier operator backup status".to_owned()];
            commands.extend(can_retry.then(|| "pannier operator backup run".to_owned()));
            found.add(Condition { since, ..condition(kind, Subject::Cluster, "", title, &cause, &commands) });
            continue;
        };
        let Some(volume) = state.volume(id).filter(|volume| !volume.is_deleted() && !state.is_out_of_service(volume)) else { continue };
        let subject = Subject::Volume { namespace: volume.namespace.clone(), id };
        let title = format!("The backups of volume {} have a problem", super::volumes::title_of(volume));
        let command = |name: &str| format!("pannier volume {name}{} {}", namespace_flag(&volume.namespace), id.short());
        let mut commands = vec![command("backups")];
        commands.extend(can_retry.then(|| command("backup")));
        let jobs = state.jobs_of_volume(volume).into_iter().filter(|job| job.parent_id.is_none()).map(|job| job.key.clone()).collect();
        found.add(Condition { since, jobs, ..condition(kind, subject, &volume.name, &title, &cause, &commands) });
    }
}

/// The new volumes that wait because their targets have backups of their names.
pub(super) fn add_stopped_volumes(found: &mut Conditions, state: &State) {
    for row in state.objects::<Backups>().filter(|row| row.run.is_none()) {
        let BackupSubject::Volume(id) = row.subject else { continue };
        let Some(volume) = state.volume(id).filter(|volume| volume.is_stopped_at_backups() && !volume.is_deleted()) else { continue };
        let subject = Subject::Volume { namespace: volume.namespace.clone(), id };
        let title = format!("Volume {} waits for a restore", super::volumes::title_of(volume));
        let cause = volume.status.problem().map(ToString::to_string).unwrap_or_default();
        let jobs = state.jobs_of_volume(volume).into_iter().filter(|job| job.parent_id.is_none()).map(|job| job.key.clone()).collect();
        found.add(Condition { jobs, ..condition(ConditionKind::VolumeUnavailable, subject, &volume.name, &title, &cause, &[]) });
    }
}

pub(super) fn add_pending_retentions(found: &mut Conditions, state: &State, now: Timestamp) {
    for volume in state.volumes() {
        let Some(pending) = state.pending_retention(volume, None, now) else { continue };
        let subject = Subject::Volume { namespace: volume.namespace.clone(), id: volume.id };
        let title = format!("A lower retention of the backups of volume {} waits for a confirmation", super::volumes::title_of(volume));
        let cause = format!("{}. To keep them, put the higher numbers in the `backup` block instead of confirming", pending.cut);
        found.add(condition(ConditionKind::ApprovalNeeded, subject, &volume.name, &title, &cause, &[pending.command]));
    }
}

fn backup_problem(row: &Backups) -> Option<String> {
    if let Some(last) = row.last_run.as_ref().filter(|_| row.awaits_restore && row.run.is_none()) {
        return Some(format!("it has no data: the restore has failed: {}", last.error.as_deref().unwrap_or_default()));
    }
    let damage = row.verification.as_ref().filter(|verification| verification.is_damaged).map(|_| "the repository is damaged".to_owned());
    let result = if damage.is_some() && row.has_saved() { "has found damage" } else { "has failed" };
    row.failure.as_ref().map(|failure| format!("the last backup {result}: {}", failure.message)).or(damage)
}

pub(super) fn add_certificates(found: &mut Conditions, state: &State, now: Timestamp) {
    for row in state.objects::<Certificate>().filter(|row| row.unused_since.is_none()) {
        let (status, host) = (row.status(now), &row.host);
        let title = match status.state {
            CertificateState::Valid if status.error.is_some() => format!("The certificate of {host} expires without a successor"),
            CertificateState::Expired => format!("The certificate of {host} has expired"),
            CertificateState::Failed => format!("{host} has no certificate"),
            CertificateState::Valid | CertificateState::Pending => continue,
        };
        let expiry = status.expires_at.map(|at| format!(" (valid until {at})")).unwrap_or_default();
        let cause = format!("{}{expiry}", status.error.as_deref().unwrap_or("it was not renewed"));
        let has_time = status.expires_at.is_some_and(|at| at.since(now) > CERTIFICATE_NOTICE);
        let needs_operator = row.failure.as_ref().is_some_and(|failure| failure.kind == CertificateFailureKind::WouldHideWildcard);
        let has_host = |job: &Job| job.ingresses().any(|routed| routed.ingress.certified_hosts().any(|own| own == host));
        let commands = ["pannier ingress list -namespace '*'".to_owned()];
        found.add(Condition {
            jobs: state.routed_jobs().filter(|job| has_host(job)).map(|job| job.key.clone()).collect(),
            importance: Importance::Harmless.when(has_time && !needs_operator),
            ..condition(ConditionKind::CertificateExpiring, Subject::Host(host.clone()), host, &title, &cause, &commands)
        });
    }
}

pub(super) fn add_channels(found: &mut Conditions, state: &State) {
    for channel in state.objects::<AlertChannel>() {
        let (name, Some(cause)) = (&channel.name, &channel.record.failure) else { continue };
        let (title, commands) = (format!("The alert channel {name} fails"), [format!("pannier alert test {}", quoted(name))]);
        found.add(condition(ConditionKind::ChannelFailing, Subject::Channel(name.clone()), name, &title, cause, &commands));
    }
}

pub(super) fn add_sources(found: &mut Conditions, state: &State) {
    for source in state.objects::<Source>().filter(|source| !source.is_paused) {
        let (name, Some(failure)) = (&source.name, &source.status.failure) else { continue };
        let subject = Subject::Source { namespace: source.namespace.clone(), name: name.clone() };
        let (title, commands) = (format!("The sync of source {name} fails"), [format!("pannier source status {name}")]);
        let since = Some(failure.since);
        found.add(Condition { since, ..condition(ConditionKind::SyncFailed, subject, name, &title, &failure.message, &commands) });
    }
}

pub(super) fn add_logs(found: &mut Conditions, state: &State, now: Timestamp) {
    const DROP_SHOWN: std::time::Duration = std::time::Duration::from_secs(3600);
    let Some(settings) = state.object::<pannier_model::log_settings::LogSettings>(&()) else { return };
    let mut causes: Vec<String> = settings.copy_failure.iter().map(|failure| format!("copies: {failure}")).collect();
    for sink in &settings.sinks {
        causes.extend(sink.failure.iter().map(|failure| format!("sink {}: {failure}", sink.name)));
        if sink.dropped_at.is_some_and(|at| now.waited_since(at) < DROP_SHOWN) {
            causes.push(format!("sink {}: {} lines were dropped", sink.name, sink.dropped.values().sum::<u64>()));
        }
    }
    if !causes.is_empty() {
        let (title, commands) = ("Logs are not delivered", ["pannier log status".to_owned()]);
        found.add(condition(ConditionKind::LogDeliveryFailing, Subject::Cluster, "", title, &causes.join("; "), &commands));
    }
}

//! The progress of a volume's backup, restore or move, and the outcome of its last restore and move.

use maud::{Html, html};

use super::backups::short_id;
use crate::components::{self, Severity};
use crate::page_context::PageContext;
use pannier_model::VolumeId;
use pannier_model::volume_backup::CANCELLED;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_wire::types::backup::{BackupResult, BackupRun, BackupStatus};
use pannier_wire::types::volume_move::{MovePhase, MovedServices, VolumeMove};

pub async fn render(context: &PageContext, id: VolumeId, backups: Option<&BackupStatus>) -> Html {
    let has_moves = context.unfiltered.moves_of_volume(id).next().is_some();
    let path = format!("/v1/volume/host/{id}/moves?namespace=*&stale=true");
    let moves: Vec<VolumeMove> = if has_moves { context.get_soon(&path).await.unwrap_or_default() } else { Vec::new() };
    // The move that was undone tells of its way back, too.
    let undone = moves.get(1).filter(|row| matches!(row.services, Some(MovedServices::Returning | MovedServices::Returned)));
    let is_restoring = backups.and_then(|status| status.run.as_ref()).is_some_and(|run| run.restore);
    html! {
        @if let Some(run) = backups.and_then(|status| status.run.as_ref()) { (running(run)) }
        @if let Some(last) = backups.and_then(|status| status.last_restore.as_ref()).filter(|_| !is_restoring) { (restored(last)) }
        @if let Some(row) = undone.or(moves.first()) { (moved(row)) }
    }
}

fn card(severity: Severity, heading: &str, note: &Html, began: i64) -> Html {
    let began = html! { span class="quiet" { "began " (components::time(Timestamp(began))) } };
    components::lead(severity, heading, note, &began, &html! {})
}

/// Empty while the total is not known.
fn progress(done_bytes: u64, total_bytes: u64) -> Html {
    html! { @if total_bytes > 0 { ": " (human_size(done_bytes)) " of " (human_size(total_bytes)) } }
}

fn running(run: &BackupRun) -> Html {
    let heading = if run.restore { "Restore in progress" } else { "Backup in progress" };
    card(Severity::Busy, heading, &html! { (run.step) (progress(run.bytes, run.total_bytes)) }, run.start_time)
}

fn restored(last: &BackupResult) -> Html {
    let source = html! {
        @if let Some(backup) = &last.backup { "The volume got the backup " (short_id(backup)) ", made " (components::time(Timestamp(backup.time))) "." }
    };
    match last.error.as_str() {
        "" => card(Severity::Over, "Restored", &source, last.start_time),
        CANCELLED => card(Severity::Over, "The restore was cancelled", &html! {}, last.start_time),
        error => card(Severity::Bad, "The restore has failed", &html! { (error) }, last.start_time),
    }
}

fn moved(row: &VolumeMove) -> Html {
    if !row.is_settled() {
        return card(
            Severity::Busy,
            &row.headline(),
            &html! { (row.status()) (progress(row.done_bytes, row.total_bytes)) },
            row.start_time,
        );
    }
    let (severity, heading) = match row.phase {
        _ if !row.error.is_empty() => (Severity::Bad, "The move has failed"),
        MovePhase::Cancelled => (Severity::Over, "The move was cancelled"),
        _ => (Severity::Over, "Moved"),
    };
    card(severity, heading, &html! { (row.status()) }, row.start_time)
}

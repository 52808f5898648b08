//! The backups on the page of a volume, and their problems on the overview.

use maud::{Markup, html};

use crate::components;
use crate::page_context::PageContext;
use pannier_api::types::backup::BackupStatus;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;

/// One line for each volume whose backups have a problem, and for the cluster's state.
pub fn problems(context: &PageContext) -> Vec<Markup> {
    let subjects = std::iter::once(None).chain(context.state.volumes().map(|volume| Some(volume.id)));
    let line = |status: BackupStatus| {
        let problem = status.problem()?;
        Some(html! {
            @if status.volume_id.is_empty() { "The cluster's state" }
            @else { a href={ (super::volumes::ADDRESS) "/" (status.volume_id) } { (status.name) } }
            " " (components::state("failed")) " " (problem)
        })
    };
    subjects.filter_map(|subject| context.state.backups_of(subject)).filter_map(line).collect()
}

pub fn section(status: &BackupStatus) -> Markup {
    html! {
        h2 { "Backups" }
        @if let Some(problem) = status.problem() { p role="status" { (components::state("failed")) " " (problem) } }
        @if let Some(run) = &status.run {
            p role="status" { @if run.restore { "A restore" } @else { "A backup" } " is in progress: " (run.step) }
        }
        p class="facts" {
            span class="id" { (status.repository) }
            @if status.next_time > 0 {
                @let next = Timestamp(status.next_time).rfc3339();
                ", next at " time datetime=(next) data-plain { (next) }
            }
            @if status.verify_time > 0 { ", verified " (components::time(Timestamp(status.verify_time))) }
        }
        @if let Some(reminder) = status.password_reminder() { p { (reminder) } }
        @if status.backups.is_empty() { p { "There is no backup yet." } }
        @else {
            table {
                thead { tr { th { "Backup" } th { "Made" } th { "Size" } th { "Added" } } }
                tbody {
                    @for backup in status.backups.iter().rev() {
                        tr {
                            td class="id" { (backup.id.get(..8).unwrap_or(&backup.id)) }
                            td { (components::time(Timestamp(backup.time))) }
                            td { (human_size(backup.bytes)) }
                            td { (human_size(backup.added_bytes)) }
                        }
                    }
                }
            }
        }
    }
}

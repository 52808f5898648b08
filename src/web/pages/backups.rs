//! The backups on the page of a volume.

use maud::{Markup, html};

use crate::components;
use pannier_api::types::backup::BackupStatus;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;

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

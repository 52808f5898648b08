//! The backups of a volume.

use maud::{Html, html};

use crate::components::{self, Severity};
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_wire::types::backup::{Backup, BackupStatus};

/// The state of the last backup, for a cell.
pub fn summary(status: Option<&BackupStatus>) -> Html {
    html! {
        @match status.map(|status| (status, status.backups.last())) {
            None => { (Severity::Over.label("no backups")) }
            Some((status, _)) if status.run.is_some() => { (Severity::Busy.label("in progress")) }
            Some((status, _)) if status.paused => { (Severity::Bad.label("paused")) }
            Some((status, _)) if status.problem().is_some() => { (Severity::Bad.label("backup failed")) }
            Some((_, None)) => { (Severity::Over.label("none yet")) }
            Some((_, Some(last))) => { (components::state("saved")) span class="quiet" { " · " (components::time(Timestamp(last.time))) } }
        }
    }
}

pub fn short_id(backup: &Backup) -> &str {
    backup.id.get(..8).unwrap_or(&backup.id)
}

/// `arguments` select the volume on the command line.
pub fn section(status: Option<&BackupStatus>, arguments: &str) -> Html {
    let Some(status) = status else {
        let help = html! { p { "A " a href="/ui/docs/backup" { code { "backup" } " block" } " saves it on a schedule." } };
        return components::section("Backups", "", &html! {}, &components::empty("This volume has no backups.", &help));
    };
    let time = |at: i64, show: fn(Timestamp) -> Html| {
        if at > 0 {
            show(Timestamp(at))
        } else {
            html! {}
        }
    };
    let facts = [
        ("Last backup", html! { (summary(Some(status))) @if let Some(problem) = status.problem() { p { (problem) } } }),
        ("Next backup", time(status.next_time, components::future_time)),
        ("Verified", time(status.verify_time, components::time)),
        ("Retention", html! { @if let Some(pending) = &status.pending_retention { (pending.message) } }),
        ("Old data", html! { @if let Some(note) = status.left_copy_note() { (note) } }),
        ("Site", html! { (status.site) }),
        ("Earlier backups", html! { @if let Some(note) = status.earlier_note() { (note) } }),
        ("Repository", html! { code { (status.repository) } }),
        ("Password", html! { @if let Some(reminder) = status.password_reminder() { @for line in reminder.lines() { p { (line) } } } }),
    ];
    let headings = html! { th { "Backup" } th { "Made" } th class="number wide" { "Files" } th class="number" { "Size" } th class="number" { "Added" } };
    let content = html! {
        (components::pairs(&facts))
        @if !status.backups.is_empty() {
            (components::table(&headings, &html! {
                @for backup in status.backups.iter().rev() {
                    tr {
                        td { code { (short_id(backup)) } }
                        td { (components::time(Timestamp(backup.time))) }
                        td class="number wide" { (backup.files) }
                        td class="number" { (human_size(backup.bytes)) }
                        td class="number" { (human_size(backup.added_bytes)) }
                    }
                }
            }))
        }
        (components::command(&format!("pannier volume backup {arguments}")))
    };
    components::section("Backups", "", &html! {}, &content)
}

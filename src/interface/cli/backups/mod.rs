//! What the commands about backups of volumes and of the cluster's state share.

pub mod repository;
pub mod run;

use std::time::Duration;

use crate::progress::short;
use crate::style::{Style, printable};
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_client::Client;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::types::backup::{Backup, BackupStatus};

const DAMAGE_WARNING: &str =
    "Warning: the repository is damaged. Backups that cannot be read are left out, and one of them may be the newest.";

/// Whether a summary reminds the user to keep a copy of a generated password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reminder {
    Shown,
    Omitted,
}

/// The section `Backups` of a status, for the volumes of one job or, with an empty `job`, for all. Empty if there are none, or they cannot
/// be read.
pub async fn overview(client: &Client, job: &str, reminder: Reminder, style: Style) -> String {
    let all = client.list_backups(job).await.unwrap_or_default();
    let text = summary(&all, reminder, style);
    match state_reminder(client, &all).await {
        Some(note) => format!("{}\n{note}\n", text.trim_end()),
        None => text,
    }
}

/// `None` unless volumes have backups and the cluster's state has none. A token that may not read the latter gets no reminder.
async fn state_reminder(client: &Client, all: &[BackupStatus]) -> Option<String> {
    let target = all
        .iter()
        .filter(|status| !status.name.is_empty() && status.next_time > 0)
        .find_map(|status| status.policy.as_ref()?.target.as_ref())?;
    let is_missing = client.backups("").await.map_or_else(|error| error.is_not_found(), |state| state.next_time == 0 && !state.paused);
    is_missing.then(|| {
        format!(
            "The cluster's state has no backup. A recovery needs it for the jobs, the variables and the passwords of these backups:\n  \
             pannier operator backup enable {}",
            printable(&pannier_util::shell::quoted(target))
        )
    })
}

pub fn summary(all: &[BackupStatus], reminder: Reminder, style: Style) -> String {
    if all.is_empty() {
        return String::new();
    }
    let mut table = Table::new(["Volume", "Last Backup", "Next Backup", "Status"]);
    let mut notes: Vec<String> = Vec::new();
    for status in all {
        let title = status.title();
        let name = if status.name.is_empty() { "(cluster state)" } else { &title };
        table.row([name.into(), age(status).into(), time::at(status.next_time).into(), condition(status)]);
        if !status.paused {
            notes.extend(status.problem().map(|problem| printable(&format!("{name}: {problem}"))));
        }
        notes.extend(status.left_copy_note().map(|note| printable(&format!("{name}: {note}"))));
        if status.pending_retention.is_some() {
            notes.push(printable(&format!("{name}: a lower retention is not confirmed: see `pannier volume backups VOLUME`")));
        }
        notes.extend(status.password_reminder().filter(|text| reminder == Reminder::Shown && !notes.contains(text)));
    }
    notes.extend(all.iter().find(|status| status.paused).and_then(BackupStatus::problem).map(|problem| format!("Note: {problem}")));
    let with_earlier = all.iter().filter(|status| !status.earlier_repositories.is_empty()).count();
    if with_earlier > 0 {
        notes.push(format!("Volumes with an earlier repository that is not pruned: {with_earlier}. See `pannier volume backups VOLUME`"));
    }
    section(style, "Backups", &std::iter::once(table.render(style)).chain(notes).collect::<Vec<_>>().join("\n"))
}

/// The settings and all backups of one volume, or of the cluster's state.
pub fn details(status: &BackupStatus, verbose: bool, style: Style) -> String {
    let mut facts = Pairs::default();
    facts.add_some("Volume", &status.name);
    facts.add_some("Site", &status.site);
    facts.add_some("Repository", &status.repository);
    facts.add_some("Earlier Backups", &status.earlier_note().unwrap_or_default());
    if let Some(policy) = status.policy.as_ref().filter(|_| status.next_time > 0) {
        facts.add(
            "Schedule",
            format!("{} ({})", policy.cron.as_deref().unwrap_or_default(), policy.time_zone.as_deref().unwrap_or_default()),
        );
    }
    facts.add("Last Backup", age(status));
    facts.add("Next Backup", time::at(status.next_time));
    facts.add("Last Verified", time::ago(status.verify_time, Timestamp::now()));
    facts.add_some("Tasks Paused For", &paused_for(status).unwrap_or_default());
    facts.add("Status", condition(status));
    facts.add_some("Problem", &status.problem().unwrap_or_default());
    facts.add_some("Note", &status.left_copy_note().unwrap_or_default());
    if let Some(pending) = &status.pending_retention {
        facts.add_some("Retention", &pending.message);
    }
    let listed = section(style, "Backups", &table(&status.backups, verbose, style));
    format!("{}\n{listed}", facts.render(style))
}

/// The newest is first.
pub fn table(backups: &[Backup], verbose: bool, style: Style) -> String {
    let mut table = Table::new(["ID", "Time", "Files", "Size", "Added"]);
    for backup in backups.iter().rev() {
        let id = if verbose { backup.id.as_str() } else { short(&backup.id) };
        let (size, added) = (human_size(backup.bytes), human_size(backup.added_bytes));
        table.row([id.into(), time::at(backup.time).into(), backup.files.into(), size.into(), added.into()]);
    }
    table.render_or("No backups", style)
}

fn age(status: &BackupStatus) -> String {
    status.backups.last().map_or_else(|| "never".to_owned(), |newest| time::ago(newest.time, Timestamp::now()))
}

fn condition(status: &BackupStatus) -> Cell {
    match &status.run {
        Some(run) => Cell::status("pending").with_text(&format!("{} ({})", if run.restore { "restore" } else { "backup" }, run.step)),
        None if status.paused => Cell::status("paused"),
        None if status.problem().is_some() => Cell::status("failed"),
        None if status.next_time == 0 => "not scheduled".into(),
        None if status.backups.is_empty() => Cell::status("pending"),
        None => Cell::status("successful"),
    }
}

fn paused_for(status: &BackupStatus) -> Option<String> {
    (status.paused_for > 0).then(|| go_duration::format(Duration::from_millis(status.paused_for.div_ceil(1_000_000))))
}

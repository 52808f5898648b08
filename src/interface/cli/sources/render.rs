//! Sources as text.

use crate::jobs::diff;
use crate::style::{Style, printable};
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_util::clock::Timestamp;
use pannier_wire::types::source::Source;
use pannier_wire::types::source_text::short_commit;

pub fn list(sources: &[Source], style: Style, now: Timestamp) -> String {
    let mut table = Table::new(["Name", "Namespace", "Status", "Commit", "Applied", "Jobs", "Repository"]);
    let mut failures = String::new();
    for source in sources {
        let commit = source.commit.clone().unwrap_or_default();
        table.row([
            (&source.name).into(),
            (&source.settings.namespace).into(),
            Cell::status(&source.status),
            short_commit(&commit.id).into(),
            time::ago(commit.apply_time, now).into(),
            source.jobs.len().to_string().into(),
            (&source.settings.url).into(),
        ]);
        if let Some(failure) = &source.failure {
            failures += &format!("\n{}: {}", source.name, printable(failure.message.lines().next().unwrap_or_default()));
        } else if super::releases::has_failed(source) {
            failures += &format!("\n{0}: a release has failed; `pannier source status {0}` says more", source.name);
        }
    }
    table.render_or("No sources. Create one with: pannier source create NAME -url URL -path DIR", style) + &failures
}

pub fn status(source: &Source, style: Style, now: Timestamp) -> String {
    let mut text = facts(source, now).render(style) + "\n";
    if let Some(failure) = &source.failure {
        let lines: Vec<String> = failure.message.lines().map(printable).collect();
        text += &section(style, &format!("{} (first failure {})", failure.heading(), time::ago(failure.since, now)), &lines.join("\n"));
    }
    // The notes begin with the causes of the status, such as a rollback, which long diffs would hide.
    if !source.notes.is_empty() {
        let notes: Vec<String> = source.notes.iter().map(String::as_str).map(printable).collect();
        text += &section(style, "Notes", &notes.join("\n"));
    }
    if !source.settings.previews.is_empty() {
        let mut previews = Table::new(["Branch", "Status", "Host", "Source and Project"]);
        for preview in &source.previews {
            previews.row([(&preview.branch).into(), Cell::status(&preview.status), (&preview.host).into(), (&preview.name).into()]);
        }
        text += &section(style, "Previews", &previews.render_or("No branch matches.", style));
    }
    let mut jobs = Table::new(["Job", "Status", "Commit", "File"]);
    for job in &source.jobs {
        jobs.row([(&job.id).into(), Cell::status(&job.status), job.shown_commit().into(), (&job.file).into()]);
    }
    if !jobs.is_empty() {
        text += &section(style, "Jobs", &jobs.render(style));
    }
    for job in &source.jobs {
        let Some(advice) = job.advice(source) else { continue };
        let changes = job.changes().map(|changes| format!("\n{}", diff::render(&changes, style, false))).unwrap_or_default();
        text += &section(style, &format!("{} is {}", printable(&job.id), job.status), &(advice + &changes));
    }
    if !source.drifted_objects.is_empty() {
        text += &section(style, "Other objects that differ from their files", &printable(&source.drifted_objects.join(", ")));
    }
    text
}

fn facts(source: &Source, now: Timestamp) -> Pairs {
    let mut pairs = Pairs::default();
    pairs.add("Name", &source.name);
    pairs.add("Status", Cell::status(&source.status));
    if let Some(commit) = &source.commit {
        pairs.add("Commit", format!("{} {} ({})", short_commit(&commit.id), commit.subject, commit.author));
        pairs.add("Applied", time::ago(commit.apply_time, now));
        pairs.add_some("Runs instead", &source.running_instead());
    }
    for (name, value) in source.facts() {
        pairs.add_some(name, &value);
    }
    pairs
}

//! The parts of pages that describe the releases of a project.

use maud::{Html, html};

use crate::action::Action;
use crate::components::{self, Severity};
use crate::page_context::{PageContext, RequestError};
use crate::project_api;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;
use pannier_wire::types::project::{ChangedService, ProjectRelease, ReleaseFailure};
use pannier_wire::types::status::{ReleaseStatus, ServiceAction};

/// Number of changed services in a row of the history.
const MAX_CHANGES: usize = 3;

pub fn address(key: &JobKey, number: u64) -> String {
    format!("{}/releases/{number}", super::address(key))
}

pub fn link(key: &JobKey, number: u64) -> Html {
    html! { a class="name" href=(address(key, number)) { "Release " (number) } }
}

fn severity_and_word(release: &ProjectRelease) -> (Severity, &str) {
    match release.shown_status() {
        ReleaseStatus::RollingOut if release.waiting => (Severity::Busy, "waiting"),
        ReleaseStatus::RollingOut => (Severity::Busy, "rolling out"),
        ReleaseStatus::Observing => (Severity::Busy, "being observed"),
        ReleaseStatus::GoingBack => (Severity::Bad, "rolling back"),
        ReleaseStatus::Succeeded => (Severity::Good, "succeeded"),
        ReleaseStatus::RolledBack => (Severity::Attention, "rolled back"),
        ReleaseStatus::Failed => (Severity::Bad, "failed"),
        other => (Severity::Over, other.as_str()),
    }
}

pub fn status(release: &ProjectRelease) -> Html {
    let (severity, word) = severity_and_word(release);
    severity.label(word)
}

/// When the release was made, by whom, and from which commit.
pub fn origin(release: &ProjectRelease) -> Html {
    // A suffix such as `-dirty` stays.
    let (hash, suffix) = release.commit.split_at(release.commit.bytes().take_while(u8::is_ascii_hexdigit).count());
    html! {
        (components::time(Timestamp(release.submit_time)))
        @if let Some(author) = &release.author { " by " (author.to_string()) }
        @if !release.commit.is_empty() { " · " code { (hash.get(..8).unwrap_or(hash)) (suffix) } }
    }
}

/// The card of a release that is in progress, or has failed anywhere. Empty for others.
pub fn lead(context: &PageContext, key: &JobKey, release: &ProjectRelease) -> Html {
    let misses_sites = release.status == ReleaseStatus::Succeeded && !release.outcome.is_empty();
    if !misses_sites && !release.status.is_open() && (release.failure.is_none() || release.status == ReleaseStatus::Succeeded) {
        return html! {};
    }
    let (severity, word) = severity_and_word(release);
    let content = html! {
        @if let Some(cause) = &release.failure { (failure(context, cause)) }
        @if !release.outcome.is_empty() { p class="foot" { (release.outcome) } }
        (changes(&release.changes))
    };
    let note = html! { (release.description) " · " (origin(release)) };
    components::lead(severity, &format!("Release {}: {word}", release.number), &note, &cancel(context, key, release), &content)
}

fn failure(context: &PageContext, cause: &ReleaseFailure) -> Html {
    let container = cause.alloc_id.parse().ok().and_then(|id| context.state.allocation(id));
    html! {
        p class="pad cause" {
            b { "Cause: " } (cause.message)
            @if let Some(row) = container { " · " a href={ "/ui/allocations/" (row.id) } { "events and logs" } }
        }
    }
}

fn cancel(context: &PageContext, key: &JobKey, release: &ProjectRelease) -> Html {
    if !matches!(release.status, ReleaseStatus::RollingOut | ReleaseStatus::Observing) {
        return html! {};
    }
    let number = release.number.to_string();
    let action = Action {
        name: "cancel-release",
        target: &number,
        label: "Cancel the release…",
        effect: "Ends the release as failed. By default, the project rolls back to what ran before.".to_owned(),
        command: format!("pannier operator api -X PUT {}", quoted(&project_api::cancel_address(key, release.number))).into(),
        subject: Subject::None,
        hidden: &[("namespace", &*key.namespace), ("project", &*key.id), ("release", &number)],
        inputs: None,
        needs: (Capability::RegisterJob, Resource::Job(key)),
    };
    action.render(context)
}

/// Empty without changes.
pub fn changes(changed: &[ChangedService]) -> Html {
    html! {
        @if !changed.is_empty() {
            ul class="diff" {
                @for change in changed {
                    li {
                        strong { (change.service) } " "
                        @if change.action == ServiceAction::Removed { del { "removed" } } @else { (change.action.as_str()) }
                        ul { @for detail in &change.details { li { (detail) } } }
                    }
                }
            }
        }
    }
}

pub fn section(key: &JobKey, history: Result<&[ProjectRelease], &RequestError>, current: Option<u64>) -> Html {
    let headings = html! { th { "Release" } th { "Outcome" } th { "Changes" } th { "Deployed" } };
    let content = match history {
        Err(error) => components::empty("The releases cannot be read.", &html! { p { (error.message) } }),
        Ok([]) => components::empty("No release is stored.", &html! { p { "The history begins when you next deploy the project." } }),
        Ok(all) => components::table(&headings, &html! { @for release in all { (row(key, release, current)) } }),
    };
    components::section("Releases", "", &html! {}, &content)
}

fn row(key: &JobKey, release: &ProjectRelease, current: Option<u64>) -> Html {
    html! {
        tr {
            td { (link(key, release.number)) @if current == Some(release.number) { " " span class="tag" { "current" } } }
            td { (status(release)) }
            td class="text" {
                div class="quiet" { (release.description) }
                @for change in release.changes.iter().take(MAX_CHANGES) {
                    div {
                        (change.service) " " (change.action.as_str())
                        @if let Some(detail) = change.details.first() { ": " (detail) }
                        @if change.details.len() > 1 { ", …" }
                    }
                }
                @if release.changes.len() > MAX_CHANGES { "and " (release.changes.len() - MAX_CHANGES) " more" }
            }
            td class="text quiet" { (origin(release)) }
        }
    }
}

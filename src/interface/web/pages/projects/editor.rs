//! Fills the form with the stored Compose file of a project, and names what that one text lacks.

use maud::{Html, html};

use super::releases;
use crate::components::{self, Severity, encoded_segment};
use crate::page_context::{PageContext, RequestError};
use crate::pages::jobs::run::{self, Fields};
use crate::pages::sources;
use crate::subject::Subject;
use crate::{layout, project_api};
use pannier_auth::{Capability, Resource};
use pannier_compose::HIDDEN;
use pannier_model::JobKey;
use pannier_wire::types::project::ProjectRelease;

/// The release whose files are edited.
pub struct Stored {
    release: ProjectRelease,
    is_current: bool,
}

impl Stored {
    /// The release that runs, or else the latest one.
    pub async fn read(context: &PageContext, key: &JobKey) -> Result<Option<Self>, RequestError> {
        if super::jobs_of(&context.state, key).is_empty() {
            return Ok(None);
        }
        let status = project_api::status(context, key).await?;
        let Some(number) = status.current_release.or(status.latest_release.map(|latest| latest.number)) else { return Ok(None) };
        Ok(Some(Self { release: project_api::release(context, key, number).await?, is_current: status.current_release.is_some() }))
    }
}

fn address(job: &JobKey) -> String {
    format!("/ui/jobs/run?from={}", encoded_segment(&format!("{}@{}", job.id, job.namespace)))
}

/// Empty if the viewer may not change the job.
pub fn button(context: &PageContext, job: &JobKey) -> Html {
    html! { @if context.state.allows(Capability::RegisterJob, Resource::Job(job)) { a class="button" href=(address(job)) { "Edit" } } }
}

/// `job` is the job of the project from which the viewer comes.
pub async fn render(context: &PageContext, key: &JobKey, job: &JobKey) -> Result<Html, RequestError> {
    let stored = Stored::read(context, key).await?;
    let as_job = html! { a href={ (address(job)) "&format=job" } { "edit the converted job" } };
    if let Some(Stored { release, .. }) = stored.as_ref().filter(|stored| stored.release.files.len() > 1) {
        let help = html! {
            p { "It is made of " a href=(releases::address(key, release.number)) { (file_names(release)) } ", and the form takes one file." }
            @if let Some(source) = super::source_of(&context.state, key) {
                p { "Change them in the repository of " a href=(sources::address(source)) { (source) } ", or " (as_job) "." }
            } @else {
                p { "Change them in their directory and run " code { "pannier compose up" } ", or " (as_job) "." }
            }
        };
        let title = format!("Edit {}", key.id);
        let content =
            html! { (components::title(&title, &html! {}, &html! {})) (components::empty("This project has several files.", &help)) };
        return Ok(layout::still(context, &title, super::ADDRESS, &content));
    }
    let text = stored.as_ref().and_then(|stored| stored.release.files.first()).map_or("", |file| file.text.as_str());
    let notes = html! {
        div class="card" {
            p class="pad" {
                @if let Some(stored) = stored.as_ref().filter(|_| !text.is_empty()) {
                    "This is the file of " a href=(releases::address(key, stored.release.number)) { "release " (stored.release.number) } "."
                    @if !stored.is_current { " The project has changed or stopped since then, so read the plan closely." }
                } @else {
                    "The Compose file of this project is not available. Paste it below, or " (as_job) "."
                }
            }
            (cautions(context, key, stored.as_ref(), text))
        }
    };
    let subject = Some(Subject::Project(key.clone()));
    let fields = Fields { source: text, namespace: &key.namespace, project: Some(&*key.id), is_edit: true, subject, ..Fields::default() };
    Ok(run::show(context, &fields, &notes))
}

fn file_names(release: &ProjectRelease) -> String {
    release.files.iter().map(|file| file.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// What a deployed project may lose if `text` replaces its files, as rows of a card.
pub fn cautions(context: &PageContext, key: &JobKey, stored: Option<&Stored>, text: &str) -> Html {
    let jobs = super::without_removed(super::jobs_of(&context.state, key));
    if jobs.is_empty() {
        return html! {};
    }
    let caution = |subject: &str, explanation: Html| html! { p class="foot" { (Severity::Attention.label(subject)) " " (explanation) } };
    html! {
        @if let Some(source) = super::source_of(&context.state, key) {
            (caution("Git.", html! {
                "The source " a href=(sources::address(source)) { (source) } " deploys this project, and may replace your change. Commit it to keep it."
            }))
        }
        @if let Some(stored) = stored.filter(|stored| stored.release.files.len() > 1) {
            (caution("Several files.", html! { "This text replaces all of " (file_names(&stored.release)) "." }))
        }
        @if text.contains(HIDDEN) {
            (caution("Hidden secrets.", html! {
                "Replace each " code { (HIDDEN) } " by " code { "${NAME}" } ", and enter its value under Variables."
            }))
        }
        @if text.contains("profiles:") {
            (caution("Profiles.", html! { "Enter the active profiles below. The services of all other profiles are removed." }))
        }
        p class="foot" {
            "Values from " code { ".env" } " or a shell are not stored. Enter them under Variables, or the defaults of the file apply."
        }
    }
}

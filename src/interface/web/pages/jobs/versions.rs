//! The versions of a job with their outcomes and changes, newest first.

use axum::http::StatusCode;
use maud::{Html, html};

use super::version_history::{self, Version};
use super::{difference, job};
use crate::action::Action;
use crate::components::{Severity, encoded_segment, job_arguments};
use crate::page_context::{PageContext, RequestError};
use crate::pages::jobs::facts::Tab;
use crate::pages::projects::releases;
use crate::subject::Subject;
use crate::{Search, components, layout};
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_state::jobs::projects::VersionName;
use pannier_wire::types::diff::JobDiff;
use pannier_wire::types::job::JobVersionsResponse;
use pannier_wire::types::status::DiffType;

pub async fn render(context: &PageContext, name: &str, search: &Search) -> Result<Html, RequestError> {
    let key = job::key_of(name);
    let job = context
        .state
        .job(&key)
        .ok_or_else(|| RequestError { status: StatusCode::NOT_FOUND, message: "there is no such job".to_owned() })?;
    let found: JobVersionsResponse = context.get(&api_path(&key)).await?;
    let stored = numbers(&found);
    let comparison = comparison(context, &key, &stored, search).await?;
    let diff = |number: u64| {
        let position = stored.iter().position(|known| *known == number)?;
        serde_json::from_value::<JobDiff>(found.diffs.get(position)?.clone()).ok()
    };
    let versions = version_history::of(&context.state, &key);
    let content = html! {
        (crate::pages::jobs::facts::header(context, job, &context.state.job_condition(job), Tab::Versions))
        @if versions.len() > 1 { (comparison) }
        @for version in &versions {
            section class="card version" id={ "v" (version.job.version) } {
                header class="row" {
                    h2 { (version.name.capitalized()) } " " (version.state()) " "
                    @if version.job.version == job.version { span class="tag" { "newest" } " " }
                    span class="quiet" {
                        @if !version.change.is_empty() { (version.change) " · " }
                        (version.submitter()) ", " (components::time(version.job.submit_time))
                    }
                    @if can_go_back(version, &versions) { div class="actions end" { (go_back(context, version)) } }
                }
                @if !version.cause.is_empty() { p class="foot" { (version.cause) "." } }
                @for release in found.releases.iter().filter(|release| release.version == version.job.version) {
                    @for note in &release.notes { p class="foot" { (note) } }
                }
                @if let Some(diff) = diff(version.job.version).filter(|diff| diff.r#type != DiffType::None) { (difference::render(&diff)) }
            }
        }
    };
    Ok(layout::page(context, &format!("Versions of {}", key.id), "/ui/jobs", &content))
}

/// Not to what runs already, nor to a specification that has failed and never was stable.
fn can_go_back(version: &Version, all: &[Version]) -> bool {
    let same = || all.iter().filter(|other| other.job.same_specification(&version.job));
    let is_current = all.first().is_some_and(|newest| newest.job.same_specification(&version.job));
    !is_current && !version.job.stop && !version.is_broken() && (same().any(|other| other.job.stable) || !same().any(Version::is_broken))
}

/// A project goes back as a whole, on the page of a release.
fn go_back(context: &PageContext, version: &Version) -> Html {
    match (version.name, version.job.project_key()) {
        (VersionName::Release(number), Some(project)) => {
            html! { a class="button" href=(releases::address(&project, number)) { "Roll back to release " (number) "…" } }
        }
        (VersionName::Version(number), _) => revert(context, &version.job.key, number),
        _ => html! {},
    }
}

fn revert(context: &PageContext, key: &JobKey, number: u64) -> Html {
    let starts = if context.state.job(key).is_some_and(|job| job.stop) { " The job is stopped now, and this starts it." } else { "" };
    let action = Action {
        name: "revert-job",
        target: &number.to_string(),
        label: &format!("Roll back to version {number}…"),
        effect: format!(
            "Registers version {number} again as a new version, with its image digests and its own variables. Data, and \
             variables that an operator has set, stay. Migrations do not run again. Instances are replaced as the job's update block says.{starts}"
        ),
        command: format!("pannier job revert {} {number}", job_arguments(key)).into(),
        subject: Subject::Job(key.clone()),
        hidden: &[("namespace", &*key.namespace), ("job", &*key.id), ("version", &number.to_string())],
        inputs: None,
        needs: (Capability::RevertJob, Resource::Job(key)),
    };
    action.render(context)
}

/// It reads this server's state, like the page.
fn api_path(key: &JobKey) -> String {
    format!("/v1/job/{}/versions?diffs=true&stale=true&namespace={}", encoded_segment(&key.id), encoded_segment(&key.namespace))
}

fn numbers(found: &JobVersionsResponse) -> Vec<u64> {
    found.versions.iter().filter_map(|version| version["Version"].as_u64()).collect()
}

/// The form that selects two versions, and their differences.
async fn comparison(context: &PageContext, key: &JobKey, stored: &[u64], search: &Search) -> Result<Html, RequestError> {
    let [from, to] = [&search.from, &search.to].map(|text| text.parse().ok().filter(|number| stored.contains(number)));
    let name_of = |number: u64| context.state.version_name(key, number).to_string();
    let result = match from.zip(to) {
        Some((from, to)) => {
            let found: JobVersionsResponse = context.get(&format!("{}&diff_version={from}", api_path(key))).await?;
            // There is one difference for each version except `from`.
            let diff = numbers(&found).into_iter().filter(|number| *number != from).zip(found.diffs).find(|(number, _)| *number == to);
            let diff = diff.and_then(|(_, diff)| serde_json::from_value::<JobDiff>(diff).ok()).filter(|diff| diff.r#type != DiffType::None);
            html! {
                section class="card version plan" {
                    header { h2 { "From " (name_of(from)) " to " (name_of(to)) } }
                    @if let Some(diff) = diff { (difference::render(&diff)) } @else { p class="foot" { "No changes." } }
                }
            }
        }
        None => {
            html! { @if !search.to.is_empty() { p role="alert" { (Severity::Bad.label("One of the requested versions is not stored.")) } } }
        }
    };
    Ok(html! {
        form class="filter" {
            @for (name, label, selected) in [("from", "From ", from.or(stored.last().copied())), ("to", "to ", to)] {
                label { (label) select name=(name) { @for number in stored { option value=(number) selected[selected == Some(*number)] { (name_of(*number)) } } } }
            }
            button { "Compare" }
        }
        (result)
    })
}

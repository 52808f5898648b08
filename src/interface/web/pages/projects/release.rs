//! The page of a release: its outcome, its changes, and its files compared with those of the release before.

use maud::{Html, html};

use super::{line_difference, releases};
use crate::action::Action;
use crate::command_line::CommandLine;
use crate::page_context::{PageContext, RequestError};
use crate::subject::Subject;
use crate::{components, layout, project_api};
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_wire::types::project::{ProjectFile, ProjectRelease};
use pannier_wire::types::status::ReleaseStatus;

/// Number of files that are compared.
const MAX_COMPARED: usize = 10;

pub async fn render(context: &PageContext, key: &JobKey, number: u64) -> Result<Html, RequestError> {
    let release = project_api::release(context, key, number).await?;
    let is_current = project_api::status(context, key).await?.current_release == Some(number);
    let history = project_api::releases(context, key).await?;
    // A release that was undone did not run when this one began.
    let earlier_number = history.iter().find(|other| other.number < number && other.rollback.is_none()).map(|other| other.number);
    let earlier = match earlier_number {
        Some(earlier_number) => Some(project_api::release(context, key, earlier_number).await?),
        None => None,
    };
    let has_worked = matches!(release.status, ReleaseStatus::Succeeded | ReleaseStatus::Superseded);
    let actions = html! { @if has_worked && !is_current { (roll_back(context, key, number)) } };
    let facts = [
        ("Project", html! { a href=(super::address(key)) { (key.id) } @if is_current { " runs this release" } }),
        ("Started by", html! { (release.description) }),
        ("Deployed", releases::origin(&release)),
        ("Compared with", earlier_number.map(|earlier| releases::link(key, earlier)).unwrap_or_default()),
    ];
    let title = format!("Release {number} of {}", key.id);
    let lead = releases::lead(context, key, &release);
    let content = html! {
        (components::title(&title, &releases::status(&release), &actions))
        (components::facts(&facts))
        (lead)
        @if components::is_empty(&lead) && !release.changes.is_empty() { (card("Services", &releases::changes(&release.changes))) }
        (files(&release, earlier.as_ref().map(|earlier| earlier.files.as_slice()).unwrap_or_default()))
    };
    Ok(layout::page(context, &title, super::ADDRESS, &content))
}

fn card(heading: &str, content: &Html) -> Html {
    html! { section class="card version" { header class="row" { h2 { (heading) } } (content) } }
}

fn files(release: &ProjectRelease, earlier: &[ProjectFile]) -> Html {
    if release.files.is_empty() {
        return card("Files", &html! { p class="foot" { "This release has no stored files." } });
    }
    let removed = earlier.iter().filter(|old| release.files.iter().all(|new| new.name != old.name));
    html! {
        @for (index, new) in release.files.iter().enumerate() {
            @let old = earlier.iter().find(|old| old.name == new.name && !old.text.is_empty() && index < MAX_COMPARED);
            (card(&new.name, &file(old, new)))
        }
        @for old in removed { (card(&old.name, &html! { p class="foot" { "This file is no longer used." } })) }
    }
}

fn file(old: Option<&ProjectFile>, new: &ProjectFile) -> Html {
    if new.text.is_empty() {
        return html! { p class="foot" { "The text is not available. It may be too large, or have passwords that you may not see." } };
    }
    html! {
        @if let Some(old) = old { (line_difference::render(&old.text, &new.text)) }
        details class="fold" open[old.is_none()] { summary { "The whole file" } pre class="file" tabindex="0" { (new.text) } }
    }
}

fn roll_back(context: &PageContext, key: &JobKey, number: u64) -> Html {
    let number = number.to_string();
    let inputs = html! {
        @if let Some(source) = super::source_of(&context.state, key) { p { "The source " b { (source) } " may deploy its files again." } }
        label { input type="checkbox" name="rerun"; " Run its migrations again" }
        label { input type="checkbox" name="switch_volumes"; " Allow services to switch volumes" }
    };
    let command = CommandLine::new(super::command(key, &format!("rollback {number}")));
    let action = Action {
        name: "roll-back-project",
        target: &number,
        label: "Roll back…",
        effect: format!(
            "Restores all services and schedules of release {number}. The data in volumes and the stored variables stay as they are."
        ),
        command: command.switch("--rerun", "rerun").switch("--switch-volumes", "switch_volumes"),
        subject: Subject::Project(key.clone()),
        hidden: &[("namespace", &*key.namespace), ("project", &*key.id), ("release", &number)],
        inputs: Some(inputs),
        needs: (Capability::RevertJob, Resource::Job(key)),
    };
    action.render(context)
}

//! The list of sources, and the page of one with the commit and the drift of each job.

use maud::{Html, html};

use crate::action::{Action, field, namespace_field};
use crate::command_line::CommandLine;
use crate::components::{self, Severity};
use crate::layout;
use crate::page_context::PageContext;
use crate::pages::jobs::difference;
use crate::pages::{ingress, project_variables};
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_model::source::SourceJobState;
use pannier_util::clock::Timestamp;
use pannier_wire::types::source::Source;
use pannier_wire::types::source_text::short_commit;

pub const ADDRESS: &str = "/ui/sources";

pub fn address(name: &str) -> String {
    format!("{ADDRESS}/{}", components::encoded_segment(name))
}

pub fn list(context: &PageContext) -> Html {
    let mut sources = context.state.sources();
    sources.retain(|source| context.shows(&source.settings.namespace));
    let headings = html! {
        th { "Source" } th { "State" } th { "Commit" } th class="extra" { "Repository" } th class="number wide" { "Jobs" } th class="number" { "Applied" }
    };
    let rows = html! {
        @for source in &sources {
            tr {
                td class="wraps" {
                    a class="name" href=(address(&source.name)) { (source.name) }
                    @if source.settings.namespace != "default" { span class="quiet" { " " (source.settings.namespace) } }
                }
                td { (components::state(&source.status)) }
                td class="text" { (commit(source)) @if !source.running_instead().is_empty() { ". Runs instead: " (source.running_instead()) } }
                td class="extra wraps" { (source.settings.url) }
                td class="number wide" { (source.jobs.len()) }
                td class="number" { (applied(source)) }
            }
            @if let Some(failure) = &source.failure { tr.continued { td colspan="6" { (failure.message.lines().next().unwrap_or_default()) } } }
        }
    };
    let content = html! {
        (components::title("Sources", &html! {}, &create(context)))
        @if sources.is_empty() {
            (components::empty("There are no sources.", &html! {
                p { "With a " a href="/ui/docs/gitops" { "source" } ", the cluster applies a directory of a Git repository after each push." }
                (components::command("pannier source create shop -url URL -path deploy"))
            }))
        } @else { (components::table(&headings, &rows)) }
    };
    layout::page(context, "Sources", ADDRESS, &content)
}

pub fn create(context: &PageContext) -> Html {
    let may_create = |name: &str| context.state.allows(Capability::SourceWrite, Resource::Namespace(name));
    let command = CommandLine::new("pannier source create").required("", "name", "NAME").required("-url", "url", "URL");
    let command = command.optional("-branch", "branch").optional("-path", "path").optional("-namespace", "namespace");
    let input = |label, name: &str, is_required: bool| {
        field(label, &html! { input name=(name) required[is_required] autocomplete="off" autocapitalize="off" spellcheck="false"; })
    };
    let inputs = html! {
        (namespace_field(context, context.namespace().unwrap_or_default(), may_create))
        (input("Name", "name", true)) (input("Repository URL", "url", true)) (input("Branch, if not the default", "branch", false))
        (input("Directory, if not the top", "path", false)) (input("User, for a private repository", "username", false))
        (field("Its access token", &html! { input type="password" name="password" autocomplete="off"; }))
    };
    let action = Action {
        name: "create-source",
        target: "new",
        label: "Deploy a repository…",
        effect:
            "Applies its Compose and job files now, and after each push. If a variable is missing, nothing is applied until you set it."
                .to_owned(),
        command: command.switch("-credentials VARIABLE", "password"),
        subject: Subject::None,
        hidden: &[],
        inputs: Some(inputs),
        needs: (Capability::SourceWrite, Resource::Any),
    };
    action.render(context)
}

/// The Compose project that the source probably has.
fn project_of(context: &PageContext, source: &Source) -> String {
    if !source.settings.previews.is_empty() {
        return pannier_model::source::Preview::template(&source.name);
    }
    let directory = [&source.settings.path, &source.settings.url].into_iter().find(|text| !text.is_empty()).map_or("", |text| text);
    let directory = directory.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or_default().trim_end_matches(".git");
    let named = source.failure.as_ref().map(|failure| failure.project.as_str()).filter(|project| !project.is_empty());
    let own = (!source.preview_of.is_empty()).then_some(source.name.as_str());
    let mut jobs =
        source.jobs.iter().filter_map(|job| context.state.job(&JobKey::new(source.settings.namespace.as_str(), job.id.as_str())));
    named.or(own).or_else(|| jobs.find_map(|job| job.project())).unwrap_or(directory).to_ascii_lowercase()
}

fn previews(source: &Source) -> Html {
    let rows = html! {
        @for preview in &source.previews {
            tr {
                td class="wraps" { a class="name" href=(address(&preview.name)) { (preview.branch) } }
                td { (components::state(&preview.status)) }
                td class="text" { a href={ "https://" (preview.host) } rel="noreferrer" { (preview.host) } }
            }
        }
    };
    match source.previews.is_empty() {
        true => components::empty("No branch matches.", &html! {}),
        false => components::table(&html! { th { "Branch" } th { "State" } th class="text" { "Host" } }, &rows),
    }
}

pub fn one(context: &PageContext, name: &str) -> Option<Html> {
    let source = &context.state.source(name)?;
    let settings = source.facts().map(|(name, value)| (name, html! { (value) }));
    let author = html! { @if let Some(commit) = &source.commit { (commit.author) } };
    let content = html! {
        (components::title(&source.name, &components::state(&source.status), &actions(context, source)))
        (components::facts(&[("Commit", commit(source)), ("Runs instead", html! { (source.running_instead()) }), ("Author", author), ("Applied", applied(source))]))
        @if let Some(failure) = &source.failure {
            @let message = html! { div class="pad" { pre class="output" tabindex="0" { (failure.message) } } };
            @let since = html! { "first " (components::time(Timestamp(failure.since))) };
            (components::lead(Severity::Bad, &failure.heading(), &since, &html! {}, &message))
        }
        @if !source.notes.is_empty() {
            @let notes = html! { div class="card pad" { pre class="output" tabindex="0" { (source.notes.join("\n")) } } };
            (components::section("Notes", "causes, warnings and skipped files", &html! {}, &notes))
        }
        (drift(source))
        div class="split" {
            @if source.settings.previews.is_empty() { (components::section("Jobs", "", &html! {}, &jobs(context, source))) }
            @else { (components::section("Previews", "", &html! {}, &previews(source))) }
            (components::section("Settings", "", &html! {}, &components::pairs(&settings)))
        }
    };
    Some(layout::page(context, &source.name, ADDRESS, &content))
}

/// The source and the commit of a job, for its header. Empty if it has none.
pub fn of_job(context: &PageContext, key: &JobKey) -> Html {
    html! {
        @if let Some((name, job, status)) = context.state.source_of_job(key) {
            a href=(address(name)) { (name) } " " code { (short_commit(context.state.restored_commit(key).as_ref().unwrap_or(&job.commit))) }
            @if status != SourceJobState::Synced.name() { " " (components::state(status)) }
        }
    }
}

fn commit(source: &Source) -> Html {
    html! { @if let Some(commit) = &source.commit { code { (short_commit(&commit.id)) } " " (commit.subject) } }
}

fn applied(source: &Source) -> Html {
    html! { @if let Some(commit) = &source.commit { (components::time(Timestamp(commit.apply_time))) } }
}

fn drift(source: &Source) -> Html {
    html! {
        @for job in &source.jobs {
            @if let Some(advice) = job.advice(source) {
                @let changes = job.changes().as_ref().map(difference::render).unwrap_or_default();
                (components::lead(Severity::Attention, &format!("{} is {}", job.id, job.status), &html! { (advice) }, &html! {}, &changes))
            }
        }
        @if !source.drifted_objects.is_empty() {
            @let names = html! { (source.drifted_objects.join(", ")) };
            (components::lead(Severity::Attention, "Other objects differ from their files", &names, &html! {}, &html! {}))
        }
    }
}

fn jobs(context: &PageContext, source: &Source) -> Html {
    if source.jobs.is_empty() {
        return components::empty("The source has no jobs yet.", &html! {});
    }
    let rows = html! {
        @for job in &source.jobs {
            @let key = JobKey::new(source.settings.namespace.as_str(), job.id.as_str());
            tr {
                td class="wraps" {
                    @if context.state.job(&key).is_some() { a class="name" href=(components::job_address(&key)) { (job.id) } } @else { b { (job.id) } }
                    @for route in context.state.job(&key).map(|job| ingress::of_job(&context.state, job)).unwrap_or_default().iter().take(1) {
                        div { (ingress::address(route)) }
                    }
                }
                td { (components::state(&job.status)) }
                td { code { (job.shown_commit()) } }
                td class="wide wraps" { (job.file) }
            }
        }
    };
    components::table(&html! { th { "Job" } th { "State" } th { "Commit" } th class="wide" { "File" } }, &rows)
}

fn actions(context: &PageContext, source: &Source) -> Html {
    let action = |name, label, effect: &str, verb: &str, capability| {
        let (target, hidden) = (source.name.as_str(), [("name", source.name.as_str())]);
        let needs = (capability, Resource::Namespace(&source.settings.namespace));
        let command = format!("pannier source {verb} {target}").into();
        let subject = Subject::Source(target.into());
        Action { name, target, label, effect: effect.to_owned(), command, subject, hidden: &hidden, inputs: None, needs }.render(context)
    };
    html! {
        @if source.paused {
            (action("resume-source", "Resume…", "The newest commit is applied, and the repository is polled again.", "resume", Capability::SourceSync))
        } @else {
            (action("sync-source", "Sync…", "The repository is polled now, and a new commit is applied.", "sync", Capability::SourceSync))
            @if source.status != "synced" {
                @let effect = "All files are applied, also of an older commit. This undoes rollbacks, and changes from outside of the repository.";
                (action("force-source", "Force sync…", effect, "sync -force", Capability::SourceWrite))
            }
            (action("pause-source", "Pause…", "Nothing is applied until the source is resumed. Its jobs keep running.", "pause", Capability::SourceSync))
        }
        (project_variables::action(context, &source.settings.namespace, &project_of(context, source), Some(&source.name)))
        @let effect = format!("The cluster no longer follows the repository. {}", source.effect_of_deletion());
        (action("delete-source", "Delete…", &effect, "delete", Capability::SourceWrite))
    }
}

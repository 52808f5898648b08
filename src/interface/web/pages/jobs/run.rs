//! The form to run a job. It shows a plan first. Only the text that was planned is run, and only if the job has not changed since.

use axum::http::Method;
use axum::response::Response;
use maud::{Html, html};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::job_text::{Parsed, parse, variables_of};
use super::{difference, job};
use crate::actions::{Outcome, carry_out};
use crate::components::{self, Severity, encoded_segment};
use crate::form::Form;
use crate::layout;
use crate::page_context::{PageContext, RequestError};
use crate::pages::projects;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_wire::types::diff::JobDiff;
use pannier_wire::types::job::{JobPlanRequest, JobPlanResponse, JobRegisterRequest, JobRegisterResponse, JobSubmission};
use pannier_wire::types::namespace::Namespace;
use pannier_wire::types::status::DiffType;

const EXAMPLE: &str = r#"job "hello" {
  group "web" {
    task "hello" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while true; do date; sleep 5; done"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
"#;

const COMPOSE_EXAMPLE: &str = "services:\n  web:\n    image: nginx:alpine\n    ports: [\"8080:80\"]\n";

const UNDOES_CHANGE: &str = "Your text would undo that change. Edit it anew in another tab, or plan again to see what it would undo.";

/// What the form contains.
#[derive(Default)]
pub struct Fields<'a> {
    pub source: &'a str,
    pub variables: &'a str,
    pub namespace: &'a str,
    /// The name for a Compose file. `None` for a job.
    pub project: Option<&'a str>,
    pub profiles: &'a str,
    /// The file is for this project and namespace, whatever name it has.
    pub is_edit: bool,
    /// The job or project from which the text comes.
    pub subject: Option<Subject>,
}

/// `from` is the job to edit. If it is empty, the form contains an example, and `namespace` is preselected.
pub async fn render(context: &PageContext, from: &str, namespace: &str) -> Result<Html, RequestError> {
    let key = job::key_of(from);
    let project = context.state.job(&key).and_then(|job| job.project_key());
    let format = context.parameter("format");
    match project {
        Some(project) if format != "job" => Box::pin(projects::editor::render(context, &project, &key)).await,
        None if format == "compose" => {
            Ok(show(context, &Fields { source: COMPOSE_EXAMPLE, namespace, project: Some(""), ..Fields::default() }, &html! {}))
        }
        _ => Ok(of_job(context, from, namespace)),
    }
}

fn of_job(context: &PageContext, from: &str, namespace: &str) -> Html {
    let key = job::key_of(from);
    let namespace = if from.is_empty() { namespace } else { &*key.namespace };
    let kept = context.state.job(&key).and_then(|job| context.state.submission(job));
    let (source, variables) = match (kept, from) {
        (Some(kept), _) => (kept.source.to_string(), variables_of(&kept.variable_flags, &kept.variables)),
        (None, "") => (EXAMPLE.to_owned(), String::new()),
        (None, _) => (String::new(), String::new()),
    };
    let note = (source.is_empty() && !from.is_empty())
        .then(|| html! { p { "The source of this job is not available, because it was submitted as JSON without it, or has passwords that you may not see." } });
    let subject = (!from.is_empty()).then(|| Subject::Job(key.clone()));
    show(context, &Fields { source: &source, variables: &variables, namespace, subject, ..Fields::default() }, &note.unwrap_or_default())
}

/// Selects the namespace for a job that names none: `chosen`, or else one in which the viewer may run jobs, preferably `default`.
fn namespace_field(context: &PageContext, chosen: &str) -> Html {
    let names = context.state.objects::<Namespace>();
    let may_run = |name: &str| context.state.allows(Capability::RegisterJob, Resource::AnyIn(name));
    let selected = names.keys().map(String::as_str).min_by_key(|name| (*name != chosen, !may_run(name), *name != "default"));
    html! {
        @if names.len() > 1 {
            p {
                label for="namespace" { "Namespace, if the job names none" } " "
                select id="namespace" name="namespace" {
                    @for name in names.keys() { option value=(name) selected[Some(name.as_str()) == selected] { (name) } }
                }
            }
        } @else {
            input type="hidden" name="namespace" value=(selected.unwrap_or_default());
        }
    }
}

/// `result` stands above the form.
pub fn show(context: &PageContext, fields: &Fields<'_>, result: &Html) -> Html {
    let Fields { source, variables, namespace, project, profiles, is_edit, ref subject } = *fields;
    let (title, place) = match project {
        Some(name) if is_edit => (format!("Edit {name}"), projects::ADDRESS),
        Some(_) => ("Deploy a Compose file".to_owned(), projects::ADDRESS),
        None => ("Run a job".to_owned(), "/ui/jobs"),
    };
    let links = html! {
        @if project.is_some() { a href="/ui/docs/compose" { "About Compose files" } } @else { a href="/ui/docs/jobs" { "How to write a job" } }
        @if !is_edit { (crate::pages::sources::create(context)) }
    };
    let content = html! {
        (components::title(&title, &html! {}, &links))
        // Enter in a field presses the first button of its form, which must not be that of a plan.
        button form="editor" formnovalidate hidden { "Plan" }
        (result)
        form id="editor" class="card editor" method="post" action="/ui/jobs/run" {
            (context.form_fields())
            @if let Some(subject) = subject { (subject.fields(context)) }
            div class="pad" {
                label for="source" { @if project.is_some() { "Compose file" } @else { "A job as HCL or JSON, or a Compose file" } }
                textarea id="source" name="source" rows="24" spellcheck="false" required { "\n" (source) }
                @if is_edit {
                    input type="hidden" name="edit" value="true";
                    input type="hidden" name="namespace" value=(namespace);
                    input type="hidden" name="project" value=[project];
                } @else {
                    (namespace_field(context, namespace))
                    @if let Some(name) = project { p { label for="project" { "Project, if the file has no name" } " " input id="project" name="project" value=(name); } }
                }
                @if project.is_some() { p { label for="profiles" { "Active profiles" } " " input id="profiles" name="profiles" value=(profiles) autocapitalize="off"; } }
            }
            details class="fold" open[!variables.is_empty() || project.is_some()] {
                summary { "Variables" }
                div class="pad" {
                    label for="variables" {
                        @if project.is_some() { "One " code { "NAME=value" } " per line. Those that the cluster has for the project stay" }
                        @else { "One " code { "name = value" } " per line, as in a variable file" }
                    }
                    textarea id="variables" name="variables" rows="4" spellcheck="false" { "\n" (variables) }
                }
            }
            div class="foot row" { button class="go" formnovalidate { "Plan" } "This shows what would change, and runs nothing." }
        }
        (components::command(if project.is_some() { "pannier compose up --dry-run" } else { "pannier job plan web.nomad.hcl" }))
    };
    layout::still(context, &title, place, &content)
}

/// `POST /ui/jobs/run` plans the job. With the button of a plan, it runs it.
pub async fn submit(context: PageContext, body: String) -> Response {
    carry_out(context, "run", &body, |context, form| async move { Box::pin(plan_or_run(&context, &form)).await }).await
}

/// The button of a plan. It sends the editor, with the `index` and the text that were planned.
pub fn plan_button(form: &Form, index: u64, class: &str, label: &str) -> Html {
    html! { button class=(class) form="editor" name="planned" value={ (index) " " (text_digest(form)) } { (label) } }
}

fn text_digest(form: &Form) -> String {
    let texts = ["source", "variables", "project", "profiles", "namespace"].map(|name| lines(form.get(name)));
    hex::encode(&Sha256::digest(Value::from(texts.to_vec()).to_string())[..16])
}

async fn plan_or_run(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let is_compose = form.has("edit") || pannier_compose::is_compose_file(form.get("source"));
    let heading = if is_compose { "This file cannot be deployed" } else { "This job cannot be run" };
    let planned = form.get("planned").split_once(' ').filter(|(_, digest)| *digest == text_digest(form));
    let outcome = match (Subject::check(context, form), planned.and_then(|(index, _)| index.parse::<u64>().ok())) {
        (Err(rejection), _) => Err(RequestError { message: format!("{} {UNDOES_CHANGE}", rejection.message), ..rejection }),
        (_, None) if is_compose => Box::pin(projects::plan::render(context, form)).await,
        (_, None) => plan(context, form).await,
        (_, Some(index)) => {
            let started =
                if is_compose { Box::pin(projects::plan::deploy(context, form, index)).await } else { run(context, form, index).await };
            match started {
                Ok(address) => return Ok(Outcome::Back(address)),
                Err(error) => Err(error.into_refusal()?),
            }
        }
    };
    let result = outcome.unwrap_or_else(|rejection| {
        let message = html! { pre class="file" tabindex="0" { (rejection.message) } };
        html! { div role="alert" { (components::lead(Severity::Bad, heading, &html! {}, &html! {}, &message)) } }
    });
    let is_edited = form.has("planned") && planned.is_none();
    let result =
        html! { @if is_edited { p role="alert" { "Nothing was run, because you have changed the form since its plan." } } (result) };
    // Browsers send line ends as CR LF.
    let fields = Fields {
        source: &lines(form.get("source")),
        variables: &lines(form.get("variables")),
        namespace: form.get("namespace"),
        project: is_compose.then(|| form.get("project")),
        profiles: form.get("profiles"),
        is_edit: form.has("edit"),
        subject: serde_json::from_str(form.get("subject")).ok(),
    };
    Ok(Outcome::Shown(show(context, &fields, &result)))
}

pub fn lines(text: &str) -> String {
    text.replace("\r\n", "\n")
}

async fn plan(context: &PageContext, form: &Form) -> Result<Html, RequestError> {
    let Parsed { job, key, keeps_counts } = parse(context, form).await?;
    let path = format!("/v1/job/{}/plan?namespace={}", encoded_segment(&key.id), encoded_segment(&key.namespace));
    let plan: JobPlanResponse = context.call(Method::PUT, &path, &JobPlanRequest { job, diff: true, ..JobPlanRequest::default() }).await?;
    let diff = plan.diff.and_then(|diff| serde_json::from_value::<JobDiff>(diff).ok()).unwrap_or_default();
    let updates = plan.annotations.map(|annotations| annotations.desired_tg_updates).unwrap_or_default();
    let sum = |count: fn(&pannier_wire::types::job::DesiredUpdates) -> u64| updates.values().map(count).sum::<u64>();
    let effects = [
        (sum(|group| group.place), if plan.failed_tg_allocs.iter().flatten().next().is_some() { "wanted" } else { "placed" }),
        (sum(|group| group.canary), "placed as canary"),
        (sum(|group| group.destructive_update), "replaced"),
        (sum(|group| group.in_place_update), "updated in place"),
        (sum(|group| group.stop), "stopped"),
        (sum(|group| group.migrate), "moved"),
        (sum(|group| group.ignore), "unchanged"),
    ];
    let is_default = &*key.namespace == "default";
    let flag = if is_default { String::new() } else { format!("-namespace {} ", pannier_util::shell::quoted(&key.namespace)) };
    let flag = if form.has("variables") { format!("{flag}-var-file variables.hcl ") } else { flag };
    let flag = if keeps_counts { format!("{flag}-preserve-counts ") } else { flag };
    Ok(html! {
        section class="card version plan" {
            header class="row" {
                h2 { @if diff.r#type == DiffType::Added { "New job " } @else { "Changes to job " } (key.id) @if !is_default { " in namespace " (key.namespace) } } " "
                @for (count, what) in effects.iter().filter(|(count, _)| *count > 0) {
                    span { (count) @if *count == 1 { " instance is " } @else { " instances are " } (what) ". " }
                }
                @if effects.iter().all(|(count, _)| *count == 0) { span { "No instance is affected." } }
            }
            @for (group, metrics) in plan.failed_tg_allocs.iter().flatten() {
                ul class="foot" {
                    li { (Severity::Bad.label("Not placed.")) " Some instances of group " b { (group) } " cannot be placed:" }
                    @for limit in &metrics.quota_exhausted { li { "Quota: " (limit) } }
                    @for missing in &metrics.missing { li { (components::count(missing.nodes as usize, "node")) ": " (missing.what) } }
                    @for change in &metrics.changes { li { "Possible solution: " (change) } }
                }
            }
            @if !plan.warnings.is_empty() { div class="foot" { (Severity::Attention.label("Warnings")) pre class="output" tabindex="0" { (plan.warnings) } } }
            @if diff.r#type == DiffType::None { p class="foot" { "The job has no changes." } }
            @else if diff.r#type == DiffType::Edited { (difference::render(&diff)) }
            @if keeps_counts { p class="foot" { "The job was scaled since this text was stored. The counts that you have not edited stay as they are now." } }
            div class="foot row" {
                (plan_button(form, plan.job_modify_index, "go", "Run this"))
                "This is refused if the job has changed in the meantime."
                div class="end" {
                    (components::command(&format!("pannier job run {flag}-check-index {} {}.nomad.hcl", plan.job_modify_index, pannier_util::shell::quoted(&key.id))))
                }
            }
        }
    })
}

/// Returns the job's page.
async fn run(context: &PageContext, form: &Form, index: u64) -> Result<String, RequestError> {
    let Parsed { job, key, .. } = parse(context, form).await?;
    let source = lines(form.get("source"));
    let format = if source.trim_start().starts_with('{') { "json" } else { "hcl2" }.to_owned();
    let submission = Some(JobSubmission { source, format, variables: lines(form.get("variables")), ..JobSubmission::default() });
    let request = JobRegisterRequest { job, submission, enforce_index: true, job_modify_index: index, ..JobRegisterRequest::default() };
    let path = format!("/v1/jobs?namespace={}", encoded_segment(&key.namespace));
    context.call::<JobRegisterResponse>(Method::PUT, &path, &request).await?;
    Ok(components::job_address(&key))
}

//! A Compose file in the form that runs a job. The plan is the dry run of its release.

use maud::{Html, html};

use super::editor::{self, Stored};
use super::releases;
use crate::components::{self, Severity};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::jobs::run::{lines, plan_button};
use crate::pages::project_variables;
use crate::project_api;
use pannier_model::JobKey;
use pannier_model::project::values_path;
use pannier_model::variable::VariableKey;
use pannier_util::shell::quoted;
use pannier_wire::types::project::{ReleasePlan, ReleaseRequest};
use pannier_wire::types::status::RefusalCode;

/// The name in the file wins, unless a project is edited: that may have been deployed with `-p`.
async fn project_name(form: &Form) -> Result<Option<String>, RequestError> {
    if form.has("edit") {
        return Ok(Some(form.needed("project")?.to_owned()));
    }
    let source = lines(form.get("source"));
    let default_name = Some(form.get("project").trim().to_owned());
    // Nothing outside of this directory is read.
    let reading = pannier_util::blocking::run(move || {
        let directory = tempfile::tempdir()?;
        let root = directory.path().canonicalize()?;
        std::fs::write(root.join(pannier_compose::DEFAULT_FILES[0]), source)?;
        let confinement = Some(pannier_compose::Confinement {
            root: root.clone(),
            sees_machine: false,
            omissions: pannier_compose::Omissions::default(),
        });
        let options = pannier_compose::Options { working_directory: root, default_name, confinement, ..Default::default() };
        Ok::<_, std::io::Error>(pannier_compose::project_name(&options))
    });
    reading.await.flatten().map_err(|error| RequestError::bad(error.to_string()))
}

fn request(form: &Form) -> Result<ReleaseRequest, RequestError> {
    Ok(ReleaseRequest {
        values: Some(project_variables::given(form)?),
        compose: Some(lines(form.get("source"))),
        profiles: form.get("profiles").split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect(),
        switch_volumes: form.has("switch_volumes"),
        ..ReleaseRequest::default()
    })
}

async fn dry_run(context: &PageContext, form: &Form) -> Result<(JobKey, ReleasePlan), RequestError> {
    let name = project_name(form).await?;
    let namespace = Some(form.get("namespace")).filter(|name| !name.is_empty()).unwrap_or("default");
    // A file that cannot be parsed has no name either. Its errors come first.
    let key = JobKey::new(namespace, name.as_deref().unwrap_or("project"));
    let path = values_path(&key.id);
    if context.state.withholds_variable(&VariableKey { namespace: namespace.into(), path: path.as_str().into() }, &key) {
        return Err(RequestError::bad(format!(
            "the project has stored values in the variable {path}, which you may not read; open the pages with `pannier ui -authenticate`, or \
             with a token that may"
        )));
    }
    let request = ReleaseRequest { dry_run: true, ..request(form)? };
    let response = project_api::submit(context, &key, &request).await?;
    if name.is_none() {
        return Err(RequestError::bad("the project needs a name: enter it below, or write `name` in the file"));
    }
    Ok((key, response.plan))
}

/// It changes with every job of the project. 0: there is none.
fn modify_index(context: &PageContext, key: &JobKey) -> u64 {
    super::jobs_of(&context.state, key).iter().map(|job| job.job_modify_index).max().unwrap_or(0)
}

pub async fn render(context: &PageContext, form: &Form) -> Result<Html, RequestError> {
    let (key, plan) = Box::pin(dry_run(context, form)).await?;
    let stored = Stored::read(context, &key).await?;
    let index = modify_index(context, &key);
    let profiles: String = request(form)?.profiles.iter().map(|name| format!("--profile {} ", quoted(name))).collect();
    let can_deploy = plan.refusals.iter().all(|refusal| matches!(refusal.code, RefusalCode::Volume | RefusalCode::Unplaced));
    Ok(html! {
        section class="card version plan" {
            header class="row" {
                h2 { @if index == 0 { "New project " } @else { "Project " } (key.id) @if &*key.namespace != "default" { " in namespace " (key.namespace) } } " "
                @if plan.changes.is_empty() && plan.refusals.is_empty() { span { "The services have no changes." } }
            }
            @for refusal in &plan.refusals { p class="foot cause" { (Severity::Bad.label("Refused:")) " " (refusal.message) } }
            (releases::changes(&plan.changes))
            @for note in &plan.notes { p class="foot" { (note.message) } }
            (editor::cautions(context, &key, stored.as_ref(), form.get("source")))
            @if !plan.warnings.is_empty() {
                div class="foot" { (Severity::Attention.label("Warnings")) pre class="output" tabindex="0" { (plan.warnings.join("\n")) } }
            }
            @if can_deploy {
                div class="foot row" {
                    @if !plan.refusals.is_empty() {
                        label { input type="checkbox" form="editor" name="switch_volumes" required; " Switch the volumes, and start without that data" }
                    }
                    (plan_button(form, index, if plan.refusals.is_empty() { "go" } else { "danger" }, "Deploy this"))
                    @if form.has("variables") { "The cluster keeps the variables for later deployments." }
                    div class="end" { (components::command(&super::command(&key, &format!("{profiles}up -d --remove-orphans")))) }
                }
            }
        }
    })
}

/// Returns the page of the project.
pub async fn deploy(context: &PageContext, form: &Form, index: u64) -> Result<String, RequestError> {
    let (key, plan) = Box::pin(dry_run(context, form)).await?;
    if let Some(refusal) = plan.refusals.first() {
        return Err(RequestError::bad(refusal.message.as_str()));
    }
    if modify_index(context, &key) != index {
        return Err(RequestError::bad("the project has changed since the plan; plan it again"));
    }
    project_api::submit(context, &key, &request(form)?).await?;
    Ok(super::address(&key))
}

//! A Compose file in the form that runs a job. It is planned and written like a directory of `pannier apply`.

use axum::http::{Method, StatusCode};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::difference;
use super::run::lines;
use crate::components::{self, Severity, encoded_segment};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::project_variables::{self, Items};
use pannier_auth::{Capability, Resource};
use pannier_compose::{Project, ProjectVariables};
use pannier_gitops::apply::{self, Api, Failure, Plan};
use pannier_gitops::directory::{self, Directory};
use pannier_gitops::plan::Action;
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::variable::VariableKey;
use pannier_model::{Job, JobKey};
use pannier_wire::types::diff::JobDiff;
use pannier_wire::types::variable::Variable;

const FILE: &str = "compose.yaml";

/// The API with the rights of the viewer.
struct ViewerApi<'a>(&'a PageContext);

impl Api for ViewerApi<'_> {
    fn send(&self, request: apply::Request) -> apply::Response<'_> {
        Box::pin(async move {
            let method = match request.method {
                apply::Method::Get => Method::GET,
                apply::Method::Put => Method::PUT,
                apply::Method::Delete => Method::DELETE,
            };
            let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
            let response = self.0.call::<Value>(method, &request.target, &body).await;
            response
                .map(|value| value.to_string().into_bytes())
                .map_err(|error| Failure { status: Some(error.status.as_u16()), message: error.message })
        })
    }
}

/// A project that was read and planned without errors.
struct Planned {
    key: JobKey,
    directory: Directory,
    plan: Plan,
    /// The jobs of scheduled or global services that the file no longer has.
    unused: Vec<String>,
    /// The request that stores the project's variables, if the form changes them.
    variables: Option<(String, Items)>,
}

impl Planned {
    /// It changes with everything that the plan has compared.
    fn indexes(&self) -> String {
        self.plan.steps.iter().map(|step| step.check_index.to_string()).collect::<Vec<_>>().join(",")
    }
}

fn failed(error: impl std::fmt::Display) -> RequestError {
    RequestError::bad(error.to_string())
}

async fn read(context: &PageContext, form: &Form) -> Result<Planned, RequestError> {
    let (source, given) = (lines(form.get("source")), project_variables::given(form)?);
    let (namespace, chosen) =
        (Some(form.get("namespace")).filter(|name| !name.is_empty()).unwrap_or("default"), form.get("project").trim().to_owned());
    // Nothing outside of this directory is read.
    let written = pannier_util::blocking::run(move || {
        let root = tempfile::tempdir()?;
        std::fs::write(root.path().join(FILE), source)?;
        let confinement = Some(pannier_compose::Confinement { root: root.path().canonicalize()?, sees_machine: false });
        let options = pannier_compose::Options {
            working_directory: root.path().canonicalize()?,
            default_name: Some(chosen),
            confinement,
            ..Default::default()
        };
        Ok::<_, std::io::Error>((pannier_compose::project_name(&options), root))
    });
    let (name, root) = written.await.flatten().map_err(failed)?;
    let key = JobKey::new(namespace, name.as_deref().unwrap_or("project"));
    let path = ProjectVariables::path(&key.id);
    let address = project_variables::address(namespace, &path);
    if context.state.withholds_variable(&VariableKey { namespace: namespace.into(), path: path.as_str().into() }, &key) {
        return Err(RequestError::bad(format!(
            "the project has stored values in the variable {path}, which you may not read; open the pages with `pannier ui -authenticate`, or \
             with a token that may"
        )));
    }
    let stored = match context.get::<Variable>(&address).await {
        Err(error) if matches!(error.status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) => Variable::default(),
        other => other?,
    };
    let items: Items = stored.items.clone().unwrap_or_default().into_iter().chain(given).collect();
    let mut options = directory::Options {
        root: root.path().to_owned(),
        root_name: Some(key.id.to_string()),
        namespace: namespace.to_owned(),
        ..Default::default()
    };
    Project::job_ids(&key.id)
        .iter()
        .filter_map(|id| context.state.job(&JobKey::new(namespace, id.as_str())))
        .for_each(|job| options.note_job(job));
    options.note_variable(&path, items.clone());
    let reading = pannier_util::blocking::run(move || (directory::read(&options), drop(root)).0);
    let directory = reading.await.map_err(failed)?;
    if name.is_none() && !directory.has_errors() {
        return Err(RequestError::bad("the project needs a name: enter it below, or write `name` in the file"));
    }
    let mut plan = apply::plan(&ViewerApi(context), &directory, false, None).await.map_err(failed)?;
    plan.refuse_empty_volumes("`pannier compose up --start-empty` starts it without that data");
    if plan.has_errors() || plan.steps.is_empty() {
        let skipped = directory.skipped.iter().map(|skipped| skipped.reason.clone());
        return Err(RequestError::bad(plan.problems.iter().map(apply::line_of).chain(skipped).collect::<Vec<_>>().join("\n")));
    }
    let is_foreign = |id: &str| {
        let job = context.state.job(&JobKey::new(namespace, id));
        job.is_some_and(|job| [Project::META_KEY, ONE_OFF_KEY].iter().all(|name| job.meta.get(*name) != Some(&key.id)))
    };
    if let Some(step) = plan.steps.iter().find(|step| is_foreign(&step.name)) {
        return Err(RequestError::bad(format!("the job {:?} was not made from this Compose project: choose another name", step.name)));
    }
    let variables = (items != stored.items.unwrap_or_default()).then(|| (format!("{address}&cas={}", stored.modify_index), items));
    let is_own = |job: &Job| job.meta.get(Project::META_KEY).or(job.periodic.as_ref().and(job.meta.get(ONE_OFF_KEY))) == Some(&key.id);
    let own = context.state.jobs().filter(|job| job.key.namespace == key.namespace && !job.stop && job.parent_id.is_none() && is_own(job));
    let unused = own.map(|job| job.key.id.to_string()).filter(|id| plan.steps.iter().all(|step| step.name != *id)).collect();
    Ok(Planned { key, directory, plan, unused, variables })
}

pub async fn plan(context: &PageContext, form: &Form) -> Result<Markup, RequestError> {
    let planned = Box::pin(read(context, form)).await?;
    let Planned { key, plan, unused, .. } = &planned;
    Ok(html! {
        section class="card version plan" {
            header class="row" {
                h2 { "Project " (key.id) @if &*key.namespace != "default" { " in namespace " (key.namespace) } } " "
                @if plan.changes().next().is_none() && unused.is_empty() { span { "The project has no changes." } }
            }
            @for step in plan.changes() {
                p class="foot" { @if step.action == Action::Create { "New " } @else { "Changes to " } (step.subject()) }
                @if step.action == Action::Update { (difference::render(&serde_json::from_value::<JobDiff>(step.diff.clone()).unwrap_or_default())) }
                @for group in step.unplaced.as_object().into_iter().flat_map(serde_json::Map::keys) {
                    p class="foot" { (Severity::Bad.label("Not placed.")) " No node can run the service " b { (group) } " now." }
                }
            }
            @for id in unused { p class="foot" { "The job " b { (id) } " is stopped, because the file no longer has its services." } }
            @if !plan.problems.is_empty() {
                div class="foot" {
                    (Severity::Attention.label("Warnings"))
                    pre class="output" tabindex="0" { @for problem in &plan.problems { (apply::line_of(problem)) "\n" } }
                }
            }
            form class="foot row" method="post" action="/ui/jobs/run" {
                input type="hidden" name="proof" value=(context.form_proof());
                input type="hidden" name="index" value=(planned.indexes());
                @for name in ["namespace", "project", "source", "variables"] { input type="hidden" name=(name) value=(lines(form.get(name))); }
                button class="go" { "Deploy this" }
                @if planned.variables.is_some() { "The cluster keeps the variables for later deployments." }
                div class="end" { (components::command("pannier compose up -d")) }
            }
        }
    })
}

/// Returns the page of the project's job.
pub async fn run(context: &PageContext, form: &Form) -> Result<String, RequestError> {
    let planned = Box::pin(read(context, form)).await?;
    if planned.indexes() != form.get("index") {
        return Err(RequestError::bad("the project has changed since the plan; plan it again"));
    }
    for step in planned.plan.changes() {
        apply::write(&ViewerApi(context), &planned.directory, step).await.map_err(failed)?;
    }
    for id in &planned.unused {
        context
            .open(Method::DELETE, &format!("/v1/job/{}?namespace={}", encoded_segment(id), encoded_segment(&planned.key.namespace)), &())
            .await?;
        let job = context.state.job(&JobKey::new(planned.key.namespace.clone(), id.as_str()));
        let secrets = job.map(|job| pannier_gitops::project_variables::of_scheduled(job, context.state.children(&job.key)));
        for path in secrets.unwrap_or_default() {
            if context.state.allows(Capability::VariablesDestroy, Resource::Variable { namespace: &planned.key.namespace, path: &path }) {
                context.open(Method::DELETE, &project_variables::address(&planned.key.namespace, &path), &()).await?;
            }
        }
    }
    // A refused job leaves them as they were.
    if let Some((address, items)) = &planned.variables {
        // The body of a conflict is the variable, with its secrets.
        let conflict = |error: RequestError| {
            if error.status == StatusCode::CONFLICT { failed("the variables have just changed; plan it again") } else { error }
        };
        context.open(Method::PUT, address, &json!({ "Items": items })).await.map_err(conflict)?;
    }
    let shown = planned.plan.steps.iter().map(|step| step.name.as_str()).min_by_key(|name| *name != &*planned.key.id).unwrap_or_default();
    Ok(components::job_address(&JobKey::new(planned.key.namespace.clone(), shown)))
}

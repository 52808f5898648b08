//! The variables that the cluster keeps for a Compose project. Pages show only their names.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use maud::{Html, html};

use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::components::{self, encoded, encoded_segment};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_compose::ProjectVariables;
use pannier_model::JobKey;
use pannier_util::shell::namespace_flag;
use pannier_wire::types::variable::Variable;

pub type Items = BTreeMap<String, String>;

pub fn address(namespace: &str, path: &str) -> String {
    format!("/v1/var/{}?namespace={}", encoded(path), encoded_segment(namespace))
}

/// One that does not exist is empty.
pub async fn read(context: &PageContext, namespace: &str, path: &str) -> Result<Variable, RequestError> {
    match context.get::<Variable>(&address(namespace, path)).await {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(Variable::default()),
        other => other,
    }
}

/// The field `variables`, read like the file of `compose env set @FILE`. No error quotes a line, which may have a secret.
pub fn given(form: &Form) -> Result<Items, RequestError> {
    let ProjectVariables(items) = ProjectVariables::parse(&form.get("variables").replace("\r\n", "\n")).map_err(|problems| {
        let lines: Vec<String> = problems.iter().map(|problem| problem.render(false)).collect();
        RequestError::bad(format!("{}\nA value in single quotes is taken as it is.", lines.join("\n")))
    })?;
    match items.keys().find(|name| !ProjectVariables::is_name(name)) {
        Some(name) => {
            Err(RequestError::bad(format!("{name} cannot be stored: a name has letters, digits and `_`, and does not begin with COMPOSE_")))
        }
        None => Ok(items),
    }
}

/// With a `source`, the user can choose another project, and that source is synced afterwards.
pub fn action(context: &PageContext, namespace: &str, project: &str, source: Option<&str>) -> Html {
    let inputs = html! {
        @if source.is_some() { (field("Project", &html! { input name="project" value=(project) required autocapitalize="off"; })) }
        @else { input type="hidden" name="project" value=(project); }
        (field("NAME=value, one in each line", &html! { textarea name="variables" rows="3" required autocomplete="off" spellcheck="false" {} }))
    };
    let command = CommandLine::new(format!("pannier compose env set{}", namespace_flag(namespace)));
    let action = Action {
        name: "set-project-variables",
        target: project,
        label: "Set variables…",
        effect: "Stores the values, and replaces the services that have them in their environment or command.".to_owned(),
        command: command.required("-p", "project", "PROJECT").text("@variables.env"),
        subject: Subject::Project(JobKey::new(namespace, project)),
        hidden: &[("namespace", namespace), ("source", source.unwrap_or_default())],
        inputs: Some(inputs),
        needs: (Capability::VariablesWrite, Resource::Variable { namespace, path: &ProjectVariables::path(project) }),
    };
    action.render(context)
}

pub async fn section(context: &PageContext, namespace: &str, project: &str) -> Html {
    let path = ProjectVariables::path(project);
    let content = match context.unfiltered.variable(namespace, &path) {
        _ if !context.state.allows(Capability::VariablesRead, Resource::Variable { namespace, path: &path }) => {
            components::empty("You may not read the variables.", &html! {})
        }
        None => components::empty("The cluster keeps no variable for this project.", &html! {}),
        Some(stored) => html! { p class="card pad" data-version=(stored.modify_index) { (names(context, namespace, &path).await) } },
    };
    components::section("Variables", "", &action(context, namespace, project, None), &content)
}

/// The audit log records each read of the secrets, so an update of the page does not read them.
async fn names(context: &PageContext, namespace: &str, path: &str) -> Html {
    if context.is_update {
        return html! { "The variables have changed. Reload the page to see their names." };
    }
    match read(context, namespace, path).await {
        Ok(found) => html! { @for name in found.items.unwrap_or_default().keys() { code class="container" { (name) } " " } },
        Err(error) => html! { (error.message) },
    }
}

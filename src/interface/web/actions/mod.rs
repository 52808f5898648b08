//! Carries out the forms of the pages. Each sends the same request to the HTTP API as the equivalent command.

mod access;
mod alerts;
mod allocations;
mod batches;
mod cluster;
mod hosts;
mod jobs;
mod nodes;
mod projects;
mod sources;
mod variables;
mod volumes;

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::Html;

use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::subject::Subject;
use crate::{DeniedByApi, layout, page, terminal};

/// The response to a form.
#[derive(Clone)]
pub enum Outcome {
    /// A redirect to the page of the changed object, which shows the outcome from the state.
    Back(String),
    /// A page with what the state does not have.
    Shown(Html),
}

/// All actions. The tests in a browser go through this list.
pub const NAMES: &[&str] = &[
    "add-channel",
    "add-silence",
    "back-up-volume",
    "bring-back-node",
    "cancel-backup-volume",
    "cancel-batch",
    "cancel-release",
    "cancel-restart-job",
    "cancel-switch-volume",
    "close-host",
    "collect-garbage",
    "continue-restart-job",
    "create-source",
    "create-token",
    "delete-policy",
    "delete-role",
    "delete-source",
    "delete-token",
    "delete-variable",
    "disable-node",
    "drain-node",
    "edit-variable",
    "enable-node",
    "fail",
    "fail-over-volume",
    "force-source",
    "hold-node",
    "join",
    "launch-job",
    "maintain-node",
    "move-volume",
    "open-host",
    "open-terminal",
    "pause",
    "pause-source",
    "promote",
    "purge-job",
    "release-node",
    "remove-channel",
    "remove-silence",
    "restart-allocation",
    "restart-job",
    "restore-volume",
    "resume",
    "resume-source",
    "retry-batch",
    "retry-job",
    "retry-steps-job",
    "revert-job",
    "roll-back-project",
    "save-policy",
    "save-role",
    "save-variable",
    "scale-job",
    "set-project-variables",
    "show-variable",
    "signal-allocation",
    "skip-windows",
    "start-job",
    "stop-allocation",
    "stop-job",
    "switch-volume",
    "sync-source",
    "test-channel",
    "undrain-node",
];

/// `POST /ui/do/{name}`.
pub async fn act(context: PageContext, Path(name): Path<String>, body: String) -> Response {
    if !NAMES.contains(&name.as_str()) {
        return refused(&context, &unknown(&name));
    }
    let action = name.clone();
    let work = move |context, form| async move {
        Subject::check(&context, &form)?;
        Box::pin(execute(&context, &action, &form)).await
    };
    carry_out(context, &name, &body, work).await
}

/// Checks that a form comes from a page of this site, and does its `work` once.
pub async fn carry_out<F>(mut context: PageContext, name: &str, body: &str, work: impl FnOnce(PageContext, Form) -> F) -> Response
where
    F: Future<Output = Result<Outcome, RequestError>> + Send + 'static,
{
    let form = match checked(&context, body) {
        Ok(form) => form,
        Err(rejection) => return refused(&context, &rejection),
    };
    let digest = form.digest(name);
    context.sent_form = Some(digest);
    match context.site.sent_forms.once(digest, Box::pin(work(context.clone(), form))).await {
        Ok(Outcome::Back(address)) => Redirect::to(&address).into_response(),
        Ok(Outcome::Shown(markup)) => page(markup),
        Err(rejection) if rejection.status == StatusCode::FORBIDDEN => {
            (Extension(DeniedByApi), refused(&context, &rejection)).into_response()
        }
        Err(rejection) => refused(&context, &rejection),
    }
}

pub fn refused(context: &PageContext, rejection: &RequestError) -> Response {
    (rejection.status, page(layout::refused(context, rejection))).into_response()
}

async fn execute(context: &PageContext, name: &str, form: &Form) -> Result<Outcome, RequestError> {
    match name {
        "promote" | "skip-windows" | "fail" | "pause" | "resume" => jobs::change_deployment(context, name, form).await,
        "cancel-batch" | "retry-batch" => Box::pin(batches::change(context, name, form)).await,
        "collect-garbage" => cluster::collect_garbage(context).await,
        "open-terminal" => terminal::page(context, form).map(Outcome::Shown),
        "close-host" | "open-host" => hosts::change(context, name, form).await,
        "set-project-variables" => Box::pin(projects::set_variables(context, form)).await,
        "cancel-release" => Box::pin(projects::cancel(context, form)).await,
        "roll-back-project" => Box::pin(projects::roll_back(context, form)).await,
        "create-source" => Box::pin(sources::create(context, form)).await,
        "join" => cluster::join(context, form).await,
        "create-token" => access::create_token(context, form).await,
        "save-policy" => access::save_policy(context, form).await,
        "save-role" => access::save_role(context, form).await,
        "delete-token" | "delete-policy" | "delete-role" => access::delete(context, name, form).await,
        _ if name.ends_with("-channel") || name.ends_with("-silence") => alerts::change(context, name, form).await,
        _ if name.ends_with("-source") => sources::change(context, name, form).await,
        _ if name.ends_with("-job") => jobs::change(context, name, form).await,
        _ if name.ends_with("-allocation") => allocations::change(context, name, form).await,
        _ if name.ends_with("-variable") => variables::change(context, name, form).await,
        _ if name.ends_with("-volume") => volumes::change(context, name, form).await,
        _ if name.ends_with("-node") => nodes::change(context, name, form).await,
        _ => Err(unknown(name)),
    }
}

fn checked(context: &PageContext, body: &str) -> Result<Form, RequestError> {
    let form = Form::parse(body)?;
    if form.get("proof") != context.form_proof() || !form.has("form") {
        let message = "Nothing was done: the form is not from a page of this agent, or you have logged in anew since. Send it again.";
        return Err(RequestError { status: StatusCode::FORBIDDEN, message: message.to_owned() });
    }
    Ok(form)
}

fn unknown(name: &str) -> RequestError {
    RequestError { status: StatusCode::NOT_FOUND, message: format!("there is no action {name:?}") }
}

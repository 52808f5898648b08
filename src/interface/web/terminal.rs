//! A terminal in the browser for a command inside a task. It uses the same websocket as `alloc exec`, with the viewer's permissions.

use axum::body::Body;
use axum::extract::{Path, Query, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use maud::{Html, html};
use serde::Deserialize;

use crate::action::{Action, field};
use crate::actions::refused;
use crate::command_line::CommandLine;
use crate::components::{self, encoded_segment};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::subject::Subject;
use crate::{assets, layout};
use pannier_api::exec_socket;
use pannier_auth::Capability;
use pannier_model::{AllocId, Allocation, TaskRunState};
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::exec::{ExecOutputFrame, ExecStream};

/// Most images contain it.
const SHELL: &str = "/bin/sh";

/// In bytes.
const MAX_REJECTION_SIZE: usize = 64 << 10;

/// The form that opens a terminal, if a task of the allocation is running.
pub fn action(context: &PageContext, row: &Allocation) -> Html {
    let running: Vec<_> = row.task_states.iter().filter(|(_, state)| state.state == TaskRunState::Running).map(|(task, _)| task).collect();
    let id = row.id.to_string();
    let inputs = html! {
        @if running.len() > 1 { (field("Task", &html! { select name="task" { @for task in &running { option value=(task) { (task) } } } })) }
        @else { @for task in &running { input type="hidden" name="task" value=(task); } }
        (field("Command", &html! { input name="command" value=(SHELL) size="30" required autocapitalize="off" spellcheck="false"; }))
    };
    let command = CommandLine::new(exec_command(row));
    let action = Action {
        name: "open-terminal",
        target: &id,
        label: "Terminal…",
        effect: "Runs a command in the task, and shows its terminal. The command ends when you leave the page.".to_owned(),
        command: command.optional("-task", "task").text(&row.id.short()).verbatim("command", SHELL),
        subject: Subject::None,
        hidden: &[("allocation", &id)],
        inputs: Some(inputs),
        needs: (Capability::AllocExec, crate::pages::allocations::resource(row)),
    };
    html! { @if !running.is_empty() { (action.render(context)) } }
}

fn exec_command(row: &Allocation) -> String {
    format!("pannier alloc exec -it{}", namespace_flag(&row.job.key.namespace))
}

/// The page with the terminal. It is the response to a form with a proof, so a link from another site cannot run a command.
pub fn page(context: &PageContext, form: &Form) -> Result<Html, RequestError> {
    let id: AllocId = form.needed("allocation")?.parse().map_err(|_| RequestError::bad("invalid allocation ID"))?;
    let row = context.state.allocation(id).ok_or_else(|| RequestError::bad("the instance no longer exists"))?;
    let (task, text) = (form.needed("task")?, form.needed("command")?);
    let words = shell_words::split(text).map_err(|_| RequestError::bad("the command has an unclosed quotation mark"))?;
    let command = serde_json::to_string(&words).map_err(|error| RequestError::bad(error.to_string()))?;
    let address =
        format!("/ui/terminal/{id}?task={}&command={}&proof={}", encoded_segment(task), encoded_segment(&command), context.form_proof());
    let text = words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
    let content = html! {
        h1 { (task) " of " a href={ "/ui/allocations/" (id) } { (row.name()) } }
        noscript { p class="bad" { "A terminal needs JavaScript. " } }
        div class="terminal" data-address=(address) {}
        p class="filter" { button id="again" type="button" hidden { "Again" } " " span id="ended" role="status" {} }
        p class="aside" { "Shift+Tab moves the focus out of the terminal. Command:" }
        (components::command(&format!("{} -task {} {} {text}", exec_command(row), quoted(task), id.short())))
        script src=(assets::TERMINAL.address()) type="module" {}
    };
    Ok(layout::still(context, &format!("{task} of {}", row.name()), "/ui/jobs", &content))
}

#[derive(Deserialize)]
pub struct TerminalQuery {
    task: String,
    /// The program and its arguments, as a JSON array.
    command: String,
    /// See [`PageContext::form_proof`]. Browsers let pages of other sites open websockets here.
    proof: String,
}

/// `/ui/terminal/{allocation}`: the websocket that the page connects to.
pub async fn connect(context: PageContext, Path(id): Path<String>, Query(wanted): Query<TerminalQuery>, request: Request) -> Response {
    let path = format!(
        "/v1/client/allocation/{}/exec?task={}&command={}&tty=true",
        encoded_segment(&id),
        encoded_segment(&wanted.task),
        encoded_segment(&wanted.command)
    );
    if wanted.proof != context.form_proof() {
        let message = "nothing was run: the request is not from a page of this agent. Load the page again".to_owned();
        return refused(&context, &RequestError { status: StatusCode::FORBIDDEN, message });
    }
    exec_socket::bridge(request, |mut streamed| async move {
        match path.parse() {
            Ok(address) => *streamed.uri_mut() = address,
            Err(error) => return error_output(&format!("{error}")),
        }
        streamed.headers_mut().remove(header::COOKIE);
        match context.send(streamed).await {
            Ok(response) => response,
            Err(rejection) => error_output(&rejection.message),
        }
    })
    .await
}

/// Sends an error as output of the command, because scripts cannot read the response to a refused websocket.
fn error_output(problem: &str) -> Response {
    let mut text = problem[..problem.floor_char_boundary(MAX_REJECTION_SIZE)].replace('\n', "\r\n");
    text.push_str("\r\n");
    let stream = ExecStream { data: text.into_bytes(), close: false };
    let mut line = serde_json::to_vec(&ExecOutputFrame { stderr: Some(stream), ..ExecOutputFrame::default() }).unwrap_or_default();
    line.push(b'\n');
    Body::from(line).into_response()
}

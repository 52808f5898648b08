//! Runs a command inside a task or on a node. The messages are lines in the bodies of request and response. Clients use a WebSocket
//! instead, see [`crate::exec_socket`].

use std::sync::PoisonError;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt as _};

use super::{asked_node, named, node_of_allocation};
use crate::call::{Call, HandlerResult};
use crate::exec_socket::MAX_MESSAGE;
use crate::handles::{ExecInput, ExecInputs, ExecOutput, ExecOutputs, ExecRequest, NodeApi, NodeError};
use crate::jobs::{actions, operator_paths, other_users};
use crate::{ApiContext, ApiError, NO_PATH_TO_NODE};
use pannier_auth::Principal;
use pannier_model::{AllocId, TaskGroup};
use pannier_wire::types::exec::{ExecInputFrame, ExecOutputFrame, ExecResult, ExecStream};

/// Interval of heartbeats, by which clients, agents and proxies notice dead connections.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub async fn not_a_socket(_: Call) -> HandlerResult {
    Err(ApiError::bad_request("this endpoint speaks websocket: connect with `Upgrade: websocket`, or use `pannier alloc exec`"))
}

/// `task`, `command` (a list in JSON), `tty`.
pub async fn exec(call: Call) -> HandlerResult {
    let command = command_of(&call)?;
    let task = named(call.query.get("task"));
    let (alloc, node) = node_of_allocation(&call).await?;
    run(call, &*node, alloc, task, command).await
}

/// `node_id`, `command` (a list in JSON; by default a login shell), `tty`.
pub async fn on_node(mut call: Call) -> HandlerResult {
    let command = if call.query.get("command").is_some() { Some(command_of(&call)?) } else { None };
    let has_terminal = call.query.flag("tty", false)?;
    let outputs = asked_node(&call)?.exec_on_node(command, has_terminal, take_inputs(&mut call))?;
    Ok(respond(call, outputs))
}

fn command_of(call: &Call) -> Result<Vec<String>, ApiError> {
    let command = call.query.get("command").unwrap_or_default();
    let command: Vec<String> =
        serde_json::from_str(command).map_err(|_| ApiError::bad_request("command must be a list of strings in JSON"))?;
    if command.first().is_none_or(String::is_empty) {
        return Err(ApiError::bad_request("command is not present"));
    }
    Ok(command)
}

/// `action`, `allocID`, `group`, `task`, `tty`: runs an action of a job on this node. Requests for other nodes were forwarded before.
pub async fn action(call: Call) -> HandlerResult {
    let (job, no_path) = (call.job_key()?, || ApiError::not_found(NO_PATH_TO_NODE));
    let node = call.api.nodes.local().ok_or_else(no_path)?;
    let actions::Run { alloc, task, command } = if call.api.agent.description().server_enabled {
        actions::chosen(&call.api.server.store().load(), &job, &call.query)?
    } else {
        actions::chosen_among(node.running(&job), &call.query)?
    };
    if !node.has_allocation(alloc) {
        return Err(no_path());
    }
    run(call, &*node, alloc, Some(task), command).await
}

async fn run(mut call: Call, node: &dyn NodeApi, alloc: AllocId, task: Option<String>, command: Vec<String>) -> HandlerResult {
    // An agent without a server admits these callers without knowing the task.
    if matches!(call.principal, Principal::Loopback(_) | Principal::Token(_))
        && let Some(instance) = node.instance(alloc)
        && instance.job.group(&instance.group).is_some_and(TaskGroup::has_operator_paths)
    {
        operator_paths::require_for_command(&call.principal, &instance.job.key)?;
    }
    if call.principal.is_other_user()
        && let Some(instance) = node.instance(alloc)
    {
        other_users::require_for_command(
            &call.principal,
            &call.api.server.store().load(),
            &instance.job,
            &instance.group,
            task.as_deref(),
        )?;
    }
    let has_terminal = call.query.flag("tty", false)?;
    let outputs = node.exec(ExecRequest { alloc, task, command, has_terminal }, take_inputs(&mut call)).await?;
    Ok(respond(call, outputs))
}

fn take_inputs(call: &mut Call) -> ExecInputs {
    inputs(std::mem::take(call.stream.get_mut().unwrap_or_else(PoisonError::into_inner)))
}

fn respond(call: Call, outputs: ExecOutputs) -> Response {
    ([(CONTENT_TYPE, "application/x-ndjson")], lines(call.api, outputs)).into_response()
}

/// Parses the lines of a body. The stream ends at the first invalid line.
fn inputs(body: Body) -> ExecInputs {
    let pieces = body.into_data_stream().boxed();
    let frames = stream::unfold((pieces, BytesMut::new()), |(mut pieces, mut buffer)| async move {
        let frame: ExecInputFrame = loop {
            if let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                let frame = serde_json::from_slice(&buffer[..end]).ok()?;
                buffer.advance(end + 1);
                break frame;
            }
            if buffer.len() > MAX_MESSAGE {
                return None;
            }
            buffer.extend_from_slice(&pieces.next().await?.ok()?);
        };
        Some((stream::iter(inputs_of(frame)), (pieces, buffer)))
    });
    frames.flatten().boxed()
}

fn inputs_of(frame: ExecInputFrame) -> Vec<ExecInput> {
    let mut inputs = Vec::new();
    if let Some(size) = frame.tty_size {
        inputs.push(ExecInput::Resize { rows: size.height, columns: size.width });
    }
    if let Some(ExecStream { data, close }) = frame.stdin {
        if !data.is_empty() {
            inputs.push(ExecInput::Stdin(data.into()));
        }
        if close {
            inputs.push(ExecInput::CloseStdin);
        }
    }
    inputs
}

fn lines(context: ApiContext, outputs: ExecOutputs) -> Body {
    let stopped = async move { context.stopped().await };
    let frames: BoxStream<'static, Result<Bytes, NodeError>> = stream::unfold(outputs, |mut outputs| async move {
        let output = tokio::select! {
            output = outputs.next() => output?.map(frame_of),
            () = tokio::time::sleep(HEARTBEAT) => Ok(ExecOutputFrame::default()),
        };
        Some((output.map(|frame| line(&frame)), outputs))
    })
    .boxed();
    Body::from_stream(frames.take_until(Box::pin(stopped)))
}

fn frame_of(output: ExecOutput) -> ExecOutputFrame {
    let data = |bytes: Bytes| Some(ExecStream { data: bytes.into(), close: false });
    match output {
        ExecOutput::Stdout(bytes) => ExecOutputFrame { stdout: data(bytes), ..ExecOutputFrame::default() },
        ExecOutput::Stderr(bytes) => ExecOutputFrame { stderr: data(bytes), ..ExecOutputFrame::default() },
        ExecOutput::Exited(exit_code) => {
            ExecOutputFrame { exited: true, result: Some(ExecResult { exit_code }), ..ExecOutputFrame::default() }
        }
    }
}

fn line(frame: &ExecOutputFrame) -> Bytes {
    let mut line = serde_json::to_vec(frame).unwrap_or_else(|_| b"{}".to_vec());
    line.push(b'\n');
    line.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_read_wherever_they_are_cut() {
        let text = "{}\n{\"tty_size\":{\"height\":5,\"width\":6}}\n{\"stdin\":{\"data\":\"aGk=\",\"close\":true}}\nnonsense\n{}\n";
        let expected = [ExecInput::Resize { rows: 5, columns: 6 }, ExecInput::Stdin("hi".into()), ExecInput::CloseStdin];
        for size in [1, 7, text.len()] {
            let pieces: Vec<Result<Bytes, std::io::Error>> = text.as_bytes().chunks(size).map(|piece| Ok(piece.to_vec().into())).collect();
            let found: Vec<ExecInput> = inputs(Body::from_stream(stream::iter(pieces))).collect().await;
            assert_eq!(found, expected, "pieces of {size}");
        }
    }

    #[test]
    fn outputs_are_written_as_clients_know_them() {
        let text = |output| String::from_utf8(line(&frame_of(output)).to_vec()).unwrap();
        assert_eq!(text(ExecOutput::Stdout("hi".into())), "{\"stdout\":{\"data\":\"aGk=\"}}\n");
        assert_eq!(text(ExecOutput::Exited(0)), "{\"exited\":true,\"result\":{\"exit_code\":0}}\n");
    }
}

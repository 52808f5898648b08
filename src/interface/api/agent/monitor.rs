//! `GET /v1/agent/monitor`: the agent's log as it is written.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use tokio_stream::wrappers::ReceiverStream;

use super::require_this_agent;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::framing;
use crate::handles::{FileFrame, LogLevel, NodeError};

/// `log_level` (default info), `log_json` for lines of JSON, `plain` for text instead of frames. `node_id` and `server_id` select an agent;
/// requests for other agents were forwarded before.
pub async fn monitor(call: Call) -> HandlerResult {
    let level = call.query.get("log_level").unwrap_or("info");
    let level = LogLevel::parse(level).ok_or_else(|| ApiError::bad_request(format!("Unknown log level: {level}")))?;
    require_this_agent(&call)?;
    let as_json = call.query.flag("log_json", false)?;
    let plain = call.query.flag("plain", false)?;
    let lines = ReceiverStream::new(call.api.agent.log_lines(level));
    let frames: BoxStream<'static, Result<FileFrame, NodeError>> = lines
        .map(move |line| {
            let mut text = if as_json { line.json } else { line.text };
            text.push('\n');
            Ok(FileFrame { file: String::new(), offset: 0, data: Bytes::from(text), event: None, time: None })
        })
        .boxed();
    Ok(if plain { framing::plain(&call.api, frames) } else { framing::framed(&call.api, frames) })
}

//! `/v1/client/fs`: directories, files and logs of an allocation.

use axum::body::Body;
use axum::http::StatusCode;

use super::{asked_node, named, node_of_allocation};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::framing;
use crate::handles::{FileInfo, LogKind, LogRequest, NodeError, Origin};
use pannier_util::clock::Timestamp;
use pannier_wire::types::files::FsEntry;

impl From<FileInfo> for FsEntry {
    fn from(info: FileInfo) -> Self {
        Self {
            name: info.name,
            is_dir: info.is_dir,
            size: i64::try_from(info.size).unwrap_or(i64::MAX),
            file_mode: info.mode,
            mod_time: info.modified.rfc3339(),
            content_type: info.content_type,
        }
    }
}

pub async fn list(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    // Without a path, the allocation's directory.
    let path = call.query.get("path").unwrap_or("/").to_owned();
    let entries: Vec<FsEntry> = node.list_files(id, path).await?.into_iter().map(Into::into).collect();
    call.plain(&entries)
}

pub async fn stat(call: Call) -> HandlerResult {
    let path = required_path(&call)?;
    let (id, node) = node_of_allocation(&call).await?;
    call.plain(&FsEntry::from(node.stat_file(id, path).await?))
}

pub async fn cat(call: Call) -> HandlerResult {
    let path = required_path(&call)?;
    let (id, node) = node_of_allocation(&call).await?;
    Ok(framing::bytes(node.read_file(id, path, 0, None).await?))
}

/// `node_id` names the node of an allocation that the servers have collected.
pub async fn result(call: Call) -> HandlerResult {
    let (id, node) = match call.query.get("node_id") {
        Some(_) => (call.id("alloc not found")?, asked_node(&call)?),
        None => node_of_allocation(&call).await?,
    };
    let Some(archive) = node.result(id).await? else {
        let message = "the node no longer has the result files: it keeps them within `result_retention` and `result_archive_mb`, while its disk has space";
        return Err(ApiError::new(StatusCode::GONE, message));
    };
    Ok(framing::tar(Body::from_stream(archive)))
}

/// `offset` and `limit` are in bytes. Without a limit, reads to the end.
pub async fn read_at(call: Call) -> HandlerResult {
    let path = required_path(&call)?;
    let offset = call.query.number("offset")?.ok_or_else(|| ApiError::bad_request("must provide an offset"))?;
    // In Nomad, -1 means no limit.
    let limit = if call.query.get("limit") == Some("-1") { None } else { call.query.number("limit")?.filter(|limit| *limit > 0) };
    let (id, node) = node_of_allocation(&call).await?;
    Ok(framing::bytes(node.read_file(id, path, offset, limit).await?))
}

/// `follow` (default true), `origin`, `offset`, `plain`.
pub async fn follow(call: Call) -> HandlerResult {
    let path = required_path(&call)?;
    let follow = call.query.flag("follow", true)?;
    let plain = call.query.flag("plain", false)?;
    let origin = origin(&call)?;
    let offset = call.query.number("offset")?.unwrap_or(0);
    let (id, node) = node_of_allocation(&call).await?;
    let frames = node.follow_file(id, path, origin, offset, follow).await.map_err(|error| match error {
        // Nomad has this response only here.
        NodeError::FileNotFound(text) => ApiError::bad_request(text),
        other => other.into(),
    })?;
    Ok(if plain { framing::plain(&call.api, frames) } else { framing::framed(&call.api, frames) })
}

/// `task`, `type=stdout|stderr`, `follow` (default false), `origin`, `offset`, `at`, `plain`, `times`.
pub async fn logs(call: Call) -> HandlerResult {
    let (task, kind) = log_stream(&call)?;
    let follow = call.query.flag("follow", false)?;
    let plain = call.query.flag("plain", false)?;
    let origin = origin(&call)?;
    let offset = call.query.number("offset")?.unwrap_or(0);
    let at = log_time(&call)?;
    let times = call.query.flag("times", false)?;
    let (alloc, node) = node_of_allocation(&call).await?;
    let frames = node.logs(LogRequest { alloc, task, kind, follow, origin, offset, at, times }).await?;
    Ok(if plain { framing::plain(&call.api, frames) } else { framing::framed(&call.api, frames) })
}

/// The parameters `task` and `type`.
pub(super) fn log_stream(call: &Call) -> Result<(String, LogKind), ApiError> {
    let task = named(call.query.get("task")).ok_or_else(|| ApiError::bad_request("must provide task name"))?;
    let kind = match call.query.get("type") {
        Some("stdout") => LogKind::Stdout,
        Some("stderr") => LogKind::Stderr,
        _ => return Err(ApiError::bad_request("must provide log type (stdout/stderr)")),
    };
    Ok((task, kind))
}

/// The parameter `at`.
pub(super) fn log_time(call: &Call) -> Result<Option<Timestamp>, ApiError> {
    let at = named(call.query.get("at")).map(|text| {
        Timestamp::from_rfc3339(&text)
            .ok_or_else(|| ApiError::bad_request(format!("parameter \"at\" is not a time as of RFC 3339: {text:?}")))
    });
    at.transpose()
}

fn required_path(call: &Call) -> Result<String, ApiError> {
    named(call.query.get("path")).ok_or_else(|| ApiError::bad_request("must provide a file name"))
}

fn origin(call: &Call) -> Result<Origin, ApiError> {
    match call.query.get("origin") {
        None | Some("" | "start") => Ok(Origin::Start),
        Some("end") => Ok(Origin::End),
        Some(_) => Err(ApiError::bad_request("origin must be start or end")),
    }
}

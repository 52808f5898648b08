//! The output of a task as plain text, which the script puts into the page.

use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;

use crate::components::encoded_segment;
use crate::page_context::PageContext;
use crate::{HEADERS, found};
use pannier_model::AllocId;

/// Bytes of a stream that are sent.
const LENGTH: u32 = 20_000;

#[derive(Deserialize)]
pub struct Stream {
    task: String,
    /// `stdout` or `stderr`.
    r#type: String,
    /// Only this many lines from the end.
    lines: Option<usize>,
}

/// `GET /ui/output/{allocation}`: the end of a stream.
pub async fn serve(context: PageContext, Path(id): Path<String>, Query(stream): Query<Stream>) -> Response {
    let Ok(id) = id.parse::<AllocId>() else { return found(&context, None) };
    let path = format!("{}&plain=true", path_of(id, &stream.task, &stream.r#type, LENGTH));
    match context.open(Method::GET, &path, &()).await {
        Ok(response) => match stream.lines {
            None => as_text(response.into_body()),
            Some(count) => {
                let bytes = axum::body::to_bytes(response.into_body(), LENGTH as usize * 2).await.unwrap_or_default();
                as_text(Body::from(last_lines(&String::from_utf8_lossy(&bytes), count)))
            }
        },
        Err(rejection) => (rejection.status, as_text(Body::from(rejection.message))).into_response(),
    }
}

fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// The API's path for the last `length` bytes of a stream.
pub fn path_of(id: AllocId, task: &str, kind: &str, length: u32) -> String {
    let (task, kind) = (encoded_segment(task), encoded_segment(kind));
    format!("/v1/client/fs/logs/{id}?task={task}&type={kind}&origin=end&offset={length}")
}

/// A plain-text response. The headers prevent browsers from running scripts in it.
pub fn as_text(body: Body) -> Response {
    let mut response = (HEADERS, Response::new(body)).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'; sandbox"));
    response
}

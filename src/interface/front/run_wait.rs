//! Serves `POST /v1/runs?wait=` as two requests: the leader starts the run, and the server that got the request reads it until it ends.
//! The same holds for `POST /v1/batches`.
//!
//! The wait is therefore no part of the write. It outlasts the leader, ends with its client or its token, and happens again for a repeated
//! request. The output does not get into the record of the request, which is replicated.

use axum::body::Body;
use axum::http::{HeaderName, Request, Response, StatusCode, Uri, header};

use crate::access::AccessControl;
use crate::repetition::REPEATED;
use pannier_api::Target;
use pannier_api::audit::JOB_HEADER;
use pannier_auth::Principal;
use pannier_util::query_string;

/// The parameters that the read takes from the write.
const PARAMETERS: [&str; 3] = ["wait", "output", "pretty"];

impl AccessControl {
    /// If the read fails, the client gets the response of the write: it must learn that its run exists.
    pub(crate) async fn start_run_and_wait(&self, principal: Principal, request: Request<Body>) -> Response<Body> {
        let uri = request.uri().clone();
        let mut headers = request.headers().clone();
        headers.remove(header::CONTENT_LENGTH);
        let started = self.forwarder.serve(principal.clone(), request).await;
        let Some(location) = location_of(&started, &uri) else { return started };

        let mut read = Request::new(Body::empty());
        *read.uri_mut() = location;
        *read.headers_mut() = headers;
        let target = Target::of(&read);
        let mut response = self.serve_admitted(&target, principal, read).await;
        if !response.status().is_success() {
            return started;
        }
        for name in [header::LOCATION, header::WARNING, JOB_HEADER, HeaderName::from_static(REPEATED)] {
            for value in started.headers().get_all(&name) {
                response.headers_mut().append(name.clone(), value.clone());
            }
        }
        response
    }
}

/// `None` if no run was started. The header already has a query, with the namespace.
fn location_of(started: &Response<Body>, write: &Uri) -> Option<Uri> {
    if started.status() != StatusCode::ACCEPTED {
        return None;
    }
    let mut location = started.headers().get(header::LOCATION)?.to_str().ok()?.to_owned();
    for (name, value) in query_string::raw_pairs(write.query()?).filter(|(name, _)| PARAMETERS.contains(name)) {
        location.extend(["&", name, "=", value]);
    }
    location.parse().ok()
}

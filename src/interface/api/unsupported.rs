//! Paths of Nomad's API without a route. Lists of objects that pannier does not have are empty. Other requests are refused with a reason.

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse as _;

use self::Reply::{EmptyList, Enterprise, NoContent, NotFound, Unsupported};
use super::call::{HandlerResult, encode};
use super::routes::Verb;
use super::{ApiError, matching};

/// The first three are responses to reads only.
#[derive(Clone, Copy)]
enum Reply {
    /// Terraform and dashboards read these lists.
    EmptyList,
    NoContent,
    /// With Nomad's error message.
    NotFound(&'static str),
    /// Only Nomad Enterprise serves the path. The error text is that of Nomad's open-source edition.
    Enterprise,
    /// Nomad serves the path, and pannier does not.
    Unsupported,
}

/// The first row that matches decides.
const PATHS: &[(&str, Reply)] = &[
    ("/v1/plugins", EmptyList),
    ("/v1/operator/license", NoContent),
    ("/v1/volume/{..}", NotFound("volume not found")),
    ("/v1/plugin/{..}", NotFound("plugin not found")),
    ("/v1/sentinel/{..}", Enterprise),
    ("/v1/recommendation{..}", Enterprise),
    ("/v1/operator/license{..}", Enterprise),
    ("/v1/operator/utilization{..}", Enterprise),
    ("/v1/volumes{..}", Unsupported),
    ("/v1/volume/{..}", Unsupported),
    ("/v1/plugins{..}", Unsupported),
    ("/v1/plugin/{..}", Unsupported),
    ("/v1/acl/{..}", Unsupported),
    ("/v1/deployment/{..}", Unsupported),
    ("/v1/allocation/{..}", Unsupported),
    ("/v1/node/pool{..}", Unsupported),
    ("/v1/client/{..}", Unsupported),
    ("/v1/agent/keyring/{..}", Unsupported),
    ("/v1/agent/pprof/{..}", Unsupported),
    ("/v1/agent/monitor/export{..}", Unsupported),
    ("/v1/agent/reload{..}", Unsupported),
    ("/v1/operator/{..}", Unsupported),
    ("/v1/system/reconcile/{..}", Unsupported),
];

/// A script sends these paths if it uses the `BatchID` of a response that has none.
const EMPTY_BATCH_PATHS: [&str; 4] = ["/v1/batch/", "/v1/batch//cancel", "/v1/batch//results", "/v1/batch//retry"];

/// The response to a path that no route serves.
pub fn respond(method: &Method, path: &str) -> HandlerResult {
    if EMPTY_BATCH_PATHS.contains(&path) {
        return Err(ApiError::bad_request(
            "the batch ID is empty: all dispatches were refused, or their runs are not in one batch; \
             see Error and BatchID of each entry of Dispatched in the response to the dispatch",
        ));
    }
    let is_read = Verb::of(method) == Some(Verb::Get);
    let row = PATHS.iter().find(|(template, reply)| match reply {
        EmptyList => is_read && matching::matches(template, path.strip_suffix('/').unwrap_or(path)),
        NoContent | NotFound(_) => is_read && matching::matches(template, path),
        Enterprise | Unsupported => matching::matches(template, path),
    });
    match row.map(|(_, reply)| *reply) {
        Some(EmptyList) => encode(&[(); 0], false),
        Some(NoContent) => Ok(StatusCode::NO_CONTENT.into_response()),
        Some(NotFound(text)) => Err(ApiError::not_found(text)),
        Some(Enterprise) => Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, "Nomad Enterprise only endpoint")),
        Some(Unsupported) => Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, format!("this version does not serve {path}"))),
        None => Err(ApiError::not_found(format!("no such endpoint: {method} {path}"))),
    }
}

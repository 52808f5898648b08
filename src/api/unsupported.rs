//! Paths of Nomad's API without a route. Lists of objects that pannier does not have are empty. Other requests are refused with a reason.

use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::response::IntoResponse as _;

use super::ApiError;
use super::call::{HandlerResult, encode};
use super::routes::Verb;

/// Only Nomad Enterprise serves these paths. The error text is that of Nomad's open-source edition.
const ENTERPRISE: [&str; 5] = ["/v1/sentinel/", "/v1/quota", "/v1/recommendation", "/v1/operator/license", "/v1/operator/utilization"];

/// Lists that are always empty. Terraform and dashboards read them.
const EMPTY_LISTS: [&str; 6] =
    ["/v1/volumes", "/v1/volumes/claims", "/v1/plugins", "/v1/acl/roles", "/v1/acl/auth-methods", "/v1/acl/binding-rules"];

/// Single objects of these kinds, with Nomad's error messages.
const MISSING_OBJECTS: [(&str, &str); 5] = [
    ("/v1/volume/", "volume not found"),
    ("/v1/plugin/", "plugin not found"),
    ("/v1/acl/role/", "ACL role not found"),
    ("/v1/acl/auth-method/", "ACL auth-method not found"),
    ("/v1/acl/binding-rule/", "ACL binding rule not found"),
];

/// Nomad serves these and pannier does not.
const UNSUPPORTED: [&str; 15] = [
    "/v1/volumes",
    "/v1/volume/",
    "/v1/plugins",
    "/v1/plugin/",
    "/v1/acl/",
    "/v1/deployment/",
    "/v1/allocation/",
    "/v1/node/pool",
    "/v1/client/",
    "/v1/agent/keyring/",
    "/v1/agent/pprof/",
    "/v1/agent/monitor/export",
    "/v1/agent/reload",
    "/v1/operator/",
    "/v1/system/reconcile/",
];

/// The response to a path that no route serves.
pub fn respond(method: &Method, path: &str) -> HandlerResult {
    if Verb::of(method) == Some(Verb::Get) {
        if EMPTY_LISTS.contains(&path.strip_suffix('/').unwrap_or(path)) {
            let mut response = encode(&[(); 0], false)?;
            response.headers_mut().insert(HeaderName::from_static("x-nomad-index"), HeaderValue::from_static("1"));
            return Ok(response);
        }
        if path == "/v1/operator/license" {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
        if let Some((_, text)) = MISSING_OBJECTS.iter().find(|(prefix, _)| path.starts_with(prefix)) {
            return Err(ApiError::not_found(*text));
        }
    }
    if ENTERPRISE.iter().any(|prefix| path.starts_with(prefix)) {
        return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, "Nomad Enterprise only endpoint"));
    }
    if UNSUPPORTED.iter().any(|prefix| path.starts_with(prefix)) {
        return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, format!("this version does not serve {path}")));
    }
    Err(ApiError::not_found(format!("no such endpoint: {method} {path}")))
}

//! Reads a request for a release from the body and the query. Unknown names are errors: a misspelt `DryRun` must not deploy.

use axum::http::header::CONTENT_TYPE;
use serde_json::{Value, json};

use crate::call::Call;
use crate::routes::Verb;
use crate::{ApiError, parameter_names};
use pannier_config::reading;
use pannier_util::text_file;
use pannier_wire::types::project::ReleaseRequest;

pub(super) fn read(call: &Call) -> Result<ReleaseRequest, ApiError> {
    let route = super::routes::ROUTES.iter().find(|route| route.verb == Verb::Put && route.template == super::RELEASES);
    if route.is_some_and(|route| !parameter_names::unknown(route, &call.query).is_empty()) {
        // The router adds their names.
        return Err(ApiError::bad_request("nothing was deployed, because the query has unknown parameters"));
    }
    let mut request = from_body(call)?;
    request.dry_run |= call.query.flag("dry_run", false)?;
    request.no_rollback |= call.query.flag("no_rollback", false)?;
    request.switch_volumes |= call.query.flag("switch_volumes", false)?;
    request.profiles.extend(call.query.all("profile").map(str::to_owned));
    if let Some(word) = call.query.get("new_project") {
        request.new_project = word.into();
    }
    if let Some(commit) = call.query.get("commit") {
        commit.clone_into(&mut request.commit);
    }
    Ok(request)
}

fn from_body(call: &Call) -> Result<ReleaseRequest, ApiError> {
    call.budget.check_size(&call.body)?;
    let text = text_file::source(&call.body).map_err(|_| undecodable("it is neither JSON nor a Compose file"))?;
    if text.trim().is_empty() {
        return Err(ApiError::bad_request("Request body is empty"));
    }
    let is_yaml = call.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).is_some_and(|kind| kind.contains("yaml"));
    if is_yaml || !text.trim_start().starts_with('{') {
        return Ok(ReleaseRequest { compose: Some(text), ..ReleaseRequest::default() });
    }
    let value: Value = call.budget.parse(text.as_bytes())?;
    let (request, unread) = reading::read_with_unread(&value).map_err(undecodable)?;
    // A newer client also sends the fields that it does not use.
    let unset = [Value::Null, json!(false), json!(""), json!([]), json!({})];
    match unread.iter().find(|(_, value)| !unset.contains(value)) {
        Some((path, _)) => Err(ApiError::bad_request(format!("{path} is not a field of this request; /v1/openapi.json lists them"))),
        None => Ok(request),
    }
}

fn undecodable(problem: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("failed to decode the request body: {problem}"))
}

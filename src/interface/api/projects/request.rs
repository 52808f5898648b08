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
    from_json(call.budget.parse(text.as_bytes())?)
}

fn from_json(mut value: Value) -> Result<ReleaseRequest, ApiError> {
    // The jobs are most of the body, and the reader would copy them.
    let jobs = take_jobs(&mut value);
    let (mut request, unread) = reading::read_with_unread::<ReleaseRequest>(&value).map_err(undecodable)?;
    for (converted, job) in request.converted.iter_mut().flat_map(|project| &mut project.jobs).zip(jobs) {
        converted.job = job;
    }
    // A newer client also sends the fields that it does not use.
    let unset = [Value::Null, json!(false), json!(""), json!([]), json!({})];
    match unread.iter().find(|(_, value)| !unset.contains(value)) {
        Some((path, _)) => Err(ApiError::bad_request(format!("{path} is not a field of this request; /v1/openapi.json lists them"))),
        None => Ok(request),
    }
}

/// Returns a value for each item of `Converted.Jobs`, and leaves null in its place.
fn take_jobs(request: &mut Value) -> Vec<Value> {
    let Some(Value::Array(items)) = field(request, "Converted").and_then(|project| field(project, "Jobs")) else { return Vec::new() };
    items.iter_mut().map(|item| field(item, "Job").map_or(Value::Null, Value::take)).collect()
}

/// Finds a field as [`reading`] does: its name has any letter case, and the last spelling counts.
fn field<'a>(object: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let (_, value) = object.as_object_mut()?.iter_mut().rfind(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value)
}

fn undecodable(problem: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("failed to decode the request body: {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_job_returns_to_its_item_in_any_spelling() {
        let items = json!([{"Job": {"ID": "a"}}, {"CheckIndex": 1}, {"Job": {"ID": "replaced"}, "job": {"ID": "b"}}]);
        let mut body = json!({"Converted": {"Jobs": [{"Job": {"ID": "replaced"}}]}, "converted": {"JOBS": items}});
        let expected = [json!({"ID": "a"}), Value::Null, json!({"ID": "b"})];
        let project = from_json(body.clone()).unwrap().converted.unwrap();
        let jobs: Vec<Value> = project.jobs.into_iter().map(|converted| converted.job).collect();
        assert_eq!(jobs, expected);
        assert_eq!(take_jobs(&mut body), expected);
    }
}

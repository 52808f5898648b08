//! The requests for Compose projects and their releases.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::components::encoded_segment;
use crate::page_context::{PageContext, RequestError};
use crate::subject::Subject;
use pannier_model::JobKey;
use pannier_wire::types::project::{ProjectRelease, ProjectStatus, ReleaseRequest, ReleaseResponse};

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How often, and at which interval, a release is submitted while it has to wait for its turn.
const TURN_ATTEMPTS: u32 = 150;
const TURN_INTERVAL: Duration = Duration::from_secs(2);

fn address(key: &JobKey, rest: &str) -> String {
    format!("/v1/project/{}{rest}?namespace={}", encoded_segment(&key.id), encoded_segment(&key.namespace))
}

/// This server answers from its own state, so that pages work without a leader.
async fn read<T: DeserializeOwned>(context: &PageContext, address: String) -> Result<T, RequestError> {
    Box::pin(context.get_within(READ_TIMEOUT, &format!("{address}&stale=true"))).await
}

pub async fn list(context: &PageContext) -> Result<Vec<ProjectStatus>, RequestError> {
    read(context, format!("/v1/projects?namespace={}", context.namespace().map_or_else(|| "*".to_owned(), encoded_segment))).await
}

pub async fn status(context: &PageContext, key: &JobKey) -> Result<ProjectStatus, RequestError> {
    read(context, address(key, "")).await
}

/// The newest comes first. The files have no texts.
pub async fn releases(context: &PageContext, key: &JobKey) -> Result<Vec<ProjectRelease>, RequestError> {
    read(context, address(key, "/releases")).await
}

pub async fn release(context: &PageContext, key: &JobKey, number: u64) -> Result<ProjectRelease, RequestError> {
    read(context, address(key, &format!("/release/{number}"))).await
}

/// The API's `wait` would also wait for the end of the release, which the project's page shows instead.
pub async fn submit(context: &PageContext, key: &JobKey, request: &ReleaseRequest) -> Result<ReleaseResponse, RequestError> {
    let mut attempts = 1;
    loop {
        let result = context.call(Method::PUT, &address(key, "/releases"), request).await;
        if attempts == TURN_ATTEMPTS || !result.as_ref().is_err_and(|error| error.status == StatusCode::LOCKED) {
            return result;
        }
        attempts += 1;
        tokio::time::sleep(TURN_INTERVAL).await;
        Subject::Project(key.clone()).check_again(context)?;
    }
}

pub fn cancel_address(key: &JobKey, number: u64) -> String {
    address(key, &format!("/release/{number}/cancel"))
}

pub async fn cancel(context: &PageContext, key: &JobKey, number: u64) -> Result<ProjectRelease, RequestError> {
    context.call(Method::PUT, &cancel_address(key, number), &()).await
}

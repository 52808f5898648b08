//! Names of a job's versions.

use serde_json::Value;

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_model::Job;
use pannier_model::version_tag::VersionTag;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_wire::types::job::{JobTagRequest, JobTagResponse, JobVersionTag};

/// In characters.
const MAX_NAME_LENGTH: usize = 128;
const MAX_DESCRIPTION_LENGTH: usize = 1_000;

/// A job in the API's form, with the name of its version.
pub fn with_tag(state: &State, job: &Job) -> Value {
    let mut value = crate::jobs::json::to_value(job);
    if let Some(tag) = state.version_tag(job) {
        value["VersionTag"] = serde_json::to_value(JobVersionTag::from(&**tag)).unwrap_or_default();
    }
    if let Some(submitter) = &job.submitter {
        value["Submitter"] = serde_json::to_value(pannier_wire::types::actor::Actor::from(&**submitter)).unwrap_or_default();
    }
    value
}

pub async fn tag(call: Call) -> HandlerResult {
    let request: JobTagRequest = call.json()?;
    let name = name(&call)?;
    if name.chars().count() > MAX_NAME_LENGTH || request.description.chars().count() > MAX_DESCRIPTION_LENGTH {
        let message = format!("a tag's name has at most {MAX_NAME_LENGTH} characters, its description {MAX_DESCRIPTION_LENGTH}");
        return Err(ApiError::bad_request(message));
    }
    let tag = VersionTag { name: name.as_str().into(), description: request.description.as_str().into(), tagged_at: Timestamp::now() };
    let index = call.api.server.submit(Command::TagJobVersion { key: call.job_key()?, version: request.version, tag: tag.clone() }).await?;
    let JobVersionTag { name, description, tagged_time } = (&tag).into();
    call.written(index, &JobTagResponse { name, description, tagged_time, index })
}

pub async fn untag(call: Call) -> HandlerResult {
    let name = name(&call)?;
    let index = call.api.server.submit(Command::UntagJobVersion { key: call.job_key()?, name: name.as_str().into() }).await?;
    call.written(index, &JobTagResponse { name, index, ..JobTagResponse::default() })
}

fn name(call: &Call) -> Result<String, ApiError> {
    call.parameters.get(1).filter(|name| !name.is_empty()).cloned().ok_or_else(|| ApiError::bad_request("the tag needs a name"))
}

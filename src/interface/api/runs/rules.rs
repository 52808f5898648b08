//! The rules for the request of a run. Single runs, the runs of a batch and dispatches all pass them.

use std::collections::BTreeSet;

use crate::ApiError;
use pannier_wire::types::run::{RunRequest, RunSecret};

const MAX_RETRIES: u32 = 100;

/// The standard input is a part of the job and of its record.
const MAX_STDIN_BYTES: usize = 64 << 10;

/// A token is kept as long as its run.
const MAX_TOKEN_BYTES: usize = 1024;

/// Whoever asks for fewer MHz has probably meant cores.
const MIN_PLAUSIBLE_CPU: u32 = 10;

/// Refuses fields that would have no effect. The job's own validation checks the other values.
pub(crate) fn check(request: &RunRequest, namespace: &str) -> Result<(), ApiError> {
    if !request.namespace.is_empty() && request.namespace != namespace {
        return Err(ApiError::bad_request("Namespace differs from that of the request: set it with ?namespace="));
    }
    if request.job.is_empty() && request.image.is_empty() && request.command.is_empty() {
        return Err(ApiError::bad_request("a run needs a Command, an Image, or Job with the ID of a parameterized job"));
    }
    if request.job.is_empty() {
        check_image_run(request)?;
    } else if let Some(name) = first_field_for_images(request) {
        return Err(ApiError::bad_request(format!("{name} cannot be used with Job: the parameterized job sets it")));
    }
    if !(0..=100).contains(&request.priority) {
        return Err(ApiError::bad_request("Priority must be between 1 and 100"));
    }
    if request.stdin.len() > MAX_STDIN_BYTES {
        return Err(ApiError::bad_request("Stdin can have at most 64 KiB: upload more with PUT /v1/inputs, and name the file in Inputs"));
    }
    check_token(&request.idempotency_token)
}

pub(crate) fn check_token(token: &str) -> Result<(), ApiError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(ApiError::bad_request(format!("the idempotency token is longer than {MAX_TOKEN_BYTES} bytes")));
    }
    Ok(())
}

/// It does not name the value, so a batch has it only once.
pub(super) fn warning(request: &RunRequest) -> Option<String> {
    let is_implausible = request.cpu.is_some_and(|cpu| (1..MIN_PLAUSIBLE_CPU).contains(&cpu));
    is_implausible.then(|| format!("CPU is below {MIN_PLAUSIBLE_CPU}, and its unit is MHz: for whole cores, use Cores"))
}

fn first_field_for_images(request: &RunRequest) -> Option<&'static str> {
    let fields = [
        ("Image", !request.image.is_empty()),
        ("Command", !request.command.is_empty()),
        ("Env", !request.env.is_empty()),
        ("CPU", request.cpu.is_some()),
        ("Cores", request.cores > 0),
        ("MemoryMB", request.memory_mb.is_some()),
        ("GPUs", request.gpus > 0),
        ("NodePool", !request.node_pool.is_empty()),
        ("Secrets", !request.secrets.is_empty()),
        ("Volumes", !request.volumes.is_empty()),
        ("Timeout", !request.timeout.is_empty()),
        ("Retries", request.retries > 0),
        ("RetryExitCodes", !request.retry_exit_codes.is_empty()),
    ];
    fields.into_iter().find(|(_, is_set)| *is_set).map(|(name, _)| name)
}

fn check_image_run(request: &RunRequest) -> Result<(), ApiError> {
    if !request.payload.is_empty() {
        return Err(ApiError::bad_request("Payload cannot be used without Job: use Stdin, Inputs or Env"));
    }
    if request.retries == 0 && !request.retry_exit_codes.is_empty() {
        return Err(ApiError::bad_request("RetryExitCodes needs Retries"));
    }
    if request.retries > MAX_RETRIES {
        return Err(ApiError::bad_request(format!("Retries must be at most {MAX_RETRIES}")));
    }
    for (name, secret) in &request.secrets {
        let problem = if request.env.contains_key(name) { Some("Env has this name too; remove one") } else { problem_of(secret) };
        if let Some(problem) = problem {
            return Err(ApiError::bad_request(format!("Secrets[{name}]: {problem}")));
        }
    }
    let mut destinations = BTreeSet::new();
    match request.volumes.iter().find(|volume| !destinations.insert(&volume.destination)) {
        Some(volume) => Err(ApiError::bad_request(format!("Volumes: two have the Destination {:?}", volume.destination))),
        None => Ok(()),
    }
}

/// The path and the key become parts of texts that the node interpolates.
fn problem_of(secret: &RunSecret) -> Option<&'static str> {
    let consists_of = |text: &str, signs: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c));
    let path = secret.path.trim_matches('/');
    if !consists_of(path, "-_~./") {
        return Some("Path must be that of a variable, with letters, digits and `-_~./`");
    }
    if path.split('/').next() == Some("nomad") {
        return Some("the variables below nomad/ belong to their jobs; store the value under another path, such as secret/NAME");
    }
    (!consists_of(&secret.key, "-_.")).then_some("Key must be the name of an item, with letters, digits and `-_.`")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_without_an_effect_are_refused() {
        for (body, expected) in [
            (json!({}), "needs a Command"),
            (json!({"Image": "a", "Job": "b"}), "Image cannot"),
            (json!({"Image": "a", "Namespace": "other"}), "Namespace differs"),
            (json!({"Job": "b", "Timeout": "1m"}), "Timeout cannot"),
            (json!({"Job": "b", "GPUs": 1}), "GPUs cannot"),
            (json!({"Job": "b", "Stdin": "x".repeat(MAX_STDIN_BYTES + 1)}), "in Inputs"),
            (json!({"Image": "a", "Payload": "YQ=="}), "Payload cannot"),
            (json!({"Image": "a", "RetryExitCodes": [75]}), "needs Retries"),
            (json!({"Image": "a", "Env": {"A": "1"}, "Secrets": {"A": {"Path": "db", "Key": "k"}}}), "Env has this name"),
            (json!({"Image": "a", "Secrets": {"A": {"Path": "nomad/jobs/shop", "Key": "k"}}}), "belong to their jobs"),
            (json!({"Image": "a", "Secrets": {"A": {"Path": "${NOMAD_META_path}", "Key": "k"}}}), "Path must"),
            (json!({"Image": "a", "Secrets": {"A": {"Path": "db"}}}), "Key must"),
        ] {
            let error = check(&serde_json::from_value(body).unwrap(), "default").unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
    }

    #[test]
    fn only_a_number_that_looks_like_cores_gets_a_warning() {
        let warns = |cpu| warning(&RunRequest { cpu, ..RunRequest::default() }).is_some();
        assert_eq!([None, Some(0), Some(2), Some(100)].map(warns), [false, false, true, false]);
    }
}

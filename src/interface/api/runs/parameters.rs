//! Converts the parts of a checked request that are no part of the job's specification.

use std::collections::BTreeMap;

use crate::ApiError;
use crate::handles::DispatchInput;
use pannier_model::Text;
use pannier_model::run::{InputFile, RunSpec};
use pannier_model::run_text::Literal;
use pannier_state::State;
use pannier_wire::types::run::RunRequest;

/// The most input files and directories of one run.
const MAX_INPUTS: usize = 100;

/// `NAME_MAX` of Linux.
const MAX_FILE_NAME_BYTES: usize = 255;

/// The standard input of a run, and the uploaded files that it names.
pub(crate) fn input_of(state: &State, namespace: &str, request: &RunRequest) -> Result<RunSpec, ApiError> {
    if request.inputs.len() + request.input_directories.len() > MAX_INPUTS {
        let problem = format!("Inputs: a run can have at most {MAX_INPUTS} files; send an archive, and name it in InputDirectories");
        return Err(ApiError::bad_request(problem));
    }
    let mut spec = RunSpec { stdin: request.stdin.clone().into_bytes(), ..RunSpec::default() };
    for (field, ids) in [("Inputs", &request.inputs), ("InputDirectories", &request.input_directories)] {
        for (name, id) in ids {
            let file = input_file(state, namespace, name, id).map_err(|error| error.at(field))?;
            if spec.inputs.insert(Text::from(name.as_str()), file).is_some() {
                return Err(ApiError::bad_request(format!("{name:?} is in both Inputs and InputDirectories; rename one")));
            }
        }
    }
    spec.input_directories = request.input_directories.keys().map(|name| Text::from(name.as_str())).collect();
    Ok(spec)
}

fn input_file(state: &State, namespace: &str, name: &str, id: &str) -> Result<InputFile, ApiError> {
    if name.len() > MAX_FILE_NAME_BYTES {
        return Err(ApiError::bad_request(format!("a file name is longer than {MAX_FILE_NAME_BYTES} bytes")));
    }
    if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) {
        return Err(ApiError::bad_request(format!("{name:?} must be a file name without a directory")));
    }
    let unknown = || format!("the ID of {name:?} is unknown in namespace {namespace:?}; upload the file with PUT /v1/inputs");
    state.input_file(namespace, id).ok_or_else(|| ApiError::bad_request(unknown()))
}

/// The dispatch for a request with `Job`. It has no submitter.
pub(crate) fn dispatch_of(state: &State, namespace: &str, request: RunRequest) -> Result<DispatchInput, ApiError> {
    let RunSpec { inputs, input_directories, stdin, .. } = input_of(state, namespace, &request)?;
    let meta = texts(&request.meta);
    Ok(DispatchInput {
        literal: if request.literal { Literal::Meta(meta.keys().cloned().collect()) } else { Literal::Nothing },
        meta,
        inputs,
        input_directories,
        stdin,
        priority: crate::jobs::register::priority(request.priority)?,
        idempotency_token: optional_text(&request.idempotency_token),
        payload: request.payload,
        ..DispatchInput::default()
    })
}

pub(crate) fn optional_text(text: &str) -> Option<Text> {
    (!text.is_empty()).then(|| Text::from(text))
}

pub(super) fn texts(map: &BTreeMap<String, String>) -> BTreeMap<Text, Text> {
    map.iter().map(|(key, value)| (Text::from(key.as_str()), Text::from(value.as_str()))).collect()
}

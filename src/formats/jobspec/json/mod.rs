//! The API's JSON form of a job: Go-cased names, durations as integer nanoseconds, everything optional on input.

pub mod backup;
mod declare;
mod from_model;
mod ingress;
mod into_model;
mod nanos;
pub mod passthrough;
pub(super) mod policies;
pub(super) mod scaling;
mod services;
pub mod shape;
pub mod staging;
pub mod standby;
pub mod types;
pub mod unknown;
mod workflow;
pub mod zero_values;

use serde_json::Value as Json;

use self::types::ApiJob;
use super::validate::{Problem, validate};
use super::{KeptVariables, MAX_SOURCE, Parsed, SourceText, decode, defaults};
use pannier_config::diagnostic::{Diagnostic, Severity, Source};
use pannier_config::reading::Path;
use pannier_model::Job;

/// Reads `{"Job": {...}}`, or the job itself. `file` is its name in messages.
///
/// # Errors
/// Where it is no JSON, or a field has the wrong type, with line and column.
pub fn job_from_slice(bytes: &[u8], file: &str) -> Result<Parsed, Vec<Diagnostic>> {
    if bytes.len() > 2 * MAX_SOURCE {
        let message = format!("the job has {} bytes, more than the {} allowed", bytes.len(), 2 * MAX_SOURCE);
        return Err(vec![Diagnostic::without_position(Severity::Error, "too-big", file, message)]);
    }
    let value: Json = serde_json::from_slice(bytes).map_err(|error| vec![json_error(bytes, file, &error)])?;
    from_value(value, &SourceText { source: String::from_utf8_lossy(bytes).into_owned(), ..SourceText::nowhere(file) })
}

/// As [`job_from_slice`], for JSON that is parsed already.
///
/// # Errors
/// When a field has the wrong type or a value that does not exist; without a place.
pub fn job_from_value(value: Json) -> Result<Parsed, Vec<Diagnostic>> {
    from_value(value, &SourceText::nowhere("job.json"))
}

/// A job as a server has returned it. It is not validated, because an earlier release may have stored it.
pub fn stored_job(value: &Json) -> Option<Job> {
    let (mut api, _) = unknown::read(value).ok()?;
    defaults::canonicalize(&mut api);
    Some(into_model::job(api, &mut Vec::new()))
}

/// `place` has the text that `value` was read from, if there is one.
fn from_value(value: Json, place: &SourceText) -> Result<Parsed, Vec<Diagnostic>> {
    let (mut value, outer) = unwrapped(value);
    decode::durations::to_nanoseconds(&decode::JOB, &mut value);
    let of_notation = decode::meta_notation::expand(&mut value).map_err(|problems| place.locate(&problems))?;
    let (api, unknown) = unknown::read(&value).map_err(|error| {
        let message = format!("{}: {}", Path::of("job").then(error.path.clone()), error.message);
        let mut diagnostic = Diagnostic::without_position(Severity::Error, "wrong-type", &place.file, message);
        let span = pannier_config::json::place_of(&place.source, &outer.then(error.path));
        diagnostic.position = span.map(|span| Source::new(&place.file, &place.source).position(&span));
        vec![diagnostic]
    })?;
    // Only errors of types have places: what is judged later is named by paths of the model.
    let place = SourceText::nowhere(&place.file);
    let built = build(api).map_err(|problems| place.locate(&problems))?;
    Ok(Parsed {
        job: built.job,
        warnings: place.locate(&[of_notation, built.warnings].concat()),
        unknown_fields: place.locate(&unknown),
        variables: KeptVariables::default(),
        declared_variables: Vec::new(),
        as_written: Json::Null,
        place,
    })
}

/// The job itself, and the way to it: most clients send `{"Job": {...}}`.
fn unwrapped(value: Json) -> (Json, Path) {
    let Json::Object(mut object) = value else { return (value, Path::default()) };
    let name = object.iter().find(|(name, job)| name.eq_ignore_ascii_case("job") && !job.is_null()).map(|(name, _)| name.clone());
    match name.and_then(|name| Some((object.shift_remove(&name)?, Path::of(&name)))) {
        Some(found) => found,
        None => (Json::Object(object), Path::default()),
    }
}

/// The job in the API's form, with every field.
pub fn job_to_value(job: &Job) -> Json {
    // These types hold only strings as keys, which is all that could fail.
    serde_json::to_value(from_model::job(job)).unwrap_or_default()
}

/// The job with null for what it does not say.
pub(super) fn with_unset_fields(job: Json) -> Json {
    let mut whole = serde_json::to_value(ApiJob::default()).unwrap_or_default();
    if let (Json::Object(whole), Json::Object(given)) = (&mut whole, job) {
        whole.extend(given);
    }
    whole
}

/// The same for clients of Nomad's, which look into `Update` without asking whether it is there.
pub fn job_for_clients(job: &Job) -> Json {
    let mut value = job_to_value(job);
    if value["Update"].is_null() {
        value["Update"] = serde_json::to_value(policies::no_update()).unwrap_or_default();
    }
    value
}

/// A job, and what is odd about how it was asked for.
pub(super) struct Built {
    pub job: Job,
    pub warnings: Vec<Problem>,
}

/// The model of a job in the API's form.
pub(super) fn job_from_api_value(value: &Json) -> Result<Built, Vec<Problem>> {
    let api = pannier_config::reading::read(value).map_err(|error| vec![Problem::error("job", error.to_string())])?;
    build(api)
}

fn build(mut api: ApiJob) -> Result<Built, Vec<Problem>> {
    let (mut problems, mut warnings): (Vec<Problem>, Vec<Problem>) =
        defaults::canonicalize(&mut api).into_iter().partition(Problem::is_error);
    let mut unread = Vec::new();
    let job = into_model::job(api, &mut unread);
    problems.extend(unread.into_iter().map(|(path, message)| Problem::error(path, message)));
    if problems.is_empty() {
        warnings.extend(passthrough::warnings(&job));
        return Ok(Built { job, warnings });
    }
    // What else is wrong is said with it. A value that could not be read is a default in `job`: what is wrong with that is nobody's fault.
    let unread: Vec<String> = problems.iter().map(|problem| problem.path.clone()).collect();
    let others = validate(&job).into_iter().filter(|problem| problem.severity == Severity::Error);
    problems.extend(others.filter(|problem| !unread.iter().any(|path| problem.path.starts_with(path.as_str()))));
    Err(problems)
}

fn json_error(bytes: &[u8], file: &str, error: &serde_json::Error) -> Diagnostic {
    let text = String::from_utf8_lossy(bytes);
    let source = Source::new(file, &text);
    let line_start = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum::<usize>();
    let at = line_start + error.column().saturating_sub(1);
    let message = error.to_string();
    // The place is in the diagnostic; the library's text says it once more.
    let message = message.split(" at line ").next().unwrap_or_default().to_owned();
    source.diagnostic(Severity::Error, "json", Some(at..at + 1), message)
}

/// A duration for the defaults.
pub(super) fn seconds(seconds: u64) -> nanos::Nanos {
    nanos::Nanos(std::time::Duration::from_secs(seconds))
}

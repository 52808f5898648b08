//! Converts jobs from and to JSON and HCL. No other file of the API uses the module `jobspec` for this.

use std::collections::BTreeMap;

use axum::http::header::USER_AGENT;
use serde_json::Value;

use crate::ApiError;
use crate::budget::Budget;
use crate::call::Call;
use crate::jobs::admission;
use crate::projects::ownership;
use crate::router::is_own_client;
use pannier_auth::{Capability, Resource, authorize};
use pannier_jobspec::diff::Updates;
pub use pannier_jobspec::json::shape::names_node_pool;
use pannier_jobspec::{Diagnostic, Severity, VariableFile, VariableSources, meta_notation};
use pannier_model::{Job, JobKey, Text};
use pannier_scheduler::ChangeCounts;
use pannier_state::State;
use pannier_wire::types::job::JobSubmission;

/// A valid job with its warnings.
pub struct Parsed {
    pub job: Job,
    pub warnings: Vec<String>,
}

/// A job in the API's form, with every field.
pub fn to_value(job: &Job) -> Value {
    let mut value = pannier_jobspec::json::job_for_clients(job);
    crate::scaling::add_targets(job, &mut value);
    if !job.image_tags.is_empty() {
        value["ImageTags"] = serde_json::to_value(crate::images::follow::describe(job)).unwrap_or_default();
    }
    value
}

/// A job for a caller who may submit it again. pannier's own clients keep all fields, and those of earlier releases would take the notation
/// for metadata.
pub fn for_round_trip(call: &Call, mut job: Value) -> Value {
    if !is_own_client(&call.headers) {
        meta_notation::add(&mut job);
    }
    job
}

/// `nomad job start` parses the source of a stopped job, and fails at pannier's own blocks in HCL. It gets this JSON instead. A source with
/// the notation was written for such clients, and stays: they may compare it with their file.
pub fn source_for_start(call: &Call, job: &Job, submission: &JobSubmission) -> Option<String> {
    let is_go_client = call.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Go-http-client/"));
    if !is_go_client || !job.stop || submission.format == "json" || submission.source.contains(meta_notation::KEY) {
        return None;
    }
    let mut value = to_value(&Job { stop: false, ..job.clone() });
    meta_notation::add(&mut value).then(|| format!("{value:#}"))
}

/// Whether the job has fields that Nomad's clients do not know.
pub fn has_own_fields(job: &Job) -> bool {
    meta_notation::add(&mut to_value(job))
}

/// The warning for a client that has read pannier's own fields from the JSON in `source`, and has sent none of them.
pub fn dropped_fields(source: &str, job: &Job) -> Option<String> {
    let mut written: Value = Budget::JOB.parse(source.as_bytes()).ok()?;
    let mut written = written.get_mut("Job").map(Value::take).unwrap_or(written);
    (meta_notation::add(&mut written) && !has_own_fields(job)).then(|| {
        "the job's source has fields that only pannier knows, and your client has dropped them: \
         convert the file with `pannier job run -output -json FILE`, which copies them to `meta`"
            .to_owned()
    })
}

/// The difference between two versions of a job. `changes` has the scheduler's actions by group.
pub fn diff(old: Option<&Job>, new: &Job, changes: &BTreeMap<Text, ChangeCounts>) -> Value {
    let mut diff = pannier_jobspec::diff::job_diff(old, Some(new));
    let updates = |changes: &ChangeCounts| Updates {
        create: changes.place.into(),
        destroy: changes.stop.into(),
        migrate: changes.migrate.into(),
        in_place: changes.in_place.into(),
        destructive: changes.destructive.into(),
        canary: changes.canary.into(),
        ignore: changes.ignore.into(),
    };
    diff.annotate(&changes.iter().map(|(group, changes)| (group.to_string(), updates(changes))).collect());
    // This cannot fail: all keys are strings.
    serde_json::to_value(diff).unwrap_or_default()
}

/// A valid job from its JSON, or every error in it. Unknown fields are named with the errors: a misspelt field is often the reason.
pub fn from_value(value: Value) -> Result<Parsed, Vec<String>> {
    let lines = |problems: &[Diagnostic]| problems.iter().map(line_of).collect::<Vec<_>>();
    let parsed = pannier_jobspec::json::job_from_value(value).map_err(|problems| lines(&problems))?;
    let found = parsed.locate(&pannier_jobspec::validate(&parsed.job));
    let (errors, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|problem| problem.severity == Severity::Error);
    if !errors.is_empty() {
        return Err(lines(&[parsed.unknown_fields, errors].concat()));
    }
    Ok(Parsed { job: parsed.job, warnings: lines(&[parsed.warnings, parsed.unknown_fields, others].concat()) })
}

/// A valid job with its warnings, or all errors and warnings of an invalid one.
pub fn judged(value: Value) -> Result<(Job, Vec<Diagnostic>), Vec<Diagnostic>> {
    let parsed = pannier_jobspec::json::job_from_value(value)?;
    let found = parsed.locate(&pannier_jobspec::validate(&parsed.job));
    let is_wrong = found.iter().any(|problem| problem.severity == Severity::Error);
    let diagnostics = [parsed.warnings, parsed.unknown_fields, found].concat();
    if is_wrong { Err(diagnostics) } else { Ok((parsed.job, diagnostics)) }
}

/// Diagnostics in the API's form.
pub fn diagnostics_to_value(diagnostics: &[Diagnostic]) -> Value {
    serde_json::to_value(diagnostics).unwrap_or_default()
}

/// Parses a job in HCL without validating it. `variables` is the text of a variable file.
pub fn from_hcl(source: &str, variables: &str) -> Result<pannier_jobspec::Parsed, Vec<Diagnostic>> {
    let file = VariableFile { name: "variables.hcl".to_owned(), text: variables.to_owned() };
    let files = if variables.trim().is_empty() { Vec::new() } else { vec![file] };
    // The variables of a submission can contain more than this job declares.
    let sources = VariableSources { files, lenient: true, ..VariableSources::default() };
    pannier_jobspec::parse_hcl(source, "job.hcl", &sources)
}

/// Diagnostics as text, with their source lines.
pub fn rendered(diagnostics: &[Diagnostic]) -> String {
    diagnostics.iter().map(|problem| problem.render(false)).collect::<Vec<_>>().join("\n")
}

/// The valid job in a request's body. If it has no namespace, it gets that of the request. The same applies to `default`, because some
/// clients fill in defaults. The caller must have `capability` for the job, and the rights for what it uses.
pub fn from_request(call: &Call, capability: Capability, mut value: Value) -> Result<Parsed, ApiError> {
    let Value::Object(fields) = &mut value else {
        return Err(ApiError::bad_request("Job must be specified"));
    };
    let namespace = fields.get("Namespace").and_then(Value::as_str).unwrap_or_default();
    if namespace.is_empty() || (namespace == "default" && call.query.get("namespace") != Some("*")) {
        fields.insert("Namespace".to_owned(), Value::String(call.one_namespace()?.to_string()));
    }
    let state = call.api.server.store().load();
    let mut parsed = checked(call, &state, capability, value)?;
    parsed.warnings.extend(crate::volumes::renames::warnings(call, &state, &parsed.job));
    Ok(parsed)
}

/// As [`from_request`], for a job that has its namespace, and for a state that need not be the cluster's.
pub fn checked(call: &Call, state: &State, capability: Capability, value: Value) -> Result<Parsed, ApiError> {
    let has_pool = names_node_pool(&value);
    let mut parsed = from_value(value).map_err(|problems| ApiError::bad_request(problems.join("\n")))?;
    let principal = ownership::with_new_command(state, call.principal.clone(), &parsed.job);
    if !authorize(&principal, capability, Resource::Job(&parsed.job.key)) {
        return Err(ApiError::denied(capability, Resource::Job(&parsed.job.key)));
    }
    // The tasks of a child have the identity of its parent, and can read its variables.
    if let Some(parent) = &parsed.job.parent_id {
        call.require(capability, Resource::Job(&JobKey { namespace: parsed.job.key.namespace.clone(), id: parent.clone() }))?;
    }
    parsed.warnings.extend(admission::complete(call, state, &mut parsed.job, has_pool)?);
    parsed.warnings.extend(admission::check(call, &principal, state, &parsed.job)?);
    Ok(parsed)
}

/// A diagnostic as one line of text.
pub fn line_of(problem: &Diagnostic) -> String {
    match &problem.help {
        None => problem.message.clone(),
        Some(help) => format!("{} ({help})", problem.message),
    }
}

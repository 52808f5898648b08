//! Turns the texts of the form that runs a job into that job.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::Value;

use super::run::lines;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use pannier_model::{JobKey, Text};
use pannier_wire::types::job::JobParseRequest;

/// What the form would register.
pub struct Parsed {
    /// In the format of the API.
    pub job: Value,
    pub key: JobKey,
    /// The job was scaled, and keeps these counts.
    pub keeps_counts: bool,
}

pub async fn parse(context: &PageContext, form: &Form) -> Result<Parsed, RequestError> {
    let mut job = parse_text(context, lines(form.needed("source")?), lines(form.get("variables"))).await?;
    let text = |name: &str| job[name].as_str().filter(|text| !text.is_empty());
    let id = text("ID").ok_or_else(|| RequestError::bad("the job has no ID"))?;
    let chosen = Some(form.get("namespace")).filter(|name| !name.is_empty());
    let key = JobKey { id: id.into(), namespace: text("Namespace").or(chosen).unwrap_or("default").into() };
    let keeps_counts = form.has("subject") && Box::pin(keep_counts(context, &key, &mut job)).await;
    Ok(Parsed { job, key, keeps_counts })
}

async fn parse_text(context: &PageContext, source: String, variables: String) -> Result<Value, RequestError> {
    let mut job: Value = if source.trim_start().starts_with('{') {
        serde_json::from_str(&source).map_err(|error| RequestError::bad(format!("invalid JSON: {error}")))?
    } else {
        // With defaults filled in, every job would name a namespace.
        context.call(Method::PUT, "/v1/jobs/parse", &JobParseRequest { job_hcl: source, variables, canonicalize: false }).await?
    };
    Ok(if let Some(inner) = job.get_mut("Job") { inner.take() } else { job })
}

/// The stored text lacks the counts of a later scaling. A group whose count the user has not edited keeps its present one.
/// Returns whether that makes a difference.
async fn keep_counts(context: &PageContext, key: &JobKey, edited: &mut Value) -> bool {
    let Some((present, kept)) = context.state.job(key).and_then(|job| Some((job, context.state.submission(job)?))) else { return false };
    let variables = variables_of(&kept.variable_flags, &kept.variables);
    let Ok(stored) = parse_text(context, kept.source.to_string(), variables).await else { return false };
    let count_of = |group: &Value| group["Count"].as_u64().unwrap_or(1);
    let mut differs = false;
    for group in edited.get_mut("TaskGroups").and_then(Value::as_array_mut).into_iter().flatten() {
        let written = stored["TaskGroups"].as_array().into_iter().flatten().find(|other| other["Name"] == group["Name"]).map(count_of);
        let scaled = group["Name"].as_str().and_then(|name| present.group(name)).map(|group| u64::from(group.count));
        if let Some(scaled) = scaled.filter(|scaled| written == Some(count_of(group)) && written != Some(*scaled)) {
            group["Count"] = scaled.into();
            differs = true;
        }
    }
    differs
}

/// The lines of a variable file. Values from the command line are strings, unless they are lists or objects.
pub fn variables_of(flags: &BTreeMap<Text, Text>, file: &str) -> String {
    let value = |text: &str| match text.trim_start().starts_with(['[', '{']) {
        true => text.to_owned(),
        false => Value::from(text).to_string().replace("${", "$${").replace("%{", "%%{"),
    };
    let is_replaced = |line: &str| line.split_once('=').is_some_and(|(name, _)| flags.contains_key(name.trim()));
    let kept = file.lines().filter(|line| !is_replaced(line)).map(|line| format!("{line}\n"));
    kept.chain(flags.iter().map(|(name, text)| format!("{name} = {}\n", value(text)))).collect()
}

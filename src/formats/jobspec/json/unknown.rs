//! Fields of JSON that nothing reads. They are tolerated, since clients are older or newer than we are, and named: most are slips.

use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::passthrough::is_unset;
use super::types::ApiJob;
use crate::validate::Problem;
use pannier_config::reading::{self, FieldNames, Path, WrongField};
use pannier_util::suggest::did_you_mean;

/// More than these, and the value was made for something else.
const MAX_FIELDS: usize = 20;

/// The job in `value`, and a warning for each field that says something and is not read.
pub(super) fn read(value: &Json) -> Result<(ApiJob, Vec<Problem>), WrongField> {
    let (job, unread) = decode(value)?;
    let warning = |path: String| Problem::warning(format!("job.{path}"), "is not a field that pannier knows, and is ignored");
    // `job history -json` adds `Release` to jobs that may be submitted again.
    Ok((job, unread.into_iter().filter(|path| path != "Release").map(warning).collect()))
}

/// What `value` says, and a sentence for each field that says something and is not read, except for the fields in `ignored`.
///
/// # Errors
/// The first field whose value has the wrong type.
pub fn read_noting<T: DeserializeOwned>(value: &Json, ignored: &[&str]) -> Result<(T, Vec<String>), WrongField> {
    read_describing(value, ignored, ", and is ignored")
}

/// Like [`read_noting`], for a caller that refuses such fields: the sentences do not say that they are ignored.
///
/// # Errors
/// The first field whose value has the wrong type.
pub fn read_for_refusal<T: DeserializeOwned>(value: &Json, ignored: &[&str]) -> Result<(T, Vec<String>), WrongField> {
    read_describing(value, ignored, "")
}

fn read_describing<T: DeserializeOwned>(value: &Json, ignored: &[&str], consequence: &str) -> Result<(T, Vec<String>), WrongField> {
    let (read, unread) = decode(value)?;
    let mut names: &'static [&'static str] = &[];
    // It always fails: the names are all that is asked for.
    let _ = T::deserialize(FieldNames(&mut names));
    let sentence = |path: String| {
        let help = did_you_mean(&path, names.iter().copied()).map_or_else(String::new, |help| format!("; {help}"));
        format!("{path} is not a field of this request{consequence}{help}")
    };
    Ok((read, unread.into_iter().filter(|path| !ignored.contains(&path.as_str())).map(sentence).collect()))
}

/// With the paths of fields that say something and are not read.
fn decode<T: DeserializeOwned>(value: &Json) -> Result<(T, Vec<String>), WrongField> {
    let (read, unread) = reading::read_with_unread(value)?;
    Ok((read, paths_to_report(&unread)))
}

/// Nomad's clients write every field that they know, mostly empty.
fn paths_to_report(unread: &[(Path, &Json)]) -> Vec<String> {
    unread.iter().filter(|(_, value)| !is_unset(value)).take(MAX_FIELDS).map(|(path, _)| path.to_string()).collect()
}

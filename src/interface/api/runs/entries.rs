//! Reads the bodies that have many runs. They are read as JSON values, in which a field that is not set differs from one that is 0 or empty.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::rules;
use crate::ApiError;
use pannier_config::reading::{self, FieldNames};
use pannier_util::suggest::did_you_mean;
use pannier_wire::types::run::RunRequest;

/// The `Defaults` of a batch.
pub(super) struct Defaults {
    fields: Map<String, Value>,
    pub request: RunRequest,
}

impl Defaults {
    pub fn read(defaults: Value) -> Result<Self, ApiError> {
        let mut fields = Map::from_iter([("Literal".to_owned(), Value::Bool(true))]);
        if !defaults.is_null() {
            // This bounds the number of fields, among which each field of each run is searched.
            read_strictly::<RunRequest>(&defaults, &[])?;
            fields = overlaid(&fields, defaults)?;
        }
        let request = read_strictly(&Value::Object(fields.clone()), &[])?;
        Ok(Self { fields, request })
    }

    /// The checked request of one run.
    pub fn complete(&self, entry: Value, namespace: &str) -> Result<RunRequest, ApiError> {
        let request: RunRequest = read_strictly(&Value::Object(overlaid(&self.fields, entry)?), &[])?;
        if !request.literal {
            return Err(ApiError::bad_request("Literal cannot be false: the text of a batch is always literal"));
        }
        rules::check(&request, namespace)?;
        Ok(request)
    }
}

/// Maps are merged by key, and other fields replace. A field that is `null` is not set.
fn overlaid(base: &Map<String, Value>, entry: Value) -> Result<Map<String, Value>, ApiError> {
    let Value::Object(own) = entry else { return Err(ApiError::bad_request("must be an object with the fields of a run")) };
    let mut fields = base.clone();
    for (name, value) in own.into_iter().filter(|(_, value)| !value.is_null()) {
        let name = spelling_in(base, &name).unwrap_or(name);
        match (fields.entry(name).or_insert(Value::Null), value) {
            (Value::Object(shared), Value::Object(added)) => shared.extend(added),
            (field, value) => *field = value,
        }
    }
    Ok(fields)
}

/// The case of a field's name does not matter.
fn spelling_in(fields: &Map<String, Value>, name: &str) -> Option<String> {
    fields.keys().find(|known| known.eq_ignore_ascii_case(name)).cloned()
}

/// Removes a field from a body. It is `null` if there is none.
pub(super) fn take_field(body: &mut Value, name: &str) -> Value {
    let Value::Object(fields) = body else { return Value::Null };
    spelling_in(fields, name).and_then(|spelling| fields.remove(&spelling)).unwrap_or_default()
}

pub(crate) fn take_list(body: &mut Value, name: &str) -> Result<Vec<Value>, ApiError> {
    match take_field(body, name) {
        Value::Null => Ok(Vec::new()),
        Value::Array(entries) => Ok(entries),
        _ => Err(ApiError::bad_request(format!("{name}: must be a list"))),
    }
}

/// Refuses the fields that `T` does not have, except for `other_fields` and those that are `null`.
pub(crate) fn read_strictly<T: DeserializeOwned>(value: &Value, other_fields: &[&str]) -> Result<T, ApiError> {
    let (read, unread) = reading::read_with_unread::<T>(value).map_err(|problem| ApiError::bad_request(problem.to_string()))?;
    let mut paths = unread.iter().filter(|(_, value)| !value.is_null()).map(|(path, _)| path.to_string());
    let Some(path) = paths.find(|path| !other_fields.iter().any(|name| name.eq_ignore_ascii_case(path))) else { return Ok(read) };
    let mut names: &'static [&'static str] = &[];
    // It always fails, and only collects the names.
    let _ = T::deserialize(FieldNames(&mut names));
    let help = did_you_mean(&path, names.iter().copied()).map_or_else(String::new, |help| format!("; {help}"));
    Err(ApiError::bad_request(format!("{path} is not a field of this request{help}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn complete(entry: Value) -> Result<RunRequest, ApiError> {
        let defaults = json!({"Image": "alpine", "Command": ["a", "b"], "Env": {"A": "1", "B": "1"}, "Retries": 3, "Timeout": "1m"});
        Defaults::read(defaults)?.complete(entry, "default")
    }

    #[test]
    fn maps_are_merged_and_other_fields_replace() {
        let run = complete(json!({"env": {"B": "2", "b": "3"}, "Command": ["c"], "retries": 0, "Timeout": null})).unwrap();
        assert_eq!(json!(run.env), json!({"A": "1", "B": "2", "b": "3"}));
        assert_eq!(run.command, ["c"]);
        assert_eq!((run.retries, run.timeout.as_str(), run.literal), (0, "1m", true));
    }

    #[test]
    fn an_entry_has_no_field_that_is_ignored() {
        for (entry, expected) in [
            (json!({"Retrys": 0}), "Retrys is not a field of this request; did you mean `Retries`?"),
            (json!({"Volumes": [{"Source": "a", "Target": "/a"}]}), "Volumes[0].Target is not a field"),
            (json!({"Env": {"N": 2}}), "Env.N: must be a string, not 2"),
            (json!({"Literal": false}), "always literal"),
            (json!({"Job": "sweep"}), "Image cannot"),
            (json!(null), "must be an object"),
        ] {
            let error = complete(entry).unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
    }
}

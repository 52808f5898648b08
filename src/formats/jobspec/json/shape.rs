//! What can be said of a job in JSON before it is read.

use serde_json::Value;

/// Whether a text is the API's JSON, rather than HCL's JSON form, whose job is under `job`.
pub fn is_api_job(source: &str) -> bool {
    let is_object = source.trim_start().starts_with('{');
    let parsed = if is_object { serde_json::from_str::<serde_json::Map<String, Value>>(source).ok() } else { None };
    parsed.is_some_and(|object| !object.contains_key("job") && ["Job", "ID", "TaskGroups"].iter().any(|name| object.contains_key(*name)))
}

/// Whether a job in JSON has a `NodePool`. If not, its namespace decides.
pub fn names_node_pool(job: &Value) -> bool {
    let mut fields = job.as_object().into_iter().flatten();
    fields.any(|(name, value)| name.eq_ignore_ascii_case("NodePool") && value.as_str().is_some_and(|pool| !pool.is_empty()))
}

/// The same for a text, whose job may be wrapped in an object.
pub fn json_names_node_pool(source: &str) -> bool {
    let value: Value = serde_json::from_str(source).unwrap_or_default();
    let wrapped = value.as_object().into_iter().flatten().find(|(name, _)| name.eq_ignore_ascii_case("Job"));
    names_node_pool(wrapped.map_or(&value, |(_, job)| job))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_kinds_of_json_are_distinguished() {
        assert!(is_api_job(" {\"Job\": {}}") && is_api_job("{\"ID\": \"x\"}"));
        assert!(!is_api_job("{\"job\": {\"x\": {}}}") && !is_api_job("job \"x\" {}") && !is_api_job("{"));
    }
}

//! Finds the reason in a registry's unsuccessful response.

use serde_json::Value;

/// The distribution specification defines `errors`. Docker Hub's token service uses `details`, and OAuth 2 `error_description`.
pub fn reason(body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let first = &body["errors"][0];
    let places = [&first["message"], &first["code"], &body["details"], &body["error_description"], &body["error"]];
    places.into_iter().filter_map(Value::as_str).find(|text| !text.is_empty()).map(str::to_owned)
}

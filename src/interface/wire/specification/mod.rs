//! The files that describe namespaces, node pools and volumes, as types of the API.

mod backup;
pub mod namespace;
pub mod node_pool;
pub mod volume;

use serde_json::Value;

/// Names in the API's JSON begin with a capital letter, unlike those in HCL's JSON form.
pub fn is_api_json(source: &str) -> bool {
    let object = serde_json::from_str::<serde_json::Map<String, Value>>(source);
    object.is_ok_and(|object| object.keys().any(|name| name.starts_with(char::is_uppercase)))
}

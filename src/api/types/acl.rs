//! Tokens of the HTTP API, under Nomad's names.

use serde::{Deserialize, Deserializer, Serialize};

use super::null_as_default;
use crate::util::go_duration;

/// A policy that a token can have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicy {
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub description: String,
    /// The same permissions as rules of Nomad. Left out in lists.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub rules: String,
    pub create_index: u64,
    pub modify_index: u64,
}

/// A token, and what it is to be made with.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AclToken {
    /// Names the token in paths. It opens nothing.
    #[serde(rename = "AccessorID", deserialize_with = "null_as_default")]
    pub accessor_id: String,
    /// Only in the answer to the request that made it.
    #[serde(rename = "SecretID", deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub secret_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    /// `client`, or `management` for one that may do everything.
    #[serde(deserialize_with = "null_as_default")]
    pub r#type: String,
    /// Of a client token: `read` or `submit`.
    #[serde(deserialize_with = "null_as_default")]
    pub policies: Vec<String>,
    pub global: bool,
    #[serde(deserialize_with = "null_as_default")]
    pub create_time: String,
    pub expiration_time: Option<String>,
    /// For how long it is to be good, such as `8h`; empty: until it is revoked.
    #[serde(rename = "ExpirationTTL", deserialize_with = "duration_text", skip_serializing_if = "String::is_empty")]
    pub expiration_ttl: String,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Nomad's clients send a duration as text, but its API types have nanoseconds.
fn duration_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Written {
        Text(String),
        Nanos(u64),
    }
    Ok(match Option::<Written>::deserialize(deserializer)? {
        None | Some(Written::Nanos(0)) => String::new(),
        Some(Written::Text(text)) => text,
        Some(Written::Nanos(nanos)) => go_duration::format(std::time::Duration::from_nanos(nanos)),
    })
}

//! Tokens of the HTTP API, under Nomad's names.

use serde::{Deserialize, Serialize};

use super::{duration, null_as_default};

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
    /// Only in the response to the request that made it.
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
    #[serde(rename = "ExpirationTTL", deserialize_with = "duration::nonzero_text", skip_serializing_if = "String::is_empty")]
    pub expiration_ttl: String,
    pub create_index: u64,
    pub modify_index: u64,
}

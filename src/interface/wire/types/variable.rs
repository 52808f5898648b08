//! Variables, and the keys that they are encrypted with.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::status::KeyState;
use super::{duration, null_as_default};

/// `/v1/var/:path`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Variable {
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
    #[serde(deserialize_with = "null_as_default")]
    pub path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<VariableLock>,
    pub create_index: u64,
    pub create_time: i64,
    pub modify_index: u64,
    pub modify_time: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<BTreeMap<String, String>>,
}

/// Leaves out the items, which may be secret.
impl fmt::Debug for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Variable({}/{} at {})", self.namespace, self.path, self.modify_index)
    }
}

/// One row of `GET /v1/vars`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VariableMetadata {
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
    #[serde(deserialize_with = "null_as_default")]
    pub path: String,
    /// Its `ID` is empty for callers who may not read the variable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<VariableLock>,
    pub create_index: u64,
    pub create_time: i64,
    pub modify_index: u64,
    pub modify_time: i64,
}

/// A lock on a variable. Durations are text, such as `15s`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VariableLock {
    /// Whoever knows it holds the lock.
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(rename = "TTL", deserialize_with = "duration::nonzero_text")]
    pub ttl: String,
    #[serde(deserialize_with = "duration::nonzero_text")]
    pub lock_delay: String,
}

impl fmt::Debug for VariableLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VariableLock({} and {})", self.ttl, self.lock_delay)
    }
}

/// One row of `GET /v1/operator/keyring/keys`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RootKey {
    #[serde(rename = "KeyID", deserialize_with = "null_as_default")]
    pub key_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub algorithm: String,
    pub create_time: i64,
    /// `active` encrypts, `inactive` only decrypts.
    pub state: KeyState,
}

/// `PUT /v1/operator/keyring/rotate`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RootKeyRotation {
    pub key: RootKey,
}

//! The JSON of the HTTP API, one file per noun, in Nomad's names and shapes.
//!
//! These are wire types. The cluster's own types are in `model`, and the routes convert between them. Durations are integer nanoseconds,
//! `CreateTime` and `ModifyTime` are Unix nanoseconds, other times are RFC 3339 text. Decoding is tolerant: unknown fields are ignored, and
//! absent ones take their default. `null` stands for an empty list, map or text, because Go writes an unset one that way.

pub mod acl;
pub mod actor;
pub mod agent;
pub mod agent_upgrade;
pub mod alert;
pub mod allocation;
pub mod audit;
pub mod backup;
pub mod certificate;
pub mod check;
pub mod crossing;
pub mod deployment;
pub mod diff;
mod duration;
pub mod evaluation;
pub mod event;
pub mod exec;
pub mod explain;
pub mod files;
pub mod fleet;
pub mod history;
pub mod images;
pub mod ingress;
pub mod ingress_address;
pub mod job;
pub mod job_fields;
pub mod job_result;
pub mod job_state;
pub mod login;
pub mod logs;
pub mod maintenance;
pub mod namespace;
pub mod network;
pub mod node;
pub mod operator;
pub mod program;
pub mod project;
pub mod quota;
pub mod rebalance;
pub mod resources;
pub mod restart;
pub mod restore_plan;
pub mod run;
pub mod scale;
pub mod search;
pub mod search_fuzzy;
pub mod service;
pub mod site;
pub mod site_replacement;
pub mod source;
pub mod source_text;
pub mod standby;
pub mod stats;
pub mod status;
pub mod step;
pub mod step_rows;
pub mod task;
pub mod variable;
pub mod volume;
pub mod volume_copy;
pub mod volume_move;
mod volume_move_text;

#[cfg(test)]
mod tests;

use serde::{Deserialize, Deserializer};

/// Reads `null` as the type's default.
fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Bytes as standard base64 text, as Go writes `[]byte`.
mod base64_bytes {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
        STANDARD.decode(text).map_err(|error| serde::de::Error::custom(format!("must be base64: {error}")))
    }
}

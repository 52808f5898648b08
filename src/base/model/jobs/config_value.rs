//! A tree of plain values: a driver's `config`, kept whole until the driver reads it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use pannier_util::go_duration;

/// How deep lists and maps may nest when they are decoded. Parsers of text stop well before that (JSON at 128). Encoded bytes have no
/// such parser, and two bytes are enough for a level.
const MAX_DEPTH: usize = 256;

/// Like JSON, but suitable for a positional encoding.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum ConfigValue {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    String(String),
    List(#[serde(deserialize_with = "one_level_deeper")] Vec<ConfigValue>),
    Map(#[serde(deserialize_with = "one_level_deeper")] BTreeMap<String, ConfigValue>),
}

/// Decodes a list or map. The limit prevents a stack overflow, whatever the input is.
fn one_level_deeper<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    thread_local! {
        static DEPTH: Cell<usize> = const { Cell::new(0) };
    }
    let depth = DEPTH.get();
    if depth >= MAX_DEPTH {
        return Err(D::Error::custom(format!("nested deeper than {MAX_DEPTH} levels")));
    }
    DEPTH.set(depth + 1);
    let decoded = T::deserialize(deserializer);
    DEPTH.set(depth);
    decoded
}

impl ConfigValue {
    /// The value under `key` of a map.
    pub fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Map(map) => map.get(key),
            _ => None,
        }
    }

    /// The text under `key`; empty if there is none.
    pub fn text(&self, key: &str) -> &str {
        self.get(key).and_then(Self::as_str).unwrap_or_default()
    }

    /// The texts of the list under `key`.
    pub fn texts(&self, key: &str) -> impl Iterator<Item = &str> {
        let items = match self.get(key) {
            Some(Self::List(items)) => items.as_slice(),
            _ => &[],
        };
        items.iter().filter_map(Self::as_str)
    }

    pub fn is_true(&self, key: &str) -> bool {
        matches!(self.get(key), Some(Self::Bool(true)))
    }

    /// A duration in nanoseconds, or in Go's notation (`1h30m`).
    pub fn duration(&self, key: &str) -> Option<Duration> {
        match self.get(key)? {
            Self::Int(nanos) => u64::try_from(*nanos).ok().map(Duration::from_nanos),
            Self::String(text) => go_duration::parse(text).ok(),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Number of nested lists and maps, this one included; 0 for a scalar.
    pub fn depth(&self) -> usize {
        let deepest = match self {
            Self::List(items) => items.iter().map(Self::depth).max(),
            Self::Map(items) => items.values().map(Self::depth).max(),
            _ => return 0,
        };
        1 + deepest.unwrap_or_default()
    }

    /// What kind of value this is, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Int(_) | Self::Float(_) => "number",
            Self::String(_) => "string",
            Self::List(_) => "list",
            Self::Map(_) => "map",
        }
    }
}

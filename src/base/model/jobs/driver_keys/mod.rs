//! The keys of the `config` blocks of the built-in drivers, each with its type and description. A `config` is checked with them when a job
//! is read and before a task starts, and editors get them for completion. A driver that is not listed here is a plugin, which checks its
//! `config` itself.

mod check;
mod privileged;
mod tables;

pub use self::check::{WrongKey, check};
pub use self::privileged::{possibly_privileged_keys, privileged_key};
pub use self::tables::DRIVERS;

/// The type of a key's value. Text with a reference (`${...}`) is allowed for every type, since the node resolves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// Text that is hidden from those who may only read the job.
    Secret,
    Bool,
    Integer,
    /// A duration in Go's notation, or a number of nanoseconds.
    Duration,
    Texts,
    TextOrTexts,
    TextMap,
    /// A map of texts for another program. The secrets in it are hidden, see [`crate::redaction`].
    Options,
    /// A block with the given keys. May be repeated.
    Blocks(&'static [Key]),
    /// A block with arbitrary keys.
    Map,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    pub name: &'static str,
    pub kind: Kind,
    pub about: &'static str,
}

const fn key(name: &'static str, kind: Kind, about: &'static str) -> Key {
    Key { name, kind, about }
}

pub struct Driver {
    pub name: &'static str,
    pub keys: &'static [Key],
    /// From each of these lists, at least one key must be present.
    pub required: &'static [&'static [&'static str]],
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Text | Self::Secret => "a string",
            Self::Bool => "a bool",
            Self::Integer => "a whole number",
            Self::Duration => "a duration such as \"30s\"",
            Self::Texts => "a list of strings",
            Self::TextOrTexts => "a string or a list of strings",
            Self::TextMap | Self::Options => "a map of strings",
            Self::Blocks(_) | Self::Map => "a block",
        }
    }
}

pub fn driver(name: &str) -> Option<&'static Driver> {
    DRIVERS.iter().find(|driver| driver.name == name)
}

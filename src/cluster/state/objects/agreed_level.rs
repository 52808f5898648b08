//! The table with the format level that all servers have understood. It has at most one row.

use serde::{Deserialize, Serialize, Serializer};

use super::Object;

/// The row itself has the level that it names. So that level stays in use, and a leader need not ask the other servers for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedLevel {
    #[serde(serialize_with = "serialize_level")]
    pub level: u32,
    pub create_index: u64,
    pub modify_index: u64,
}

impl AgreedLevel {
    pub const OF_THIS_BUILD: Self = Self { level: pannier_codec::LEVEL, create_index: 0, modify_index: 0 };
    /// A single server writes this row, and only when `apply` needs one. So it can return to the previous release.
    pub const PREVIOUS: Self = Self { level: pannier_codec::PREVIOUS_LEVEL, ..Self::OF_THIS_BUILD };
    /// The row that 0.17 has written.
    pub const FIRST: Self = Self { level: Self::SINCE, ..Self::OF_THIS_BUILD };
}

/// It is encoded without bytes.
struct RequiredLevel<'a>(&'a u32);

impl Serialize for RequiredLevel<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pannier_codec::require_level(serializer, *self.0, AgreedLevel::NOUN)
    }
}

fn serialize_level<S: Serializer>(level: &u32, serializer: S) -> Result<S::Ok, S::Error> {
    (level, RequiredLevel(level)).serialize(serializer)
}

impl Object for AgreedLevel {
    type Key = ();

    const NOUN: &str = "agreed level";
    const SINCE: u32 = 17;
    /// A backup may be restored on other servers.
    const IN_BACKUPS: bool = false;

    fn key(&self) {}

    #[cfg(test)]
    fn sample() -> Self {
        Self::FIRST
    }
}

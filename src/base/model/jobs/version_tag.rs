//! Names that users give to versions of jobs.

use serde::{Deserialize, Serialize};

use crate::Text;
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionTag {
    pub name: Text,
    pub description: Text,
    pub tagged_at: Timestamp,
}

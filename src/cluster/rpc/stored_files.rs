//! Transfers of the files that servers keep outside of the replicated state.

use serde::{Deserialize, Serialize};

use pannier_model::{AllocId, Text};
use pannier_transfer::Request;

/// Asks for a piece of an input file of an allocation on the calling node.
#[derive(Serialize, Deserialize)]
pub struct InputTransfer {
    pub allocation: AllocId,
    /// The name of the file in the run.
    pub name: Text,
    pub request: Request,
}

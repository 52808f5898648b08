//! The group of a machine's users who operate its agent.

/// Its members use the API on loopback without a token.
pub const OPERATOR_GROUP: &str = "pannier";

//! Images that the cluster stores or follows.

pub mod follow;
pub mod pushed;

//! Volumes, their copies and their moves.

pub mod access;
pub mod copy;
pub mod moves;
pub mod volume;

//! The promises that the product is known to break.
//!
//! Each entry recognises one cause, for which it may read the product's own records. `scenarios/known/NAME.json` shows the failure. When
//! that scenario no longer fails, its test does: remove the entry, and move the file to `scenarios/fixed`.

use crate::promises::Violation;
use crate::world::World;

pub struct KnownFailure {
    pub name: &'static str,
    applies: fn(&World, &Violation) -> bool,
}

pub const ALL: &[KnownFailure] = &[];

/// The name of the known failure that has caused this violation.
pub fn explain(world: &World, violation: &Violation) -> Option<&'static str> {
    ALL.iter().find(|known| (known.applies)(world, violation)).map(|known| known.name)
}

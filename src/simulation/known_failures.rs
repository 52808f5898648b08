//! The promises that the product is known to break.
//!
//! Each entry recognises one cause, for which it may read the product's own records. `scenarios/known/NAME.json` shows the failure. When
//! that scenario no longer fails, its test does: remove the entry, and move the file to `scenarios/fixed`.

use crate::promises::{Breach, Violation};
use crate::world::World;
use pannier_model::security::Digest;
use pannier_model::source::Source;

pub struct KnownFailure {
    pub name: &'static str,
    applies: fn(&World, &Violation) -> bool,
}

pub const ALL: &[KnownFailure] = &[KnownFailure { name: "revert-of-an-unrecorded-sync", applies: is_revert_of_unrecorded_sync }];

/// A leader has died between the write of a job and that of the source's status, and the branch has moved on. The next leader then
/// lacks the digest of what was applied, and takes the unchanged file for a new one.
fn is_revert_of_unrecorded_sync(world: &World, violation: &Violation) -> bool {
    let mut records = world.state.objects::<Source>().flat_map(|source| source.status.jobs.values());
    violation.breach == Breach::RevertUndone && records.any(|record| record.digest == Some(Digest::default()))
}

/// The name of the known failure that has caused this violation.
pub fn explain(world: &World, violation: &Violation) -> Option<&'static str> {
    ALL.iter().find(|known| (known.applies)(world, violation)).map(|known| known.name)
}

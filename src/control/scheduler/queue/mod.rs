//! The jobs that wait, and the order in which they get capacity.
//!
//! The [`Backlog`] keeps blocked evaluations in lines, one for each `shape`. A `round` merges the heads of the lines with the due
//! evaluations, and leaves a line at the first job that gets no place. So its work depends on the number of shapes, not of jobs. The
//! first job that gets no place has a `reservation`, which the batch jobs behind it must respect.

mod backlog;
mod reservation;
mod round;
mod shape;

pub use backlog::Backlog;
pub(crate) use reservation::{Reservations, can_use_any_room, waiting_groups};
pub use round::{RoundLimits, RoundOutcome};

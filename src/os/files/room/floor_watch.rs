//! Restores the floor that tasks have taken.

use std::path::PathBuf;

use super::{Need, keep_floor};

/// Looks at one disk again and again.
pub struct FloorWatch {
    path: PathBuf,
    was_low: bool,
}

impl FloorWatch {
    pub fn new(path: PathBuf) -> Self {
        Self { path, was_low: false }
    }

    /// Logs and results give way only at the second look: a write of unknown size that has reached the floor is undone by then.
    /// Returns whether the shortage has outlasted that.
    pub fn finds_shortage(&mut self) -> bool {
        let is_low = !keep_floor(&self.path);
        let lasts = is_low && self.was_low;
        self.was_low = is_low;
        lasts && !Need::new(&self.path, 0).free_up()
    }
}

//! Writes stored objects.

use super::Transaction;
use crate::Rejection;
use crate::objects::AnyWrite;

impl Transaction<'_> {
    /// Applies all writes or none. The checks of each write see the earlier writes.
    pub(super) fn write_objects(&mut self, writes: &[AnyWrite]) -> Result<(), Rejection> {
        let before = self.state.objects.clone();
        let changes: Result<Vec<_>, _> = writes.iter().map(|write| write.apply(self.state, self.index)).collect();
        if changes.is_err() {
            self.state.objects = before;
        }
        self.changes.extend(changes?);
        Ok(())
    }
}

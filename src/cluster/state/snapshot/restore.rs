//! Stages a snapshot that will replace the state. It comes as log entries, in parts, so that every server restores the same bytes.

use std::sync::Arc;

use imbl::Vector;

use crate::objects::AnyObject;
use crate::{Rejection, State};

/// The parts received so far.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct StagedRestore {
    restore: u128,
    parts: Vector<Arc<Vec<u8>>>,
}

impl StagedRestore {
    /// Adds the next part.
    pub(crate) fn add(&mut self, restore: u128, part: u32, bytes: &Arc<Vec<u8>>) -> Result<(), Rejection> {
        if part == 0 {
            *self = Self { restore, parts: Vector::new() };
        }
        if self.restore != restore || self.parts.len() != part as usize {
            return Err(Rejection::RestoreSuperseded);
        }
        self.parts.push_back(Arc::clone(bytes));
        Ok(())
    }

    /// Adds a part from a snapshot, where the parts are in order.
    pub(crate) fn put(&mut self, restore: u128, part: u32, bytes: Arc<Vec<u8>>) {
        debug_assert_eq!(self.parts.len(), part as usize);
        self.restore = restore;
        self.parts.push_back(bytes);
    }

    /// The id of the restore, the ordinal and the bytes of each part.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (u128, u32, &Arc<Vec<u8>>)> {
        (0..).zip(&self.parts).map(|(part, bytes)| (self.restore, part, bytes))
    }

    /// Returns all bytes of `restore` and removes them from the state.
    pub(crate) fn take(&mut self, restore: u128) -> Result<Vec<u8>, Rejection> {
        if self.restore != restore || self.parts.is_empty() {
            return Err(Rejection::RestoreSuperseded);
        }
        let staged = std::mem::take(self);
        let mut bytes = Vec::with_capacity(staged.parts.iter().map(|part| part.len()).sum());
        staged.parts.iter().for_each(|part| bytes.extend_from_slice(part));
        Ok(bytes)
    }
}

impl State {
    /// The restore in progress, and the number of its parts.
    pub fn staged_restore(&self) -> Option<(u128, usize)> {
        let staged = &self.staged_restore;
        staged.parts.iter().any(|part| !part.is_empty()).then_some((staged.restore, staged.parts.len()))
    }

    /// Whether this saved state is that of another cluster. A cluster creates its first signing key at its start.
    pub fn is_of_other_cluster(&self, current: &Self) -> bool {
        self.signing_keys().all(|key| current.signing_keys().all(|own| own.id != key.id))
    }

    /// The state without what only belongs to the running cluster: authorities, tokens, members, responses, and an unfinished restore.
    pub fn without_cluster_data(&self) -> Self {
        let objects = self.objects.with_cluster_data_of(&Default::default());
        Self {
            objects,
            security: Arc::new(self.security.only_sites()),
            staged_restore: Default::default(),
            request_records: Default::default(),
            ..self.clone()
        }
    }

    /// What a backup contains. A restore ignores the members of the network, but the recovery of a lost cluster reads them.
    pub fn for_backup(&self) -> Self {
        let mut saved = self.without_cluster_data();
        self.objects.all().filter(|object| matches!(object, AnyObject::NetworkMembers(..))).for_each(|member| saved.objects.insert(member));
        saved
    }
}

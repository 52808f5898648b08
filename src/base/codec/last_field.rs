//! Encodes a large value once for all records that end with it.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;

use serde::Serialize;

use super::{CodecError, HEADER, LEVEL, Persisted, SCHEMA, seal, version, writer};

/// The last field of several records.
pub struct LastField<F> {
    value: Arc<F>,
    lowest_level: u32,
    /// Its bytes by level. The other fields of a record may need a higher level than the lowest.
    encoded: BTreeMap<u32, Vec<u8>>,
}

impl<F: Serialize> LastField<F> {
    pub fn new(value: Arc<F>) -> Result<Self, CodecError> {
        let (bytes, lowest_level) = writer::write(&*value, &SCHEMA, LEVEL, Vec::new())?;
        Ok(Self { value, lowest_level, encoded: BTreeMap::from([(lowest_level, bytes)]) })
    }

    pub fn is_of(&self, value: &Arc<F>) -> bool {
        Arc::ptr_eq(&self.value, value)
    }

    /// The same bytes as [`super::encode`] makes of a `T` with `first_fields` and this one. No level may have added a field to `T` itself.
    pub fn encode_after<T: Persisted>(&mut self, first_fields: &impl Serialize) -> Result<Vec<u8>, CodecError> {
        let (mut bytes, level) = writer::write_within(first_fields, &SCHEMA, self.lowest_level..=LEVEL, vec![0; HEADER])?;
        let own = match self.encoded.entry(level) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => entry.insert(writer::write_within(&*self.value, &SCHEMA, level..=LEVEL, Vec::new())?.0),
        };
        bytes.extend_from_slice(own);
        seal(&mut bytes, T::KIND, version::<T>(level));
        Ok(bytes)
    }
}

//! Writes the allocations of a snapshot. They are nearly all of a large one, so they are encoded without copies.

use std::collections::HashMap;
use std::hint::black_box;
use std::sync::Arc;

use serde::ser::{Serialize, SerializeStruct as _, SerializeTupleVariant as _, Serializer};

use crate::memory::allocation_table::{AllocationTable, GROUP, prefetch};
use crate::snapshot::{Row, append_row};
use pannier_codec::CodecError;
use pannier_model::allocation::Common;
use pannier_model::{Allocation, EvalId, JobKey, JobRef, ResourceRequest};
use pannier_util::clock::Timestamp;

/// The tag of [`Row::Allocation`].
const TAG: u32 = 5;

/// Most rows have fewer bytes.
const ROW_BYTES: usize = 256;

/// The rows of all allocations and of their common parts, several in each item.
pub(crate) fn encode(table: &AllocationTable) -> impl Iterator<Item = Result<Vec<u8>, CodecError>> {
    let (mut rows, mut common) = (table.values(), CommonRows::new());
    std::iter::from_fn(move || {
        let group: Vec<&Arc<Allocation>> = rows.by_ref().take(GROUP).collect();
        // Each pass brings into the processor's cache what the next one reads.
        group.iter().copied().for_each(prefetch);
        let states = || group.iter().flat_map(|row| row.task_states.values());
        states().for_each(|state| _ = black_box(state.events.len()));
        states().for_each(|state| _ = black_box(state.events.first().map(|event| event.time)));
        (!group.is_empty())
            .then(|| group.iter().try_fold(Vec::with_capacity(group.len() * ROW_BYTES), |bytes, row| common.append(row, bytes)))
    })
}

/// The common parts that were written, in the order of their first row. Equal parts are written once, even if they are not shared in
/// memory, because replicas must write the same bytes.
struct CommonRows {
    by_value: HashMap<Vec<u8>, u32>,
    by_address: HashMap<*const Common, u32>,
    /// The entry of `by_address` for the previous row. Neighbours mostly have the same one.
    previous: (*const Common, u32),
    /// Replaces the common part in a row, because that part is written separately.
    none: Common,
}

impl CommonRows {
    fn new() -> Self {
        let none = Common {
            eval_id: EvalId(0),
            job: JobRef { key: JobKey::new("", ""), modify_index: 0, version: 0 },
            group: "".into(),
            requested: ResourceRequest::default(),
            deployment: None,
            metrics: Arc::default(),
            create_index: 0,
            create_time: Timestamp(0),
            inputs: None,
            digests: Default::default(),
            proven_checks: Vec::new(),
        };
        Self { by_value: HashMap::new(), by_address: HashMap::new(), previous: (std::ptr::null(), 0), none }
    }

    /// Appends the row of an allocation, after that of its common part if it is the first one with it.
    fn append(&mut self, row: &Allocation, mut bytes: Vec<u8>) -> Result<Vec<u8>, CodecError> {
        let address = Arc::as_ptr(&row.common);
        if address != self.previous.0 {
            let ordinal = match self.by_address.get(&address) {
                Some(known) => *known,
                None => {
                    let value = append_row(&Row::Common(Arc::clone(&row.common)), Vec::with_capacity(ROW_BYTES))?;
                    let next = self.by_value.len() as u32;
                    let ordinal = *self.by_value.entry(value).or_insert_with_key(|value| {
                        bytes.extend_from_slice(value);
                        next
                    });
                    self.by_address.insert(address, ordinal);
                    ordinal
                }
            };
            self.previous = (address, ordinal);
        }
        append_row(&BorrowedRow(self.previous.1, WithCommon(row, &self.none)), bytes)
    }
}

/// Serializes like [`Row::Allocation`].
struct BorrowedRow<'a>(u32, WithCommon<'a>);

impl Serialize for BorrowedRow<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_tuple_variant("Row", TAG, "Allocation", 2)?;
        fields.serialize_field(&self.0)?;
        fields.serialize_field(&self.1)?;
        fields.end()
    }
}

/// Serializes like an allocation with another common part.
struct WithCommon<'a>(&'a Allocation, &'a Common);

/// Takes the fields after `common`, in their order. A new field of [`Allocation`] does not compile until it is listed.
macro_rules! serialize_with_common {
    ($($field:ident),*) => {
        impl Serialize for WithCommon<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Allocation { id, common: _, $($field),* } = self.0;
                let mut fields = serializer.serialize_struct("Allocation", 2 + [$(stringify!($field)),*].len())?;
                fields.serialize_field("id", id)?;
                fields.serialize_field("common", self.1)?;
                $(fields.serialize_field(stringify!($field), $field)?;)*
                fields.end()
            }
        }
    };
}

serialize_with_common! {
    node_id, node_name, index, ports, cores, devices, desired_status, desired_description, desired_transition, client_status,
    client_description, task_states, deployment_health, history, modify_index, alloc_modify_index, modify_time, endpoints
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, NodeId, fixtures};

    #[test]
    fn a_borrowed_row_has_the_bytes_of_an_owned_one() {
        let row = Allocation {
            node_name: "node".into(),
            desired_description: "desired".into(),
            client_description: "client".into(),
            modify_index: 300,
            alloc_modify_index: 200,
            ..fixtures::allocation(&fixtures::job("a", JobType::Service, 1), 3, NodeId(1))
        };
        let borrowed = append_row(&BorrowedRow(7, WithCommon(&row, &row.common)), vec![1]);
        assert_eq!(borrowed, append_row(&Row::Allocation(7, Arc::new(row)), vec![1]));
    }
}

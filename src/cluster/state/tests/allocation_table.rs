//! The table of allocations against a standard map.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::memory::allocation_table::AllocationTable;
use pannier_model::{AllocId, Allocation, JobType, NodeId, fixtures};

/// Ids that are equal, consecutive, differ only in one half, or lie at the ends.
fn id() -> impl Strategy<Value = AllocId> {
    let half = || prop_oneof![4 => Just(0), 4 => 0..70_u64, 1 => u64::MAX - 2..=u64::MAX, 1 => any::<u64>()];
    (half(), half()).prop_map(|(first, second)| AllocId((u128::from(first) << 64) | u128::from(second)))
}

fn bound() -> impl Strategy<Value = Bound<AllocId>> {
    prop_oneof![id().prop_map(Bound::Included), id().prop_map(Bound::Excluded), Just(Bound::Unbounded)]
}

proptest! {
    #[test]
    fn it_behaves_like_a_map(steps in vec((id(), 0..3_u8), 0..150), ranges in vec((bound(), bound()), 8)) {
        let pattern = fixtures::allocation(&fixtures::job("a", JobType::Service, 1), 0, NodeId(1));
        let (mut table, mut map) = (AllocationTable::default(), BTreeMap::new());
        let mut earlier = (table.clone(), map.clone());
        for (index, (id, action)) in (0_u32..).zip(steps.iter().copied()) {
            if index % 40 == 39 {
                earlier = (table.clone(), map.clone());
            }
            if action == 0 {
                table.remove(&id);
                map.remove(&id);
            } else {
                let row = Arc::new(Allocation { id, index, ..pattern.clone() });
                assert_eq!(table.insert(Arc::clone(&row)), map.insert(id, row));
            }
        }
        for (table, map) in [(table, map), earlier] {
            let ids = || steps.iter().map(|(id, _)| *id);
            assert!(ids().all(|id| table.get(&id) == map.get(&id)));
            assert!(table.get_each(ids()).eq(ids().map(|id| map.get(&id))));
            assert!(table.values().eq(map.values()));
            for range in &ranges {
                let expected = || map.values().filter(|row| range.contains(&row.id));
                assert!(table.range(*range).eq(expected()));
                assert!(table.range(*range).rev().eq(expected().rev()));
            }
            let mut rebuilt = AllocationTable::default();
            for row in map.values() {
                rebuilt.insert(Arc::clone(row));
            }
            assert!(rebuilt == table, "the order of the changes leaves no trace");
        }
    }
}

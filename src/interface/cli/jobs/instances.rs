//! Groups allocations by the instance that they run.

use std::collections::BTreeMap;

use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::status::JobType;

/// The newest allocation of each instance. System and sysbatch jobs have one instance per node, all with the same name.
pub fn newest_per_instance(rows: &[AllocationListStub]) -> Vec<&AllocationListStub> {
    let mut newest: BTreeMap<(&str, &str), &AllocationListStub> = BTreeMap::new();
    for row in rows {
        let node = if matches!(row.job_type, JobType::System | JobType::SysBatch) { row.node_id.as_str() } else { "" };
        let known = newest.entry((&row.name, node)).or_insert(row);
        if row.create_index > known.create_index {
            *known = row;
        }
    }
    newest.into_values().collect()
}

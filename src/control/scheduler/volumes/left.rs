//! Finds instances that wrote to a host volume, and are now placed on another node. The volume of the same name there has other data.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::volume_on;
use crate::view::StateView;
use pannier_model::plan::{LeftVolume, Placement};
use pannier_model::{Allocation, Job, JobType};

/// Records such instances in the metrics of their placements. `allocations` are all of the job.
pub fn note_left_volumes(view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>], placements: &mut [Placement]) {
    if matches!(job.job_type, JobType::System | JobType::SysBatch) {
        return;
    }
    for group in job.groups.iter().filter(|group| !group.volumes.is_empty()) {
        // For each index, the last allocation that has run.
        let mut last: BTreeMap<u32, &Allocation> = BTreeMap::new();
        let has_started = |row: &Allocation| row.task_states.values().any(|state| state.started_at.is_some());
        for row in allocations.iter().filter(|row| row.group == group.name && has_started(row)) {
            let newest = last.entry(row.index).or_insert(row);
            if row.create_index > newest.create_index {
                *newest = row;
            }
        }
        for placement in placements.iter_mut().filter(|placement| placement.group == group.name) {
            let mut left = Vec::new();
            for run in &placement.runs {
                let earlier = last.range(run.first_index..run.first_index.saturating_add(run.count)).map(|(_, row)| *row);
                for row in earlier.filter(|row| row.node_id != run.node) {
                    let Some(older) = view.job_spec(&row.job) else { continue };
                    let written = older.group(&row.group).into_iter().flat_map(|group| group.volumes.values());
                    for name in written.filter(|request| request.writes()).map(|request| request.source_of(row.index)) {
                        let is_on = |node| volume_on(view, node, &job.key.namespace, &name).is_some();
                        let has_moved_along = is_on(run.node) && !is_on(row.node_id);
                        if group.volumes.values().any(|request| request.source_of(row.index) == name) && !has_moved_along {
                            left.push(LeftVolume { instance: row.index, volume: name, node: row.node_name.clone() });
                        }
                    }
                }
            }
            if !left.is_empty() {
                Arc::make_mut(&mut placement.metrics).left_volumes = left;
            }
        }
    }
}

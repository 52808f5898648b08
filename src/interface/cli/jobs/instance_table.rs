//! The instances of a job, as `job status` shows them on a terminal.

use super::instance_state::{self, InstanceState};
use crate::progress::short;
use crate::table::{Cell, Table};
use crate::time;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::status::DesiredStatus;

/// Leaves out the allocations that have ended and were stopped or replaced.
pub fn table(rows: &[AllocationListStub], now: Timestamp) -> Table {
    let is_wanted = |row: &AllocationListStub| row.desired_status == DesiredStatus::Run && row.next_allocation.is_empty();
    let newest = super::instances::newest_per_instance(rows).into_iter().filter(|row| row.client_status.is_terminal() && is_wanted(row));
    let mut current: Vec<&AllocationListStub> = rows.iter().filter(|row| !row.client_status.is_terminal()).chain(newest).collect();
    current.sort_by_key(|row| (&row.task_group, row.name.len(), &row.name, &row.node_name, row.create_index));
    let mut table = Table::new(["Instance", "ID", "Node", "Version", "Age", "State"]);
    for row in current {
        let state = InstanceState::of(row);
        table.row([
            instance_state::name(row).into(),
            short(&row.id).into(),
            (&row.node_name).into(),
            row.job_version.into(),
            time::span(now.since(Timestamp(row.create_time)).as_secs()).into(),
            Cell::painted(state.paint(), &state.text(now)),
        ]);
    }
    table
}

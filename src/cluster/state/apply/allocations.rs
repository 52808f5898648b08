//! Reports of nodes on their allocations, and transitions that operators ask for.

use std::sync::Arc;

use super::Transaction;
use crate::changes::AllocationChange;
use crate::command::Rejection;
use crate::memory::allocation_table::GROUP;
use pannier_model::allocation::DesiredTransition;
use pannier_model::{AllocClientStatus, AllocId, Allocation, AllocationUpdate, JobKey};
use pannier_util::clock::Timestamp;

impl Transaction<'_> {
    pub(super) fn update_allocations(&mut self, updates: &[AllocationUpdate], at: Timestamp) {
        for group in updates.chunks(GROUP) {
            // This brings the rows into the processor's cache together.
            self.state.allocations.get_each(group.iter().map(|update| update.id)).for_each(drop);
            group.iter().for_each(|update| self.update_allocation(update, at));
        }
    }

    /// Updates for unknown allocations are dropped: these were garbage-collected meanwhile.
    fn update_allocation(&mut self, update: &AllocationUpdate, at: Timestamp) {
        let Some(current) = self.state.allocations.get(&update.id).cloned() else { return };
        // A terminal status is final: a late report on a replaced allocation must not bring it back.
        if current.is_client_terminal() && !update.client_status.is_terminal() {
            return;
        }
        let mut row = Allocation::clone(&current);
        // The servers declared the allocation lost. Its node may still report the final states of its tasks.
        if row.client_status != AllocClientStatus::Lost {
            row.client_status = update.client_status;
            if row.client_description != update.client_description {
                row.client_description = self.state.texts.share(&update.client_description);
            }
        }
        if current.client_status == AllocClientStatus::Unknown && row.client_status == AllocClientStatus::Running && !self.is_replaced(&row)
        {
            row.history.next = None;
        }
        if row.task_states != update.task_states {
            row.task_states = update.task_states.clone();
        }
        let endpoints = update.endpoints.clone().with_healthchecks();
        if *row.endpoints != endpoints {
            row.endpoints = endpoints.into();
            self.state.share_endpoints(&mut row);
        }
        if let Some(report) = update.health.filter(|report| row.deployment == Some(report.deployment)) {
            self.judge(&mut row, report.healthy, at);
        }
        let has_ended = row.ran_successfully() || row.client_status == AllocClientStatus::Failed;
        if !update.outputs.is_empty() && has_ended && !current.is_terminal() {
            self.keep_outputs(&row, &update.outputs);
        }
        let is_news = row.client_status != current.client_status
            || row.client_description != current.client_description
            || row.task_states != current.task_states
            || row.deployment_health != current.deployment_health
            || row.endpoints != current.endpoints;
        if is_news {
            row.modify_time = at;
            self.put_allocation(row, AllocationChange::Client);
        }
    }

    /// Whether the last allocation in the chain of its replacements is still wanted.
    fn is_replaced(&self, row: &Allocation) -> bool {
        let mut next = row.history.next;
        while let Some(successor) = next.and_then(|next| self.state.allocations.get(&next)) {
            next = successor.history.next;
            if next.is_none() {
                return !successor.is_server_terminal();
            }
        }
        false
    }

    pub(super) fn set_desired_transitions(&mut self, transitions: &[(AllocId, DesiredTransition)], at: Timestamp) -> Result<(), Rejection> {
        if transitions.iter().any(|(id, _)| !self.state.allocations.contains_key(id)) {
            return Err(Rejection::AllocationNotFound);
        }
        for (id, transition) in transitions {
            let Some(current) = self.state.allocations.get(id).cloned() else { continue };
            let merged = merge(current.desired_transition, *transition);
            if merged != current.desired_transition {
                let alloc_modify_index = self.index;
                let row = Allocation { desired_transition: merged, alloc_modify_index, modify_time: at, ..Allocation::clone(&current) };
                self.put_allocation(row, AllocationChange::DesiredTransition);
            }
        }
        Ok(())
    }

    /// Marks every live allocation of a job so that its node stops it at once.
    pub(super) fn skip_shutdown_delays(&mut self, key: &JobKey, at: Timestamp) {
        let live: Vec<Arc<Allocation>> = self.state.allocations_of_job(key).filter(|row| !row.is_terminal()).cloned().collect();
        let transition = DesiredTransition { no_shutdown_delay: true, ..DesiredTransition::default() };
        for allocation in live {
            let desired_transition = merge(allocation.desired_transition, transition);
            let alloc_modify_index = self.index;
            let row = Allocation { desired_transition, alloc_modify_index, modify_time: at, ..Allocation::clone(&allocation) };
            self.put_allocation(row, AllocationChange::DesiredTransition);
        }
    }
}

fn merge(current: DesiredTransition, wanted: DesiredTransition) -> DesiredTransition {
    DesiredTransition {
        migrate: current.migrate || wanted.migrate,
        reschedule: current.reschedule || wanted.reschedule,
        force_reschedule: current.force_reschedule || wanted.force_reschedule,
        no_shutdown_delay: current.no_shutdown_delay || wanted.no_shutdown_delay,
        is_requested: current.is_requested || wanted.is_requested,
    }
}

//! Removes finished rows. The leader picks them from an older state, so rows that have become active meanwhile are kept.

use super::{Change, Transaction};
use crate::changes::AllocationChange;
use crate::command::Collected;
use pannier_model::NodeStatus;

impl Transaction<'_> {
    pub(super) fn collect_garbage(&mut self, collected: &Collected) {
        self.state.compact_survivors_of(collected);
        for id in &collected.allocations {
            let Some(row) = self.state.allocations.get(id).cloned() else { continue };
            if row.occupies() {
                continue;
            }
            self.state.allocations.remove(id);
            self.state.index_allocation(&row, None);
            self.state.collections.insert(row.node_id, self.index);
            self.touched_jobs.insert(row.job.key.clone());
            self.changes.push(Change::Allocation { before: Some(row), after: None, source: AllocationChange::Collected });
        }
        for id in &collected.evaluations {
            let Some(row) = self.state.evaluations.get(id).cloned() else { continue };
            if !row.is_terminal() {
                continue;
            }
            self.state.evaluations.remove(id);
            self.state.evaluations_by_job.remove(&(row.job.clone(), *id));
            self.state.creation_order.evaluations.remove(&(row.create_index, *id));
            self.changes.push(Change::Evaluation { before: Some(row), after: None });
        }
        for id in &collected.deployments {
            let Some(row) = self.state.deployments.get(id).cloned() else { continue };
            if row.status.is_active() {
                continue;
            }
            self.state.deployments.remove(id);
            self.state.deployment_index.index(Some(&row), None);
            self.state.deployments_by_job.remove(&(row.job.key.clone(), row.create_index, *id));
            self.state.creation_order.deployments.remove(&(row.create_index, *id));
            self.changes.push(Change::Deployment { before: Some(row), after: None });
        }
        for key in &collected.jobs {
            let Some(job) = self.state.jobs.get(key).cloned() else { continue };
            if job.status == pannier_model::JobStatus::Dead && self.state.allocations_of_job(key).all(|row| !row.occupies()) {
                // Its run has ended and has its own time.
                self.remove_job(&job, job.submit_time);
            }
        }
        for id in &collected.nodes {
            let is_down = self.state.nodes.get(id).is_some_and(|node| node.status == NodeStatus::Down);
            if is_down && self.state.allocations_on_node(*id).next().is_none() && self.state.volumes_of_node(*id).next().is_none() {
                let before = self.state.nodes.remove(id);
                if let Some(node) = &before {
                    self.resend_ties_of_peers(node);
                }
                self.state.collections.remove(id);
                self.state.recount_usage(*id);
                self.changes.push(Change::Node { before, after: None });
            }
        }
        let touched: Vec<_> = self.touched_jobs.iter().cloned().collect();
        for key in touched {
            self.forget_old_specifications(&key);
        }
    }
}

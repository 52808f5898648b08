//! Where the instances of those jobs run that constraints of other jobs refer to. They are read from the state at the first reference,
//! and again after an allocation of the job has changed. Instances that the current plan places count too.

use std::collections::{BTreeMap, HashMap};

use super::StateView;
use pannier_model::plan::Placement;
use pannier_model::{JobKey, NodeId};

#[derive(Debug, Default)]
pub struct Neighbours {
    /// Number of instances per node, read from the state.
    known: HashMap<JobKey, BTreeMap<NodeId, u32>>,
    /// Instances that the current plan places.
    placed: HashMap<JobKey, Vec<(NodeId, u32)>>,
}

impl Neighbours {
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Forgets a job, because one of its allocations has changed.
    pub fn forget(&mut self, job: &JobKey) {
        self.known.remove(job);
    }

    /// Reads where a job's instances are, unless that is known.
    pub fn load(&mut self, view: &dyn StateView, job: &JobKey) {
        if self.known.contains_key(job) {
            return;
        }
        let mut nodes = BTreeMap::new();
        for allocation in view.allocations_of_job(job).iter().filter(|allocation| !allocation.is_terminal()) {
            *nodes.entry(allocation.node_id).or_default() += 1;
        }
        self.known.insert(job.clone(), nodes);
    }

    /// Nodes with instances of a loaded job. A node may occur twice.
    pub fn of(&self, job: &JobKey) -> impl Iterator<Item = (NodeId, u32)> {
        let known = self.known.get(job).into_iter().flatten().map(|(node, count)| (*node, *count));
        known.chain(self.placed.get(job).into_iter().flatten().copied())
    }

    /// Counts what the current plan places for one job.
    pub fn place(&mut self, job: &JobKey, placements: &[Placement]) {
        let mut runs = placements.iter().flat_map(|placement| &placement.runs).map(|run| (run.node, run.count)).peekable();
        if runs.peek().is_some() {
            self.placed.entry(job.clone()).or_default().extend(runs);
        }
    }

    /// Forgets what the current plan placed.
    pub fn end_plan(&mut self) {
        self.placed.clear();
    }
}

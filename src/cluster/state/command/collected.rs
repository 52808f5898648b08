//! The rows that a garbage collection removes.

use serde::{Deserialize, Serialize};

use pannier_model::job_result::JobResult;
use pannier_model::{AllocId, DeploymentId, EvalId, JobKey, NodeId};

/// Rows that are finished and old enough to be removed. Rows that have become active meanwhile are kept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Collected {
    pub jobs: Vec<JobKey>,
    pub evaluations: Vec<EvalId>,
    pub allocations: Vec<AllocId>,
    pub deployments: Vec<DeploymentId>,
    pub nodes: Vec<NodeId>,
    /// Only leaders before 0.18 send this field and the next. Both are ignored, because runs have records.
    #[serde(default)]
    pub results: Vec<JobResult>,
    #[serde(default)]
    pub expired_results: Vec<JobKey>,
}

impl Collected {
    pub fn rows(&self) -> usize {
        self.jobs.len() + self.evaluations.len() + self.allocations.len() + self.deployments.len() + self.nodes.len()
    }

    /// Splits the rows into parts of at most `most` rows, so that each part fits into the log. Jobs go first, because a job without
    /// its other rows would look like a new one.
    pub fn into_parts(mut self, most: usize) -> Vec<Self> {
        let mut parts = Vec::new();
        while self.rows() > most {
            let mut part = Self::default();
            part.jobs = front(&mut self.jobs, most);
            part.allocations = front(&mut self.allocations, most - part.rows());
            part.evaluations = front(&mut self.evaluations, most - part.rows());
            part.deployments = front(&mut self.deployments, most - part.rows());
            part.nodes = front(&mut self.nodes, most - part.rows());
            parts.push(part);
        }
        parts.push(self);
        parts
    }
}

fn front<T>(rows: &mut Vec<T>, most: usize) -> Vec<T> {
    let rest = rows.split_off(most.min(rows.len()));
    std::mem::replace(rows, rest)
}

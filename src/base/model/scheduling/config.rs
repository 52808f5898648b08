//! Cluster-wide settings of the scheduler (`/v1/operator/scheduler/configuration`).

use serde::{Deserialize, Serialize};

use crate::JobType;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulerConfig {
    pub algorithm: SchedulerAlgorithm,
    pub memory_oversubscription: bool,
    pub reject_job_registration: bool,
    pub pause_eval_broker: bool,
    pub preempt_system: bool,
    pub preempt_sysbatch: bool,
    pub preempt_batch: bool,
    pub preempt_service: bool,
    pub create_index: u64,
    pub modify_index: u64,
    /// After how many nodes Nomad stops looking for a better one. Only stored for clients that read it back: pannier considers all nodes.
    #[serde(default)]
    pub node_limit: u64,
    /// The leader runs `scaling` policies, and a registration keeps the counts of groups that have one.
    #[serde(default)]
    pub autoscaling: bool,
}

impl SchedulerConfig {
    /// Whether jobs of this type may preempt others.
    pub fn preempts(&self, job_type: JobType) -> bool {
        match job_type {
            JobType::Service => self.preempt_service,
            JobType::Batch => self.preempt_batch,
            JobType::System => self.preempt_system,
            JobType::SysBatch => self.preempt_sysbatch,
        }
    }
}

impl Default for SchedulerConfig {
    fn default() -> Self {
        Self {
            algorithm: SchedulerAlgorithm::Binpack,
            memory_oversubscription: false,
            reject_job_registration: false,
            pause_eval_broker: false,
            preempt_system: true,
            preempt_sysbatch: false,
            preempt_batch: false,
            preempt_service: false,
            create_index: 1,
            modify_index: 1,
            node_limit: 0,
            autoscaling: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchedulerAlgorithm {
    Binpack,
    Spread,
}

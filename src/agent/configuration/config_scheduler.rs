//! The block `default_scheduler_config` of a server's configuration.

use pannier_model::scheduler_config::{SchedulerAlgorithm, SchedulerConfig};
use pannier_util::settings;

settings! {
    /// The scheduler's settings in a new cluster. Later, `operator scheduler set-config` changes them.
    pub struct SchedulerSection {
        /// In a new cluster: `binpack` (the default) or `spread`.
        pub scheduler_algorithm: SchedulerAlgorithmName = SchedulerAlgorithmName(SchedulerAlgorithm::Binpack);
        /// In a new cluster: whether tasks may use their `memory_max`.
        pub memory_oversubscription_enabled: bool = false;
        /// In a new cluster: whether only management tokens register jobs.
        pub reject_job_registration: bool = false;
        /// In a new cluster: whether the scheduler is paused.
        pub pause_eval_broker: bool = false;
        pub preemption_config: Preemption = Preemption::default();
    }
}

settings! {
    pub struct Preemption {
        /// In a new cluster: whether batch jobs preempt.
        pub batch_scheduler_enabled: bool = SchedulerConfig::default().preempt_batch;
        /// In a new cluster: whether services preempt.
        pub service_scheduler_enabled: bool = SchedulerConfig::default().preempt_service;
        /// In a new cluster: whether sysbatch jobs preempt.
        pub sysbatch_scheduler_enabled: bool = SchedulerConfig::default().preempt_sysbatch;
        /// In a new cluster: whether system jobs preempt.
        pub system_scheduler_enabled: bool = SchedulerConfig::default().preempt_system;
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SchedulerAlgorithmName(SchedulerAlgorithm);

impl settings::Setting for SchedulerAlgorithmName {
    fn merge<'de, D: serde::Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        self.0 = match <String as serde::Deserialize>::deserialize(value)?.as_str() {
            "" | "binpack" => SchedulerAlgorithm::Binpack,
            "spread" => SchedulerAlgorithm::Spread,
            _ => return Err(serde::de::Error::custom("expected \"binpack\" or \"spread\"")),
        };
        Ok(())
    }
}

impl SchedulerSection {
    pub fn config(&self) -> SchedulerConfig {
        let preemption = &self.preemption_config;
        SchedulerConfig {
            algorithm: self.scheduler_algorithm.0,
            memory_oversubscription: self.memory_oversubscription_enabled,
            reject_job_registration: self.reject_job_registration,
            pause_eval_broker: self.pause_eval_broker,
            preempt_system: preemption.system_scheduler_enabled,
            preempt_sysbatch: preemption.sysbatch_scheduler_enabled,
            preempt_batch: preemption.batch_scheduler_enabled,
            preempt_service: preemption.service_scheduler_enabled,
            ..SchedulerConfig::default()
        }
    }
}

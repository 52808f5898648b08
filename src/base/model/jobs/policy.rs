//! Policies of a group, with Nomad's defaults.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::JobType;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// What happens on the node when a task ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartPolicy {
    pub attempts: u32,
    pub interval: Duration,
    pub delay: Duration,
    pub mode: RestartMode,
    pub render_templates: bool,
    /// If not empty, an exit with another code is final.
    #[serde(default)]
    pub on_exit_codes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartMode {
    /// Give up when the attempts of an interval are used.
    Fail,
    /// Wait for the next interval.
    Delay,
}

impl RestartPolicy {
    pub fn default_for(job_type: JobType) -> Self {
        let (attempts, interval) = if job_type.is_batch() { (3, secs(24 * 3600)) } else { (2, secs(30 * 60)) };
        Self { attempts, interval, delay: secs(15), mode: RestartMode::Fail, render_templates: false, on_exit_codes: Vec::new() }
    }
}

/// Whether and when a failed allocation is rescheduled, on another node if possible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReschedulePolicy {
    pub attempts: u32,
    pub interval: Duration,
    pub delay: Duration,
    pub delay_function: DelayFunction,
    pub max_delay: Duration,
    pub unlimited: bool,
    /// If not empty, an exit with another code is final.
    #[serde(default)]
    pub on_exit_codes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DelayFunction {
    Constant,
    Exponential,
    Fibonacci,
}

impl ReschedulePolicy {
    pub fn is_off(&self) -> bool {
        !self.unlimited && self.attempts == 0
    }

    pub fn default_for(job_type: JobType) -> Self {
        match job_type {
            JobType::Service => Self {
                attempts: 0,
                interval: Duration::ZERO,
                delay: secs(30),
                delay_function: DelayFunction::Exponential,
                max_delay: secs(3600),
                unlimited: true,
                on_exit_codes: Vec::new(),
            },
            JobType::Batch => Self {
                attempts: 1,
                interval: secs(24 * 3600),
                delay: secs(5),
                delay_function: DelayFunction::Constant,
                max_delay: Duration::ZERO,
                unlimited: false,
                on_exit_codes: Vec::new(),
            },
            JobType::System | JobType::SysBatch => Self {
                attempts: 0,
                interval: Duration::ZERO,
                delay: Duration::ZERO,
                delay_function: DelayFunction::Constant,
                max_delay: Duration::ZERO,
                unlimited: false,
                on_exit_codes: Vec::new(),
            },
        }
    }
}

/// How a new version rolls out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStrategy {
    pub stagger: Duration,
    pub max_parallel: u32,
    pub health_check: HealthCheck,
    pub min_healthy_time: Duration,
    pub healthy_deadline: Duration,
    pub progress_deadline: Duration,
    pub auto_revert: bool,
    pub auto_promote: bool,
    pub canary: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthCheck {
    Checks,
    TaskStates,
    Manual,
}

impl Default for UpdateStrategy {
    fn default() -> Self {
        Self {
            stagger: secs(30),
            max_parallel: 1,
            health_check: HealthCheck::Checks,
            min_healthy_time: secs(10),
            healthy_deadline: secs(300),
            progress_deadline: secs(600),
            auto_revert: false,
            auto_promote: false,
            canary: 0,
        }
    }
}

/// How allocations leave a draining node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrateStrategy {
    pub max_parallel: u32,
    pub health_check: HealthCheck,
    pub min_healthy_time: Duration,
    pub healthy_deadline: Duration,
}

impl Default for MigrateStrategy {
    fn default() -> Self {
        Self { max_parallel: 1, health_check: HealthCheck::Checks, min_healthy_time: secs(10), healthy_deadline: secs(300) }
    }
}

/// What happens to allocations on a node that has lost its connection to the servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisconnectStrategy {
    pub lost_after: Option<Duration>,
    pub stop_on_client_after: Option<Duration>,
    pub replace: bool,
    pub reconcile: Reconcile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reconcile {
    BestScore,
    LongestRunning,
    KeepOriginal,
    KeepReplacement,
}

impl DisconnectStrategy {
    /// Whether only a replacement ends an instance on a silent node, and no time limit. This is the default.
    pub fn lasts_until_replaced(&self) -> bool {
        self.replace && self.lost_after.is_none() && self.stop_on_client_after.is_none()
    }
}

impl Default for DisconnectStrategy {
    fn default() -> Self {
        Self { lost_after: None, stop_on_client_after: None, replace: true, reconcile: Reconcile::BestScore }
    }
}

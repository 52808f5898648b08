//! Whether a Compose project behaves as in Docker, or as it did before pannier 0.17.
//!
//! The cluster keeps the setting while the project has a job, a volume or a secret. `compose convert`, `job run -output` and bundles ask no
//! cluster, and take `legacy` unless the file says otherwise. With `legacy`, `ps`, `top` and `logs` show no `container_name`, `up -t` only
//! warns of another `stop_grace_period`, and background processes of `exec` need `-d`.

use serde::{Deserialize, Serialize};

use crate::{Job, JobKey};

/// The key in a job's `meta` with the name of its [`Defaults`]. A job with the legacy ones lacks it.
pub const DEFAULTS_KEY: &str = "compose_defaults";

/// `defaults` in the top-level `x-pannier`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Defaults {
    Legacy,
    Docker,
}

/// Keeps the defaults of a project whose jobs were collected, for as long as it has volumes or variables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectRecord {
    pub project: JobKey,
    pub defaults: Defaults,
    pub create_index: u64,
    pub modify_index: u64,
}

impl Defaults {
    pub fn name(self) -> &'static str {
        match self {
            Self::Legacy => "legacy",
            Self::Docker => "docker",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Legacy, Self::Docker].into_iter().find(|defaults| defaults.name() == name)
    }

    pub fn of_job(job: &Job) -> Self {
        job.meta.get(DEFAULTS_KEY).and_then(|name| Self::from_name(name)).unwrap_or(Self::Legacy)
    }

    pub fn is_docker(self) -> bool {
        self == Self::Docker
    }
}

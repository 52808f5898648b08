//! The jobs and variables that belong to a Compose project. A project has the key of its main job, even if it has no such job.

pub use super::defaults::{DEFAULTS_KEY, Defaults, ProjectRecord};
use crate::{Job, JobKey, JobType};

/// The key in a job's `meta` that names its project.
pub const PROJECT_KEY: &str = "compose_project";

/// The key in a group's `meta` with the `container_name` of its service.
pub const CONTAINER_NAME_KEY: &str = "compose_container_name";

/// The key in the `meta` of a step that 0.17 has deployed. The step keeps it, because its removal would repeat the step.
pub const INPUTS_KEY: &str = "compose_inputs";

/// A container has failed when it has crashed this often in a row.
pub const MAX_FAILURES: u32 = 3;

/// It follows the project's name in the id of the job with the global services.
pub const GLOBAL_SUFFIX: &str = "-global";

/// The ids of the main job, and of the job with the global services.
pub fn job_ids(project: &str) -> [String; 2] {
    [project.to_owned(), format!("{project}{GLOBAL_SUFFIX}")]
}

/// The variable with the values of `compose env`. No service can have this name, so no task can read it.
pub fn values_path(project: &str) -> String {
    format!("nomad/jobs/{project}/~env")
}

/// The item with one of these values in the variable of a service. So a new value can be released without the files.
pub fn value_item(name: &str) -> String {
    format!("project_{name}")
}

/// Whether a password is unlikely to be in a text by chance, unlike `postgres` or `3600`.
pub fn is_distinctive(value: &str) -> bool {
    let is_simple = value.bytes().all(|byte| byte.is_ascii_lowercase()) || value.bytes().all(|byte| byte.is_ascii_digit());
    value.len() >= if is_simple { 12 } else { 6 }
}

impl Job {
    /// The project whose services this job runs. Neither a run of a schedule nor the job of `compose run` has one.
    pub fn project(&self) -> Option<&str> {
        if self.parent_id.is_some() {
            return None;
        }
        if self.periodic.is_some() {
            return self.one_off_of();
        }
        let project: &str = self.meta.get(PROJECT_KEY)?;
        matches!(self.key.id.strip_prefix(project), Some("" | GLOBAL_SUFFIX)).then_some(project)
    }

    /// Whether this is the job of a project with `sites`. Its nodes may run different versions for days.
    pub fn is_project_at_sites(&self) -> bool {
        self.job_type == JobType::System && self.staging.is_some() && self.project().is_some()
    }

    pub fn project_key(&self) -> Option<JobKey> {
        Some(JobKey::new(self.key.namespace.clone(), self.project()?))
    }
}

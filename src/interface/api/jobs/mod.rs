//! Requests about jobs.

pub mod actions;
pub(crate) mod admission;
pub(crate) mod claims;
pub(crate) mod condition;
pub(crate) mod convert;
pub(crate) mod credentials;
pub mod explain;
pub mod fleet;
pub(crate) mod json;
pub mod launch;
pub mod list;
pub(crate) mod operator_paths;
pub(crate) mod other_users;
pub mod parse;
pub mod plan;
pub(crate) mod privileges;
pub mod read;
pub mod register;
mod releases;
pub mod restart;
pub mod results;
pub(crate) mod routes;
pub mod scale;
pub mod statuses;
pub mod tags;
pub mod versions;

use std::sync::Arc;

use super::{ApiError, VisibleState};
use pannier_model::{Job, JobKey};
use pannier_state::{State, Table};

/// The index of one job. If the job does not exist, it is the index of the table, so that a blocking query notices a new job.
fn index_of_job(state: &State, key: &JobKey) -> u64 {
    state.job(key).map_or_else(|| state.table_index(Table::Jobs), |job| job.modify_index)
}

fn existing_job<'a>(state: &'a VisibleState, key: &JobKey) -> Result<&'a Arc<Job>, ApiError> {
    state.job(key).ok_or_else(job_not_found)
}

fn job_not_found() -> ApiError {
    ApiError::not_found("job not found")
}

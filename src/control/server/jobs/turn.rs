//! A new version of a job stops its `run_once` groups. So it is refused while one of them, such as a migration, runs.

use std::sync::Arc;
use std::time::Duration;

use crate::ServerError;
use pannier_model::{AllocClientStatus, Allocation, Job};
use pannier_state::State;
use pannier_state::problems::explanation::namespace_flag;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;

/// A step this new may have started without a report yet. One that is pending for longer waits for something that a new version may mend.
const START_TIME: Duration = Duration::from_secs(10);

/// # Errors
/// [`ServerError::Busy`] if registering `job` would stop a running step. A stop and other counts are accepted.
pub(super) fn require(state: &State, job: &Job) -> Result<(), ServerError> {
    let Some(current) = state.job(&job.key).filter(|current| !current.stop && !job.stop) else { return Ok(()) };
    if !current.groups.iter().any(|group| group.run_once) || current.differs_only_in_counts(job) {
        return Ok(());
    }
    let now = Timestamp::now();
    let is_running_step = |row: &&Arc<Allocation>| {
        let is_starting = row.client_status == AllocClientStatus::Pending && now.since(row.create_time) < START_TIME;
        let is_at_work = row.client_status == AllocClientStatus::Running || is_starting;
        is_at_work && !row.is_terminal() && current.group(&row.group).is_some_and(|group| group.run_once)
    };
    let Some(step) = state.allocations_of_job(&job.key).find(is_running_step) else { return Ok(()) };
    Err(ServerError::Busy(format!(
        "the step {:?} has not ended, and a new version would stop it halfway. Repeat this when it has ended; \
         if it hangs, `pannier job stop{} {}` ends it",
        step.group,
        namespace_flag(&job.key.namespace),
        quoted(&job.key.id)
    )))
}

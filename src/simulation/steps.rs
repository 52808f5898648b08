//! The limit on the running instances of the simulated batch jobs, which makes their groups steps.

use std::collections::BTreeSet;

use pannier_model::Job;
use pannier_state::store::Publication;

const MAX_RUNNING: u32 = 4;

/// The first user keeps jobs without steps.
pub fn add_limit(job: &mut Job) {
    if job.job_type.is_batch() && !job.key.id.starts_with("job-0-") {
        job.groups[0].max_running = Some(MAX_RUNNING);
    }
}

/// No step runs more instances than its limit. An instance and its replacement count once.
pub fn audit(publication: &Publication) -> Result<(), String> {
    let state = &publication.state;
    for job in state.jobs() {
        let group = &job.groups[0];
        let Some(step) = state.step(&job.key, &group.name) else { continue };
        let live = state.allocations_of_job(&job.key).filter(|row| !row.is_terminal() && step.awaits(group, row));
        let instances: BTreeSet<u32> = live.map(|row| row.index).collect();
        if instances.len() > MAX_RUNNING as usize {
            return Err(format!("at index {} {} runs the instances {instances:?}", state.index(), job.key));
        }
    }
    Ok(())
}

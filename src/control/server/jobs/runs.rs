//! Gives each run a record, however it was started.

use std::sync::Arc;

use pannier_model::Job;
use pannier_state::Command;
use pannier_state::jobs::projects::NextVersion;

/// Sets [`Job::run`] in the runs that the command registers.
pub(crate) fn mark_runs(command: &mut Command) {
    for job in registered_jobs(command).into_iter().filter(|job| job.is_run() && job.run.is_none()) {
        Arc::make_mut(job).run = Some(Arc::default());
    }
}

fn registered_jobs(command: &mut Command) -> Vec<&mut Arc<Job>> {
    match command {
        Command::RegisterJob { job, .. } | Command::ScaleJob { job: Some(job), .. } => vec![job],
        Command::StartChild { child, .. } | Command::LaunchPeriodic { child: Some(child), .. } => vec![&mut child.job],
        Command::ChangeProject { change } => {
            let jobs = change.jobs.iter_mut().filter_map(|changed| match &mut changed.version {
                NextVersion::Specification(job, _) => Some(job),
                NextVersion::Repeated | NextVersion::Stopped => None,
            });
            jobs.collect()
        }
        _ => Vec::new(),
    }
}

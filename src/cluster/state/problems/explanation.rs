//! The problems of a job in words, with commands that help to solve them.

use std::time::Duration;

use crate::State;
use crate::condition::{Example, JobProblem, ProblemKind};
use crate::jobs::projects::VersionName;
use pannier_model::volume::MKDIR_PLUGIN;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{AllocClientStatus, Allocation, Job, JobKey, JobType, NodeStatus, Volume};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
pub use pannier_util::shell::namespace_flag;
use pannier_util::shell::quoted;

/// A problem names the restores of at most this many volumes.
const MAX_RESTORES: usize = 3;

pub struct Explanation {
    /// It follows the group and the number of instances: `restarted 3 times: it ended with exit code 1`.
    pub message: String,
    pub commands: Vec<String>,
}

impl State {
    /// One explanation for each of the job's problems.
    pub fn explain(&self, job: &Job, problems: &[JobProblem], now: Timestamp) -> Vec<Explanation> {
        let has_steps = self.has_steps(&job.key);
        let mut explanations: Vec<_> = problems.iter().map(|problem| explain(self, job, problem, has_steps, now)).collect();
        // One retry repeats all failures of a workflow.
        let is_final = |problem: &JobProblem| problem.kind == ProblemKind::Failed && problem.next_try.is_none();
        if let Some(first) = problems.iter().position(is_final).filter(|_| has_steps) {
            explanations[first].commands.push(job_command("retry", &job.key));
        }
        for (problem, explanation) in problems.iter().zip(&mut explanations).filter(|(problem, _)| problem.kind == ProblemKind::Unplaced) {
            let requests = job.group(&problem.group).into_iter().flat_map(|group| group.volumes.values());
            let is_down = |volume: &Volume| self.node(volume.node).is_some_and(|node| node.status == NodeStatus::Down);
            let lost = requests.flat_map(|request| self.volumes_for(&job.key.namespace, request)).filter(|volume| is_down(volume));
            explanation.commands.extend(lost.filter_map(|volume| self.recovery_command(volume)).take(MAX_RESTORES));
        }
        explanations
    }

    /// The command that replaces the volume's data by its newest backup, and the time of that. `None` if this is not possible. The command
    /// asks first, because the node may be back when somebody runs it.
    pub fn restore_command(&self, volume: &Volume) -> Option<(String, Timestamp)> {
        let row = self.object::<Backups>(&BackupSubject::Volume(volume.id)).filter(|_| *volume.plugin == *MKDIR_PLUGIN)?;
        if volume.is_deleted() {
            return None;
        }
        let newest = row.newest()?;
        if let Some(site) = &volume.site
            && !self.is_box_ready(volume.node)
            && self.data_of_site(site).any(|owned| owned.id == volume.id)
        {
            return Some((format!("pannier site replace {}", quoted(site)), newest.time));
        }
        Some((format!("pannier volume restore{} {}", namespace_flag(&volume.namespace), self.volume_argument(volume)), newest.time))
    }

    /// The command that restarts this instance of `job`, and none at another site.
    pub fn restart_command(&self, job: &Job, allocation: &Allocation) -> String {
        let site = self.node(allocation.node_id).and_then(|node| node.site());
        match job.project_key().zip(site) {
            Some((project, site)) => {
                format!("{} --site {} {}", project_command("restart", &project), quoted(site), quoted(&allocation.group))
            }
            None => format!("pannier alloc restart{} {}", namespace_flag(&job.key.namespace), allocation.id.short()),
        }
    }

    /// Identifies the volume in a command.
    pub fn volume_argument(&self, volume: &Volume) -> String {
        let has_twin = self.volumes_named(&volume.namespace, &volume.name).any(|other| other.id != volume.id && !other.is_deleted());
        if has_twin { volume.id.short() } else { quoted(&volume.name).into_owned() }
    }
}

/// Such as `pannier job status web`.
pub fn job_command(verb: &str, key: &JobKey) -> String {
    format!("pannier job {verb}{} {}", namespace_flag(&key.namespace), quoted(&key.id))
}

/// Like [`job_command`]. The users of a project with `sites` do not know the id of its job, and the commands also take its name.
pub fn command_for(verb: &str, job: &Job) -> String {
    job_command(verb, &project_at_sites(job).unwrap_or_else(|| job.key.clone()))
}

/// The command that shows the instances of a job.
pub fn status_command(job: &Job) -> String {
    project_at_sites(job).map_or_else(|| job_command("status", &job.key), |project| project_command("ps", &project))
}

/// The command that shows the version of each site.
pub fn fleet_command(job: &Job) -> String {
    if job.is_project_at_sites() { "pannier site list".to_owned() } else { job_command("fleet", &job.key) }
}

pub fn project_at_sites(job: &Job) -> Option<JobKey> {
    if job.is_project_at_sites() { job.project_key() } else { None }
}

/// Such as `pannier compose -p shop history`.
pub fn project_command(verb: &str, project: &JobKey) -> String {
    let flag = if &*project.namespace == "default" { String::new() } else { format!(" --namespace {}", quoted(&project.namespace)) };
    format!("pannier compose -p {} {verb}{flag}", quoted(&project.id))
}

fn is_lost(state: &State, example: &Example) -> bool {
    state.allocation(example.allocation).is_some_and(|row| row.client_status == AllocClientStatus::Lost)
}

/// Whether the instance goes on with the schedule that its node follows, after a run that has failed.
fn has_failed_run(state: &State, example: &Example) -> bool {
    let row = state.allocation(example.allocation).filter(|row| !row.is_terminal());
    row.and_then(|row| row.task_states.get(&example.task)).is_some_and(|task| task.failed_run().is_some())
}

fn explain(state: &State, job: &Job, problem: &JobProblem, has_steps: bool, now: Timestamp) -> Explanation {
    let key = &job.key;
    let example = problem.example.as_ref();
    let namespace = namespace_flag(&key.namespace);
    let mut commands = Vec::new();
    if let Some(example) = example
        && matches!(problem.kind, ProblemKind::Failed | ProblemKind::Restarting | ProblemKind::Unhealthy)
    {
        let task = if example.task.is_empty() { String::new() } else { format!(" -task {}", quoted(&example.task)) };
        let what = if example.has_run { format!("logs{namespace} -stderr{task}") } else { format!("status{namespace}") };
        commands.push(format!("pannier alloc {what} {}", example.allocation.short()));
    }
    let restarts = example.map_or(0, |example| example.restarts);
    let cause = &problem.cause;
    let message = match problem.kind {
        ProblemKind::Deployment { version, stable, is_rollback } => {
            let failed = state.version_name(key, version);
            commands.extend(stable.map(|stable| match (failed, job.project_key()) {
                (VersionName::Release(_), Some(project)) => project_command("rollback", &project),
                (VersionName::RollbackOf(_), Some(project)) => project_command("history", &project),
                _ => format!("{} {stable}", job_command("revert", key)),
            }));
            let after = match stable.map(|stable| state.version_name(key, stable)) {
                Some(stable) if is_rollback => {
                    format!("; {stable} is the same and ran well, so remove the cause outside of the job, then deploy it again")
                }
                Some(stable) => format!("; {stable} ran well"),
                None => String::new(),
            };
            format!("the deployment of {failed} failed ({cause}){after}")
        }
        ProblemKind::Failed => match problem.next_try.map(|at| at.since(now).as_secs()) {
            Some(0) => format!("failed, will be tried again: {cause}"),
            Some(seconds) => format!("failed, will be tried again in {}: {cause}", go_duration::format(Duration::from_secs(seconds))),
            None if example.is_some_and(|example| has_failed_run(state, example)) => {
                commands.extend(example.map(|example| format!("pannier alloc restart{namespace} {}", example.allocation.short())));
                format!("failed, will run again at its next scheduled time: {cause}")
            }
            None if job.parent_id.is_none()
                && job.job_type == JobType::SysBatch
                && example.is_some_and(|example| is_lost(state, example)) =>
            {
                format!("failed, will be tried again when its node returns: {cause}")
            }
            None if has_steps && example.is_none() => format!("did not succeed: {cause}"),
            None if has_steps => format!("failed: {cause}"),
            None => {
                if job.is_image_run() {
                    commands.push(job_command("result", key));
                } else {
                    let name = project_at_sites(job).map_or_else(|| key.id.clone(), |project| project.id);
                    commands.push(format!("pannier job eval{namespace} -force-reschedule {}", quoted(&name)));
                }
                format!("failed, will not be tried again: {cause}")
            }
        },
        ProblemKind::Restarting => format!("restarted {restarts} time{}: {cause}", if restarts == 1 { "" } else { "s" }),
        ProblemKind::Unplaced => {
            commands.push(command_for("explain", job));
            format!("could not be placed: {cause}")
        }
        ProblemKind::Unhealthy => {
            commands.extend(example.map(|example| format!("pannier alloc checks{namespace} {}", example.allocation.short())));
            format!("{}, but {cause}", if problem.count > 1 { "run" } else { "runs" })
        }
        ProblemKind::Disconnected => format!("unknown: {cause}"),
        ProblemKind::Starting => format!("waiting to start: {cause}"),
    };
    Explanation { message, commands }
}

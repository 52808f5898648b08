//! A new version of a job stops its steps and repeats them. So a release waits while a step, such as a migration, runs.

use std::fmt;
use std::sync::Arc;

use crate::{Container, ContainerState, Deployed, JobAction, JobWrite, Writes};
use pannier_model::actor::Actor;
use pannier_model::project_release::ServiceChange;
use pannier_model::{Job, JobKey, JobType, Text, namespace};

/// Its text says for whom a release waits, and how to end the wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningStep {
    project: JobKey,
    service: Text,
    /// `None` if the job was registered without a release.
    release: Option<u64>,
    author: Option<Arc<Actor>>,
    commit: Option<Text>,
    is_reachable: bool,
}

impl Deployed {
    /// A step that runs, or that a node is about to start.
    pub fn running_step(&self) -> Option<RunningStep> {
        let mut all = self.running().flat_map(|running| running.containers.iter().map(move |container| (&running.job, container)));
        let (job, container) = all.find(|(job, container)| is_running_step(job, container))?;
        let release = self.releases.iter().rfind(|release| release.submitted_at <= container.created_at);
        Some(RunningStep {
            project: self.key.clone(),
            service: container.service.clone(),
            release: release.map(|release| release.number),
            author: release.map_or(&job.submitter, |release| &release.author).clone(),
            commit: release.and_then(|release| release.commit.clone()),
            is_reachable: container.state != ContainerState::Unreachable,
        })
    }
}

impl Writes {
    /// Whether they add a release that would stop a running step. Other counts and a repetition leave it alone.
    pub fn need_turn(&self, deployed: &Deployed) -> bool {
        let is_change = |write: &JobWrite| match &write.action {
            JobAction::Register(new) => deployed.running_job(&write.id).is_none_or(|current| !current.differs_only_in_counts(&new.job)),
            JobAction::Revert(_) | JobAction::Stop => true,
            JobAction::Retry => false,
        };
        let Some(release) = self.releases.last().filter(|release| release.create_index == 0) else { return false };
        // A removed job may be stopped by a later write.
        self.jobs.iter().any(is_change) || release.changes.values().any(|change| *change == ServiceChange::Removed)
    }
}

impl fmt::Display for RunningStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { project, service, .. } = self;
        write!(formatter, "the step {service:?}")?;
        if let Some(number) = self.release {
            write!(formatter, " of release {number}")?;
        }
        if let Some(commit) = self.commit.as_deref().filter(|commit| !commit.is_empty()) {
            write!(formatter, " (commit {commit:.8})")?;
        }
        if let Some(author) = &self.author {
            write!(formatter, " by {}", author.kind.name())?;
            if !author.name.is_empty() {
                write!(formatter, " {:?}", author.name)?;
            }
        }
        let mut command = format!("pannier compose -p {}", project.id);
        if *project.namespace != *namespace::DEFAULT {
            command += &format!(" --namespace {}", project.namespace);
        }
        if self.is_reachable {
            write!(formatter, " is running; if it hangs, `{command} stop {service}` ends it")
        } else {
            write!(formatter, " runs on a node that does not answer; if the node will not return, `{command} down` stops the project")
        }
    }
}

fn is_running_step(job: &Job, container: &Container) -> bool {
    let is_step = job.group(&container.service).is_some_and(|group| group.run_once);
    let is_at_work = match container.state {
        ContainerState::Running(_) | ContainerState::Paused => true,
        // One site may download or be away for days, and must not keep a release from all others.
        ContainerState::Starting(_) | ContainerState::Unreachable => job.job_type != JobType::System,
        _ => false,
    };
    is_step && is_at_work && container.is_wanted && container.is_live
}

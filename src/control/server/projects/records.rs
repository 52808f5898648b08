//! Records the defaults of each project, so that they outlast its jobs.

use crate::{Server, ServerError};
use pannier_model::JobKey;
use pannier_model::project::{Defaults, ProjectRecord};
use pannier_state::jobs::projects::{JobChange, NextVersion};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State};

/// The largest number of records that one command deletes.
const MAX_DELETIONS: usize = 256;

/// The write that makes the record agree with these new versions. The main job decides, if there is one.
pub(super) fn update(state: &State, project: &JobKey, jobs: &[JobChange]) -> Option<AnyWrite> {
    let has_main_job = state.job(project).is_some();
    let mut deciding = jobs.iter().filter(|change| change.id == project.id || !has_main_job);
    let defaults = deciding.find_map(|change| match &change.version {
        NextVersion::Specification(job, _) => Some(Defaults::of_job(job)),
        NextVersion::Repeated | NextVersion::Stopped => None,
    })?;
    let is_recorded = match state.object::<ProjectRecord>(project) {
        // The record of a project without jobs may be deleted at any moment.
        Some(record) => record.defaults == defaults && has_main_job,
        None => defaults == Defaults::Legacy,
    };
    if is_recorded {
        return None;
    }
    Some(Write::put(ProjectRecord { project: project.clone(), defaults, create_index: 0, modify_index: 0 }).into())
}

/// Deletes the records of the projects of which nothing else is left.
pub(super) async fn delete_unused(server: &Server) -> Result<(), ServerError> {
    let writes = deletions(&server.store().load());
    if writes.is_empty() {
        return Ok(());
    }
    Box::pin(server.propose(Command::WriteObjects { writes })).await.map(drop)
}

fn deletions(state: &State) -> Vec<AnyWrite> {
    let mut writes = Vec::new();
    for record in state.objects::<ProjectRecord>().filter(|record| !state.has_traces_of_project(&record.project)).take(MAX_DELETIONS) {
        writes.push(Write::<ProjectRecord>::delete(record.project.clone()).if_index(Some(record.modify_index)).into());
    }
    writes
}

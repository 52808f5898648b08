//! Starts a prepared task, with the steps that depend on whether it has run before.

use std::sync::Arc;

use super::launch::LaunchRequest;
use crate::anonymous_volumes::{self, FetchError};
use pannier_runtime::driver::{StartError, TaskHandle};
use pannier_runtime::kept_root;
use pannier_runtime::launch::{LaunchKind, LaunchPlan};
use pannier_runtime::launcher::hooks;
use pannier_util::errors::OrLog as _;

/// `None`: the request only prepares the task.
pub(super) async fn start(request: &LaunchRequest, mut plan: LaunchPlan) -> Result<Option<Arc<dyn TaskHandle>>, StartError> {
    let taken = if request.ran_before { Ok(()) } else { Box::pin(take_over_volumes(request)).await };
    if taken.is_err() || request.only_prepares {
        kept_root::save(&plan.run_dir);
        let _ = pannier_files::removal::remove_tree(&plan.run_dir);
        return taken.map(|()| None);
    }
    // A command of `post_start` may only succeed once, as `mkdir` does. So its failure does not keep a container from starting again.
    let repeated = match &mut plan.kind {
        LaunchKind::Process(process) if request.ran_before => std::mem::take(&mut process.post_start),
        _ => Vec::new(),
    };
    let made = anonymous_volumes::empty_since(&request.dirs, &request.task);
    let handle = request.shared.runtime.launch(&plan).await?;
    made.into_iter().for_each(|made| anonymous_volumes::note_filled(&request.dirs, &request.task, made).or_log());
    if let Err(error) = Box::pin(hooks::run(&*handle, &repeated)).await {
        request.events.send(format!("Warning: a command of `post_start` {error}"));
    }
    Ok(Some(handle))
}

async fn take_over_volumes(request: &LaunchRequest) -> Result<(), StartError> {
    let LaunchRequest { shared, assignment, task, dirs, events, .. } = request;
    if let Some(older) = request.predecessors.beside {
        anonymous_volumes::require_unwritten(&shared.config, older, task, dirs).await.map_err(StartError::Permanent)?;
    }
    match anonymous_volumes::fetch(shared, assignment, request.predecessors.origin, task, dirs).await {
        Err(lost @ FetchError::Lost { .. }) => events.send(lost.to_string()),
        other => other.map_err(|error| StartError::Transient(error.to_string()))?,
    }
    Ok(())
}

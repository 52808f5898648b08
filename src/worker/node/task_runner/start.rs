//! Starts a prepared task, with the steps that depend on whether it has run before.

use std::sync::Arc;

use super::launch::LaunchRequest;
use pannier_runtime::driver::{StartError, TaskHandle};
use pannier_runtime::launch::{LaunchKind, LaunchPlan};
use pannier_runtime::launcher::hooks;

pub(super) async fn start(request: &LaunchRequest, mut plan: LaunchPlan) -> Result<Arc<dyn TaskHandle>, StartError> {
    let LaunchRequest { shared, assignment, task, dirs, events, .. } = request;
    if !request.ran_before
        && let Err(reason) = Box::pin(crate::anonymous_volumes::fetch(shared, assignment, task, dirs, events)).await
    {
        let _ = pannier_files::removal::remove_tree(&plan.run_dir);
        return Err(StartError::Transient(reason));
    }
    // A command of `post_start` may only succeed once, as `mkdir` does. So its failure does not keep a container from starting again.
    let repeated = match &mut plan.kind {
        LaunchKind::Process(process) if request.ran_before => std::mem::take(&mut process.post_start),
        _ => Vec::new(),
    };
    let handle = request.shared.runtime.launch(&plan).await?;
    if let Err(error) = Box::pin(hooks::run(&*handle, &repeated)).await {
        request.events.send(format!("Warning: a command of `post_start` {error}"));
    }
    Ok(handle)
}

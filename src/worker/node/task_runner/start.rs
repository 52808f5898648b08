//! Starts a prepared task, with the steps that depend on whether it has run before.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::event::FailureKind;
use super::launch::{LaunchFailure, LaunchRequest};
use super::pre_start::{self, Readiness};
use crate::output::results;
use crate::storage::alloc_dir::AllocDir;
use crate::storage::anonymous_volumes::remote::{self, FetchError};
use crate::storage::anonymous_volumes::{late, written};
use pannier_isolation::plan::MountKind;
use pannier_model::event_cause::EventCause;
use pannier_model::event_kind::DRIVER;
use pannier_model::project::Defaults;
use pannier_model::{AllocId, Task, TaskGroup};
use pannier_rpc::Assignment;
use pannier_runtime::driver::{LaunchEvent, TaskContext, TaskHandle};
use pannier_runtime::kept_root;
use pannier_runtime::launch::{LaunchKind, LaunchPlan};
use pannier_runtime::launcher::hooks;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;

/// `None`: the request only prepares the task, or was cancelled during `pre_start`.
pub(super) async fn start(
    request: &LaunchRequest,
    mut plan: LaunchPlan,
    context: &TaskContext,
    cancel: &mut oneshot::Receiver<()>,
) -> Result<Option<Arc<dyn TaskHandle>>, LaunchFailure> {
    let taken = Box::pin(take_over_volumes(request, &plan)).await;
    // A stopped container has no process whose writes are watched.
    if request.only_prepares && blocking::in_place(|| written::has_data(&request.dirs, &request.task)) {
        request.events.record(written::event());
    }
    if taken.is_err() || request.only_prepares {
        discard(&plan);
        return taken.map(|()| None);
    }
    let made = written::empty_since(&request.dirs, &request.task);
    let readiness = Box::pin(pre_start::run(request, context, &mut plan, cancel)).await;
    if readiness != Ok(Readiness::Ready) {
        discard(&plan);
        return readiness.map(|_| None);
    }
    if let LaunchKind::Process(process) = &mut plan.kind
        && Defaults::of_job(&request.assignment.job).is_docker()
    {
        hooks::keep_background(&mut process.post_start);
    }
    // A command of `post_start` may only succeed once, as `mkdir` does. So its failure does not keep a container from starting again.
    let repeated = match &mut plan.kind {
        LaunchKind::Process(process) if request.ran_before => std::mem::take(&mut process.post_start),
        _ => Vec::new(),
    };
    let Assignment { allocation, job } = &request.assignment;
    if let Some(group) = job.group(&allocation.group).filter(|group| job.runs_to_end(group)) {
        if let Err(error) = begin_result(request, group).await {
            discard(&plan);
            return Err(LaunchFailure::transient(FailureKind::Setup, format!("cannot prepare the task's result: {error}")));
        }
        plan.results = Some(request.dirs.root().to_owned());
    }
    // The error of a failed command has its output.
    let runs_commands = matches!(&plan.kind, LaunchKind::Process(process) if !process.post_start.is_empty());
    let launched = request.shared.runtime.launch(&plan).await.map_err(LaunchFailure::from);
    let handle = launched.map_err(|failure| if runs_commands { request.without_secrets(failure) } else { failure })?;
    made.into_iter().for_each(|made| written::note_filled(&request.dirs, &request.task, made).or_log());
    if let Err(error) = Box::pin(hooks::run(&*handle, &repeated)).await {
        request.events.warn(DRIVER, &format!("a command of `post_start` {}", request.secrets.redact_all(&error.to_string())));
    }
    Ok(Some(handle))
}

/// This does not depend on `ran_before`: a power cut can come before the journal has a start.
async fn begin_result(request: &LaunchRequest, group: &TaskGroup) -> io::Result<()> {
    let dirs = request.dirs.clone();
    let task = request.task.clone();
    let discards_files = results::starts_without_files(&request.assignment.job, group);
    let begin = move || {
        // The files go first, because they may have filled the allocation's quota.
        if discards_files {
            results::discard_files(&dirs)?;
        }
        results::begin(dirs.root(), &task)
    };
    blocking::run(begin).await.flatten()
}

/// Removes the run directory of a plan that is not launched.
fn discard(plan: &LaunchPlan) {
    kept_root::save(&plan.run_dir);
    let _ = pannier_files::removal::remove_tree(&plan.run_dir);
}

async fn take_over_volumes(request: &LaunchRequest, plan: &LaunchPlan) -> Result<(), LaunchFailure> {
    let LaunchRequest { shared, assignment, task, dirs, events, predecessors, .. } = request;
    for &older in predecessors.beside.iter().filter(|_| !request.ran_before) {
        late::note_successor(&shared.config.alloc_root(), older, task, &assignment.allocation).or_log();
        let unwritten = written::require_unwritten(&shared.config, older, task, dirs).await;
        unwritten.map_err(|problem| LaunchFailure::permanent(FailureKind::ImageVolumeInUse, problem))?;
    }
    if predecessors.donor.is_some() && !request.ran_before {
        warn_of_hidden_data(request, plan);
    }
    let origin = predecessors.origin.or(assignment.allocation.history.previous).filter(|_| !request.ran_before);
    if let Some(previous) = origin {
        wait_for_remote_writer(request, previous).await;
    }
    let Some(source) = remote::source(shared, assignment, origin, task, dirs) else { return Ok(()) };
    let copying = format!("Copying the image's VOLUME from the node of allocation {}", source.short());
    events.record(LaunchEvent::new(DRIVER, copying).with_cause(EventCause::AwaitsPredecessor));
    match remote::fetch(shared, source, task, dirs).await {
        // Its node may be back when a user starts the task.
        Err(FetchError::Lost { .. }) if request.only_prepares => remote::postpone(dirs, task, Some(source)).or_log(),
        Err(lost @ FetchError::Lost { .. }) => {
            events.record(LaunchEvent::new(DRIVER, lost.to_string()).with_cause(EventCause::ImageVolumeLost));
            remote::postpone(dirs, task, None).or_log();
        }
        other => other.map_err(|error| LaunchFailure::transient(FailureKind::Driver, error.to_string()))?,
    }
    Ok(())
}

/// The only writer of a share starts after its predecessor on another node has ended. A node answers a request for an allocation's data
/// only then. If it does not answer at all, the lease of `stop_on_client_after` has ended the predecessor.
async fn wait_for_remote_writer(request: &LaunchRequest, previous: AllocId) {
    let LaunchRequest { shared, assignment, events, .. } = request;
    let is_exclusive =
        assignment.job.group(&assignment.allocation.group).is_some_and(|group| group.disconnect.stop_on_client_after.is_some());
    let is_remote = || !AllocDir::new(&shared.config.alloc_root(), previous).root().exists();
    if is_exclusive && request.task().is_ok_and(Task::writes_remote_volume) && !assignment.allocation.is_canary() && is_remote() {
        events.send(format!("Waiting until allocation {} has stopped writing to the share", previous.short()));
        crate::storage::remote_disk::ask(shared, previous).await.or_log();
    }
}

fn warn_of_hidden_data(request: &LaunchRequest, plan: &LaunchPlan) {
    let LaunchKind::Process(process) = &plan.kind else { return };
    let mounts = process.isolation.iter().flat_map(|isolation| &isolation.mounts);
    let sources: Vec<&Path> =
        mounts.filter_map(|mount| if let MountKind::Plain { source, .. } = &mount.kind { Some(&**source) } else { None }).collect();
    for target in blocking::in_place(|| written::hidden(&request.dirs, &request.task, &sources)) {
        request.events.warn(
            DRIVER,
            &format!(
                "the data that earlier containers wrote to the image's VOLUME {target} is no longer mounted. It returns if you undo \
             this change; `compose cp` and `volume import` then copy it to a volume"
            ),
        );
    }
}

//! Fetches the images and artifacts of an allocation that does not exist yet.
//!
//! A source that depends on a value that only the start knows, such as a port, a token or a template's output, is left to the start.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::event::FailureKind;
use super::launch::{LaunchFailure, LaunchRequest};
use super::{artifacts, pre_start, secrets};
use crate::allocations::running_downloads::{RunningDownload, when_there_is_room};
use crate::shared::Shared;
use crate::storage::alloc_dir::AllocDir;
use pannier_artifacts::{ArtifactError, Downloaded, Request};
use pannier_model::{AllocId, Allocation, JobRef, LifecycleHook, Task};
use pannier_rpc::Assignment;
use pannier_runtime::driver::{StartError, TaskContext, TaskDriver};
use pannier_util::random::random_u128;
use pannier_util::sync::lock;

/// How long the servers may take to send secrets.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(10);

/// Images and artifacts stay on the node until this is dropped.
pub type Held = Vec<Box<dyn Any + Send + Sync>>;

struct Artifact {
    job: JobRef,
    request: Request,
    downloaded: Downloaded,
}

/// The artifacts that a [`Held`] keeps.
#[derive(Default)]
pub struct PrefetchedArtifacts(Mutex<Vec<Weak<Artifact>>>);

impl PrefetchedArtifacts {
    /// Only the version that has ordered a download gets it, because the content of a URL may change.
    pub(super) fn get(&self, job: &JobRef, request: &Request) -> Option<Downloaded> {
        let found = lock(&self.0).iter().filter_map(Weak::upgrade).find(|known| known.job == *job && known.request.is_like(request))?;
        found.downloaded.copy_for(&request.destination)
    }

    fn add(&self, artifact: Artifact) -> Arc<Artifact> {
        let (artifact, mut known) = (Arc::new(artifact), lock(&self.0));
        known.retain(|other| other.strong_count() > 0);
        known.push(Arc::downgrade(&artifact));
        artifact
    }
}

/// A download, and how long each of its parts waits for room on the disk.
#[derive(Clone, Copy)]
pub struct Order<'a> {
    pub download: &'a RunningDownload,
    pub patience: Duration,
}

/// Writes nothing but the downloads. A lack of room that has outlasted the patience is a permanent failure.
pub async fn prefetch(shared: &Arc<Shared>, Assignment { allocation, job }: &Assignment, order: Order<'_>) -> Result<Held, LaunchFailure> {
    let id = AllocId(random_u128());
    let allocation = Arc::new(Allocation { id, ..Allocation::clone(allocation) });
    let mut held = Held::new();
    let Some(group) = job.group(&allocation.group) else { return Ok(held) };
    for task in group.tasks.iter().filter(|task| task.image().is_some() || !task.artifacts.is_empty()) {
        let request = LaunchRequest {
            shared: Arc::clone(shared),
            assignment: Assignment { allocation: Arc::clone(&allocation), job: Arc::clone(job) },
            task: task.name.to_string(),
            run_dir: shared.config.run_root().join(id.to_string()),
            dirs: AllocDir::new(&shared.config.alloc_root(), id),
            ran_before: false,
            was_lost: false,
            inherited: Arc::default(),
            proxies: Arc::default(),
            predecessors: Default::default(),
            only_prepares: false,
            secrets: Default::default(),
            events: Default::default(),
            on_address: Box::new(|| ()),
        };
        let is_prestart = |task: &Task| task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Prestart);
        let starts_first = is_prestart(task) || (task.is_main() && !group.tasks.iter().any(is_prestart));
        if let Err(failure) = prefetch_task(&request, starts_first, order, &mut held).await {
            return Err(LaunchFailure { problem: request.secrets.redact(&failure.problem), ..failure });
        }
    }
    Ok(held)
}

/// Each entry of `held` is one part of the `download`.
async fn prefetch_task(request: &LaunchRequest, starts_first: bool, order: Order<'_>, held: &mut Held) -> Result<(), LaunchFailure> {
    let Order { download, patience } = order;
    let (shared, task, allocation) = (&request.shared, request.task()?, &request.assignment.allocation);
    let _ = tokio::time::timeout(SECRETS_TIMEOUT, secrets::peek(request, &request.describe(None)?.env)).await;
    let mut set_up = request.describe(None)?;
    let id = allocation.id.short();
    let wanted = artifacts::resolve(request, &request.secrets.beside(&set_up.env), None)?;
    for wanted in wanted.into_iter().filter(|wanted| is_known(wanted, &id) && (starts_first || !is_local(wanted))) {
        let part = held.len();
        let progress = |bytes: u64| download.note(part, bytes, 0);
        let may_pass = |error: &ArtifactError| !error.is_permanent() && error.refusal().is_none();
        let attempt = || download.repeat(|| shared.artifacts.download(&wanted, &progress), may_pass);
        let downloaded = match Box::pin(when_there_is_room(patience, attempt, ArtifactError::refusal)).await {
            Err(error) if error.refusal().is_some() => return Err(LaunchFailure::permanent(FailureKind::Artifact, error.to_string())),
            downloaded => downloaded?,
        };
        held.push(Box::new(shared.prefetched.add(Artifact { job: allocation.job.clone(), request: wanted, downloaded })));
    }
    if task.templates.iter().any(|template| template.env) {
        // They may replace any value.
        set_up.env = BTreeMap::new();
    }
    if let Some(driver) = shared.runtime.driver(&task.driver).filter(|_| task.image().is_some()) {
        let context = request.context(&set_up)?;
        let steps = pre_start::with_own_image(&context);
        prefetch_image(&*driver, context, order, held).await?;
        for step in steps {
            prefetch_image(&*driver, step, order, held).await?;
        }
    }
    Ok(())
}

async fn prefetch_image(driver: &dyn TaskDriver, mut context: TaskContext, order: Order<'_>, held: &mut Held) -> Result<(), StartError> {
    let Order { download, patience } = order;
    context.events = download.follow(held.len(), context.events.clone());
    let may_pass = |error: &StartError| matches!(error, StartError::Transient(_) | StartError::Unreachable(_));
    let attempt = || download.repeat(|| driver.prefetch(&context), may_pass);
    let image = match Box::pin(when_there_is_room(patience, attempt, StartError::refusal)).await {
        Err(StartError::NoRoom(problem, _)) => return Err(StartError::Permanent(problem)),
        image => image?,
    };
    held.push(Box::new(image));
    Ok(())
}

/// `id`: the beginning of the made-up ID of the allocation.
fn is_known(request: &Request, id: &str) -> bool {
    let mut texts = [&request.source].into_iter().chain(request.options.values()).chain(request.headers.values());
    !texts.any(|text| text.contains("${") || text.contains(id))
}

/// Whether an earlier task of the allocation may provide the source.
fn is_local(request: &Request) -> bool {
    request.source.starts_with('/') || ["file:", "//localhost", "//127.", "//[::1]"].iter().any(|part| request.source.contains(part))
}

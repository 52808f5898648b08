//! Fetches a task's artifacts before its templates are written, unless they are there from an earlier start.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::event::FailureKind;
use super::launch::{LaunchFailure, LaunchRequest};
use super::secret_artifacts;
use crate::offline::offline_cache::fallback_notice;
use crate::storage::alloc_dir::locate;
use crate::storage::beneath::replace_beneath;
use crate::tasks::interpolate::Interpolation;
use crate::tasks::secrets_dir;
use pannier_artifacts::{ArtifactError, Destination, Downloaded, Request};
use pannier_model::event_kind::DOWNLOADING_ARTIFACTS;
use pannier_model::task::Artifact;
use pannier_model::{JobType, Task, Text};
use pannier_runtime::shim::plan::Credentials;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// A file in `secrets` that exists as long as the artifacts there do. A reboot empties the directory.
const FETCHED: &str = ".artifacts";

/// Parallel downloads per task, as in Nomad.
const CONCURRENCY: usize = 3;

/// Minimum time between two progress events of a download.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

impl From<ArtifactError> for LaunchFailure {
    fn from(error: ArtifactError) -> Self {
        match error.is_permanent() {
            true => Self::permanent(FailureKind::Validation, error.to_string()),
            false => Self::transient(FailureKind::Artifact, error.to_string()),
        }
    }
}

/// Requires that the task's directories exist.
pub async fn fetch(request: &LaunchRequest, env: &BTreeMap<String, String>, owner: Option<&Credentials>) -> Result<(), LaunchFailure> {
    let mut wanted = resolve(request, env, owner)?;
    let secrets = Path::new(&request.task).join(secrets_dir::NAME);
    let is_secret = |wanted: &Request| wanted.destination.path.starts_with(&secrets);
    let marker = secrets.join(FETCHED);
    if request.ran_before {
        wanted.retain(|wanted| is_secret(wanted) && !request.dirs.root().join(&marker).exists());
    }
    if wanted.is_empty() {
        return Ok(());
    }
    if !wanted.iter().any(is_secret) {
        return download(request, &wanted).await;
    }
    let (root, cache) = (request.dirs.root(), request.cache());
    let failed =
        |error: io::Error| LaunchFailure::transient(FailureKind::Artifact, format!("cannot write to {}: {error}", secrets.display()));
    let cached = cache.get().and_then(|cached| cached.artifacts).filter(|_| request.ran_before);
    if let Some(files) = cached.as_ref().filter(|_| request.shared.followed.is_offline()) {
        request.events.send(fallback_notice("artifacts in `secrets`"));
        secret_artifacts::restore(root, files, owner).map_err(failed)?;
    } else {
        let before = secret_artifacts::list(root, &secrets);
        match (download(request, &wanted).await, cached) {
            (Ok(()), _) => match secret_artifacts::read(root, secret_artifacts::list(root, &secrets).difference(&before)) {
                Ok(files) => cache.update(|cached| cached.artifacts = Some(Arc::new(files))),
                Err(error) => request.events.send(format!("The artifacts in `secrets` must be downloaded again after a reboot: {error}")),
            },
            (Err(failure), Some(files)) if !failure.permanent => {
                request.events.send(format!("Using the last known artifacts in `secrets`: {}", failure.problem));
                secret_artifacts::restore(root, &files, owner).map_err(failed)?;
            }
            (Err(failure), _) => return Err(failure),
        }
    }
    replace_beneath(root, &marker, b"", 0o600, None).map_err(failed)
}

async fn download(request: &LaunchRequest, wanted: &[Request]) -> Result<(), LaunchFailure> {
    request.events.send_as(DOWNLOADING_ARTIFACTS, "Client is downloading artifacts".to_owned());
    let fetching = wanted.iter().map(|wanted| async move {
        if let Some(downloaded) = request.shared.prefetched.get(&request.assignment.allocation.job, wanted) {
            return Ok(downloaded);
        }
        let last = AtomicI64::new(Timestamp::now().0);
        let progress = |bytes: u64| {
            let now = Timestamp::now();
            if now.since(Timestamp(last.load(Ordering::Relaxed))) >= REPORT_INTERVAL {
                last.store(now.0, Ordering::Relaxed);
                request.events.send_as(DOWNLOADING_ARTIFACTS, format!("{}: {} MiB so far", wanted.shown(), bytes >> 20));
            }
        };
        request.shared.artifacts.download(wanted, &progress).await
    });
    // Collected into a vector: inside the stream, the closure would have to be valid for any lifetime.
    let fetching: Vec<_> = fetching.collect();
    let downloads: Vec<Downloaded> = stream::iter(fetching).buffered(CONCURRENCY).try_collect().await?;
    // In the order of the job, since artifacts may share a directory and replace each other's files.
    for downloaded in downloads {
        if let Some(warning) = downloaded.warning() {
            request.events.send(warning);
        }
        request.shared.artifacts.place(downloaded).await?;
    }
    if outlives_power_failure(request) {
        sync(request.dirs.root()).await;
    }
    Ok(())
}

/// Whether the allocation starts again after a power failure. Other allocations are usually replaced, and need not wait for the disk.
fn outlives_power_failure(request: &LaunchRequest) -> bool {
    let (job, allocation) = (&request.assignment.job, &request.assignment.allocation);
    matches!(job.job_type, JobType::System | JobType::SysBatch)
        || allocation.is_marked_tied()
        || job.group(&allocation.group).is_some_and(|group| group.disconnect.lost_after.is_some() || !group.disconnect.replace)
}

/// Writes the file system of `dir` to disk. A power failure can leave new files empty, and artifacts are not downloaded a second time.
async fn sync(dir: &Path) {
    let dir = dir.to_owned();
    let synced = blocking::run(move || -> io::Result<()> { Ok(nix::unistd::syncfs(File::open(dir)?)?) }).await;
    if let Err(error) = synced.flatten() {
        tracing::warn!(%error, "cannot write artifacts to disk; a power failure may damage them");
    }
}

/// Fetches the image for a boot disk that does not exist yet.
pub async fn fetch_boot_image(
    request: &LaunchRequest,
    env: &BTreeMap<String, String>,
    owner: Option<&Credentials>,
) -> Result<(), LaunchFailure> {
    let task = request.task()?;
    let mut wanted = resolve_all(request, env, owner)?;
    wanted.retain(|artifact| is_boot_image(task, artifact));
    if wanted.is_empty() {
        return Ok(());
    }
    download(request, &wanted).await
}

/// Whether an artifact is just the image from which the task's boot disk is copied. It is downloaded only if that disk does not exist yet.
fn is_boot_image(task: &Task, artifact: &Request) -> bool {
    let image = task.config.text("image_path");
    if task.boot_disk().is_none() || image.is_empty() {
        return false;
    }
    let Destination { root, path, .. } = &artifact.destination;
    let Some(image) = locate(root, &task.name, image) else { return false };
    let source = artifact.shown();
    image == *path || Path::new(&source).file_name().is_some_and(|name| image == path.join(name))
}

/// Returns the artifacts that every instance needs. A guest that has its boot disk starts without the image.
pub(super) fn resolve(
    request: &LaunchRequest,
    env: &BTreeMap<String, String>,
    owner: Option<&Credentials>,
) -> Result<Vec<Request>, LaunchFailure> {
    let task = request.task()?;
    let mut wanted = resolve_all(request, env, owner)?;
    wanted.retain(|artifact| !is_boot_image(task, artifact));
    Ok(wanted)
}

fn resolve_all(
    request: &LaunchRequest,
    env: &BTreeMap<String, String>,
    owner: Option<&Credentials>,
) -> Result<Vec<Request>, LaunchFailure> {
    let LaunchRequest { shared, dirs, .. } = request;
    let (task, node) = (request.task()?, shared.node.load());
    let interpolation = Interpolation { env, node: &node, region: &shared.config.region };
    let texts = |texts: &BTreeMap<Text, Text>| {
        texts.iter().map(|(name, value)| (interpolation.text(name), interpolation.text(value))).collect::<BTreeMap<_, _>>()
    };
    let resolve = |artifact: &Artifact| {
        let destination = interpolation.text(&artifact.destination);
        let outside = || {
            let problem = format!("artifact destination {destination:?} is outside of the task's directory");
            LaunchFailure::permanent(FailureKind::Validation, problem)
        };
        Ok(Request {
            source: interpolation.text(&artifact.source),
            mode: artifact.mode.to_string(),
            options: texts(&artifact.options),
            headers: texts(&artifact.headers),
            insecure: artifact.insecure,
            destination: Destination {
                path: locate(dirs.root(), &task.name, &destination).ok_or_else(outside)?,
                root: dirs.root().to_owned(),
                owner: owner.map(|owner| (owner.uid, owner.gid)),
            },
        })
    };
    task.artifacts.iter().map(resolve).collect()
}

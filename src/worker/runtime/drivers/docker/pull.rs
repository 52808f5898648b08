//! Provides a task's image on the node.
//!
//! An image from `load` has its name only in the task's namespace, where tasks prefer it to the registry's unless they have `force_pull`, a
//! digest or the tag `latest`. A cached image is checked with `HEAD`. For `latest`, the node waits at most 10 seconds, and then uses its
//! own image. A restart asks for a newer `latest` only without `keep_rootfs`, and not after a reboot. After a temporary failure, the pull
//! of a Compose service is repeated whatever its `restart` says.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use super::images::Images;
use super::places::within;
use super::settings::Settings;
use super::volume_settings::{self, FileImages};
use crate::driver::{StartError, TaskContext};
use crate::kept_root;
use pannier_images::{
    Blobs, FallbackCallback, Image, ImageError, ImageStore, Progress, ProgressCallback, PullPolicy, PullRequest, PushedId, Reference,
};
use pannier_model::namespace::DEFAULT as DEFAULT_NAMESPACE;
use pannier_model::pull_policy::PullRule;
use pannier_model::pushed_image::{REGISTRY, pushed_repository};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// The minimum time between two progress events of a download.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

const LATEST: &str = "latest";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Start,
    /// The old instance still runs, so nothing but the inherited image will do.
    Prefetch,
}

/// Takes the image from the task's archive, from the store, from the nodes that hold it or from its registry.
pub async fn ensure(
    store: &ImageStore,
    images: &Images,
    name: &Reference,
    settings: &Settings,
    timeout: Duration,
    context: &TaskContext,
    occasion: Occasion,
) -> Result<Image, StartError> {
    let namespace = context.namespace.as_str();
    let has_sent_files = volume_settings::image_names(settings).next().is_some();
    // The default namespace cannot be deleted.
    let needs_check =
        || namespace != DEFAULT_NAMESPACE && !context.is_offline_restart && (has_sent_files || store.knows_namespace(namespace));
    let is_checked = needs_check();
    if is_checked {
        images.check_namespace(store, namespace, context.namespace_stay).await;
    }
    let image = Box::pin(provide(store, images, name, settings, timeout, context, occasion)).await;
    // With its first image, the store learns which namespace of this name is the owner.
    if !is_checked && needs_check() {
        images.check_namespace(store, namespace, context.namespace_stay).await;
    }
    image
}

async fn provide(
    store: &ImageStore,
    images: &Images,
    name: &Reference,
    settings: &Settings,
    timeout: Duration,
    context: &TaskContext,
    occasion: Occasion,
) -> Result<Image, StartError> {
    if let Some(archive) = &settings.load {
        return load(store, name, archive, context).await;
    }
    let is_due = match settings.pull_rule {
        Some(PullRule::After(age)) => name.digest().is_none() && !images.tag_records().was_pulled_within(name, age),
        _ => false,
    };
    let policy = match (settings.force_pull, name.tag()) {
        _ if context.is_offline_restart => PullPolicy::IfMissing,
        (true, _) => PullPolicy::Always,
        // The kept files were written on top of the image that the node has.
        _ if kept_root::exists(context) => PullPolicy::IfMissing,
        _ if is_due => PullPolicy::IfChanged,
        _ if context.refreshes_tag && name.digest().is_none() => PullPolicy::IfChanged,
        _ if settings.pull_rule.is_some() => PullPolicy::IfMissing,
        // `latest` may refer to a new image.
        (false, Some(LATEST)) if name.digest().is_none() => PullPolicy::IfChanged,
        _ => PullPolicy::IfMissing,
    };
    if settings.force_pull && context.is_offline_restart {
        context.events.send("The servers do not respond: `force_pull` is skipped if the image is on this node".to_owned());
    }
    let mut request = PullRequest::new(name.clone());
    request.namespace = Some(context.namespace.clone());
    request.credentials = settings.credentials.clone();
    request.auth_soft_fail = settings.auth_soft_fail;
    request.policy = policy;
    request.timeout = settings.pull_timeout.unwrap_or(timeout);
    request.progress = Some(reporter(name, context));
    if let Some(digest) = name.digest().filter(|_| name.registry() == REGISTRY) {
        let repository = pushed_repository(&context.namespace, &digest.to_string());
        let image = PushedId { namespace: context.namespace.clone(), digest, repository };
        request.lineage = Some(lineage(context, "pushed"));
        return store.ensure_pushed(images.blobs(), &image, &request).await.map_err(start_error);
    }
    request.lineage = Some(lineage(context, &format!("{}/{}", name.registry(), name.repository())));
    let is_usable = || store.find_for(name, &context.namespace).is_some();
    let is_here = policy == PullPolicy::IfMissing && context.inherited_digest.is_none() && is_usable();
    // Another namespace may have moved the tag to an image that this one has not pulled yet.
    let stays_offline = context.is_offline_restart && (is_usable() || store.find(name, None).is_none());
    let mut doubt = None;
    if let Some(logins) = images.logins().filter(|_| request.credentials.is_none() && !is_here && !stays_offline) {
        match logins.find_all(&context.namespace, name).await {
            Ok(found) => request.stored_logins = found,
            Err(cause) => doubt = Some(cause),
        }
        // A login that has expired must not block public images, or those for which the node has credentials.
        request.auth_soft_fail |= !request.stored_logins.is_empty();
    }
    let has_fallen_back = Arc::new(AtomicBool::new(false));
    let fallback_flag = Arc::clone(&has_fallen_back);
    let events = context.events.clone();
    request.on_fallback = Some(Arc::new(move |error: &ImageError| {
        fallback_flag.store(true, Ordering::Relaxed);
        events.send(format!("Using the image that is already on this node: {error}"));
    }));
    let pulled = Box::pin(pull(store, name, request, settings, context, occasion)).await;
    let has_asked_for_tag = is_due && policy == PullPolicy::IfChanged && context.inherited_digest.is_none();
    if has_asked_for_tag && pulled.is_ok() && !has_fallen_back.load(Ordering::Relaxed) {
        images.tag_records().note_pull(name).or_log();
    }
    match (pulled, doubt) {
        (Err(StartError::Permanent(problem)), Some(cause)) => {
            Err(StartError::Transient(format!("{problem}; the servers have not said whether they have a login: {cause}")))
        }
        (result, _) => result,
    }
}

async fn pull(
    store: &ImageStore,
    name: &Reference,
    request: PullRequest,
    settings: &Settings,
    context: &TaskContext,
    occasion: Occasion,
) -> Result<Image, StartError> {
    let never_pulls = settings.pull_rule == Some(PullRule::Never) && !settings.force_pull;
    // A restart keeps its image, although a pull may have moved the tag.
    let own = std::fs::read_to_string(kept_root::image_record(context)).ok().filter(|_| !settings.force_pull && kept_root::exists(context));
    let inherited =
        own.as_deref().or(context.inherited_digest.as_deref()).filter(|_| name.digest().is_none()).and_then(|digest| digest.parse().ok());
    let has_started_before = context.is_offline_restart || kept_root::exists(context);
    let inherited = inherited
        .map(|digest| name.with_digest(digest))
        .filter(|image| !(has_started_before || never_pulls) || store.find_for(image, &context.namespace).is_some());
    if never_pulls && inherited.is_none() {
        return present(store, name, context);
    }
    let Some(image) = inherited else { return by_name(store, &request, context).await.map_err(start_error) };
    let exact = PullRequest { image, policy: PullPolicy::IfMissing, ..request.clone() };
    if occasion == Occasion::Prefetch {
        return store.ensure(&exact).await.map_err(|error| match error.is_temporary() {
            true => start_error(error),
            false => {
                StartError::Permanent(format!("{error}. This is the image that the job has run; `pannier alloc stop` uses {name} instead"))
            }
        });
    }
    let events = context.events.clone();
    let report: FallbackCallback =
        Arc::new(move |error| events.send(format!("Using the tag, because the image of the earlier instances is not available: {error}")));
    match store.ensure(&PullRequest { substitute: Some(name.clone()), on_fallback: Some(Arc::clone(&report)), ..exact }).await {
        // Registries may delete an image that has lost its tag.
        Err(error) if !error.is_temporary() => {
            report(&error);
            store.ensure(&request).await
        }
        result => result,
    }
    .map_err(start_error)
}

/// Finds the image of a task that must not pull.
fn present(store: &ImageStore, name: &Reference, context: &TaskContext) -> Result<Image, StartError> {
    let mut image = store.find_for(name, &context.namespace);
    if name.digest().is_none() {
        image = store.find(&name.loaded_in(&context.namespace), None).or(image);
    }
    image.ok_or_else(|| {
        StartError::Permanent(format!(
            "this node has no image {name}, and `pull_policy` is \"never\"; get it with `pannier image pull`, `import` or `push`"
        ))
    })
}

/// Resolves a name for a task that inherits no image. Another task of its namespace may have loaded an image with that tag.
async fn by_name(store: &ImageStore, request: &PullRequest, context: &TaskContext) -> Result<Image, ImageError> {
    let name = &request.image;
    if request.policy == PullPolicy::Always || name.digest().is_some() {
        return store.ensure(request).await;
    }
    let loaded_name = name.loaded_in(&context.namespace);
    let Some(loaded) = store.find(&loaded_name, None) else { return store.ensure(request).await };
    if request.policy == PullPolicy::IfChanged {
        match store.ensure(&PullRequest { substitute: Some(loaded_name), ..request.clone() }).await {
            Ok(image) => return Ok(image),
            Err(error) => context.events.send(error.to_string()),
        }
    }
    context.events.send(format!("Using the image {name} that a task of this namespace has loaded from an archive"));
    Ok(loaded)
}

/// The pushed images from which the container gets files.
pub async fn file_images(
    store: &ImageStore,
    blobs: &Blobs,
    settings: &Settings,
    timeout: Duration,
    context: &TaskContext,
) -> Result<FileImages, StartError> {
    let mut images = FileImages::new();
    for (position, text) in volume_settings::image_names(settings).enumerate() {
        let invalid = || StartError::Permanent(format!("{text:?} is not the name of a pushed image"));
        let name: Reference = text.parse().map_err(|_| invalid())?;
        let digest = name.digest().ok_or_else(invalid)?;
        let repository = pushed_repository(&context.namespace, &digest.to_string());
        let id = PushedId { namespace: context.namespace.clone(), digest, repository };
        let events = context.events.clone();
        let download = text.clone();
        let mut request = PullRequest::new(name);
        request.namespace = Some(context.namespace.clone());
        request.timeout = timeout;
        request.lineage = Some(lineage(context, &format!("files {position}")));
        request.progress = Some(Arc::new(move |progress: &Progress| events.note_download(&download, progress.downloaded, progress.total)));
        images.insert(text.clone(), store.ensure_pushed(blobs, &id, &request).await.map_err(start_error)?);
    }
    Ok(images)
}

async fn load(store: &ImageStore, name: &Reference, archive: &Path, context: &TaskContext) -> Result<Image, StartError> {
    let local = context.task_dir.join("local");
    let path = within(&local, archive, false).map_err(|problem| StartError::Permanent(format!("config.load: {problem}")))?;
    let mut images = store.load_in_namespace(&path, &context.namespace).await.map_err(start_error)?;
    let full = name.to_string();
    match images.iter().position(|loaded| loaded.names.contains(name) || loaded.image.names.contains(&full)) {
        Some(index) => Ok(images.swap_remove(index).image),
        // Some programs write archives with a single image that has no name.
        None if images.len() == 1 && images[0].names.is_empty() => Ok(images.swap_remove(0).image),
        None => {
            let names: Vec<String> = images.iter().flat_map(|loaded| &loaded.names).map(Reference::to_string).collect();
            let problem = format!("{} holds no image {full}, but {}", archive.display(), names.join(", "));
            Err(StartError::Permanent(problem))
        }
    }
}

/// `role` tells the images of one task apart.
fn lineage(context: &TaskContext, role: &str) -> String {
    [context.namespace.as_str(), context.job_id.as_str(), context.group.as_str(), context.task.as_str(), role].join("\n")
}

fn start_error(error: ImageError) -> StartError {
    if let Some(refusal) = error.refusal() {
        StartError::NoRoom(error.to_string(), refusal.clone())
    } else if error.is_unreachable() {
        StartError::Unreachable(error.to_string())
    } else if error.is_temporary() {
        StartError::Transient(error.to_string())
    } else {
        StartError::Permanent(error.to_string())
    }
}

/// Passes the progress on. Sends an event when a download begins, and then at regular intervals.
fn reporter(name: &Reference, context: &TaskContext) -> ProgressCallback {
    let (name, events) = (name.to_string(), context.events.clone());
    let last = AtomicI64::new(0);
    Arc::new(move |progress: &Progress| {
        events.note_download(&name, progress.downloaded, progress.total);
        let now = Timestamp::now();
        let before = last.load(Ordering::Relaxed);
        let is_due = progress.total > 0 && now.since(Timestamp(before)) >= REPORT_INTERVAL;
        if is_due && last.compare_exchange(before, now.0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            let mib = |bytes: u64| bytes.div_ceil(1 << 20);
            events.send(format!("Downloading image {name}: {} of {} MiB", mib(progress.downloaded), mib(progress.total)));
        }
    })
}

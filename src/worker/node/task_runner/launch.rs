//! Starts a task: checks it, creates its directories, fetches its artifacts, writes its templates, and calls its driver and the launcher.

mod failure;
mod known_disk;
mod node_meta;
mod request;
mod scripts;
mod stdin;

use std::collections::BTreeMap;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OnceCell, oneshot};

pub use self::failure::LaunchFailure;
use self::failure::invalid;
use super::artifacts;
use super::event::FailureKind;
use super::guest;
use super::host_dns;
use super::image_port;
use super::inputs;
use super::secrets::{self, TaskSecrets};
use crate::allocations::journal::JournalError;
use crate::machine::devices::{self, GivenDevices};
use crate::network::alloc_network::{AttachedNetwork, NetworkPlan};
use crate::network::connect::Proxies;
use crate::network::network_fields;
use crate::shared::Shared;
use crate::storage::alloc_dir::{AllocDir, TaskDirs};
use crate::storage::beneath;
use crate::storage::dir_layout::Layout;
use crate::storage::ephemeral_disk;
use crate::tasks::secrets_dir;
use crate::tasks::task_api;
use crate::tasks::templates::TaskTemplates;
use crate::tasks::vault::TaskToken;
use crate::tasks::workload_tokens::TaskTokens;
use crate::volumes::{self, ClaimedVolumes, TaskUser};
use pannier_model::Text;
use pannier_rpc::Assignment;
use pannier_runtime::driver::{EventSink, Recovered, TaskContext, TaskHandle};
use pannier_runtime::launch::LaunchPlan;
use pannier_runtime::shim::plan::Credentials;
use pannier_util::blocking;
use pannier_volumes::owners::Ids;

/// A request to start a task.
pub struct LaunchRequest {
    pub shared: Arc<Shared>,
    pub assignment: Assignment,
    pub task: String,
    /// It is created only when the journal contains it.
    pub run_dir: PathBuf,
    pub dirs: AllocDir,
    /// Whether the task ran on this node before, so that its files exist.
    pub ran_before: bool,
    /// Whether its last run has ended with the machine.
    pub was_lost: bool,
    /// Set when the allocation has the data of its predecessor.
    pub inherited: Arc<OnceCell<()>>,
    /// The proxies of the group's `connect` blocks.
    pub proxies: Arc<OnceCell<Proxies>>,
    pub predecessors: crate::storage::anonymous_volumes::Predecessors,
    /// The launch ends as cancelled when everything is ready for the start.
    pub only_prepares: bool,
    /// Empty until the launch has read them.
    pub secrets: TaskSecrets,
    /// Receives the events of the driver's preparations.
    pub events: EventSink,
    /// Called when the allocation has got a cluster address. Other nodes drop its packets until the servers know that address.
    pub on_address: Box<dyn Fn() + Send + Sync>,
}

pub enum LaunchOutcome {
    Started(Arc<dyn TaskHandle>, Box<TaskFacts>),
    Failed(LaunchFailure),
    /// The launch was cancelled, and nothing runs.
    Cancelled,
}

/// The properties of a running task, without its handle.
pub struct TaskFacts {
    pub env: BTreeMap<String, String>,
    /// `None` if the task uses the host's network.
    pub network: Option<AttachedNetwork>,
    pub templates: TaskTemplates,
    pub tokens: TaskTokens,
    pub vault_token: Option<TaskToken>,
    /// The socket for the API. `None` if the task cannot reach it, or if it could not be created.
    pub socket: Option<UnixListener>,
    /// What the tag of the task's image stood for. `None` if the job has the digest, or the image is from no registry.
    pub digest: Option<Text>,
}

/// Starts the task. `cancel` has an effect until the launcher starts it.
pub async fn launch(request: LaunchRequest, cancel: oneshot::Receiver<()>) -> LaunchOutcome {
    Box::pin(launch_when_journalled(request, cancel, None)).await
}

/// Like [`launch`]. If the journal does not have the launch yet, `journalled` gets the result of that write. The launch waits for it after
/// creating the task's directories.
pub(crate) async fn launch_when_journalled(
    request: LaunchRequest,
    mut cancel: oneshot::Receiver<()>,
    journalled: Option<oneshot::Receiver<Result<(), JournalError>>>,
) -> LaunchOutcome {
    let request = Arc::new(request);
    let allocation = &request.assignment.allocation;
    for left in allocation.metrics.left_volumes.iter().filter(|left| left.instance == allocation.index && !request.inherited.initialized())
    {
        request.events.warn(pannier_model::event_kind::HOST_VOLUME_LEFT, &left.to_string());
    }
    tokio::select! {
        biased;
        _ = &mut cancel => return LaunchOutcome::Cancelled,
        () = request.shared.reverts.handed_over(allocation) => {}
    }
    tokio::select! {
        biased;
        _ = &mut cancel => return LaunchOutcome::Cancelled,
        _ = request.inherited.get_or_init(|| ephemeral_disk::begin(&request.shared, &request.assignment, &request.dirs, &request.events)) => {}
    }
    tokio::select! {
        biased;
        _ = &mut cancel => return LaunchOutcome::Cancelled,
        () = devices::wait_for_devices(&request) => {}
    }
    // This is not cancelled. Otherwise files could be created after the cancelling code has removed them.
    let set_up = async {
        Box::pin(request.shared.networks.close_protected_ports(request.assignment.allocation.id)).await?;
        set_up_blocking(&request, connect(&request).await?).await
    };
    let set_up = set_up.await;
    if let Some(journalled) = journalled {
        let written = tokio::select! {
            biased;
            _ = &mut cancel => return LaunchOutcome::Cancelled,
            written = journalled => written.unwrap_or(Err(JournalError::Closed)),
        };
        if let Err(error) = written {
            return LaunchOutcome::Failed(LaunchFailure::transient(FailureKind::Setup, error.start_problem()));
        }
    }
    let set_up = match set_up {
        Ok(set_up) => set_up,
        Err(failure) => return LaunchOutcome::Failed(failure),
    };
    let mut prepared = tokio::select! {
        biased;
        // Dropping the sender cancels the launch, too.
        _ = &mut cancel => None,
        prepared = prepare(&request, set_up) => Some(prepared),
    };
    // A change of the network is not cancelled either.
    if let Some(Ok((_, _, facts))) = &mut prepared {
        let published = Box::pin(image_port::publish(&request, facts.network.as_mut())).await;
        if let Err(failure) = published {
            prepared = Some(Err(failure));
        }
    }
    let outcome = match prepared {
        None => LaunchOutcome::Cancelled,
        Some(Err(failure)) => LaunchOutcome::Failed(failure),
        Some(Ok((plan, context, facts))) => match super::start::start(&request, plan, &context, &mut cancel).await {
            Ok(Some(handle)) => return LaunchOutcome::Started(handle, Box::new(facts)),
            Ok(None) => LaunchOutcome::Cancelled,
            Err(failure) => LaunchOutcome::Failed(failure),
        },
    };
    clean_up(&request).await;
    outcome
}

/// The facts of a task that an earlier agent started.
pub async fn facts_of_running(request: LaunchRequest) -> Result<TaskFacts, LaunchFailure> {
    let network = connect(&request).await?;
    if request.layout() >= Layout::Secrets {
        secrets_dir::adopt(&request.dirs.task(&request.task), &request.run_dir);
    }
    secrets::adopt(&request);
    let set_up = request.describe(network)?;
    guest::reconnect(&request, &set_up).await;
    let SetUp { env, owner, network, .. } = set_up;
    let tokens = request.tokens(&env, owner.clone())?;
    let vault_token = request.vault_token(owner.clone())?;
    let mut templates = request.templates(&env, owner, network.as_ref())?;
    templates.adopt();
    Ok(TaskFacts { env, network, templates, tokens, vault_token, socket: request.socket(), digest: request.digest() })
}

/// Creates the network of the task, unless it exists or is the host's.
async fn connect(request: &LaunchRequest) -> Result<Option<AttachedNetwork>, LaunchFailure> {
    let LaunchRequest { shared, assignment, .. } = request;
    let task = request.task()?;
    let Some(group) = assignment.job.group(&assignment.allocation.group) else { return Ok(None) };
    let driver = shared.runtime.driver(&task.driver);
    let resolved = network_fields::resolve(shared, assignment, group);
    let task = resolved.task(&task.name).unwrap_or(task);
    if let Some(owner) = task.network_group() {
        let missing = || LaunchFailure::transient(FailureKind::Setup, format!("the group {owner:?} has no network on this node"));
        return shared.networks.shared.get(&assignment.job, owner).await.map(Some).ok_or_else(missing);
    }
    let network = match NetworkPlan::of(&assignment.allocation, &resolved, task, driver.as_deref())? {
        Some(plan) => Some(shared.networks.make(plan, assignment).await?),
        None => None,
    };
    if network.as_ref().is_some_and(|network| network.made.cluster_address.is_some()) {
        (request.on_address)();
    }
    let proxies = || Proxies::start(group, &assignment.allocation, network.as_ref(), &shared.followed);
    let started = request.proxies.get_or_try_init(proxies).await;
    started.map_err(|error| LaunchFailure::transient(FailureKind::Setup, format!("cannot start the proxies of `connect`: {error}")))?;
    Ok(network)
}

/// The data of a start before templates and the driver add to it.
pub(super) struct SetUp {
    pub env: BTreeMap<String, String>,
    user: String,
    /// The owner of the task's files. `None` means the agent's user.
    owner: Option<Credentials>,
    pub network: Option<AttachedNetwork>,
    devices: GivenDevices,
    socket: Option<UnixListener>,
    /// `None` for a task that runs already.
    volumes: Option<ClaimedVolumes>,
}

async fn set_up_blocking(request: &Arc<LaunchRequest>, network: Option<AttachedNetwork>) -> Result<SetUp, LaunchFailure> {
    let blocking = Arc::clone(request);
    let set_up = blocking::run(move || {
        let mut set_up = blocking.describe(network)?;
        make_directories(&blocking, &set_up)?;
        set_up.socket = blocking.socket();
        Ok(set_up)
    });
    set_up.await.map_err(|error| LaunchFailure::transient(FailureKind::Setup, error.to_string()))?
}

async fn prepare(request: &LaunchRequest, mut set_up: SetUp) -> Result<(LaunchPlan, Box<TaskContext>, TaskFacts), LaunchFailure> {
    let task = request.task()?;
    // Without the servers, a task that has run before uses the image and the artifacts that it has.
    if request.ran_before && (task.config.get("image").is_some() || !task.artifacts.is_empty()) {
        request.shared.first_contact().await;
    }
    Box::pin(inputs::fetch(request)).await?;
    Box::pin(super::settings::advance(request)).await;
    let vault_token = request.vault_token(set_up.owner.clone())?;
    if Box::pin(secrets::read(request, &set_up.env)).await? {
        set_up.env = request.describe(set_up.network.clone())?.env;
    }
    if let Some(token) = &vault_token {
        set_up.env.extend(Box::pin(token.deliver(&request.events)).await?);
    }
    let mut tokens = request.tokens(&set_up.env, set_up.owner.clone())?;
    set_up.env.extend(tokens.deliver(&request.shared.followed, &request.events).await?);
    // As in Nomad, the address is set only if there is a token, because the API needs one.
    if set_up.socket.is_some() && set_up.env.contains_key("NOMAD_TOKEN") {
        let address = task_api::address(set_up.env.get("NOMAD_SECRETS_DIR").map_or("", String::as_str));
        set_up.env.insert("NOMAD_UNIX_ADDR".to_owned(), address);
    }
    artifacts::fetch(request, &request.secrets.beside(&set_up.env), set_up.owner.as_ref()).await?;
    let mut templates = request.templates(&set_up.env, set_up.owner.clone(), set_up.network.as_ref())?;
    let rendered = templates.render_first(&request.events_without_secrets()).await;
    set_up.env.extend(rendered.map_err(|error| request.without_secrets(error.into()))?);
    request.cache().flush().await;
    let claimed = volumes::claim(&request.shared, &request.assignment, task, &request.run_dir, &request.events).await;
    Box::pin(give_volumes_to_user(request, &set_up, &claimed)).await?;
    set_up.volumes = Some(claimed);
    node_meta::check(request, &set_up.env)?;
    let mut context = request.context(&set_up)?;
    let driver = request.shared.runtime.driver(&task.driver).ok_or_else(|| invalid(format!("driver {:?} is not known", task.driver)))?;
    let problems = driver.check_config(&context.config);
    if !problems.is_empty() {
        let texts: Vec<String> = problems.iter().map(ToString::to_string).collect();
        return Err(invalid(texts.join("; ")));
    }
    let known_disks = known_disk::KnownDisk::all(&request.shared.config, &request.assignment, task, &context, set_up.volumes.as_ref());
    for disk in &known_disks {
        if !driver.has_disk(&context, &disk.path) {
            disk.check_new().map_err(|problem| LaunchFailure::permanent(FailureKind::Setup, problem))?;
        }
    }
    if let Some(disk) = known_disks.iter().find(|disk| disk.role == pannier_model::machine::DiskRole::Boot) {
        context.sandbox.disk_owner = disk.owner.clone();
        if !driver.has_boot_disk(&context) {
            Box::pin(artifacts::fetch_boot_image(request, &request.secrets.beside(&set_up.env), set_up.owner.as_ref())).await?;
        }
    }
    context.sandbox.guest = guest::connect(request, &*driver, &context, set_up.network.as_ref()).await?;
    host_dns::apply(request, &*driver, &mut context)?;
    let prepared = Box::pin(super::first_pull::prepare(request, &*driver, &mut context)).await;
    let mut plan = prepared.map_err(|error| request.preparation_failure(error))?;
    scripts::restore(request, &set_up.env, &mut plan)?;
    stdin::connect(request, &mut plan)?;
    for disk in known_disks {
        let remembered = Box::pin(disk.remember()).await;
        remembered.map_err(|error| LaunchFailure::transient(FailureKind::Setup, format!("cannot record the guest's disk: {error}")))?;
    }
    plan.leases.extend(set_up.volumes.iter().flatten().filter_map(|(_, volume)| volume.lease.clone()));
    crate::offline::exclusive_tasks::begin(&request.shared, &request.assignment, &mut plan)
        .map_err(|error| LaunchFailure::transient(FailureKind::Setup, format!("cannot write the task's lease: {error}")))?;
    let volumes = ephemeral_disk::counted_volumes(&request.dirs, task);
    if let Err(error) = volumes.iter().chain([&plan.run_dir]).try_for_each(|path| ephemeral_disk::count_too(&request.dirs, path)) {
        tracing::warn!(task = %task.name, %error, "cannot limit what the container writes to its own files");
    }
    let facts = TaskFacts {
        env: set_up.env,
        network: set_up.network,
        templates,
        tokens,
        vault_token,
        socket: set_up.socket,
        digest: request.digest(),
    };
    Ok((plan, Box::new(context), facts))
}

fn make_directories(request: &LaunchRequest, set_up: &SetUp) -> Result<(), LaunchFailure> {
    let failed = |problem: String| LaunchFailure::transient(FailureKind::Setup, problem);
    let task = request.task()?;
    let wanted = TaskDirs {
        owner: set_up.owner.as_ref(),
        view: request.file_view(),
        layout: request.layout(),
        secrets_size: secrets_dir::size(task),
    };
    let made = request.dirs.create_task(&task.name, wanted);
    made.map_err(|error| failed(format!("cannot make the task's directories: {error}")))?;
    if let Err(error) = crate::output::logs::skip_used_positions(&request.shared, request.assignment.allocation.id, &task.name) {
        tracing::warn!(task = %task.name, %error, "cannot replace removed log files, so searches and sinks may miss new lines");
    }
    request.shared.logs.changes.watch(request.assignment.allocation.id);
    if let Some(donor) = request.predecessors.donor {
        let passed = crate::storage::anonymous_volumes::take_over(&request.shared.config, donor, &request.assignment, &request.dirs);
        passed.map_err(|error| failed(format!("cannot take over the volumes of allocation {}: {error}", donor.short())))?;
    }
    if let Some(file) = &task.dispatch_payload_file {
        let path = PathBuf::from("local").join(&**file);
        beneath::write_beneath(&request.dirs.task(&task.name), &path, &request.assignment.job.payload, 0o644, None)
            .map_err(|error| failed(format!("cannot write the dispatch payload to {}: {error}", path.display())))?;
    }
    Ok(())
}

/// The users of an image are not those of the node, so their files keep their numbers.
async fn give_volumes_to_user(request: &LaunchRequest, set_up: &SetUp, claimed: &ClaimedVolumes) -> Result<(), LaunchFailure> {
    let task = request.task()?;
    let Some(driver) = request.shared.runtime.driver(&task.driver) else { return Ok(()) };
    let name = driver.host_user(&set_up.user).to_owned();
    if claimed.is_empty() || name.is_empty() {
        return Ok(());
    }
    let user = TaskUser { name, ids: set_up.owner.as_ref().map(|owner| Ids { uid: owner.uid, gid: owner.gid }) };
    let claimed = claimed.clone();
    let group = request.group()?.clone();
    let task = task.clone();
    let failed = |problem: String| LaunchFailure::transient(FailureKind::Setup, problem);
    let taken = blocking::run(move || user.take(&claimed, &group, &task)).await.map_err(|error| failed(error.to_string()))?;
    taken.map_err(|error| failed(error.to_string()))
}

/// Removes the run directory of a failed or cancelled launch. Ends a task that runs anyway, so that the next attempt does not run beside it.
async fn clean_up(request: &LaunchRequest) {
    match request.shared.runtime.recover(&request.run_dir).await {
        Recovered::Running(handle) => {
            if let Err(problem) = handle.stop("SIGKILL", Duration::ZERO).await {
                tracing::warn!(run_dir = %request.run_dir.display(), problem = problem.to_string(), "cannot end a task whose start failed");
                return;
            }
            handle.wait().await;
            handle.release().await;
        }
        Recovered::Exited(_, handle) => handle.release().await,
        Recovered::Gone => {}
    }
}

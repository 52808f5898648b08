//! Installs the agent as a service of a machine, and uninstalls it.
//!
//! [`plan`] creates a list of steps, [`transaction`] applies them and can roll them back, and [`service`] starts the agent and waits until
//! it is ready. `-dry-run` prints the list. `-root` applies it to a directory, such as the mounted image of a machine.

mod config_files;
mod error;
mod installed;
#[cfg(target_os = "linux")]
mod leftovers;
mod machine;
mod mounts;
mod nomad_link;
mod operator;
mod plan;
mod resolver;
mod root;
mod service;
mod settings;
mod subnet;
mod transaction;

use std::path::{Path, PathBuf};
use std::time::Duration;

pub use error::InstallError;
pub use installed::InstalledService;
pub use plan::{CONFIG_DIR, DATA_DIR_ID, SETTINGS};
pub use service::FATAL_PREFIX;
pub use settings::Settings;
pub use subnet::{Subnet, SubnetError};

use config_files::ConfigFiles;
use machine::Machine;
use pannier_util::system_program;
use plan::Step;
use root::Root;
use service::{Agent, Status};
use transaction::Transaction;

/// How long `uninstall` waits for an agent that it starts to stop the tasks. The agent may never be ready, because its servers may be gone.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(30);

const STOP_ATTEMPTS: u32 = 3;

/// The options of [`install`].
#[derive(Debug)]
pub struct InstallOptions {
    pub settings: Settings,
    /// Create a cluster at the first start.
    pub bootstrap: bool,
    /// The token for joining a cluster at the first start.
    pub join_token: Option<String>,
    /// Configuration files to copy to the configuration directory.
    pub config: Vec<PathBuf>,
    /// `None`: the directory of the installed program, or the default.
    pub bin_dir: Option<PathBuf>,
    /// The program to install. `None`: the running one.
    pub program: Option<PathBuf>,
    /// The machine's root directory. Services are only started if it is `/`.
    pub root: PathBuf,
    pub dry_run: bool,
    /// How long to wait until the agent is ready.
    pub timeout: Duration,
    /// Completion scripts for shells, each with its path below `/usr/local/share`.
    pub completions: Vec<(&'static str, Vec<u8>)>,
    /// Configure the machine's resolver to ask the agent for the names of services.
    pub resolver: bool,
    /// Link `nomad` to the program. Without settings and without an installed agent, only the command is installed.
    pub as_nomad: bool,
}

/// The options of [`uninstall`].
#[derive(Debug)]
pub struct UninstallOptions {
    /// `None`: the directory of the installed program, or the default.
    pub bin_dir: Option<PathBuf>,
    pub root: PathBuf,
    pub dry_run: bool,
    /// Remove the data, too.
    pub purge: bool,
}

/// Where the agent of this machine keeps its data.
#[must_use]
pub fn data_dir() -> PathBuf {
    ConfigFiles::read(Path::new(plan::CONFIG_DIR)).data_dir()
}

/// Warnings about the options on this machine. They are separate from [`install`], because they may also explain a failure of that.
pub fn warnings(options: &InstallOptions) -> impl Iterator<Item = String> {
    let resolver_warning = if options.resolver { resolver::other_servers_warning(&Root::new(&options.root)) } else { None };
    bootstrap_warning(options).into_iter().chain(package_warnings(options)).chain(resolver_warning)
}

fn package_warnings(options: &InstallOptions) -> Vec<String> {
    let settings = &options.settings;
    let is_node = settings.client || (!settings.server && !settings.join.is_empty());
    let needs =
        [("nft", "containers cannot reach other machines", "nftables"), ("btrfs", "no volume can have a standby here", "btrfs-progs")];
    let is_missing = |program| is_node && Root::new(&options.root).is_this_machine() && system_program::find(program).is_none();
    let warning = |(program, effect, package)| {
        format!(
            "this machine lacks the program `{program}`, so {effect}. Install {package} (on Debian, `apt-get install {package}`), and restart \
             the agent."
        )
    };
    needs.into_iter().filter(|(program, ..)| is_missing(*program)).map(warning).collect()
}

fn bootstrap_warning(options: &InstallOptions) -> Option<String> {
    let root = Root::new(&options.root);
    let configured = || ConfigFiles::read(&root.path(Path::new(plan::CONFIG_DIR))).data_dir();
    let data_dir = options.settings.data_dir.clone().unwrap_or_else(configured);
    // A server that was alone has no certificate, and needs `-bootstrap` to become a cluster.
    let is_member = ["server/tls/node.pem", "client/tls/node.pem"].iter().any(|name| root.path(&data_dir.join(name)).exists());
    (options.bootstrap && is_member).then(|| {
        format!(
            "this machine is already a member of a cluster, and -bootstrap is only for a new one: leave it out. To start a new \
             cluster, first run `pannier uninstall -purge`, which stops all tasks and deletes the state in {}.",
            data_dir.display()
        )
    })
}

/// Installs or changes what differs, starts the agent and waits until it is ready.
///
/// # Errors
/// All changes are rolled back, except after [`InstallError::NotReady`].
pub async fn install(options: &InstallOptions) -> Result<String, InstallError> {
    let root = Root::new(&options.root);
    if nomad_link::is_only_command(options, &root) {
        return nomad_link::install_command(options, &root, &machine::running_program()?);
    }
    if !options.dry_run {
        root.check_privileges()?;
    }
    let machine = Machine::detect(&root, options.bin_dir.as_deref())?;
    let mut steps = plan::install(options, &machine)?;
    if options.as_nomad {
        steps.push(nomad_link::create(&root, &machine.bin_dir, &machine.installed_program())?);
    }
    steps.retain(|step| !root.is_applied(step));
    let manager = machine.is_running.then_some(machine.manager);
    let before = manager.map_or(Ok(Status::Inactive), Status::query)?;
    let needs_start = machine.is_running && (before != Status::Active || steps.iter().any(Step::needs_agent_restart));
    let new_member = if machine.is_running { operator::missing_member() } else { None };
    if options.dry_run {
        let start = needs_start.then(|| format!("start {}, and wait until it is ready", machine.manager.name()));
        return Ok(listing(steps.iter().map(ToString::to_string).chain(start).chain(new_member.as_deref().map(operator::describe))));
    }
    let mut transaction = Transaction::default();
    let mut was_started = false;
    let outcome = async {
        transaction.apply(&root, &steps)?;
        if let Some(manager) = manager.filter(|_| needs_start) {
            was_started = true;
            let agent = Agent { program: machine.installed_program(), data_dir: data_dir() };
            service::start(manager, &agent, options.timeout).await?;
        }
        // This comes last because it cannot be rolled back.
        if machine.is_running && steps.iter().any(Step::needs_resolver_restart) { service::restart_resolver() } else { Ok(()) }
    }
    .await;
    match outcome {
        Ok(()) => {
            if machine.is_running {
                // The agent has joined. Later starts only need the data directory.
                plan::FIRST_START_FILES.iter().for_each(|path| root.remove_file(path));
            }
            let advice = if options.as_nomad { nomad_link::advice(&root, &machine.bin_dir) } else { String::new() };
            let admission = new_member.map(|user| format!("\n{}", operator::admit(&user))).unwrap_or_default();
            Ok(plan::summary(options, &machine, &steps, needs_start) + &advice + &admission)
        }
        // The agent keeps trying to join.
        Err(error @ InstallError::NotReady { .. }) => Err(error),
        Err(error) => {
            let manager = manager.filter(|_| was_started);
            if let Some(manager) = manager {
                service::stop(manager);
            }
            transaction.roll_back();
            if let Some(manager) = manager {
                service::restore(manager, before != Status::Inactive);
            }
            Err(error)
        }
    }
}

/// Stops the tasks and the agent, and removes everything but the data.
///
/// # Errors
/// Another call removes what is left.
pub async fn uninstall(options: &UninstallOptions) -> Result<String, InstallError> {
    let root = Root::new(&options.root);
    if let Some(summary) = nomad_link::uninstall_command(options, &root)? {
        return Ok(summary);
    }
    if !options.dry_run {
        root.check_privileges()?;
    }
    let machine = Machine::detect(&root, options.bin_dir.as_deref())?;
    if machine.is_packaged {
        return Err(InstallError::Packaged);
    }
    let data_dir = machine.config.data_dir();
    // The link goes first, because the service tells a later call where it is.
    let mut steps = Vec::from_iter(nomad_link::remove(&root, &machine.bin_dir));
    steps.extend(plan::uninstall(&machine));
    let mut volumes = machine.config.volume_dirs();
    volumes.retain(|directory| !root.entries(directory).is_empty());
    let remaining = || {
        let data = if options.purge { plan::purge(&root, &data_dir, &volumes) } else { Vec::new() };
        steps.into_iter().chain(data).filter(|step| !root.is_applied(step)).collect::<Vec<_>>()
    };
    let stops = needs_stop(&machine)?;
    if options.dry_run {
        let stop = stops.then(|| "stop all tasks and the agent".to_owned());
        return Ok(listing(stop.into_iter().chain(remaining().iter().map(ToString::to_string))));
    }
    if stops {
        stop_tasks_and_agent(&machine).await?;
    }
    #[cfg(target_os = "linux")]
    if options.purge && !machine::has_processes(&root.path(&data_dir)) {
        leftovers::unmount(&root.path(&data_dir));
    }
    // The agent changes its files until it has stopped.
    let steps = remaining();
    Transaction::default().apply(&root, &steps)?;
    if machine.is_running {
        service::reload_units(machine.manager)?;
        if steps.iter().any(Step::needs_resolver_restart) {
            service::restart_resolver()?;
        }
    }
    let kept = !options.purge && root.path(&data_dir).exists();
    let volumes = volumes.iter().map(|directory| directory.to_string_lossy()).collect::<Vec<_>>().join(", ");
    Ok(match (steps.is_empty(), kept) {
        (false, false) if !volumes.is_empty() => format!("Removed. The data of volumes is still in {volumes}."),
        (true, false) => "pannier is not installed here.".to_owned(),
        (_, false) => "Removed.".to_owned(),
        (_, true) => format!("Removed. The data is still in {}; `-purge` removes it, too, except for volumes.", data_dir.display()),
    })
}

/// Stops the tasks and the agent of a package, before the package manager removes its files.
pub async fn stop_before_removal() -> Result<(), InstallError> {
    let machine = Machine::detect(&Root::new(Path::new("/")), None)?;
    if needs_stop(&machine)? { stop_tasks_and_agent(&machine).await } else { Ok(()) }
}

/// Whether the agent runs, or has left tasks.
fn needs_stop(machine: &Machine) -> Result<bool, InstallError> {
    if !machine.is_running {
        return Ok(false);
    }
    Ok(Status::query(machine.manager)? != Status::Inactive || (machine.has_service && machine::has_tasks(&machine.config.data_dir())))
}

/// Only a running agent can stop its tasks in order. One that is just starting misses the signal for that, so the processes that are left
/// decide whether it is started and stopped again.
async fn stop_tasks_and_agent(machine: &Machine) -> Result<(), InstallError> {
    let agent = Agent { program: machine.installed_program(), data_dir: machine.config.data_dir() };
    for _ in 0..STOP_ATTEMPTS {
        if machine.has_service && Status::query(machine.manager)? != Status::Active && machine::has_tasks(&agent.data_dir) {
            match service::start(machine.manager, &agent, ADOPTION_TIMEOUT).await {
                Ok(()) | Err(InstallError::NotReady { .. }) => {}
                Err(InstallError::Refused { reason }) => return Err(InstallError::TasksLeft { reason }),
                Err(error) => return Err(error),
            }
        }
        service::stop_with_tasks(machine.manager)?;
        if !machine::has_processes(&agent.data_dir) {
            return Ok(());
        }
    }
    Err(InstallError::TasksNotStopped)
}

fn listing(steps: impl Iterator<Item = String>) -> String {
    let lines: String = steps.map(|step| format!("\n  {step}")).collect();
    if lines.is_empty() { "Nothing would change.".to_owned() } else { format!("Would do, in this order:{lines}") }
}

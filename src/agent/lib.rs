//! Reads the configuration, starts the server, the node and the HTTP API in one process, supervises them, and stops them in order.
//!
//! The start begins with steps that may fail (configuration, port, data directory). The node, which starts tasks, comes last. The shutdown
//! has the reverse order. A second signal ends the process immediately, which loses nothing that was acknowledged.

mod api;
mod clock;
mod cluster;
mod configuration;
pub mod doctor;
mod images;
mod ingress;
mod lifecycle;
mod measurements;
mod network;
mod storage;
mod task_runtime;
mod upgrade;

use std::process::ExitCode;
use std::sync::Arc;

use tracing::{error, info, warn};

pub use self::api::driver_check::check_drivers;
pub use self::cluster::membership;
/// The messages that joining machines and servers exchange.
pub use self::cluster::messages;
use self::configuration::{config_file, reload};
pub use self::images::bundle;
pub use self::ingress::{ADDRESS_MODE, address_main};
pub use self::lifecycle::leave::leave;
use self::lifecycle::parts::End;
use self::lifecycle::{logging, process, stale_agents};
pub use self::network::network_services;
use self::storage::data_dir::DataDir;
use self::storage::data_disk::DataDisk;
use self::upgrade::Upgrade;
pub use self::upgrade::roll_back_unless_started;
use pannier_cli::AgentArgs;
use pannier_cli::stopped_agent::{Repairs, StateReader};
use pannier_state::snapshot;
use pannier_util::open_files;

/// The reason why the agent did not start or had to stop. The operator sees this text.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("{}", .0.join("\n"))]
    Configuration(Vec<String>),
    #[error("cannot listen on {address}: {reason}")]
    Listen { address: std::net::SocketAddr, reason: String },
    #[error("data directory {}: {reason}", path.display())]
    DataDirectory { path: std::path::PathBuf, reason: String },
    #[error(transparent)]
    Raft(#[from] pannier_raft::RaftError),
    #[error("consensus stopped: {0}")]
    ConsensusStopped(String),
    #[error(transparent)]
    Node(#[from] pannier_node::NodeError),
    #[error(transparent)]
    Tls(#[from] pannier_tls::TlsError),
    #[error("cannot join: {0}")]
    Join(String),
    #[error(
        "this machine is a clone: another one was found running with its identity, so this one runs nothing. To make it a new member, run \
         `pannier node reset-identity -token TOKEN` here. If this one is the original, or replaces it, switch the other one off for \
         good, and run `pannier node reset-identity -keep`"
    )]
    Cloned,
    #[error(
        "this machine was revoked with `pannier server force-leave`, so it runs nothing; its data is kept. To make it a new member, \
         run `pannier node reset-identity -token TOKEN` here"
    )]
    Revoked,
    #[error("{0}")]
    System(String),
}

/// For the commands that change the data directory of a stopped agent.
pub const REPAIRS: Repairs = Repairs {
    continue_alone: |data_dir| Box::pin(async { Ok(cluster::recovery::continue_alone(data_dir).await?) }),
    prepare_recovery: |data_dir, backup| Box::pin(async { Ok(cluster::recovery::prepare(data_dir, backup).await?) }),
    reset_identity: |data_dir, invitation| Box::pin(async { Ok(cluster::new_identity::reset(data_dir, invitation).await?) }),
    keep_identity: |data_dir| Box::pin(async { Ok(cluster::new_identity::keep(data_dir).await?) }),
    state_reader: StateReader {
        index: snapshot::index_of,
        contents: snapshot::contents,
        pushed_images_in_use: |state| Ok(snapshot::decode(state)?.pushed_images_in_use()),
    },
};

/// Runs an agent until it is stopped. Returns 0 after an orderly stop; otherwise prints the reason to standard error and returns 1.
pub fn run(args: AgentArgs) -> ExitCode {
    let upgrade = Upgrade::of_this_process();
    let prepared = config_file::load(&args).and_then(|config| {
        let disk = config.data_dir.as_ref().filter(|_| !args.check_only).and_then(|path| DataDisk::of_installation(&args.config, path));
        // This comes first, because the agent's roles are stored on that disk.
        disk.as_ref().map_or(Ok(()), DataDisk::check)?;
        let mut problems = config.problems();
        // `config validate` may check only a part of the configuration. Another file may enable the server or client.
        if !args.check_only && !config.server.enabled && !config.client.enabled {
            let problem = if config.cluster.join.is_empty() {
                "neither server nor client is enabled: pass -dev, or enable one in the configuration"
            } else {
                "to join a cluster, a token is needed: run `pannier token join create` on one of its servers, and pass it here with -token"
            };
            problems.push(problem.to_owned());
        }
        if problems.is_empty() { Ok((config, disk)) } else { Err(AgentError::Configuration(problems)) }
    });
    let outcome = prepared.and_then(|(config, disk)| {
        if args.check_only {
            if !config.unused.is_empty() {
                println!("Settings without an effect: {}", config.unused.join(", "));
            }
            println!("Configuration is valid!");
            return Ok(End::Stopped);
        }
        let (lines, log_level) = logging::install(&config).map_err(|reason| AgentError::Configuration(vec![reason]))?;
        if !config.unused.is_empty() {
            warn!(names = config.unused.join(", "), "these settings of the configuration have no effect");
        }
        if !config.dev && !config.is_clustered() {
            info!(
                "this agent is a cluster of its own; to join another one, move `server` in its data directory away, and start it \
                   with -join ADDRESS -token TOKEN"
            );
        }
        if config.data_dir.is_some() && !config.dev {
            upgrade.enable()?;
        }
        pannier_runtime::umask::set_usual();
        let data_dir = DataDir::open(&config)?;
        open_files::raise();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .thread_name("pannier")
            .worker_threads(worker_threads())
            .on_thread_park(pannier_util::heap::release_if_due)
            .build()
            .map_err(|error| AgentError::System(format!("the async runtime does not start: {error}")))?;
        runtime.block_on(async {
            if data_dir.is_temporary() {
                info!("this agent keeps nothing: its jobs end with it, unless -data-dir names a directory");
                stale_agents::remove_all(&config).await;
            }
            let reload = reload::Reload::new(&args, config.clone(), log_level);
            let end = Box::pin(process::run(config, data_dir.path(), lines, reload, Arc::clone(&upgrade), disk)).await;
            ignore_late_timers();
            end
        })
    });
    let exit_code = match outcome {
        Ok(_) if args.check_only => return ExitCode::SUCCESS,
        Ok(End::Replaced) => {
            let error = upgrade.start_new();
            error!("the new program cannot be started, nor this one again: {error}");
            1
        }
        Ok(End::Restarted) => {
            let error = upgrade.restart();
            error!("the agent cannot be started again: {error}");
            1
        }
        Ok(End::Stopped) => {
            info!("the agent has stopped");
            0
        }
        Err(error) => {
            error!("{error}");
            // The log may be filtered or not set up yet, but the operator must see why the agent did not start.
            eprintln!("{}{error}", pannier_cli::FATAL_PREFIX);
            if let Some(problem) = upgrade.roll_back(&error.to_string()) {
                error!("the earlier program cannot be started: {problem}");
            }
            1
        }
    };
    leave(exit_code)
}

/// A task can still be in `blocking::in_place` when the runtime stops. Tokio then ends it with a panic at its next timer, which is no fault.
fn ignore_late_timers() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|message| message.ends_with("but it is being shutdown.")) {
            report(panic);
        }
    }));
}

/// At least two, so that one blocking decision never stops the agent. Few, because small machines need their cores for tasks.
fn worker_threads() -> usize {
    std::thread::available_parallelism().map_or(2, std::num::NonZero::get).clamp(2, 8)
}

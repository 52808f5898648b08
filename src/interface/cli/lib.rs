//! The command line, with Nomad's commands and flags. Each top-level command has its own module.
//!
//! Commands talk to an agent only through `pannier_client`. Each command parses its flags into an `...Args` struct, fetches data, renders it
//! with a pure function, and returns an `exit::Exit`. [`main`] is the entry point.

mod acl;
mod agent;
mod agent_info;
mod alerts;
mod allocations;
mod apply;
mod argv;
mod audit;
mod backups;
mod batches;
mod bundle;
mod certificates;
mod cluster;
mod command_groups;
mod command_reference;
mod compatibility;
mod completion;
mod compose;
mod config;
mod connection;
mod context;
mod deployments;
mod docs;
mod doctor;
mod evaluations;
mod exit;
mod fmt;
mod follow;
mod images;
mod ingress;
mod install;
mod jobs;
mod local_files;
mod local_view;
mod login;
mod logs;
mod man_pages;
mod markdown;
mod monitor;
mod namespace;
mod network;
mod nodes;
mod nomad;
mod objects;
mod operator;
mod output;
mod output_template;
mod paging;
mod progress;
mod quota;
mod registry;
mod resolve;
mod scaling;
mod server;
mod services;
mod short_help;
mod sites;
mod sources;
mod specification;
mod status;
mod stdin;
pub mod stopped_agent;
mod style;
mod system;
mod table;
mod terminal;
mod time;
mod token;
mod top;
mod ui;
mod usage_history;
mod variables;
mod version;
mod volumes;
mod wait;
mod wrap;

#[cfg(test)]
mod tests;

use std::process::ExitCode;

use anyhow::Context as _;
use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

pub use agent::AgentArgs;
pub use bundle::BundleImages;
pub use doctor::DoctorArgs;
use exit::{Exit, Outcome};
use jobs::validate::CheckDrivers;
pub use pannier_installer::{CONFIG_DIR, DATA_DIR_ID, FATAL_PREFIX, SETTINGS as INSTALL_SETTINGS};
use stopped_agent::Repairs;
pub use terminal::Stream;

/// A cluster scheduler in one binary, in the style of Nomad
#[derive(Parser)]
#[command(
    name = "pannier",
    version = pannier_util::version::build(),
    disable_help_subcommand = true,
    args_override_self = true,
    mut_subcommands = output_template::add_flag,
    after_help = "\
Long flags take one dash or two: -address=x and --address x are the same. Ids may be shortened to any unique beginning.

Exit codes:
  0    done
  1    an error, or the deployment failed; `job plan`: there are changes
  2    accepted, but allocations could not be placed
  130  interrupted
  255  `job plan`: an error

Examples:
  pannier agent -dev
  pannier job init && pannier job run example.nomad.hcl
  pannier status example
  pannier alloc logs -f -job example
  pannier docs first-site"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Agent(Box<AgentArgs>),
    Doctor(Box<DoctorArgs>),
    Bundle(bundle::BundleArgs),
    /// Check the configuration of an agent
    #[command(subcommand, after_help = "Examples:\n  pannier config validate /etc/pannier.d")]
    Config(config::ConfigCommand),
    #[command(flatten)]
    Client(Box<ClientCommand>),
}

/// The short-lived commands. Most of them talk to an agent.
#[derive(Subcommand)]
enum ClientCommand {
    /// Run and manage jobs
    #[command(subcommand, after_help = "Examples:\n  pannier job run web.nomad.hcl\n  pannier job status web")]
    Job(jobs::JobCommand),
    /// Run a command for many lines of input, and follow, cancel and retry such batches of runs
    #[command(subcommand, after_help = "Examples:\n  pannier batch run -image alpine -- echo < lines.txt\n  pannier batch list")]
    Batch(batches::BatchCommand),
    /// Show and control allocations: logs, files, commands inside tasks
    #[command(subcommand, after_help = "Examples:\n  pannier alloc status 0a1b2c3d\n  pannier alloc logs -f 0a1b2c3d")]
    Alloc(allocations::AllocCommand),
    #[command(subcommand, about = compose::ABOUT, after_help = compose::EXAMPLES)]
    Compose(Box<compose::ComposeCommand>),
    /// Show the nodes of the cluster, and drain them for maintenance
    #[command(subcommand, after_help = "Examples:\n  pannier node status\n  pannier node status -self")]
    Node(nodes::NodeCommand),
    /// Show the sites of a fleet, and replace their nodes
    #[command(subcommand, after_help = "Examples:\n  pannier site list\n  pannier site status shop-17")]
    Site(sites::SiteCommand),
    /// Push container images to the cluster, and manage those of a node
    #[command(subcommand, after_help = "Examples:\n  pannier image push shop:1\n  pannier image list\n  pannier image import redis.tar")]
    Image(images::ImageCommand),
    /// Keep the credentials of private registries in the cluster
    #[command(subcommand, after_help = "Examples:\n  pannier registry login -username ci registry.example.org < token.txt")]
    Registry(registry::RegistryCommand),
    /// Manage namespaces, which separate the jobs, services and variables of teams
    #[command(subcommand, after_help = "Examples:\n  pannier namespace list\n  pannier namespace apply team-a")]
    Namespace(namespace::NamespaceCommand),
    /// Manage quotas, which limit what namespaces use
    #[command(subcommand, after_help = "Examples:\n  pannier quota init && pannier quota apply spec.hcl\n  pannier quota status team-a")]
    Quota(quota::QuotaCommand),
    /// Show evaluations: the decisions of the scheduler
    #[command(subcommand, after_help = "Examples:\n  pannier eval list\n  pannier eval status 0a1b2c3d")]
    Eval(evaluations::EvalCommand),
    /// Show deployments of new job versions, and promote, pause or fail them
    #[command(subcommand, after_help = "Examples:\n  pannier deployment list\n  pannier deployment promote 0a1b2c3d")]
    Deployment(deployments::DeploymentCommand),
    /// Show the scaling blocks of jobs, which an autoscaler reads
    #[command(subcommand, after_help = "Examples:\n  pannier scaling policy list")]
    Scaling(scaling::ScalingCommand),
    /// Show services and the addresses of their instances
    #[command(subcommand, after_help = "Examples:\n  pannier service list\n  pannier service info web")]
    Service(services::ServiceCommand),
    /// Show the addresses at which jobs are reached from outside, and their certificates
    #[command(subcommand, after_help = "Examples:\n  pannier ingress list")]
    Ingress(ingress::IngressCommand),
    /// Connect allocations across nodes, encrypted, with names and rules for services
    #[command(subcommand, after_help = "Examples:\n  pannier network enable\n  pannier network check web postgres")]
    Network(network::NetworkCommand),
    /// Manage volumes: directories on nodes whose data outlives jobs
    #[command(subcommand, after_help = "Examples:\n  pannier volume status\n  pannier volume create volume.hcl")]
    Volume(volumes::VolumeCommand),
    /// Show what is wrong in the cluster, and send alerts to chat, mail or a job
    #[command(subcommand, after_help = "Examples:\n  pannier alert channel add ops -webhook URL\n  pannier alert list")]
    Alert(alerts::AlertCommand),
    /// Copy the logs of tasks to a second node, forward them, or delete them
    #[command(
        subcommand,
        after_help = "Examples:\n  pannier log copies enable\n  pannier log sink add central syslog+tls://logs.example.org"
    )]
    Log(logs::LogCommand),
    /// Deploy from Git repositories: the cluster applies a directory after each push
    #[command(subcommand, after_help = "Examples:\n  pannier source create shop -url URL -path deploy\n  pannier source status shop")]
    Source(sources::SourceCommand),
    /// Even out the load of the nodes, or empty some of them
    #[command(subcommand, after_help = "Examples:\n  pannier cluster rebalance -dry-run")]
    Cluster(cluster::ClusterCommand),
    /// Show and remove servers of the cluster
    #[command(subcommand, after_help = "Examples:\n  pannier server members")]
    Server(server::ServerCommand),
    /// Manage tokens with which machines join the cluster
    #[command(subcommand, after_help = "Examples:\n  pannier token join create -role client")]
    Token(token::TokenCommand),
    /// Manage tokens for the HTTP API
    #[command(
        subcommand,
        after_help = "Examples:\n  pannier acl token create -name ci -deploy shop\n  pannier acl policy apply team team.policy.hcl"
    )]
    Acl(acl::AclCommand),
    /// Manage variables: encrypted secrets and settings for jobs
    #[command(subcommand, after_help = "Examples:\n  pannier var put nomad/jobs/web password=secret\n  pannier var get nomad/jobs/web")]
    Var(variables::VarCommand),
    /// Maintain the cluster
    #[command(subcommand, after_help = "Examples:\n  pannier system gc")]
    System(system::SystemCommand),
    Apply(apply::ApplyArgs),
    Audit(audit::AuditArgs),
    /// Switch between clusters, each with its address and token
    #[command(subcommand, after_help = "Examples:\n  pannier context add staging https://192.0.2.1:4646\n  pannier context use staging")]
    Context(context::ContextCommand),
    Login(login::LoginArgs),
    Top(top::TopArgs),
    Ui(ui::UiArgs),
    /// Tools for operators of the cluster
    #[command(subcommand, after_help = "Examples:\n  pannier operator api /v1/jobs")]
    Operator(operator::OperatorCommand),
    Status(status::StatusArgs),
    AgentInfo(agent_info::AgentInfoArgs),
    Monitor(monitor::MonitorArgs),
    Check(compatibility::agent_verbs::CheckArgs),
    /// Short for `job run`
    Run(jobs::run::RunArgs),
    /// Short for `job plan`
    Plan(jobs::plan::PlanArgs),
    /// Short for `job validate`
    Validate(jobs::validate::ValidateArgs),
    /// Short for `job init`
    Init(jobs::init::InitArgs),
    /// Short for `job inspect`
    Inspect(jobs::inspect::InspectArgs),
    /// Short for `job stop`
    Stop(jobs::stop::StopArgs),
    /// Short for `job start`
    Start(jobs::start::StartArgs),
    /// Short for `alloc exec`
    Exec(allocations::exec::ExecArgs),
    /// Short for `alloc logs`
    Logs(allocations::logs::LogsArgs),
    /// Short for `alloc fs`
    Fs(allocations::fs::FsArgs),
    Fmt(fmt::FmtArgs),
    Docs(docs::DocsArgs),
    Completion(completion::CompletionArgs),
    Install(Box<install::InstallArgs>),
    Uninstall(install::UninstallArgs),
    Version(version::VersionArgs),
}

/// Parses the process's arguments and runs the command. The caller provides `agent`, `doctor` and the function that saves images.
pub fn main(
    run_agent: fn(AgentArgs) -> ExitCode,
    run_doctor: fn(&DoctorArgs) -> ExitCode,
    images: BundleImages,
    check_drivers: CheckDrivers,
    repairs: Repairs,
) -> ExitCode {
    pannier_manual::COMMAND_REFERENCE.get_or_init(|| command_reference::text);
    let mut argv: Vec<_> = std::env::args_os().collect();
    if argv.get(1).is_some_and(|word| word == completion::REQUEST) {
        return exit_code(completion::answer(Cli::command(), &argv[2..]));
    }
    nomad::detect(&mut argv);
    compose::docker_name::detect(&mut argv);
    if let Some(outcome) = compatibility::handle_verb(&mut argv) {
        return exit_code(outcome);
    }
    let is_compose = argv.get(1).is_some_and(|word| word == "compose");
    let mut commands = if is_compose { compose_parser() } else { Cli::command() };
    let lists_all_commands = argv::is_help_all(&argv);
    argv::help_as_flag(&commands, &mut argv);
    let names_command = argv.get(1).is_some_and(|word| commands.find_subcommand(word).is_some());
    if lists_all_commands {
        commands = command_groups::add_to(commands);
    } else if !names_command {
        commands = short_help::add_to(commands);
    }
    let extra = compatibility::ExtraFlags::of(&commands, &argv);
    let commands = extra.add_to(commands);
    let mut argv = argv::normalize(&commands, argv);
    if let Err(error) = output_template::take(&commands, &mut argv) {
        return exit_code(Err(error));
    }
    let parsed = commands.try_get_matches_from(&argv).and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, extra.apply(&matches))));
    let (command, page) = match parsed {
        Ok((cli, Ok(page))) => (cli.command, page),
        Ok((_, Err(refusal))) => return exit_code(Err(refusal)),
        Err(error) => {
            if let Some(text) = compose::unsupported::explain(&argv, &error) {
                output::report(&anyhow::anyhow!(text));
                return ExitCode::from(Exit::ERROR);
            }
            // clap also returns help and version as errors. A failure to print is ignored, because it cannot be reported.
            let _ = error.print();
            if !error.use_stderr() {
                return Exit::Ok.into();
            }
            let is_unknown = error.kind() == ErrorKind::InvalidSubcommand
                && argv.get(1).is_some_and(|word| !Command::has_subcommand(&word.to_string_lossy()));
            if is_unknown && nomad::is_active() {
                return ExitCode::from(nomad::UNKNOWN_COMMAND);
            }
            // For `job plan`, exit code 1 means that there are changes, so a usage error needs another code.
            let is_plan = argv.iter().skip(1).find(|word| *word != "job").is_some_and(|word| word == "plan");
            let is_dry_apply = argv.get(1).is_some_and(|word| word == "apply") && argv.iter().any(|word| word == "--dry-run");
            return if is_plan || is_dry_apply { Exit::PlanError.into() } else { ExitCode::from(Exit::ERROR) };
        }
    };
    let outcome = match command {
        Command::Agent(args) => return run_agent(*args),
        Command::Doctor(args) if args.cluster => args.check_cluster(),
        Command::Doctor(args) => return run_doctor(&args),
        Command::Bundle(args) => return args.run(images),
        Command::Config(command) => return run_agent(command.into()),
        Command::Client(command) => run_client(*command, page, check_drivers, repairs),
    };
    if outcome.is_ok() {
        output_template::warn_if_unused();
    }
    exit_code(outcome)
}

/// The parser of [`Cli`] with `compose` as its only command. Building all commands takes over 10 ms.
fn compose_parser() -> clap::Command {
    let noun = clap::Command::new("compose").subcommand_required(true).arg_required_else_help(true);
    let noun = compose::ComposeCommand::augment_subcommands(noun).about(compose::ABOUT).after_help(compose::EXAMPLES);
    clap::Command::new("pannier").disable_help_subcommand(true).args_override_self(true).subcommand(output_template::add_flag(noun))
}

/// Prints the error, if there is one.
fn exit_code(outcome: Outcome) -> ExitCode {
    match outcome {
        Ok(exit) => exit.into(),
        Err(error) if output::is_closed_pipe(&error) => Exit::Ok.into(),
        Err(error) => {
            output::report(&error);
            ExitCode::from(Exit::ERROR)
        }
    }
}

/// Runs a command until it ends or Ctrl-C is pressed.
fn run_client(command: ClientCommand, page: Option<ui::PageRequest>, check_drivers: CheckDrivers, repairs: Repairs) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    let handles_interrupts = match &command {
        ClientCommand::Batch(command) => command.handles_interrupts(),
        ClientCommand::Var(command) => command.handles_interrupts(),
        ClientCommand::Compose(command) => command.handles_interrupts(),
        _ => false,
    };
    let outcome = runtime.block_on(async {
        if let Some(page) = page {
            Box::pin(page.open()).await;
        }
        tokio::select! {
            outcome = Box::pin(command.run(check_drivers, repairs)) => outcome,
            interrupted = tokio::signal::ctrl_c(), if !handles_interrupts => {
                interrupted.context("cannot listen for Ctrl-C")?;
                Ok(Exit::Interrupted)
            }
        }
    });
    // A connection that still waits for a response must not delay the exit.
    runtime.shutdown_background();
    outcome
}

impl ClientCommand {
    async fn run(self, check_drivers: CheckDrivers, repairs: Repairs) -> Outcome {
        match self {
            Self::Job(command) => Box::pin(command.run(check_drivers)).await,
            Self::Batch(command) => command.run().await,
            Self::Alloc(command) => command.run().await,
            Self::Compose(command) => Box::pin(command.run()).await,
            Self::Node(command) => command.run(repairs).await,
            Self::Site(command) => Box::pin(command.run()).await,
            Self::Image(command) => command.run().await,
            Self::Registry(command) => Box::pin(command.run()).await,
            Self::Namespace(command) => command.run().await,
            Self::Quota(command) => command.run().await,
            Self::Eval(command) => command.run().await,
            Self::Deployment(command) => command.run().await,
            Self::Scaling(command) => command.run().await,
            Self::Service(command) => command.run().await,
            Self::Ingress(command) => command.run().await,
            Self::Network(command) => Box::pin(command.run()).await,
            Self::Alert(command) => Box::pin(command.run()).await,
            Self::Log(command) => Box::pin(command.run()).await,
            Self::Source(command) => Box::pin(command.run()).await,
            Self::Cluster(command) => Box::pin(command.run()).await,
            Self::Server(command) => command.run().await,
            Self::Token(command) => command.run().await,
            Self::Acl(command) => command.run().await,
            Self::Var(command) => command.run().await,
            Self::Volume(command) => Box::pin(command.run()).await,
            Self::System(command) => command.run().await,
            Self::Apply(args) => Box::pin(args.run()).await,
            Self::Audit(args) => args.run().await,
            Self::Context(command) => command.run(),
            Self::Login(args) => args.run().await,
            Self::Top(args) => Box::pin(args.run()).await,
            Self::Ui(args) => args.run().await,
            Self::Operator(command) => command.run(repairs).await,
            Self::Status(args) => args.run().await,
            Self::AgentInfo(args) => args.run().await,
            Self::Monitor(args) => args.run().await,
            Self::Check(args) => args.run().await,
            Self::Run(args) => args.run().await,
            Self::Plan(args) => args.run().await,
            Self::Validate(args) => args.run(check_drivers).await,
            Self::Init(args) => args.run(),
            Self::Inspect(args) => args.run().await,
            Self::Stop(args) => args.run().await,
            Self::Start(args) => args.run().await,
            Self::Exec(args) => args.run().await,
            Self::Logs(args) => args.run().await,
            Self::Fs(args) => args.run().await,
            Self::Fmt(args) => args.run(),
            Self::Docs(args) => args.run(Cli::command()),
            Self::Completion(args) => args.run(),
            Self::Install(args) => args.run().await,
            Self::Uninstall(args) => args.run().await,
            Self::Version(args) => args.run(),
        }
    }
}

//! `compose`: runs the services of a Compose file as a job, with the verbs and flags of `docker compose`.

pub mod as_job;
mod attach;
mod build;
mod config;
pub mod containers;
pub mod contents;
mod control;
mod convert;
mod cp;
pub mod deployed;
mod deployed_command;
pub mod docker_name;
mod docker_volumes;
mod down;
mod earlier_copies;
mod env;
mod events;
mod exec;
mod flags;
mod format;
pub mod history;
mod image_nodes;
mod image_volumes;
mod inspect;
pub(crate) mod interrupts;
mod log_follower;
mod log_reader;
mod logs;
mod ls;
mod names;
mod needed;
mod network_users;
mod operator_shell;
mod prepare;
mod ps;
mod pull;
pub mod release;
mod remove;
mod replacement;
mod restart;
mod run;
mod scale;
mod schedules;
pub mod service_state;
pub mod spellings;
mod streams;
pub mod summary;
pub mod target;
pub mod temporary_job;
pub mod unsupported;
mod up;
pub mod variables;
mod volumes;
mod watch;

use clap::Subcommand;

pub use self::flags::ProjectFlags;
pub(crate) use self::prepare::commit;
pub(crate) use self::release::{deploy_request, follow_release, in_turn};
use crate::exit::Outcome;

pub const ABOUT: &str = "Run the services of a Compose file";
pub const EXAMPLES: &str = "Examples:\n  pannier compose up -d\n  pannier compose -p shop logs -f web\n  pannier compose down";

#[derive(Subcommand)]
pub enum ComposeCommand {
    Up(Box<up::UpArgs>),
    Down(down::DownArgs),
    History(history::HistoryArgs),
    Rollback(history::RollbackArgs),
    Build(build::BuildArgs),
    Pull(pull::PullArgs),
    Create(Box<up::CreateArgs>),
    Scale(scale::ScaleArgs),
    Start(control::StartArgs),
    Stop(control::StopArgs),
    Restart(restart::RestartArgs),
    Kill(control::KillArgs),
    /// Freeze the processes of containers
    #[command(after_help = "Examples:\n  pannier compose pause worker")]
    Pause(control::Selection),
    /// Let the processes of paused containers go on
    #[command(after_help = "Examples:\n  pannier compose unpause worker")]
    Unpause(control::Selection),
    Rm(remove::RmArgs),
    Run(Box<run::RunArgs>),
    Exec(exec::ExecArgs),
    Cp(cp::CpArgs),
    Wait(attach::WaitArgs),
    Ps(ps::PsArgs),
    Ls(ls::LsArgs),
    Logs(logs::LogsArgs),
    /// List the processes of containers
    #[command(after_help = "Examples:\n  pannier compose top\n  pannier compose top web")]
    Top(control::Selection),
    Stats(inspect::StatsArgs),
    Port(inspect::PortArgs),
    Images(inspect::ImagesArgs),
    Volumes(volumes::VolumesArgs),
    Events(events::EventsArgs),
    Watch(watch::WatchArgs),
    /// Keep the variables of a project in the cluster, for all who deploy it
    #[command(subcommand, after_help = "Examples:\n  pannier compose env set DB_PASSWORD=@password.txt\n  pannier compose env list")]
    Env(env::EnvCommand),
    #[command(alias = "config")]
    Convert(convert::ConvertArgs),
    Version(docker_name::VersionArgs),
}

impl ComposeCommand {
    pub fn handles_interrupts(&self) -> bool {
        matches!(self, Self::Up(_) | Self::Run(_))
    }

    pub async fn run(self) -> Outcome {
        match self {
            Self::Up(args) => Box::pin(args.run()).await,
            Self::Down(args) => Box::pin(args.run()).await,
            Self::History(args) => Box::pin(args.run()).await,
            Self::Rollback(args) => Box::pin(args.run()).await,
            Self::Build(args) => Box::pin(args.run()).await,
            Self::Pull(args) => Box::pin(args.run()).await,
            Self::Create(args) => Box::pin(args.run()).await,
            Self::Scale(args) => Box::pin(args.run()).await,
            Self::Start(args) => Box::pin(args.run()).await,
            Self::Stop(args) => Box::pin(args.run()).await,
            Self::Restart(args) => Box::pin(args.run()).await,
            Self::Kill(args) => Box::pin(args.run()).await,
            Self::Pause(selection) => Box::pin(control::pause(selection, true)).await,
            Self::Unpause(selection) => Box::pin(control::pause(selection, false)).await,
            Self::Rm(args) => Box::pin(args.run()).await,
            Self::Run(args) => Box::pin(args.run()).await,
            Self::Exec(args) => Box::pin(args.run()).await,
            Self::Cp(args) => Box::pin(args.run()).await,
            Self::Wait(args) => Box::pin(args.run()).await,
            Self::Ps(args) => Box::pin(args.run()).await,
            Self::Ls(args) => Box::pin(args.run()).await,
            Self::Logs(args) => Box::pin(args.run()).await,
            Self::Top(selection) => Box::pin(inspect::top(selection)).await,
            Self::Stats(args) => Box::pin(args.run()).await,
            Self::Port(args) => Box::pin(args.run()).await,
            Self::Images(args) => Box::pin(args.run()).await,
            Self::Volumes(args) => Box::pin(args.run()).await,
            Self::Events(args) => Box::pin(args.run()).await,
            Self::Watch(args) => Box::pin(args.run()).await,
            Self::Env(command) => Box::pin(command.run()).await,
            Self::Convert(args) => args.run(),
            Self::Version(args) => args.run(),
        }
    }
}

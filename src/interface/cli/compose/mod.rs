//! `compose`: runs the services of a Compose file as a job, with the verbs and flags of `docker compose`.

pub mod as_job;
mod binds;
mod build;
mod convert;
mod deployed;
mod down;
mod exec;
mod flags;
mod interrupts;
mod logs;
mod progress;
mod ps;
mod restart;
mod service_state;
mod submit;
pub mod unsupported;
mod up;
pub mod variables;
mod watch;

use clap::Subcommand;

pub use self::flags::ProjectFlags;
use crate::exit::Outcome;

#[derive(Subcommand)]
pub enum ComposeCommand {
    Up(up::UpArgs),
    Down(down::DownArgs),
    Build(build::BuildArgs),
    Ps(ps::PsArgs),
    Logs(logs::LogsArgs),
    Exec(exec::ExecArgs),
    Restart(restart::RestartArgs),
    Watch(watch::WatchArgs),
    #[command(alias = "config")]
    Convert(convert::ConvertArgs),
}

impl ComposeCommand {
    pub fn handles_interrupts(&self) -> bool {
        matches!(self, Self::Up(_))
    }

    pub async fn run(self) -> Outcome {
        match self {
            Self::Up(args) => Box::pin(args.run()).await,
            Self::Down(args) => Box::pin(args.run()).await,
            Self::Build(args) => Box::pin(args.run()).await,
            Self::Ps(args) => Box::pin(args.run()).await,
            Self::Logs(args) => Box::pin(args.run()).await,
            Self::Exec(args) => Box::pin(args.run()).await,
            Self::Watch(args) => Box::pin(args.run()).await,
            Self::Restart(args) => Box::pin(args.run()).await,
            Self::Convert(args) => args.run(),
        }
    }
}

//! `alloc ...`: inspect and control allocations.

pub mod channel;
pub mod checks;
pub mod cp;
mod escape;
pub mod exec;
pub mod fs;
pub mod logs;
pub mod merged;
mod port_forward;
pub mod restart;
pub mod signal;
pub mod status;
pub mod stop;
pub mod tail;
mod task;
pub mod terminal;

use clap::Subcommand;

use super::exit::Outcome;

#[derive(Subcommand)]
pub enum AllocCommand {
    Status(status::StatusArgs),
    Checks(checks::ChecksArgs),
    Exec(exec::ExecArgs),
    Logs(logs::LogsArgs),
    Fs(fs::FsArgs),
    Cp(cp::CpArgs),
    PortForward(port_forward::PortForwardArgs),
    Stop(stop::StopArgs),
    Restart(restart::RestartArgs),
    Signal(signal::SignalArgs),
}

impl AllocCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Status(args) => args.run().await,
            Self::Checks(args) => args.run().await,
            Self::Exec(args) => args.run().await,
            Self::Logs(args) => args.run().await,
            Self::Fs(args) => args.run().await,
            Self::Cp(args) => Box::pin(args.run()).await,
            Self::PortForward(args) => Box::pin(args.run()).await,
            Self::Stop(args) => args.run().await,
            Self::Restart(args) => args.run().await,
            Self::Signal(args) => args.run().await,
        }
    }
}

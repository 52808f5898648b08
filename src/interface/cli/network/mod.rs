//! `network ...`: the cluster network.

mod check;
mod settings;
mod status;

use clap::Subcommand;

use super::exit::Outcome;

#[derive(Subcommand)]
pub enum NetworkCommand {
    Enable(settings::EnableArgs),
    Disable(settings::DisableArgs),
    Status(status::StatusArgs),
    Check(check::CheckArgs),
    Rotate(settings::RotateArgs),
}

impl NetworkCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Enable(args) => args.run().await,
            Self::Disable(args) => args.run().await,
            Self::Status(args) => args.run().await,
            Self::Check(args) => args.run().await,
            Self::Rotate(args) => args.run().await,
        }
    }
}

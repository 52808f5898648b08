//! `operator token ...`: the operator's token, which gives access to the HTTP API from other machines.

use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};

#[derive(Subcommand)]
pub enum TokenCommand {
    Rotate(RotateArgs),
}

impl TokenCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Rotate(args) => args.run().await,
        }
    }
}

/// Replace the operator's token, and print the new one; the old one becomes invalid at once
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator token rotate
  export NOMAD_TOKEN=$(pannier operator token rotate)")]
pub struct RotateArgs {
    #[command(flatten)]
    connection: Connection,
}

impl RotateArgs {
    async fn run(self) -> Outcome {
        let response = self.connection.open()?.client.rotate_operator_token().await?;
        print(&response.token)?;
        note("Keep it: it is shown only once. The file `operator-token` of the first server holds the old one.");
        Ok(Exit::Ok)
    }
}

//! `operator ca ...`: the authority that issues the members' certificates.

use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;

#[derive(Subcommand)]
pub enum AuthorityCommand {
    Rotate(RotateArgs),
}

impl AuthorityCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Rotate(args) => args.run().await,
        }
    }
}

/// Replace the certificate authority, one step at a time
///
/// Run the command three times, with some minutes in between; it says when the next step is possible. The first step creates a new authority
/// that all machines trust. With the second step, it issues all certificates. The third step removes the old authority. Join tokens from before
/// the third step become invalid. A machine that was off during all steps needs a new join token. If it is a server, first move its `server`
/// directory away; it then joins as a new server.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator ca rotate
  pannier operator ca rotate -force")]
pub struct RotateArgs {
    /// Do not wait for machines that have not completed the last step
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RotateArgs {
    async fn run(self) -> Outcome {
        let step = self.connection.open()?.client.rotate_authority(self.force).await?.step;
        let text = match step.as_str() {
            "trusted" => "A new authority is trusted; call again in 2 minutes to let it issue",
            "issuing" => "The new authority issues; call again in 4 minutes to end the trust in the old one",
            "finished" => {
                "The old authority is trusted no longer; join tokens made before are void. Nodes would not return to a recovery from an earlier backup, so run `pannier operator backup run`"
            }
            other => other,
        };
        print(text)?;
        Ok(Exit::Ok)
    }
}

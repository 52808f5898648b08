//! `config validate`: checks configuration files with the code that `agent` reads them with.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::agent::AgentArgs;

#[derive(Subcommand)]
pub enum ConfigCommand {
    Validate(ValidateArgs),
}

/// Check configuration files without starting an agent
///
/// Prints all errors at once, each with its file and line.
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  the configuration is valid
  1  the configuration has errors

Examples:
  pannier config validate /etc/pannier.d
  pannier config validate server.hcl client.hcl")]
pub struct ValidateArgs {
    /// Files or directories, in the order in which the agent reads them
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
}

impl From<ConfigCommand> for AgentArgs {
    fn from(command: ConfigCommand) -> Self {
        let ConfigCommand::Validate(args) = command;
        Self { config: args.paths, check_only: true, ..Self::default() }
    }
}

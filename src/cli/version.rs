//! `version`: prints the version.

use clap::Args;

use super::exit::{Exit, Outcome};
use super::output::print;
use pannier_util::version::VERSION;

/// Print the version
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier version")]
pub struct VersionArgs {}

impl VersionArgs {
    pub fn run(self) -> Outcome {
        print(&format!("pannier v{VERSION}"))?;
        Ok(Exit::Ok)
    }
}

//! `version`: prints the version.

use clap::Args;

use super::exit::{Exit, Outcome};
use super::output::print;

/// Print the version
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier version")]
pub struct VersionArgs {}

impl VersionArgs {
    pub fn run(self) -> Outcome {
        print(&format!("pannier v{}", pannier_util::version::build()))?;
        Ok(Exit::Ok)
    }
}

//! `version`: prints the version.

use clap::Args;

use super::exit::{Exit, Outcome};
use super::output::print;
use crate::nomad;
use pannier_util::version::{NOMAD_VERSION, build};

/// Print the version
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier version")]
pub struct VersionArgs {}

impl VersionArgs {
    pub fn run(self) -> Outcome {
        // Scripts take the first line, and enable features by it.
        let start = if nomad::is_active() { format!("Nomad v{NOMAD_VERSION}\nRevision pannier ") } else { "pannier v".to_owned() };
        print(&format!("{start}{}", build()))?;
        Ok(Exit::Ok)
    }
}

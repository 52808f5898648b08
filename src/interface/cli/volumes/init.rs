//! `volume init`: writes an example specification.

use clap::Args;

use super::VolumeType;
use crate::exit::{Exit, Outcome};
use crate::local_files;
use crate::output::print;

pub const HCL_EXAMPLE: &str = include_str!("volume.hcl");
pub const JSON_EXAMPLE: &str = include_str!("volume.json");

/// Write an example specification of a volume
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume init
  pannier volume init -json
  pannier volume init db.volume.hcl")]
pub struct InitArgs {
    /// File to write [default: volume.hcl, or volume.json with -json]
    #[arg(value_name = "FILE")]
    file: Option<String>,
    /// Write JSON instead of HCL
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    _type: VolumeType,
}

impl InitArgs {
    pub fn run(self) -> Outcome {
        let (name, text) = if self.json { ("volume.json", JSON_EXAMPLE) } else { ("volume.hcl", HCL_EXAMPLE) };
        let file = self.file.as_deref().unwrap_or(name);
        local_files::write_new(file, text)?;
        print(&format!("Example volume specification written to {file}"))?;
        Ok(Exit::Ok)
    }
}

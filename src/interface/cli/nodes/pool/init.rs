//! `node pool init`: writes an example specification.

use clap::Args;

use crate::exit::{Exit, Outcome};
use crate::local_files;
use crate::output::print;

pub const HCL_EXAMPLE: &str = include_str!("pool.nomad.hcl");
pub const JSON_EXAMPLE: &str = include_str!("pool.nomad.json");

/// Write an example specification of a node pool
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node pool init
  pannier node pool init -json
  pannier node pool init gpu.nomad.hcl")]
pub struct InitArgs {
    /// File to write [default: pool.nomad.hcl, or pool.nomad.json with -json]
    #[arg(value_name = "FILE")]
    file: Option<String>,
    /// Write JSON instead of HCL
    #[arg(long)]
    json: bool,
    /// Format of the file
    #[arg(long, value_name = "FORMAT", value_parser = ["hcl", "json"], conflicts_with = "json")]
    out: Option<String>,
    /// Print no message
    #[arg(long)]
    quiet: bool,
}

impl InitArgs {
    pub fn run(self) -> Outcome {
        let (name, text) = if self.json || self.out.as_deref() == Some("json") {
            ("pool.nomad.json", JSON_EXAMPLE)
        } else {
            ("pool.nomad.hcl", HCL_EXAMPLE)
        };
        let file = self.file.as_deref().unwrap_or(name);
        local_files::write_new(file, text)?;
        if !self.quiet {
            print(&format!("Example node pool specification written to {file}"))?;
        }
        Ok(Exit::Ok)
    }
}

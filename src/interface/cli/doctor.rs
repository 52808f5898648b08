//! The arguments of `doctor`. The agent implements the checks.

use std::path::PathBuf;

use clap::Args;

use crate::output::{print_json_text, report};

/// Check whether this machine can run an agent, and how to enable missing features
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  an agent works here
  1  it does not

Examples:
  pannier doctor
  sudo ./pannier doctor -join 10.0.0.1
  sudo pannier doctor -data-dir /srv/pannier")]
pub struct DoctorArgs {
    /// Directory for the agent's data; that of the installed agent or /var/lib/pannier by default
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address of a server to test the connection to, in addition to those of the installed agent; may be given several times
    #[arg(long, value_name = "ADDR")]
    pub join: Vec<String>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl DoctorArgs {
    /// Prints the document of `-json`, or renders the template of `-t`. Returns false after an error, which it reports.
    #[must_use]
    pub fn print_json(text: String) -> bool {
        print_json_text(text).inspect_err(report).is_ok()
    }
}

//! The arguments of `doctor`. The agent implements the checks of a machine.

mod checklist;
mod cluster;

use std::path::PathBuf;

use clap::Args;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{print_json_text, report};

/// Check whether this machine can run an agent, or with -cluster whether the cluster is ready for production
#[derive(Args)]
#[command(mut_group("Connection", |group| group.requires("cluster")))]
#[command(after_help = "\
Exit codes:
  0  an agent works here; with -cluster, each check is `fine` or `limited`
  1  it does not; with -cluster, a check is `broken`
  2  with -cluster, a check is `unknown`, for example because the token may not read it

Examples:
  pannier doctor
  sudo ./pannier doctor -join 10.0.0.1
  sudo pannier doctor -data-dir /srv/pannier
  sudo pannier doctor -cluster
  pannier doctor -cluster -json -address https://pannier.example.org")]
pub struct DoctorArgs {
    /// Directory for the agent's data; that of the installed agent or /var/lib/pannier by default
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address of a server to test the connection to, in addition to those of the installed agent; may be given several times
    #[arg(long, value_name = "ADDR")]
    pub join: Vec<String>,
    /// Check the cluster instead: quorum, access control, backups, standbys, alerts, and capacity for the loss of a node
    #[arg(long, conflicts_with_all = ["data_dir", "join"])]
    pub cluster: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl DoctorArgs {
    pub(crate) fn check_cluster(&self) -> Outcome {
        cluster::run(&self.connection, self.json)
    }

    /// Prints the document of `-json`, or renders the template of `-t`. Returns false after an error, which it reports.
    #[must_use]
    pub fn print_json(text: String) -> bool {
        print_json_text(text).inspect_err(report).is_ok()
    }
}

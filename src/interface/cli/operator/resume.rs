//! `operator resume`: lets a recovered cluster take the place of the lost one.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;

/// Take over the backups, floating addresses and DNS records of the cluster whose state was recovered here
#[derive(Args)]
#[command(after_help = "\
Visitors then reach this cluster, and it writes and prunes the backups. Do not run this in the rehearsal of a recovery.

Examples:
  pannier operator resume")]
pub struct ResumeArgs {
    #[command(flatten)]
    connection: Connection,
}

impl ResumeArgs {
    pub async fn run(self) -> Outcome {
        let all = self.connection.open()?.client.resume_ingress_addresses().await?;
        let addresses = all.floating.len();
        let zones = all.zones.len();
        print(&format!("The cluster takes its backups, and keeps {addresses} floating addresses and the records in {zones} zones."))?;
        Ok(Exit::Ok)
    }
}

//! `deployment weight`: the canaries' share of the requests.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::resolve;

/// Set the percentage of the ingress's requests that the canaries get, until they are promoted
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier deployment weight 0a1b2c3d 25")]
pub struct WeightArgs {
    /// Id of the deployment, or the beginning of it
    #[arg(value_name = "DEPLOYMENT")]
    deployment: String,
    /// From 0 to 100
    #[arg(value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    percent: u8,
    #[command(flatten)]
    connection: Connection,
}

impl WeightArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let id = resolve::deployment(&session, &self.deployment).await?;
        session.client.set_canary_weight(&id, self.percent).await?;
        print(&format!("The canaries of deployment {id:?} get {}% of the requests", self.percent))?;
        Ok(Exit::Ok)
    }
}

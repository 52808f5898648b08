//! `ingress logs`: the access logs of all ingress nodes.

use clap::Args;

use super::filter::Filter;
use super::pages::Pages;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print_bytes};
use pannier_model::log_settings::{REQUESTS_JOB, REQUESTS_NAMESPACE};
use pannier_wire::types::logs::JobLogLine;

/// Search the requests of the last eight days, as lines of JSON, on the nodes that have an `access_log`
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier ingress logs -since 1h -field status=502
  pannier ingress logs -f -tail 10 -field host=shop.example.org")]
pub struct RequestsArgs {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    connection: Connection,
}

impl RequestsArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client.in_namespace(REQUESTS_NAMESPACE);
        let mut is_empty = true;
        let print = |lines: &[JobLogLine]| {
            is_empty &= lines.is_empty();
            Ok(print_bytes(lines.iter().flat_map(|line| [&*line.line.text, "\n"]).collect::<String>().as_bytes())?)
        };
        let parameters = self.filter.parameters().chain([("job", REQUESTS_JOB.to_owned())]).collect();
        Pages::new(&client, parameters).read(self.filter.tail, self.filter.follow, print).await?;
        if is_empty {
            note("No request was found. A node records them only if its `ingress` block has an `access_log`.");
        }
        Ok(Exit::Ok)
    }
}

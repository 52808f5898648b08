//! `operator metrics`: what an agent measures.

use clap::{Args, ValueEnum};
use hyper::Method;
use serde_json::Value;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print_bytes, print_json};
use crate::output_template;
use pannier_client::ApiRequest;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
    Prometheus,
}

/// Print an agent's metrics
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator metrics -pretty
  pannier operator metrics -format prometheus")]
pub struct MetricsArgs {
    /// `json`, or the text format of Prometheus
    #[arg(long, value_enum, default_value = "json")]
    format: Format,
    /// Indent JSON
    #[arg(long)]
    pretty: bool,
    /// Print JSON, which is the default
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl MetricsArgs {
    pub async fn run(self) -> Outcome {
        let is_prometheus = self.format == Format::Prometheus && !self.json;
        let mut request = ApiRequest::raw(Method::GET, "/v1/metrics").flag("pretty", self.pretty);
        if is_prometheus {
            request = request.query("format", "prometheus");
        }
        if output_template::is_set() {
            print_json(&with_names_of_go(self.connection.open()?.client.fetch(request).await?))?;
            return Ok(Exit::Ok);
        }
        let mut metrics = self.connection.open()?.client.open(request).await?;
        while let Some(bytes) = metrics.next().await? {
            print_bytes(&bytes)?;
        }
        if !is_prometheus {
            print_bytes(b"\n")?;
        }
        Ok(Exit::Ok)
    }
}

/// Nomad's templates find the labels of a metric in `DisplayLabels`.
fn with_names_of_go(mut metrics: Value) -> Value {
    let lists = metrics.as_object_mut().into_iter().flat_map(|kinds| kinds.values_mut());
    for metric in lists.filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut) {
        let labels = metric.get("Labels").cloned().unwrap_or_default();
        metric.insert("DisplayLabels".to_owned(), labels);
    }
    metrics
}

//! `job dispatch`: run a parameterized job once.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::Args;

use super::dispatch_batch as batch;
use super::dispatch_inputs;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::read_source;
use crate::output::print;
use crate::progress::short;
use crate::table::Pairs;
use crate::wait::{AwaitedJob, WaitFlags};
use crate::{follow, nomad, resolve, stdin};
use pannier_wire::types::job::JobDispatchRequest;

/// Run a parameterized job once, with a payload and metadata
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job dispatch encode video.json
  pannier job dispatch -meta input=s3://films/1 -detach encode
  echo hello | pannier job dispatch encode -
  pannier job dispatch -idempotency-token order-17 encode order.json
  pannier job dispatch -wait -input film.mov encode
  pannier job dispatch -wait -batch films.txt encode

A file for -batch has one run per line: its metadata as `key=value key=\"two words\"`, or
`{\"Meta\": {\"key\": \"value\"}, \"Payload\": \"text\"}`. `pannier batch` follows, cancels and retries these runs.")]
pub struct DispatchArgs {
    /// Id of the parameterized job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// File with the payload, at most 16 KiB; `-` is standard input
    #[arg(value_name = "FILE")]
    payload: Option<String>,
    /// Dispatch one run for each line of this file; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["payload", "idempotency_token", "verbose", "ui"])]
    batch: Option<String>,
    /// File for $PANNIER_INPUT_DIR of each run, at most 256 MiB; may be given several times
    #[arg(long, value_name = "FILE")]
    input: Vec<PathBuf>,
    /// Metadata of the run; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Pass the metadata as it is, without replacing any ${NAME}
    #[arg(long)]
    literal: bool,
    /// Text in front of the time in the run's id
    #[arg(long, value_name = "TEXT")]
    id_prefix_template: Option<String>,
    /// Do nothing if a dispatch with this token already exists
    #[arg(long, value_name = "TOKEN")]
    idempotency_token: Option<String>,
    /// Priority of the run; the job's own by default
    #[arg(long, value_name = "PRIORITY")]
    priority: Option<i64>,
    /// Return as soon as the request is accepted, printing the ids
    #[arg(long)]
    detach: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Open the job's page in a browser
    #[arg(long, hide = true)]
    ui: bool,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    connection: Connection,
}

impl DispatchArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let meta = meta_of(&self.meta)?;
        if let Some(file) = &self.batch {
            let source = read_source(file, "runs")?;
            let template = JobDispatchRequest {
                meta,
                literal: self.literal,
                id_prefix_template: self.id_prefix_template.clone().unwrap_or_default(),
                priority: self.priority.unwrap_or(0),
                ..Default::default()
            };
            let mut runs = batch::runs(&source, &template).with_context(|| format!("{file:?} cannot be used"))?;
            let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
            let inputs = dispatch_inputs::upload(&client, &self.input).await?;
            for run in &mut runs {
                run.inputs.clone_from(&inputs);
            }
            return Box::pin(batch::dispatch(&Session { client, style: session.style }, &id, runs, &self.wait)).await;
        }
        let payload = match self.payload.as_deref() {
            None => Vec::new(),
            Some("-") => stdin::read_to_end().await.context("cannot read the payload from standard input")?,
            Some(path) => std::fs::read(path).with_context(|| format!("cannot read the payload from {path:?}"))?,
        };
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let request = JobDispatchRequest {
            job_id: id.clone(),
            payload,
            meta,
            literal: self.literal,
            id_prefix_template: self.id_prefix_template.unwrap_or_default(),
            priority: self.priority.unwrap_or(0),
            idempotency_token: self.idempotency_token.unwrap_or_default(),
            inputs: dispatch_inputs::upload(&client, &self.input).await?,
            ..JobDispatchRequest::default()
        };
        let response = client.dispatch_job(&id, &request).await?;
        if self.ui {
            crate::ui::open_job_page(&client, &response.dispatched_job_id);
        }
        if self.wait.is_set() {
            let run = AwaitedJob { id: &response.dispatched_job_id, index: response.job_create_index };
            return self.wait.until_ended(&Session { client, style: session.style }, run).await;
        }
        let mut facts = Pairs::default();
        facts.add("Dispatched Job ID", &response.dispatched_job_id);
        facts.add_some(
            "Evaluation ID",
            if nomad::is_active() && !self.verbose { short(&response.eval_id) } else { response.eval_id.as_str() },
        );
        print(&facts.render(session.style))?;
        // There is no evaluation if the idempotency token was used before.
        if self.detach || response.eval_id.is_empty() {
            return Ok(Exit::Ok);
        }
        print("")?;
        follow::evaluation(&Session { client, style: session.style }, &response.eval_id, self.verbose).await
    }
}

pub fn meta_of(flags: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let pairs = flags.iter().map(|flag| match flag.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => bail!("invalid metadata {flag:?}: expected key=value"),
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_read_from_flags() {
        let flags = ["a=1=2".to_owned(), "b=".to_owned()];
        assert_eq!(meta_of(&flags).unwrap(), BTreeMap::from([("a".to_owned(), "1=2".to_owned()), ("b".to_owned(), String::new())]));
        for bad in ["a", "=1"] {
            assert!(meta_of(&[bad.to_owned()]).is_err(), "{bad}");
        }
    }
}

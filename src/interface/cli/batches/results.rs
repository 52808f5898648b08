//! `batch results`: reads the results of a batch, and resumes where a response has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use futures_util::future::try_join;
use tokio::time::{Instant, sleep_until};

use super::console::note;
use super::printer::{OutputFlags, Printer, Tally, is_unfinished};
use super::{Target, progress, render};
use crate::exit::Outcome;
use crate::wait::{keep_exit, retry};
use pannier_client::{Client, ClientError, ResultOrder};
use pannier_wire::types::run::{Batch, Run};

/// The shortest time between two requests.
const PAUSE: Duration = Duration::from_millis(500);

/// The command gives up after this many responses in a row that have ended at once and without a result.
const MAX_EMPTY_RESPONSES: u32 = 120;

/// Print the output of all runs of a batch, and download their result files
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier batch results batch-0a1b
  pannier batch results -wait -download out batch-0a1b
  pannier batch results -follow -json batch-0a1b

The exit code is 2 if output or files are missing, or if runs have not ended. With -wait or -follow, it is 1 unless all runs succeed.")]
pub struct ResultsArgs {
    /// Wait for each run in turn
    #[arg(long)]
    wait: bool,
    /// Print each run as soon as it ends, in any order
    #[arg(long, conflicts_with = "wait")]
    follow: bool,
    #[command(flatten)]
    output: OutputFlags,
    #[command(flatten)]
    target: Target,
}

/// The positions that were printed. They have gaps only if the runs come as they end.
#[derive(Default)]
struct Printed {
    first_missing: u32,
    later: BTreeSet<u32>,
}

impl ResultsArgs {
    pub async fn run(self) -> Outcome {
        let (session, batch) = self.target.open().await?;
        let client = &session.client;
        let mut printer = Printer::new(client, &self.output, &[]);
        if self.wait || self.follow {
            let order = if self.follow { ResultOrder::AsTheyEnd } else { ResultOrder::InTurn };
            return Box::pin(print_until_ended(client, &batch, order, printer)).await;
        }
        let printed = Box::pin(print_all(client, &batch, ResultOrder::AsTheyAre, &mut printer)).await;
        if printed.is_ok() {
            report_gaps(&batch, printer.tally);
        }
        keep_exit(printer.tally.delivery_exit(), printed)
    }
}

impl Printed {
    /// Returns whether the position is new.
    fn insert(&mut self, position: u32) -> bool {
        let is_new = position >= self.first_missing && self.later.insert(position);
        while self.later.remove(&self.first_missing) {
            self.first_missing += 1;
        }
        is_new
    }
}

/// Prints all results with the progress of the batch, and a summary at its end.
///
/// # Errors
/// When the agent cannot be asked. The batch then goes on.
pub async fn print_until_ended(client: &Client, batch: &Batch, order: ResultOrder, mut printer: Printer<'_>) -> Outcome {
    let is_for_people = !printer.flags.json;
    let ending = Box::pin(progress::until_ended(client, batch.clone(), None, is_for_people));
    let printing = Box::pin(print_all(client, batch, order, &mut printer));
    let finished = try_join(ending, printing).await;
    match &finished {
        Ok((ended, ())) => {
            if is_for_people {
                note(&render::counts(ended));
            }
            if let Some(advice) = render::next_steps(ended) {
                note(&advice);
            }
            report_gaps(ended, printer.tally);
            // A refused dispatch has no position, but its batch has failed.
            printer.tally.unsuccessful += ended.refused;
        }
        Err(_) => {
            let has_ended = client.batch(&batch.id, Duration::ZERO).await.is_ok_and(|now| now.status.has_ended());
            if !has_ended {
                note(&progress::continuation(&batch.namespace, &batch.id));
            }
        }
    }
    keep_exit(printer.tally.exit(), finished.map(drop))
}

fn report_gaps(batch: &Batch, tally: Tally) {
    if tally.incomplete > 0 {
        note(&format!("Output or files are missing for {} of {} runs", tally.incomplete, batch.total));
    }
    if tally.unfinished > 0 {
        let wait = render::command("results -wait", &batch.namespace, &batch.id);
        note(&format!("{} of {} runs have not ended; `{wait}` waits for them", tally.unfinished, batch.total));
    }
}

/// Prints each position once.
async fn print_all(client: &Client, batch: &Batch, order: ResultOrder, printer: &mut Printer<'_>) -> anyhow::Result<()> {
    let mut printed = Printed::default();
    let mut empty_responses = 0;
    while printed.first_missing < batch.total {
        let from = printed.first_missing;
        let next_request = Instant::now() + PAUSE;
        let mut stream = retry(|| client.batch_results(&batch.id, from, order)).await?;
        let mut is_empty = true;
        while let Some(run) = unless_broken(stream.next().await)? {
            if is_unfinished(&run) && order != ResultOrder::AsTheyAre {
                is_empty = false;
                break;
            }
            let position = run.batch.as_ref().map_or(printed.first_missing, |item| item.position);
            // Somebody may have added runs since the command began.
            if position < batch.total && printed.insert(position) {
                is_empty = false;
                printer.print(position, &run).await?;
            }
            if printed.first_missing == batch.total {
                return Ok(());
            }
        }
        drop(stream);
        empty_responses = if is_empty && Instant::now() < next_request { empty_responses + 1 } else { 0 };
        ensure!(empty_responses < MAX_EMPTY_RESPONSES, "the agent sends no result for position {from}; try again later, or another agent");
        sleep_until(next_request).await;
    }
    Ok(())
}

/// A broken connection counts as the end of the response.
fn unless_broken(next: Result<Option<Run>, ClientError>) -> Result<Option<Run>, ClientError> {
    match next {
        Err(error) if error.is_transient() => Ok(None),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_response_repeats_no_position() {
        let mut printed = Printed::default();
        assert!(printed.insert(0) && printed.insert(2));
        assert_eq!(printed.first_missing, 1);
        assert!(!printed.insert(0) && !printed.insert(2) && printed.insert(1));
        assert_eq!((printed.first_missing, printed.later.len()), (3, 0));
    }
}

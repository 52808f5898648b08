//! Sends the lines of `batch run` to one batch, in as many requests as they need.

use std::collections::BTreeSet;

use anyhow::anyhow;

use super::lines::{Line, LineUse};
use crate::output::note;
use pannier_client::{Client, ClientError};
use pannier_model::batch::MAX_RUNS_PER_REQUEST;
use pannier_wire::types::run::{Batch, BatchRequest, RunRequest};

/// A request takes no further entry after this many bytes of JSON. It then stays within the servers' limit for the number of values.
const BYTES_PER_REQUEST: usize = 2 << 20;

pub struct Submission<'a> {
    client: &'a Client,
    line_use: &'a LineUse,
    /// It has the defaults and the limits, and from the first response on the id of the batch.
    request: BatchRequest,
    unsent: &'a [Line<'a>],
    shown_warnings: BTreeSet<String>,
}

impl<'a> Submission<'a> {
    pub fn new(client: &'a Client, line_use: &'a LineUse, request: BatchRequest, lines: &'a [Line<'a>]) -> Self {
        Self { client, line_use, request, unsent: lines, shown_warnings: BTreeSet::new() }
    }

    pub fn is_complete(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Sends the next lines, and prints the warnings that are new.
    ///
    /// # Errors
    /// The request has failed. If one entry is the reason, the error names its line.
    pub async fn send_next(&mut self) -> anyhow::Result<Batch> {
        self.request.runs = first_entries(self.line_use, self.unsent)?;
        let (sent, unsent) = self.unsent.split_at(self.request.runs.len());
        let started = self.client.start_batch(&self.request).await.map_err(|error| explain(error, sent))?;
        for warning in started.warnings {
            if self.shown_warnings.insert(warning.clone()) {
                note(&format!("Warning: {}", with_line_number(&warning, sent).unwrap_or(warning)));
            }
        }
        self.unsent = unsent;
        self.request.batch_id.clone_from(&started.batch.id);
        Ok(started.batch)
    }
}

/// The entries of as many lines as one request takes.
fn first_entries(line_use: &LineUse, lines: &[Line<'_>]) -> anyhow::Result<Vec<RunRequest>> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for line in lines.iter().take(MAX_RUNS_PER_REQUEST) {
        let entry = line_use.entry(*line)?;
        bytes += serde_json::to_vec(&entry)?.len();
        entries.push(entry);
        if bytes >= BYTES_PER_REQUEST {
            break;
        }
    }
    Ok(entries)
}

fn explain(error: ClientError, sent: &[Line<'_>]) -> anyhow::Error {
    match error {
        ClientError::Status { code, message } => {
            ClientError::Status { code, message: with_line_number(&message, sent).unwrap_or(message) }.into()
        }
        ClientError::Transport { .. } => anyhow!("{error}; `pannier batch list` shows whether the runs have started"),
        other => other.into(),
    }
}

/// Replaces the name of an entry, such as `Runs[17]`, by its line. `None` if the text names none.
fn with_line_number(text: &str, sent: &[Line<'_>]) -> Option<String> {
    let (before, rest) = text.split_once("Runs[")?;
    let (index, after) = rest.split_once(']')?;
    let line = sent.get(index.parse::<usize>().ok()?)?;
    Some(format!("{before}line {}{after}", line.number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_line_of_its_entry() {
        let sent = [Line { number: 10_001, text: "a" }, Line { number: 10_004, text: "b" }];
        assert_eq!(with_line_number("Runs[1]: Meta lacks N", &sent).unwrap(), "line 10004: Meta lacks N");
        assert_eq!(with_line_number("Defaults: Image is missing", &sent), None);
    }

    #[test]
    fn a_request_is_limited_by_runs_and_by_bytes() {
        let line_use = LineUse::of_command(&[], None).unwrap();
        let count = |text: &str| first_entries(&line_use, &vec![Line { number: 1, text }; MAX_RUNS_PER_REQUEST + 1]).unwrap().len();
        assert_eq!(count("short"), MAX_RUNS_PER_REQUEST);
        assert_eq!(count(&"x".repeat(BYTES_PER_REQUEST / 8)), 4, "the command and the variable both have the line");
    }
}

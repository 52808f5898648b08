//! `job result`: the record of one run, its output and its result files.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;

use super::result_files::{self, Receipt};
use super::runs;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::style::{Style, printable};
use crate::table::{Cell, Pairs, section};
use crate::time;
use pannier_client::Client;
use pannier_model::AllocId;
use pannier_wire::types::run::Run;

/// A record lists no more tasks than this.
const MAX_RECORDED_TASKS: usize = 100;

/// Show the outcome and output of a run, and download its result files
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job result encode/dispatch-1767225600-0a1b2c3d
  pannier job result -download ./out encode/dispatch-1767225600-0a1b2c3d
  pannier job result -json report")]
pub struct ResultArgs {
    /// Whole id of the run, as `job runs` lists it
    #[arg(value_name = "RUN")]
    run: String,
    /// Save the files of the run's $PANNIER_RESULT_DIR in this directory; no file is replaced
    #[arg(long, value_name = "DIR")]
    download: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ResultArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let run = session.client.run(&self.run, Duration::ZERO).await.with_context(|| format!("cannot read run {:?}", self.run))?;
        if let Some(directory) = &self.download {
            let saved = download_all(&session.client, &run, directory, None).await;
            saved.with_context(|| format!("cannot save the result in {}", directory.display()))?;
            note(&format!("The result directory is saved in {}", directory.display()));
        }
        show(self.json, &run, || render(&run, session.style))?;
        if let Some(reason) = &run.output_error {
            note(&format!("The output is missing: {}", printable(reason)));
            return Ok(Exit::NotAchieved);
        }
        Ok(Exit::Ok)
    }
}

/// Each of several allocations gets a subdirectory, because their files may have the same names. A retry has other allocations, so they need
/// no `receipt`.
pub async fn download_all(client: &Client, run: &Run, directory: &Path, receipt: Option<&Receipt>) -> anyhow::Result<()> {
    let allocations: BTreeSet<&str> = run.tasks.iter().map(|task| task.alloc_id.as_str()).collect();
    if allocations.len() <= 1 {
        return download(client, &run.id, "", directory, receipt).await;
    }
    if run.tasks.len() >= MAX_RECORDED_TASKS {
        note(&format!("Warning: only the first {MAX_RECORDED_TASKS} tasks are recorded; `pannier alloc fs` reads the files of others"));
    }
    let mut failed = 0;
    for id in allocations {
        anyhow::ensure!(id.parse::<AllocId>().is_ok(), "{id:?} is not the id of an allocation");
        let subdirectory = result_files::subdirectory(directory, id)?;
        // One absent node must not hold back the results on the others.
        if let Err(error) = download(client, &run.id, id, &subdirectory, None).await {
            note(&format!("allocation {id}: {error:#}"));
            failed += 1;
        }
    }
    anyhow::ensure!(failed == 0, "the download has failed for {failed} of its allocations");
    Ok(())
}

/// Unpacks the archive only when it is complete, so that a broken connection leaves no partial files.
async fn download(client: &Client, run: &str, allocation: &str, directory: &Path, receipt: Option<&Receipt>) -> anyhow::Result<()> {
    let mut stream = client.run_result(run, allocation).await?;
    std::fs::create_dir_all(directory)?;
    let mut file = tempfile::tempfile_in(directory)?;
    while let Some(bytes) = stream.next().await? {
        file.write_all(&bytes)?;
    }
    result_files::save(file, directory, receipt)
}

fn render(run: &Run, style: Style) -> String {
    let mut text = format!("{}\n", facts(run).render(style));
    for (name, output, is_truncated) in [("Stdout", &run.stdout, run.stdout_truncated), ("Stderr", &run.stderr, run.stderr_truncated)] {
        let Some(output) = output.as_deref().filter(|output| !output.is_empty()) else { continue };
        let title = if is_truncated { format!("{name} (truncated)") } else { name.to_owned() };
        let lines: Vec<String> = output.lines().map(printable).collect();
        text.push_str(&section(style, &title, &lines.join("\n")));
    }
    text
}

fn facts(run: &Run) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("ID", &run.id);
    facts.add("Status", Cell::status(&run.status));
    let details = [
        ("Cause", run.cause.as_ref().map(ToString::to_string)),
        ("Exit Code", run.exit_code.map(|code| code.to_string())),
        ("Queue Position", run.queue_position.map(|position| position.to_string())),
        ("Batch", run.batch.as_ref().map(|item| format!("{} (position {}, attempt {})", item.id, item.position, item.attempt))),
        ("Allocation", run.tasks.first().map(|task| task.alloc_id.clone())),
        ("CPU Time", run.cpu_seconds.map(|seconds| format!("{seconds:.2}s"))),
        ("Peak Memory", run.peak_memory_mb.map(|size| format!("{size} MiB"))),
    ];
    facts.add_some("Message", &run.message);
    for (name, value) in details {
        if let Some(value) = value {
            facts.add(name, value);
        }
    }
    facts.add_some("Image", &run.image);
    facts.add_some("Command", &run.command.join(" "));
    facts.add_some("Meta", &runs::meta(run));
    facts.add_some("Env", &runs::pairs(&run.env));
    facts.add_some("Inputs", &run.inputs.keys().map(String::as_str).collect::<Vec<_>>().join(", "));
    facts.add("Submitted", time::at_text(Some(&run.submitted_at)));
    facts.add("Started", time::at_text(run.started_at.as_deref()));
    facts.add("Finished", time::at_text(run.finished_at.as_deref()));
    facts
}

//! `job result`: the record of one run, its output and its result files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;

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
            let saved = download_all(&session.client, &run, directory).await;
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

/// Each of several allocations gets a subdirectory, because their files may have the same names.
pub async fn download_all(client: &Client, run: &Run, directory: &Path) -> anyhow::Result<()> {
    let allocations: BTreeSet<&str> = run.tasks.iter().map(|task| task.alloc_id.as_str()).collect();
    if allocations.len() <= 1 {
        return download(client, &run.id, "", directory).await;
    }
    if run.tasks.len() >= MAX_RECORDED_TASKS {
        note(&format!("Warning: only the first {MAX_RECORDED_TASKS} tasks are recorded; `pannier alloc fs` reads the files of others"));
    }
    let mut failed = 0;
    for id in allocations {
        anyhow::ensure!(id.parse::<AllocId>().is_ok(), "{id:?} is not the id of an allocation");
        // One absent node must not hold back the results on the others.
        if let Err(error) = download(client, &run.id, id, &directory.join(id)).await {
            note(&format!("allocation {id}: {error:#}"));
            failed += 1;
        }
    }
    anyhow::ensure!(failed == 0, "the download has failed for {failed} of its allocations");
    Ok(())
}

/// Unpacks the archive only when it is complete, so that a broken connection leaves no partial files.
async fn download(client: &Client, run: &str, allocation: &str, directory: &Path) -> anyhow::Result<()> {
    let mut stream = client.run_result(run, allocation).await?;
    std::fs::create_dir_all(directory)?;
    let mut file = tempfile::tempfile_in(directory)?;
    while let Some(bytes) = stream.next().await? {
        file.write_all(&bytes)?;
    }
    Ok(unpack(file, directory)?)
}

fn unpack(mut file: File, directory: &Path) -> io::Result<()> {
    file.rewind()?;
    let mut archive = tar::Archive::new(file);
    archive.set_overwrite(false);
    // Other users of this machine must not get write access, whatever the archive says.
    archive.set_mask(0o022);
    archive.unpack(directory)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(content: &[u8]) -> File {
        let mut builder = tar::Builder::new(tempfile::tempfile().unwrap());
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, "sum", content).unwrap();
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_download_replaces_no_file() {
        let directory = tempfile::tempdir().unwrap();
        unpack(archive(b"first"), directory.path()).unwrap();
        assert!(unpack(archive(b"second"), directory.path()).is_err());
        assert_eq!(std::fs::read(directory.path().join("sum")).unwrap(), b"first");
    }
}

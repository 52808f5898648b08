//! `docs`: the manual.

use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use super::exit::{Exit, Outcome};
use super::output::{print, print_verbatim};
use super::style::Style;
use super::{man_pages, markdown, wrap};
use crate::terminal::Stream;
use pannier_manual::{PAGES, Page, Section};

/// Read or search the manual
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier docs
  pannier docs getting-started
  pannier docs network
  pannier docs stop a job
  pannier docs jobs | grep -A9 periodic

On a terminal, a page goes through $PAGER or `less`, and a link shows its page in brackets. A pipe gets the Markdown.")]
pub struct DocsArgs {
    /// Name of a page or a part of it, or words to search for; without it, all pages are listed
    #[arg(value_name = "TOPIC")]
    topic: Vec<String>,
    /// Write a man page for each command into this directory, as the packages have them
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "topic")]
    man: Option<PathBuf>,
}

impl DocsArgs {
    pub fn run(self, command: clap::Command) -> Outcome {
        if let Some(directory) = self.man {
            man_pages::write(command, &directory).with_context(|| format!("cannot write to {}", directory.display()))?;
            return Ok(Exit::Ok);
        }
        let topic = self.topic.join(" ");
        if topic.is_empty() {
            print(&contents())?;
        } else {
            show(&look_up(&topic)?)?;
        }
        Ok(Exit::Ok)
    }
}

/// The page with this name, or else the result of a search, as Markdown.
fn look_up(topic: &str) -> anyhow::Result<String> {
    if let Some(page) = pannier_manual::find(topic) {
        return Ok(page.text());
    }
    if let [best, others @ ..] = &pannier_manual::search(topic)[..] {
        return Ok(search_result(best, others));
    }
    let similar = pannier_manual::similar(topic);
    if similar.is_empty() {
        bail!("the manual has nothing about {topic:?}; `pannier docs` lists all pages");
    }
    bail!("the manual has nothing about {topic:?}; similar pages:\n{}", titles(similar))
}

fn search_result(best: &Section, others: &[Section]) -> String {
    let mut text = format!("# {}\n\nFrom `pannier docs {}`:\n\n{}\n", best.heading, best.page.name, best.text.trim());
    if !others.is_empty() {
        text += "\n## More results\n\n";
    }
    for section in others {
        text += &format!("- {}, in `pannier docs {}`\n", section.heading, section.page.name);
    }
    text
}

fn contents() -> String {
    let mut text = String::new();
    for (topic, pages) in pannier_manual::topics() {
        text += &format!("{topic}:\n{}\n\n", titles(pages));
    }
    text + "`pannier docs NAME` shows a page. Other words are searched for: `pannier docs stop a job`."
}

fn titles(pages: impl IntoIterator<Item = &'static Page>) -> String {
    pages.into_iter().map(|page| entry(page.name, &page.title())).collect::<Vec<_>>().join("\n")
}

fn entry(name: &str, title: &str) -> String {
    let width = PAGES.iter().map(|page| page.name.len()).max().unwrap_or_default();
    wrap::after(&format!("  {name:width$}  "), title, Stream::Output.width())
}

fn show(text: &str) -> anyhow::Result<()> {
    if Stream::Output.is_terminal() { show_in_pager(&markdown::render(text, Style::of_output())) } else { Ok(print_verbatim(text)?) }
}

/// Prints `text` directly if there is no pager.
fn show_in_pager(text: &str) -> anyhow::Result<()> {
    // The pager handles Ctrl-C. Without this handler, this process would exit first, and the shell and the pager would share the terminal.
    let _interrupts = signal(SignalKind::interrupt()).context("cannot listen for Ctrl-C")?;
    let chosen = std::env::var("PAGER").ok().filter(|pager| !pager.trim().is_empty());
    let mut command = Command::new("sh");
    let script = chosen.map_or_else(|| "command -v less >/dev/null || exit 127; exec less".to_owned(), |pager| format!("exec {pager}"));
    // With F and X, `less` exits if the page fits on the screen, and does not clear the screen. With R, it shows colours.
    let options = std::env::var("LESS").map_or_else(|_| "FRX".to_owned(), |own| format!("-R {own}"));
    command.arg("-c").arg(script).env("LESS", options).stdin(Stdio::piped());
    let Ok(mut pager) = command.spawn() else { return Ok(print_verbatim(text)?) };
    let written = pager.stdin.take().map_or(Ok(()), |mut input| input.write_all(text.as_bytes()));
    let status = pager.wait().context("cannot wait for the pager")?;
    match written {
        // The shell exits with these codes if it cannot find or execute the pager.
        _ if matches!(status.code(), Some(126 | 127)) => Ok(print_verbatim(text)?),
        // A broken pipe only means that the user quit the pager before the end.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error).context("cannot write to the pager"),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[path = "docs_history_tests.rs"]
mod history_tests;
#[cfg(test)]
#[path = "docs_tests.rs"]
mod tests;

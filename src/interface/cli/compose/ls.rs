//! `compose ls`: list the projects of the cluster.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use super::deployed::{self, DeployedProject, StoredJob};
use super::service_state::{State, has_ended, is_paused, is_unreachable};
use super::target::unless_denied;
use super::{ProjectFlags, history, ps};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print_bytes, show};
use crate::table::{Cell, Table};
use pannier_client::{Client, ClientError};
use pannier_compose::Project;

/// List the projects that have running containers
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose ls\n  pannier compose ls -a -json")]
pub struct LsArgs {
    /// Also list projects whose containers are stopped
    #[arg(short = 'a', long)]
    all: bool,
    /// Print only the names
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Only projects whose name contains this text
    #[arg(long, value_name = "name=TEXT", value_parser = |text: &str| text.strip_prefix("name=").map(str::to_owned).ok_or("expected name=TEXT"))]
    filter: Option<String>,
    #[command(flatten)]
    format: ps::Format,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    name: String,
    /// Such as `exited(1), running(2)`.
    status: String,
    /// Relative to the project's directory, and separated by commas. Empty for a project without releases.
    config_files: String,
}

impl LsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut projects: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for job in deployed::all_jobs(&session.client).await?.into_iter().filter(|job| !job.stop) {
            let job = StoredJob::read(job)?;
            projects.entry(job.meta(Project::META_KEY).unwrap_or_default().to_owned()).or_default().push(job);
        }
        let (mut listed, mut table) = (Vec::new(), Table::new(["Name", "Status", "Config files"]));
        for (name, jobs) in projects.into_iter().filter(|(name, _)| self.filter.as_ref().is_none_or(|text| name.contains(text))) {
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            let project = DeployedProject { name, jobs };
            for row in project.existing(&session.client, &[]).await?.iter().filter(|row| self.all || !has_ended(row)) {
                let live = if is_paused(row) || State::of(row) == State::Suspended { "paused" } else { "running" };
                let known = if has_ended(row) { "exited" } else { live };
                *counts.entry(if is_unreachable(row) { "unknown" } else { known }).or_default() += 1;
            }
            if self.all || !counts.is_empty() {
                let status = counts.iter().map(|(state, count)| format!("{state}({count})")).collect::<Vec<_>>().join(", ");
                let config_files = unless_denied(files(&session.client, &project.name).await)?;
                table.row([project.name.as_str(), &status, &config_files].map(Cell::from));
                listed.push(Listed { name: project.name, status, config_files });
            }
        }
        if self.quiet {
            print_bytes(listed.iter().flat_map(|project| [project.name.as_str(), "\n"]).collect::<String>().as_bytes())?;
        } else {
            show(self.format.is_json(), &listed, || table.render_or("No project runs", session.style))?;
            if listed.iter().any(|project| !project.config_files.is_empty()) {
                note("The names of the files are relative to the directory from which each project was deployed.");
            }
        }
        Ok(Exit::Ok)
    }
}

/// The files of the release that runs.
async fn files(client: &Client, project: &str) -> Result<String, ClientError> {
    let Some(status) = history::status(client, project).await? else { return Ok(String::new()) };
    let Some(number) = status.current_release else { return Ok(String::new()) };
    let release = match status.latest_release {
        Some(latest) if latest.number == number => latest,
        _ => client.release(project, number).await?,
    };
    Ok(release.files.iter().map(|file| file.name.as_str()).collect::<Vec<_>>().join(","))
}

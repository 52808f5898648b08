//! `compose history` and `compose rollback`: the releases of a project.

use anyhow::{anyhow, bail};
use clap::Args;

use super::ProjectFlags;
use super::deployed::DeployedProject;
use super::prepare::DIRTY;
use super::release::{self, plan};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::style::{Style, printable};
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_client::{Client, ClientError};
use pannier_util::clock::Timestamp;
use pannier_wire::types::project::{ProjectRelease, ProjectStatus, ReleaseRequest, RollbackRequest};

/// The list counts the changed services of a release if it has more than this.
const MAX_NAMED_CHANGES: usize = 4;

/// List the releases of a project, or show one with its files
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose history\n  pannier compose history 3\n  pannier compose -p shop history --json")]
pub struct HistoryArgs {
    /// The release to show
    #[arg(value_name = "NUMBER")]
    number: Option<u64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

/// Roll back to an earlier release of the whole project
#[derive(Args)]
#[command(after_help = "\
The services and schedules get the settings, images and secrets of that release. Data stays.
The values of `compose env` are rolled back only if setting them was the last change, and the rollback undoes just that.

Examples:
  pannier compose rollback
  pannier compose rollback --dry-run 3
  pannier compose -p shop rollback 3")]
pub struct RollbackArgs {
    /// A release of `compose history` [default: the one before a last `env set`, or else the last one with earlier files that has worked]
    #[arg(value_name = "NUMBER")]
    number: Option<u64>,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Return as soon as the cluster has accepted the rollback
    #[arg(short = 'd', long)]
    detach: bool,
    /// Run the migrations of that release again
    #[arg(long)]
    rerun: bool,
    /// Let services get other volumes in place of volumes with data, which are kept
    #[arg(long)]
    switch_volumes: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl HistoryArgs {
    pub async fn run(self) -> Outcome {
        let name = self.project.bare_name()?;
        let Session { client, style } = self.connection.open()?;
        let Some(project) = status(&client, &name).await? else {
            DeployedProject::require(&client, &name, &[]).await?;
            bail!(ClientError::OutdatedServers);
        };
        if let Some(number) = self.number {
            let release = client.release(&name, number).await.map_err(|error| match error.is_not_found() {
                true => anyhow!(pannier_releases::Refusal::UnknownRelease(number)),
                false => error.into(),
            })?;
            show(self.json, &release, || render_release(&release, style))?;
        } else {
            let releases = client.releases(&name).await?;
            show(self.json, &releases, || render_list(&project, &releases, style))?;
        }
        Ok(Exit::Ok)
    }
}

impl RollbackArgs {
    pub async fn run(self) -> Outcome {
        let name = self.project.bare_name()?;
        let session = self.connection.open()?;
        let request = ReleaseRequest { switch_volumes: self.switch_volumes, ..rollback_request(self.number, self.rerun) };
        if self.dry_run {
            return plan::show(&release::dry_run(&session.client, &name, request).await?, self.json, session.style);
        }
        Box::pin(roll_back(&session, &name, request, !self.detach, self.json)).await
    }
}

pub fn rollback_request(release: Option<u64>, rerun: bool) -> ReleaseRequest {
    ReleaseRequest { rollback: Some(RollbackRequest { release, rerun }), ..ReleaseRequest::default() }
}

pub async fn roll_back(session: &Session, name: &str, request: ReleaseRequest, waits: bool, json: bool) -> Outcome {
    let response = Box::pin(release::deploy_request(session, name, request, waits)).await?;
    show(json, &response, || match &response.release {
        Some(ProjectRelease { number, description, waiting: false, .. }) if waits => {
            format!("Project {name:?} runs release {number}: {description}.")
        }
        Some(ProjectRelease { number, description, .. }) => {
            format!("Release {number} has begun: {description}. `pannier compose history` shows its result.")
        }
        None => format!("Project {name:?} already runs as in that release."),
    })?;
    Ok(Exit::Ok)
}

/// `None` if there is no such project.
pub async fn status(client: &Client, name: &str) -> Result<Option<ProjectStatus>, ClientError> {
    match client.project(name).await {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}

/// Tells if the latest release has failed. The command that has submitted it may have ended before.
pub async fn note_failure(client: &Client, name: &str) -> Result<(), ClientError> {
    let Some(project) = super::target::unless_denied(status(client, name).await)? else { return Ok(()) };
    let Some(ProjectRelease { number, failure: Some(failure), outcome, rollback, .. }) = project.latest_release else { return Ok(()) };
    // The failure is of no interest after `down`.
    if !project.jobs.is_empty() || rollback.is_some_and(|rollback| rollback.stopped) {
        note(&printable(&format!("warning: release {number} has failed: {}. {outcome}", failure.message)));
    }
    Ok(())
}

fn author(release: &ProjectRelease) -> String {
    release.author.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn render_list(project: &ProjectStatus, releases: &[ProjectRelease], style: Style) -> String {
    let mut table = Table::new(["Release", "Status", "Submitted", "Author", "Commit", "Cause", "Changes"]);
    let now = Timestamp::now();
    for release in releases {
        let is_current = project.current_release == Some(release.number);
        let changes: Vec<String> = release.changes.iter().map(|change| format!("{} {}", change.service, change.action)).collect();
        table.row([
            format!("{}{}", release.number, if is_current { " (current)" } else { "" }).into(),
            Cell::status(release.shown_status()),
            time::ago(release.submit_time, now).into(),
            author(release).into(),
            format!("{:.8}{}", release.commit, if release.commit.ends_with(DIRTY) { DIRTY } else { "" }).into(),
            release.description.as_str().into(),
            Cell::from(if changes.len() > MAX_NAMED_CHANGES { format!("{} services", changes.len()) } else { changes.join(", ") }),
        ]);
    }
    table.render_or(&format!("Project {:?} has no release yet; the next `pannier compose up` makes one", project.name), style)
}

fn render_release(release: &ProjectRelease, style: Style) -> String {
    let mut facts = Pairs::default();
    facts.add("Release", release.number.to_string());
    facts.add("Status", Cell::status(release.shown_status()));
    facts.add("Cause", &release.description);
    facts.add("Submitted", time::at(release.submit_time));
    facts.add_some("Author", &author(release));
    facts.add_some("Commit", &release.commit);
    facts.add_some("Failure", release.failure.as_ref().map_or("", |failure| &failure.message));
    facts.add_some("Outcome", &release.outcome);
    let mut text = facts.render(style)
        + "\n"
        + &section(style, "Changes", &plan::changes(&release.changes).render_or("No service has changed", style));
    for file in &release.files {
        let lines: Vec<String> = file.text.lines().map(printable).collect();
        let body = if lines.is_empty() { "Its text is not available".to_owned() } else { lines.join("\n") };
        text += &section(style, &printable(&file.name), &body);
    }
    text
}

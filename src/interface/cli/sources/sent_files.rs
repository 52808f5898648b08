//! Prints the warnings of services whose volumes get files of a repository, such as that a container's version of a file stays.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::compose::deployed::DeployedProject;
use crate::compose::summary::warnings_of;
use crate::output::note;
use crate::style::printable;
use pannier_client::{Client, ClientError};
use pannier_model::TaskGroup;
use pannier_wire::types::source::Source;
use pannier_wire::types::status::ClientStatus;

/// A node compares the files only when it starts the new container.
pub const START_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits at most `patience` for the containers of releases in progress.
pub async fn print_warnings(client: &Client, source: &Source, patience: Duration) -> anyhow::Result<()> {
    let client = client.in_namespace(&source.settings.namespace);
    let deadline = Instant::now() + patience;
    let mut report = Box::pin(read(&client, source)).await?;
    while report.awaits_start && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        report = Box::pin(read(&client, source)).await?;
    }
    for warning in &report.warnings {
        note(&printable(warning));
    }
    if report.awaits_start {
        note("Some volumes do not have the new files yet. Later, `pannier source status` names the files that were skipped.");
    }
    Ok(())
}

#[derive(Default)]
struct Report {
    warnings: Vec<String>,
    awaits_start: bool,
}

async fn read(client: &Client, source: &Source) -> anyhow::Result<Report> {
    let mut report = Report::default();
    let projects = match client.projects().await {
        // A token that may sync need not read jobs.
        Err(error) if error.is_denied() => return Ok(report),
        other => other?,
    };
    for release in projects.into_iter().filter_map(|project| project.latest_release) {
        if !source.jobs.iter().any(|job| release.jobs.contains_key(&job.id)) {
            continue;
        }
        let project = match DeployedProject::find(client, &release.project).await {
            Err(error) if error.downcast_ref::<ClientError>().is_some_and(ClientError::is_denied) => continue,
            other => other?,
        };
        for document in project.jobs.iter().filter(|job| !job.stop && job.periodic.is_none()) {
            let job = &document.model;
            for group in job.groups.iter().filter(|group| gets_files(group)) {
                let rows = project.existing(client, &[group.name.to_string()]).await?;
                report.warnings.extend(rows.iter().flat_map(warnings_of));
                let has_started = rows.iter().any(|row| row.job_version == document.version && row.client_status != ClientStatus::Pending);
                report.awaits_start |= release.status.is_open() && !has_started;
            }
        }
    }
    Ok(report)
}

fn gets_files(group: &TaskGroup) -> bool {
    let mut settings = group.tasks.iter().flat_map(|task| task.config.blocks("volume_setting"));
    group.count > 0 && settings.any(|setting| setting.get("sync_from").is_some())
}

//! `job history`: the stored versions of a job.

use anyhow::{Context as _, bail};
use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::diff::{self, JobDiff};
use crate::nomad;
use crate::output::{print, print_json, to_json};
use crate::style::Style;
use crate::table::Pairs;
use crate::{resolve, time};
use pannier_wire::types::job::JobRelease;
use pannier_wire::types::job_fields::JobFields;

/// List the versions of a job, with their images and changes
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job history web
  pannier job history -p -version 3 web
  pannier job history -diff-tag golden web
  pannier job history -full -version 3 web")]
pub struct HistoryArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Show how each version differs from the one before it
    #[arg(short = 'p')]
    patch: bool,
    /// Show how each version differs from this one
    #[arg(long, value_name = "NUMBER", conflicts_with = "diff_tag")]
    diff_version: Option<u64>,
    /// Show how each version differs from the one with this tag
    #[arg(long, value_name = "TAG")]
    diff_tag: Option<String>,
    /// Show each version in full
    #[arg(long)]
    full: bool,
    /// Show only this version
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// An entry of `-json`.
#[derive(serde::Serialize)]
struct Version<'a> {
    #[serde(flatten)]
    job: &'a serde_json::Value,
    #[serde(rename = "Release", skip_serializing_if = "Option::is_none")]
    release: Option<&'a JobRelease>,
}

impl HistoryArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let mut response = client.job_versions(&id, self.patch).await?;
        let mut base = self.diff_version;
        if let Some(name) = &self.diff_tag {
            let tagged = response.versions.iter().find(|job| job.version_tag.as_ref().is_some_and(|tag| tag.name == *name));
            base = Some(tagged.with_context(|| format!("job {id:?} has no version with the tag {name:?}"))?.version);
        }
        if let Some(base) = base {
            response = client.job_versions_against(&id, base).await?;
        }
        let mut differences = response.diffs.into_iter();
        // The diffs have the order of the versions. The base has none; without a base, the oldest version has none.
        let mut versions = Vec::new();
        for job in response.versions {
            let difference = if base == Some(job.version) { None } else { differences.next() };
            versions.push((job, difference));
        }
        if let Some(wanted) = self.version {
            versions.retain(|(job, _)| job.version == wanted);
            if versions.is_empty() {
                bail!("job {id:?} has no version {wanted}");
            }
        }
        let release_of = |job: &JobFields| response.releases.iter().find(|release| release.version == job.version);
        if self.json {
            match versions.first().filter(|_| nomad::is_active() && self.version.is_some()) {
                Some((job, _)) => print_json(job)?,
                None => {
                    let rows = versions
                        .iter()
                        .map(|(job, _)| Version { job: job.json(), release: release_of(job).filter(|_| !nomad::is_active()) });
                    print_json(&rows.collect::<Vec<_>>())?;
                }
            }
            return Ok(Exit::Ok);
        }
        let mut parts = Vec::new();
        for (job, difference) in versions {
            let mut text = render(&job, release_of(&job), difference, session.style);
            if self.full {
                text = format!("{text}\n{}", to_json(&job)?);
            }
            parts.push(text);
        }
        print(&parts.join("\n\n"))?;
        Ok(Exit::Ok)
    }
}

fn render(job: &JobFields, release: Option<&JobRelease>, difference: Option<JobDiff>, style: Style) -> String {
    let mut facts = Pairs::default();
    if let Some(number) = release.and_then(|release| release.project_release) {
        facts.add("Release", number);
    }
    if let Some(number) = release.and_then(|release| release.undone_release) {
        facts.add("Undoes Release", number);
    }
    facts.add("Version", job.version);
    facts.add("Stable", job.stable);
    facts.add("Submit Date", time::at(job.submit_time));
    if let Some(submitter) = &job.submitter {
        facts.add("Submitter", submitter.to_string());
        if !submitter.commit.is_empty() {
            facts.add("Commit", &submitter.commit);
        }
    }
    if let Some(tag) = &job.version_tag {
        facts.add("Tag Name", &tag.name);
        facts.add_some("Tag Description", nomad::choose("", &tag.description));
    }
    if let Some(release) = release {
        if let Some(version) = release.reverts_to {
            facts.add("Reverts To", version);
        }
        for change in &release.changes {
            facts.add("Changed", change);
        }
        for (task, image) in &release.images {
            facts.add("Image", format!("{task}: {image}"));
        }
        for note in &release.notes {
            facts.add("Note", note);
        }
    }
    let text = facts.for_nomad("Version|Stable|Submit Date|Tag Name?|Tag Description?").render(style);
    match difference {
        Some(difference) => format!("{text}\nDiff        =\n{}", diff::render(&difference, style, false)),
        None => text,
    }
}

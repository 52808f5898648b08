//! `compose scale`: change the number of a service's containers, and nothing else.
//!
//! Some settings follow from that number, such as the sharing of volumes and the spread over nodes. So the files are converted with the
//! old and with the new numbers, and the deployed jobs get the difference.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;
use serde_json::Value;

use super::build::BuildFlags;
use super::deployed::{self, DeployedProject, name_of};
use super::interrupts::Interrupts;
use super::needed::NeededServices;
use super::prepare::{self, Prepared};
use super::progress::Goal;
use super::up::parse_scale;
use super::{ProjectFlags, merge, submit, target};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use pannier_compose::Options;
use pannier_model::volume::AccessMode;
use pannier_wire::types::job::JobRegisterRequest;

/// Set the number of containers of services, until the next `up`
#[derive(Args)]
#[command(after_help = "\
A deployed service keeps its settings, even if the file has changed. Other services start from the file.

Examples:
  pannier compose scale worker=4")]
pub struct ScaleArgs {
    /// The services with their numbers
    #[arg(value_name = "SERVICE=NUMBER", required = true, value_parser = parse_scale)]
    scales: Vec<(String, u32)>,
    /// Do not start the services that they depend on
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

/// A deployed setting is not the one from which the files start.
#[derive(Debug, PartialEq, Eq)]
struct Conflict;

impl ScaleArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut counts: BTreeMap<String, u32> = self.scales.into_iter().collect();
        let services: Vec<String> = counts.keys().cloned().collect();
        let outline = self.project.outline(&session.client, &services).await?;
        let options = self.project.options(&services)?;
        let known = DeployedProject::find(&session.client, &outline.name).await?.services();
        let mut needed = Box::pin(NeededServices::dependencies_of(&session, &outline, if self.no_deps { &[] } else { &services })).await?;
        needed.missing.extend(services.iter().filter(|name| !known.contains(name)).cloned());
        Box::pin(BuildFlags::default().provide_images(&session, &outline, &needed.missing)).await?;
        Box::pin(needed.start(Options { scales: counts.clone(), ..options.clone() }, &mut Interrupts::default())).await?;
        counts.retain(|name, _| known.contains(name));
        if !counts.is_empty() {
            Box::pin(set_counts(&session, &outline.name, options, counts)).await?;
        }
        Ok(Exit::Ok)
    }
}

async fn set_counts(session: &Session, name: &str, mut options: Options, counts: BTreeMap<String, u32>) -> anyhow::Result<()> {
    let client = &session.client;
    let project = DeployedProject::find(client, name).await?;
    options.target = Box::pin(target::discover(client, &project)).await?;
    options.keeps_variables = true;
    options.scales = project.groups().filter_map(|group| Some((name_of(group).to_owned(), count_of(group)?))).collect();
    let (_, old_jobs) = Box::pin(prepare::convert(client, &project, &mut options)).await?;
    options.scales.extend(counts.clone());
    let (_, new_jobs) = Box::pin(prepare::convert(client, &project, &mut options)).await?;

    let scaled = counts.keys().cloned().collect();
    let mut prepared = Box::pin(Prepared::starting(client, project, &scaled)).await?;
    for request in &mut prepared.requests {
        let (Some(old), Some(new)) = (job_in(&old_jobs, &request.job["ID"]), job_in(&new_jobs, &request.job["ID"])) else { continue };
        if scale_job(&mut request.job, old, new).is_err() {
            bail!(
                "the file differs from the deployed project in a setting that depends on the number of containers. \
                 Use the deployed version of the file, or deploy this one with `pannier compose up --scale`"
            );
        }
        if let Some(former) = prepared.before.jobs.iter().find(|former| request.job["ID"] == former.id.as_str()) {
            request.submission = deployed::source(client, former).await?;
        }
    }
    Box::pin(submit::deploy(session, prepared, Goal::STARTED, true)).await
}

fn count_of(group: &Value) -> Option<u32> {
    merge::created_count(group).or_else(|| u32::try_from(group["Count"].as_u64()?).ok())
}

fn job_in<'a>(requests: &'a [JobRegisterRequest], id: &Value) -> Option<&'a Value> {
    requests.iter().map(|request| &request.job).find(|job| job["ID"] == *id)
}

fn scale_job(deployed: &mut Value, old: &Value, new: &Value) -> Result<(), Conflict> {
    for group in merge::groups_mut(deployed) {
        if let (Some(old), Some(new)) = (merge::group(old, name_of(group)), merge::group(new, name_of(group))) {
            apply_difference(group, old, new)?;
        }
    }
    // With spread replicas, the constraint for the project's node moves from the job to the other groups.
    apply_difference(&mut deployed["Constraints"], &old["Constraints"], &new["Constraints"])
}

/// Changes those fields of `deployed` in which `new` differs from `old`.
fn apply_difference(deployed: &mut Value, old: &Value, new: &Value) -> Result<(), Conflict> {
    // A volume that has had several writers keeps allowing them, so that none is restarted for that.
    if old == new || *deployed == *new || *deployed == AccessMode::MultiWriter.name() {
        return Ok(());
    }
    match (deployed, old, new) {
        (Value::Object(fields), Value::Object(old_fields), Value::Object(new_fields)) => {
            for key in old_fields.keys().chain(new_fields.keys()).filter(|key| old[key.as_str()] != new[key.as_str()]) {
                apply_difference(fields.entry(key.as_str()).or_insert(Value::Null), &old[key.as_str()], &new[key.as_str()])?;
            }
        }
        (Value::Array(items), Value::Array(old), Value::Array(new)) if items.len() == old.len() && old.len() == new.len() => {
            for (position, item) in items.iter_mut().enumerate() {
                apply_difference(item, &old[position], &new[position])?;
            }
        }
        (deployed, old, new) if *deployed == *old || deployed.is_number() => deployed.clone_from(new),
        _ => return Err(Conflict),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_the_number_changes_reaches_the_deployed_service() {
        let group =
            |count: u32, image: &str, volume: &str, mode: &str| json!({"Count": count, "Image": image, volume: {"AccessMode": mode}});
        let shared = AccessMode::MultiWriter.name();
        let one = group(1, "branch", "data", "");
        let two = group(2, "branch", "data", shared);
        let mut deployed = group(1, "live", "data", "");
        assert_eq!(apply_difference(&mut deployed, &one, &two), Ok(()));
        assert_eq!(deployed, group(2, "live", "data", shared));
        assert_eq!(apply_difference(&mut deployed, &two, &one), Ok(()));
        assert_eq!(deployed, group(1, "live", "data", shared));
        assert_eq!(apply_difference(&mut group(1, "live", "other", ""), &one, &two), Err(Conflict));
    }
}

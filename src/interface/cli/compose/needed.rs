//! Starts the services that `run` and `scale` need. Neither is a release, so a deployed service starts as the cluster has it. The files
//! only add services that are missing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;

use super::deployed::{self, DeployedProject};
use super::interrupts::Interrupts;
use super::prepare::{self, Prepared, Request};
use super::progress::{Goal, Need};
use super::{submit, target};
use crate::connection::Session;
use crate::output::note;
use pannier_compose::{Options, Project};

const ONLY_UP: &str = "Only `pannier compose up` changes what is deployed.";

pub struct NeededServices<'a> {
    session: &'a Session,
    outline: &'a Project,
    project: DeployedProject,
    pub deployed: BTreeSet<String>,
    pub missing: BTreeSet<String>,
    /// The services that have to do more than start.
    needs: BTreeMap<String, Need>,
    pub removes_orphans: bool,
}

impl<'a> NeededServices<'a> {
    /// Finds the services that the `named` ones depend on.
    pub async fn dependencies_of(session: &'a Session, outline: &'a Project, named: &[String]) -> anyhow::Result<Self> {
        let project = DeployedProject::find(&session.client, &outline.name).await?;
        let known = project.services();
        let dependencies = outline.with_dependencies(named).into_iter().filter(|name| !named.contains(name));
        let (deployed, mut missing): (Vec<_>, Vec<_>) = dependencies.partition(|name| known.contains(name));
        let is_step = |name: &String| match known.contains(name) {
            true => project.is_step(name),
            false => outline.service(name).is_some_and(|service| service.runs_once),
        };
        // A new migration belongs to a version of a deployed service that has not been released.
        let of_deployed = outline.services.iter().filter(|service| known.contains(&service.name)).flat_map(|service| &service.dependencies);
        let skipped: BTreeSet<&String> = of_deployed.filter(|name| missing.contains(name) && is_step(name)).collect();
        for step in &skipped {
            note(&format!("The service {step:?} does not run, because it is not deployed. {ONLY_UP}"));
        }
        missing.retain(|name| !skipped.contains(name));
        let mut needs = BTreeMap::new();
        for service in named.iter().filter_map(|name| outline.service(name)) {
            needs.extend(service.awaits_health.iter().map(|name| (name.clone(), Need::Healthy)));
            needs.extend(service.dependencies.iter().filter(|name| is_step(name)).map(|name| (name.clone(), Need::Succeeded)));
        }
        let deployed = project.with_dependencies(&deployed);
        Ok(Self { session, outline, project, deployed, missing: missing.into_iter().collect(), needs, removes_orphans: false })
    }

    /// Returns `false` after Ctrl-C.
    pub async fn start(self, mut options: Options, interrupts: &mut Interrupts) -> anyhow::Result<bool> {
        let Self { session, outline, project, deployed, missing, needs, removes_orphans } = self;
        let client = &session.client;
        if !deployed.is_empty() {
            let prepared = Box::pin(Prepared::starting(client, project, &deployed)).await?;
            // A deployed service may need a missing one to become healthy.
            let first_needs = if missing.is_empty() { needs.clone() } else { BTreeMap::new() };
            if !deploy(session, prepared, &first_needs, interrupts).await? {
                return Ok(false);
            }
        }
        let mut request = Request { skips_dependencies: true, removes_orphans, ..Request::default() };
        if !missing.is_empty() {
            request.services.extend(missing);
        } else if removes_orphans && !deployed.is_empty() {
            // These services exist, so the request only removes the orphans.
            request.services.extend(deployed.iter().cloned());
            request.only_creates = true;
            options.keeps_variables = true;
        } else {
            return Ok(true);
        }
        let preparing = Box::pin(prepare::from_files(client, outline, &mut options, &request));
        let Some((file, mut prepared)) = interrupts.until_first(preparing).await.transpose()? else { return Ok(false) };
        require_only_additions(&file, &prepared, removes_orphans)?;
        prepared.awaited.extend(deployed.into_iter().filter(|name| needs.contains_key(name)).map(|name| (name, Need::Started)));
        if !deploy(session, prepared, &needs, interrupts).await? {
            return Ok(false);
        }
        target::record(client, &file, options.target.directory.is_some()).await?;
        Ok(true)
    }
}

/// Returns `false` after Ctrl-C.
async fn deploy(
    session: &Session,
    mut prepared: Prepared,
    needs: &BTreeMap<String, Need>,
    interrupts: &mut Interrupts,
) -> anyhow::Result<bool> {
    for (service, need) in &mut prepared.awaited {
        *need = needs.get(service).copied().unwrap_or(Need::Started);
    }
    Ok(Box::pin(submit::deploy_until(session, prepared, Goal::STARTED, true, interrupts)).await?.is_some())
}

/// Fails if the change would remove a deployed service, or give its job another place, schedule or `meta`. The groups are copied as they are.
fn require_only_additions(file: &Project, prepared: &Prepared, removes_orphans: bool) -> anyhow::Result<()> {
    for former in prepared.before.jobs.iter().filter(|job| !job.stop) {
        let old = deployed::model(former.json())?;
        let Some(request) = prepared.requests.iter().find(|request| request.job["ID"] == former.id.as_str()) else { continue };
        let new = deployed::model(&request.job)?;
        // The first bind of a directory ties the project to the node on which it runs.
        let is_tied = file.home.is_some() && old.constraints.iter().all(|constraint| new.constraints.contains(constraint));
        let stays = (is_tied || old.constraints == new.constraints) && old.datacenters == new.datacenters && old.periodic == new.periodic;
        for group in old.groups.iter().filter(|group| !group.run_once) {
            let is_removed = !removes_orphans && new.group(&group.name).is_none();
            if !stays || is_removed || old.meta != new.meta {
                bail!("starting the missing services from these files would change the deployed service {:?}. {ONLY_UP}", &*group.name);
            }
        }
    }
    Ok(())
}

//! Starts the services that `start`, `run` and `scale` need. A deployed service starts as the cluster has it. The files only add services
//! that are missing.

use std::collections::{BTreeMap, BTreeSet};

use super::deployed::DeployedProject;
use super::interrupts::Interrupts;
use super::prepare::{self, Request};
use super::release::{self, Goal, Need};
use super::target;
use crate::connection::Session;
use crate::output::note;
use pannier_compose::{Options, Project};
use pannier_model::workflow::Condition;
use pannier_wire::types::project::ReleaseRequest;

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
            needs.extend(service.dependencies.iter().filter(|name| is_step(name)).map(|name| (name.clone(), Need::Healthy)));
        }
        let deployed = project.with_dependencies(&deployed);
        Ok(Self { session, outline, project, deployed, missing: missing.into_iter().collect(), needs, removes_orphans: false })
    }

    /// Returns `false` after Ctrl-C.
    pub async fn start(self, mut options: Options, interrupts: &mut Interrupts) -> anyhow::Result<bool> {
        let Self { session, outline, project, deployed, missing, needs, removes_orphans } = self;
        let client = &session.client;
        let mut goal = Goal::of(deployed.clone(), Need::Started);
        // A deployed service may need a missing one to become healthy.
        if missing.is_empty() {
            goal.services.extend(needs.clone().into_iter().filter(|(name, _)| deployed.contains(name)));
        }
        if !Box::pin(start_deployed(session, &project, goal, interrupts)).await? {
            return Ok(false);
        }
        let needs_health = !needs.is_empty();
        let mut goal = Goal::of(missing.clone(), Need::Started);
        goal.services.extend(needs);
        let mut request = Request { skips_dependencies: true, only_adds: true, removes_orphans, needs_health, ..Request::default() };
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
        let Some(prepared) = interrupts.until_first(preparing).await.transpose()? else { return Ok(false) };
        if Box::pin(release::deploy(session, &project.name, prepared.release, &goal, interrupts)).await?.is_none() {
            return Ok(false);
        }
        target::record(client, &prepared.project, options.target.directory.is_some()).await?;
        Ok(true)
    }
}

/// What the `named` services need of others, as they are deployed.
pub fn deployed_dependencies(project: &DeployedProject, named: &[String]) -> Goal {
    let mut goal = Goal::of(project.with_dependencies(named), Need::Started);
    let awaited = named.iter().flat_map(|name| project.dependencies(name)).filter(|block| block.condition != Some(Condition::Started));
    goal.services.extend(awaited.map(|block| (block.group.to_string(), Need::Healthy)));
    let known = project.services();
    goal.services.retain(|name, _| known.contains(name) && !named.contains(name));
    goal
}

/// Starts the services of the goal. Returns `false` after Ctrl-C.
pub async fn start_deployed(
    session: &Session,
    project: &DeployedProject,
    mut goal: Goal,
    interrupts: &mut Interrupts,
) -> anyhow::Result<bool> {
    if goal.services.is_empty() {
        return Ok(true);
    }
    goal.resume(&project.existing(&session.client, &[]).await?);
    let request = ReleaseRequest { start: Some(goal.services.keys().cloned().collect()), no_rollback: true, ..ReleaseRequest::default() };
    Ok(Box::pin(release::deploy(session, &project.name, request, &goal, interrupts)).await?.is_some())
}

//! Changes the variables of a Compose project, and makes a release of the services that use them.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use super::Outcome;
use super::release_watch::Watched;
use crate::components::{self, encoded_segment};
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::project_variables::{self, Items};
use crate::pages::sources;
use pannier_auth::{Capability, Resource};
use pannier_compose::{Project, ProjectVariables, is_distinctive};
use pannier_model::container::ONE_OFF_KEY;
use pannier_model::{AllocClientStatus, Job, JobKey};
use pannier_util::task::detach;
use pannier_wire::types::job::{JobRegisterRequest, JobRegisterResponse};
use pannier_wire::types::variable::Variable;

/// How long the response waits for the result of a release. Proxies end a request that takes much longer.
const RESPONSE_WAIT: Duration = Duration::from_secs(20);

/// Returns the new modify index.
async fn store(context: &PageContext, namespace: &str, path: &str, items: &Items, index: u64) -> Result<u64, RequestError> {
    let address = format!("{}&cas={index}", project_variables::address(namespace, path));
    match context.call::<Variable>(Method::PUT, &address, &json!({ "Items": items })).await {
        // The body of a conflict is the variable, with its secrets.
        Err(error) if error.status == StatusCode::CONFLICT => Err(RequestError::bad(format!("{path} has just changed; try again"))),
        other => other.map(|stored| stored.modify_index),
    }
}

/// A variable before and after the change.
struct Change {
    path: String,
    former: Variable,
    items: Items,
}

async fn changes(context: &PageContext, job: &Job, values: &Items, stored: &Items) -> Result<Vec<Change>, RequestError> {
    let mut changes = Vec::new();
    let replaced = || stored.iter().filter(|(name, old)| is_distinctive(old) && values.get(*name).is_some_and(|new| new != *old));
    let refuse_other_use = |text: &str| match replaced().find(|(_, old)| text.contains(*old)) {
        Some((name, _)) => Err(RequestError::bad(format!(
            "nothing was changed: the value of {name} is also in a file or a setting of the project, so deploy its file with the new value"
        ))),
        None => Ok(()),
    };
    refuse_other_use(&pannier_jobspec::json::job_to_value(job)["TaskGroups"].to_string())?;
    for group in job.groups.iter().filter(|group| group.variable_mark().is_some()) {
        let path = format!("nomad/jobs/{}/{}", job.key.id, group.name);
        let former = project_variables::read(context, &job.key.namespace, &path).await?;
        let mut items = former.items.clone().unwrap_or_default();
        let is_own_item = |item: &String| stored.keys().any(|name| ProjectVariables::item(name) == *item);
        items.iter().filter(|(item, _)| !is_own_item(item)).try_for_each(|(_, text)| refuse_other_use(text))?;
        for (name, value) in values {
            items.get_mut(&ProjectVariables::item(name)).into_iter().for_each(|item| item.clone_from(value));
        }
        if former.items.as_ref().is_none_or(|former| *former == items) {
            continue;
        }
        if context.state.allocations_of_job(&job.key).any(|row| row.group == group.name && row.is_stopped_in_place()) {
            return Err(RequestError::bad(format!("nothing was changed: the release would start the stopped service {}", group.name)));
        }
        changes.push(Change { path, former, items });
    }
    Ok(changes)
}

/// Returns the job's new modify index. A refused job gets its variables back.
async fn release(context: &PageContext, job: &Job, changes: &[Change]) -> Result<u64, RequestError> {
    let (namespace, mut indexes) = (&*job.key.namespace, BTreeMap::new());
    let registered = async {
        let mut document: Value =
            context.get(&format!("/v1/job/{}?namespace={}", encoded_segment(&job.key.id), encoded_segment(namespace))).await?;
        for Change { path, former, items } in changes {
            indexes.insert(path.clone(), store(context, namespace, path, items, former.modify_index).await?);
        }
        pannier_gitops::project_variables::mark(&mut document, &indexes);
        let request =
            JobRegisterRequest { job: document, enforce_index: true, job_modify_index: job.job_modify_index, ..Default::default() };
        context.call::<JobRegisterResponse>(Method::PUT, "/v1/jobs", &request).await.map(|response| response.job_modify_index)
    };
    let result = registered.await;
    for Change { path, former, .. } in changes.iter().filter(|_| result.as_ref().is_err_and(|error| error.status.as_u16() <= 500)) {
        if let Some(index) = indexes.get(path) {
            store(context, namespace, path, &former.items.clone().unwrap_or_default(), *index).await?;
        }
    }
    result
}

/// What one form has changed so far.
struct Update {
    context: PageContext,
    namespace: String,
    /// The variable of the project.
    own: Change,
    releases: Vec<(Watched, Vec<Change>)>,
}

impl Update {
    async fn write(&mut self, releases: Vec<(Job, Vec<Change>)>) -> Result<(), RequestError> {
        for (job, changes) in releases {
            let job_modify_index = Box::pin(release(&self.context, &job, &changes)).await?;
            let services = self
                .context
                .state
                .allocations_of_job(&job.key)
                .filter(|row| row.client_status == AllocClientStatus::Running && !row.is_terminal())
                .filter(|row| changes.iter().any(|change| change.path == job.variable_path(&row.group)))
                .map(|row| row.group.clone())
                .collect();
            self.releases.push((Watched { key: job.key.clone(), job_modify_index, services }, changes));
        }
        store(&self.context, &self.namespace, &self.own.path, &self.own.items, self.own.former.modify_index).await.map(drop)
    }

    /// Waits until the services are healthy, and undoes the change if one fails.
    async fn confirm(self) -> Result<(), RequestError> {
        for (watched, _) in &self.releases {
            if let Some(reason) = watched.failure(&self.context.site.store).await {
                return Err(Box::pin(self.undone(RequestError::bad(reason))).await);
            }
        }
        Ok(())
    }

    /// Undoes the change, and adds the result to the `error` that is the reason.
    async fn undone(&self, error: RequestError) -> RequestError {
        let message = match self.undo().await {
            Ok(()) => format!("{error}. The project keeps its old values"),
            Err(other) => format!("{error}. The old values could not be restored, so set them again: {other}"),
        };
        RequestError { message, ..error }
    }

    async fn undo(&self) -> Result<(), RequestError> {
        let (context, namespace) = (&self.context, self.namespace.as_str());
        for (watched, changes) in &self.releases {
            let mut reversed = Vec::new();
            for change in changes {
                reversed.extend(self.reversal(change).await?);
            }
            // This server may not have applied the release yet.
            let local = &context.site.store;
            let mut applied = local.watch_applied();
            let _ = tokio::time::timeout(RESPONSE_WAIT, applied.wait_for(|_| local.load().index() >= watched.job_modify_index)).await;
            let job = local.load().job(&watched.key).cloned();
            if let Some(job) = job.filter(|job| !job.stop && !reversed.is_empty()) {
                Box::pin(release(context, &job, &reversed)).await?;
            }
        }
        let Some(Change { path, former, items }) = self.reversal(&self.own).await? else { return Ok(()) };
        if items.is_empty() {
            let address = format!("{}&cas={}", project_variables::address(namespace, &path), former.modify_index);
            // The body of a conflict is the variable, with its secrets.
            let deleted = context.open(Method::DELETE, &address, &()).await.map(drop);
            return deleted.map_err(|error| RequestError::bad(format!("{path} cannot be deleted ({})", error.status)));
        }
        store(context, namespace, &path, &items, former.modify_index).await.map(drop)
    }

    /// `None` if the variable is no longer as the change has left it, as after an automatic revert.
    async fn reversal(&self, change: &Change) -> Result<Option<Change>, RequestError> {
        let present = project_variables::read(&self.context, &self.namespace, &change.path).await?;
        let is_own = present.items.as_ref() == Some(&change.items);
        Ok(is_own.then(|| Change { path: change.path.clone(), former: present, items: change.former.items.clone().unwrap_or_default() }))
    }
}

pub async fn set_variables(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let (namespace, project, values) = (form.needed("namespace")?, form.needed("project")?.trim(), project_variables::given(form)?);
    let path = ProjectVariables::path(project);
    let stored = project_variables::read(context, namespace, &path).await?;
    let is_own = |job: &Job| {
        job.meta.get(Project::META_KEY).or(job.periodic.as_ref().and(job.meta.get(ONE_OFF_KEY))).is_some_and(|name| **name == *project)
    };
    let jobs: Vec<_> = context.state.jobs().filter(|job| *job.key.namespace == *namespace && !job.stop && is_own(job)).collect();
    let mut releases = Vec::new();
    let former = stored.items.clone().unwrap_or_default();
    for job in jobs {
        // The sync of a source has the files and its own rights, so it makes the releases that this form cannot make.
        let has_source = context.state.source_of_job(&job.key).is_some();
        if has_source && !context.state.allows(Capability::RegisterJob, Resource::Job(&job.key)) {
            continue;
        }
        match changes(context, job, &values, &former).await {
            Ok(changes) if !changes.is_empty() => releases.push((Job::clone(job), changes)),
            Err(error) if !has_source => return Err(error),
            _ => {}
        }
    }
    let own = Change { path, former: stored, items: former.into_iter().chain(values).collect() };
    let mut update = Update { context: context.clone(), namespace: namespace.to_owned(), own, releases: Vec::new() };
    if let Err(error) = Box::pin(update.write(releases)).await {
        return Err(if update.releases.is_empty() { error } else { Box::pin(update.undone(error)).await });
    }
    // A release that fails is undone also after the user has left the page.
    if let Ok(Ok(result)) = tokio::time::timeout(RESPONSE_WAIT, detach(update.confirm())).await {
        result?;
    }
    let (key, shown) = (JobKey::new(namespace, project), Some(form.get("source")).filter(|source| !source.is_empty()));
    if let Some(source) = shown.or_else(|| Some(context.state.source_of_job(&key)?.0)) {
        // A paused source takes the values when it is resumed.
        let _ = context.open(Method::PUT, &format!("/v1/source/{}/sync", encoded_segment(source)), &()).await;
    }
    Ok(Outcome::Back(shown.map_or_else(|| format!("{}/project", components::job_address(&key)), sources::address)))
}

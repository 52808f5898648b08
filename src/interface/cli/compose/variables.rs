//! Stores the variables with a project's passwords. `project_variables` explains how a changed one replaces its service.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::deployed::items;
use super::merge;
use crate::output::note;
use pannier_client::{Client, ClientError, VariableChanged};
use pannier_gitops::project_variables;
use pannier_model::workflow::VARIABLE_INDEX_KEY;
use pannier_wire::types::job::JobRegisterRequest;
use pannier_wire::types::variable::Variable;

type Items = BTreeMap<String, String>;

/// The variables that one command has stored.
#[derive(Default)]
pub struct StoredVariables {
    /// Modify indexes by path.
    indexes: BTreeMap<String, u64>,
    /// The former and the new content of the changed ones.
    replaced: Vec<(String, Items, Items)>,
    created: Vec<String>,
}

impl StoredVariables {
    /// Writes the variables that differ from the cluster's.
    ///
    /// # Errors
    /// When one cannot be read or written. [`Self::undo`] then restores the others.
    pub async fn store(&mut self, client: &Client, variables: &[pannier_compose::Variable]) -> anyhow::Result<()> {
        for pannier_compose::Variable { path, items } in variables {
            let former = match client.variable(path).await {
                Err(error) if error.is_not_found() => None,
                other => Some(other.with_context(|| format!("cannot read the variable {path}"))?),
            };
            let index = former.as_ref().map_or(0, |former| former.modify_index);
            let former = former.map(|former| former.items.unwrap_or_default());
            if former.as_ref() == Some(items) {
                // This changes nothing, but the servers note that the running version has had these items. A token may lack the right.
                let _ = self.write(client, path, items.clone(), index).await;
                self.indexes.insert(path.clone(), index);
                continue;
            }
            self.write(client, path, items.clone(), index).await?;
            match former {
                Some(former) => self.replaced.push((path.clone(), former, items.clone())),
                None => self.created.push(path.clone()),
            }
        }
        Ok(())
    }

    /// Like [`Self::store`], but writes nothing. A variable that would change gets the index 0, so that a plan replaces its service.
    pub async fn preview(&mut self, client: &Client, variables: &[pannier_compose::Variable]) -> anyhow::Result<()> {
        for pannier_compose::Variable { path, items } in variables {
            let index = match client.variable(path).await {
                Ok(stored) if stored.items.as_ref() == Some(items) => stored.modify_index,
                Err(error) if !error.is_not_found() => return Err(error).context(format!("cannot read the variable {path}")),
                _ => 0,
            };
            self.indexes.insert(path.clone(), index);
        }
        Ok(())
    }

    /// Restores the items that still are as [`Self::store`] has left them. Returns false if there are none, as after a revert.
    pub async fn undo(&mut self, client: &Client) -> anyhow::Result<bool> {
        let mut has_written = false;
        for (path, former, written) in std::mem::take(&mut self.replaced) {
            let stored = client.variable(&path).await.with_context(|| format!("cannot read the variable {path}"))?;
            let present = stored.items.unwrap_or_default();
            let is_own = |name: &String| present.get(name) == written.get(name);
            let mut items = present.clone();
            items.retain(|name, _| !is_own(name));
            items.extend(former.into_iter().filter(|(name, _)| is_own(name)));
            if items == present {
                self.indexes.insert(path, stored.modify_index);
            } else {
                self.write(client, &path, items, stored.modify_index).await?;
                has_written = true;
            }
        }
        for path in std::mem::take(&mut self.created) {
            match client.delete_variable(&path, self.indexes.remove(&path)).await {
                // The former version does not read it, so the rollback goes on.
                Err(error) if error.is_denied() => note(&format!("The new variable {path} stays, because this token may not delete it.")),
                other => drop(other?),
            }
        }
        Ok(has_written)
    }

    async fn write(&mut self, client: &Client, path: &str, items: Items, check_index: u64) -> anyhow::Result<()> {
        let variable = Variable { path: path.to_owned(), items: Some(items), ..Variable::default() };
        match client.write_variable(&variable, Some(check_index)).await.with_context(|| format!("cannot store the variable {path}"))? {
            VariableChanged::Done(stored) => self.indexes.insert(path.to_owned(), stored.modify_index),
            VariableChanged::Conflict(_) => bail!("the variable {path} was changed by someone else at the same time; try again"),
        };
        Ok(())
    }

    /// Writes the modify indexes into the tasks of a job.
    pub fn mark(&self, job: &mut Value) {
        project_variables::mark(job, &self.indexes);
    }
}

/// The paths of the variables that were stored for a job.
pub fn paths(job: &Value) -> Vec<String> {
    let has_variable = |group: &&Value| items(group, "Tasks").iter().any(|task| task["Meta"][VARIABLE_INDEX_KEY].is_string());
    items(job, "TaskGroups").iter().filter(has_variable).map(|group| project_variables::path(&job["ID"], group)).collect()
}

/// The paths of the variables that any stored version of a job needs. Those of removed services are kept for a revert.
pub async fn paths_of_versions(client: &Client, id: &str) -> Result<BTreeSet<String>, ClientError> {
    match client.job_versions(id, false).await {
        Err(error) if error.is_not_found() || error.is_denied() => Ok(BTreeSet::new()),
        other => Ok(other?.versions.iter().flat_map(|job| paths(job.json())).collect()),
    }
}

/// The [`paths_of_versions`], if a variable may belong to a service that the `requests` lack. Versions take long to read.
pub async fn paths_of_removed(client: &Client, id: &str, requests: &[JobRegisterRequest]) -> Result<BTreeSet<String>, ClientError> {
    let prefix = format!("nomad/jobs/{id}/");
    let has_service = |name: &str| requests.iter().any(|request| request.job["ID"] == id && merge::group(&request.job, name).is_some());
    let is_in_use = |path: &str| path.strip_prefix(&prefix).is_some_and(|name| name.starts_with('~') || has_service(name));
    match client.list_variables(prefix.as_str().into()).await {
        Ok(listed) if listed.value.iter().all(|variable| is_in_use(&variable.path)) => Ok(BTreeSet::new()),
        _ => paths_of_versions(client, id).await,
    }
}

/// Deletes those of the `earlier` [`paths_of_versions`] that no version of the `job` needs any more.
pub async fn delete_unused(client: &Client, job: &Value, mut earlier: BTreeSet<String>) -> Result<(), ClientError> {
    // A variable at the path of a present service may be an operator's.
    earlier.retain(|path| items(job, "TaskGroups").iter().all(|group| project_variables::path(&job["ID"], group) != *path));
    if !earlier.is_empty() {
        let versions = client.job_versions(job["ID"].as_str().unwrap_or_default(), false).await?.versions;
        let needed: Vec<String> = versions.iter().flat_map(|version| paths(version.json())).collect();
        let unused: Vec<String> = earlier.into_iter().filter(|path| !needed.contains(path)).collect();
        delete(client, &unused).await;
    }
    Ok(())
}

/// Deletes the variables of removed services. The change itself has succeeded, so a failure is only a warning.
pub async fn delete(client: &Client, paths: &[String]) {
    for path in paths {
        if let Some(error) = client.delete_variable(path, None).await.err().filter(|error| !error.is_not_found()) {
            note(&format!("warning: the secrets of a removed service stay ({error}); `pannier var purge {path}` deletes them"));
        }
    }
}

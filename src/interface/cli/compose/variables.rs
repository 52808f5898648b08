//! Stores the secrets of services where no release does, such as for temporary jobs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::deployed;
use pannier_client::{Client, VariableChanged};
use pannier_model::workflow::VARIABLE_INDEX_KEY;
use pannier_model::{Job, TaskGroup};
use pannier_wire::types::variable::Variable;

type Items = BTreeMap<String, String>;

/// The variables that one command has stored.
#[derive(Default)]
pub struct StoredVariables {
    /// Modify indexes by path.
    indexes: BTreeMap<String, u64>,
}

impl StoredVariables {
    /// Writes the variables that differ from the cluster's.
    ///
    /// # Errors
    /// When one cannot be read or written.
    pub async fn store(&mut self, client: &Client, variables: &[pannier_compose::Variable]) -> anyhow::Result<()> {
        for pannier_compose::Variable { path, items } in variables {
            let former = match client.variable(path).await {
                Err(error) if error.is_not_found() => None,
                other => Some(other.with_context(|| format!("cannot read the variable {path}"))?),
            };
            let index = former.as_ref().map_or(0, |former| former.modify_index);
            let former = former.map(|former| former.items.unwrap_or_default());
            if former.as_ref() == Some(items) {
                self.indexes.insert(path.clone(), index);
                continue;
            }
            self.write(client, path, items.clone(), index).await?;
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

    async fn write(&mut self, client: &Client, path: &str, items: Items, check_index: u64) -> anyhow::Result<()> {
        let variable = Variable { path: path.to_owned(), items: Some(items), ..Variable::default() };
        match client.write_variable(&variable, Some(check_index)).await.with_context(|| format!("cannot store the variable {path}"))? {
            VariableChanged::Done(stored) => self.indexes.insert(path.to_owned(), stored.modify_index),
            VariableChanged::Conflict(_) => bail!("the variable {path} was changed by someone else at the same time; try again"),
        };
        Ok(())
    }

    /// Writes the modify indexes into the tasks of a job, so that new values replace its containers.
    pub fn mark(&self, job: &mut Value) {
        let id = job["ID"].as_str().unwrap_or_default().to_owned();
        for group in job["TaskGroups"].as_array_mut().into_iter().flatten() {
            let Some(index) = self.indexes.get(&path_of(&id, group["Name"].as_str().unwrap_or_default())) else { continue };
            for task in group["Tasks"].as_array_mut().into_iter().flatten() {
                task["Meta"][VARIABLE_INDEX_KEY] = index.to_string().into();
            }
        }
    }
}

fn path_of(job: &str, group: &str) -> String {
    format!("nomad/jobs/{job}/{group}")
}

/// The paths of the variables that were stored for a job.
pub fn paths(job: &Job) -> Vec<String> {
    let has_variable = |group: &&TaskGroup| group.tasks.iter().any(|task| task.meta.contains_key(VARIABLE_INDEX_KEY));
    job.groups.iter().filter(has_variable).map(|group| path_of(&job.key.id, &group.name)).collect()
}

/// The paths of the variables that any stored version of a job needs. Those of removed services are kept for a revert.
pub async fn paths_of_versions(client: &Client, id: &str) -> anyhow::Result<BTreeSet<String>> {
    match client.job_versions(id, false).await {
        Err(error) if error.is_not_found() || error.is_denied() => Ok(BTreeSet::new()),
        other => {
            let versions = other?.versions.iter().map(|job| deployed::stored_model(job.json())).collect::<anyhow::Result<Vec<_>>>()?;
            Ok(versions.iter().flat_map(paths).collect())
        }
    }
}

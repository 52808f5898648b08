//! Reverts, and the parts of releases that need the keys of variables.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{Registered, Server, ServerError, check_registration};
use pannier_model::actor::Actor;
use pannier_model::release::{Release, Revert, RevertedItems};
use pannier_model::variable::{Items, SealedItems, VariableChange, VariableKey};
use pannier_model::{EvalTrigger, Job};
use pannier_state::requests::RevertJob;
use pannier_state::{Command, State, Submission};
use pannier_util::clock::Timestamp;

impl Server {
    /// Registers an earlier version as a new version.
    pub async fn revert_job(&self, request: RevertJob) -> Result<Registered, ServerError> {
        let RevertJob { key, version, enforce_prior, submitter, repeats_steps } = request;
        if let Some(before) = self.registered_before(&key) {
            return Ok(before);
        }
        check_registration(&self.store().load())?;
        let current = self.existing_job(&key)?;
        if let Some(expected) = enforce_prior.filter(|expected| *expected != current.version) {
            return Err(ServerError::Invalid(vec![format!("Current job has version {}; enforcing version {expected}", current.version)]));
        }
        if version == current.version {
            return Err(ServerError::Invalid(vec![format!("can't revert to current version {version}")]));
        }
        let state = self.store().load();
        let earlier = state.job_versions(&key).into_iter().find(|job| job.version == version);
        let earlier = earlier.ok_or(ServerError::NotFound("job version not found".into()))?;
        let submission = state.submission(&earlier.reference()).map(|row| Submission::clone(row));
        // If there is a source, every server knows the field.
        let is_revert = state.source_of(&key).is_some();
        let submitter = submitter.map(|actor| Arc::new(Actor { is_revert, ..Actor::clone(&actor) }));
        let mut job = Job { stop: false, submitter, ..Job::clone(&earlier) };
        if self.can_have_release(&job).await {
            let mut revert = Revert { repeats_steps, ..Revert::default() };
            for (group, own) in job.release.iter_mut().flat_map(|release| &mut Arc::make_mut(release).variables) {
                if let Some((items, names)) = self.revert_items(&state, &earlier, group) {
                    own.set_last_items(&items);
                    revert.items.insert(group.clone(), names);
                }
            }
            job = job.restored(&current, revert);
        }
        // The namespace may have been restricted since that version was registered.
        let mut problems = state.namespace(&key.namespace).map(|namespace| namespace.problems(&job)).unwrap_or_default();
        problems.extend(self.missing_secrets(&state, &job, version));
        if !problems.is_empty() {
            return Err(ServerError::Invalid(problems));
        }
        let is_same = current.same_specification(&job) && !state.reverts_more_than_specification(&job, &current);
        if is_same && state.failed_deployment_of(&current).is_some() {
            // A rollback has failed. A registration would change nothing.
            return self.redeploy(&current, job.submitter, None).await;
        }
        self.register(job, submission, Some(current.job_modify_index), None, EvalTrigger::JobRegister).await
    }

    /// The items that `target` last ran with, except those whose present value is an operator's. `None` if the variable is missing,
    /// locked or unreadable.
    fn revert_items(&self, state: &State, target: &Job, group: &str) -> Option<(SealedItems, RevertedItems)> {
        let row = state.variable_of_group(target, group).filter(|row| row.lock.is_none())?;
        let open = |items: &SealedItems| self.unseal_items(state, &row.key, items).ok();
        let own = target.own_variable(group)?;
        let (present, stored, former) = (open(&row.items)?, open(&own.items)?, open(own.last_items())?);
        // For each version since the target, what Compose has stored and what the variable held in the end.
        let mut since: Vec<(Items, Items)> = Vec::new();
        for version in state.job_versions(&target.key).iter().filter(|job| job.version >= target.version) {
            let Some(own) = version.own_variable(group) else { continue };
            let last = if since.is_empty() { present.clone() } else { open(own.last_items())? };
            since.push((open(&own.items)?, last));
        }
        let (mut items, mut names) = (Items::new(), RevertedItems { index: row.modify_index, ..RevertedItems::default() });
        for name in present.keys().chain(former.keys()).collect::<BTreeSet<_>>() {
            let value = present.get(name);
            let is_kept = since.iter().any(|(stored, last)| stored.get(name) != value && last.get(name) == value);
            if is_kept {
                names.kept.push(name.as_str().into());
            } else if former.get(name) != value {
                names.restored.push(name.as_str().into());
            }
            let chosen = if is_kept { value } else { former.get(name) };
            items.extend(chosen.map(|value| (name.clone(), value.clone())));
        }
        Some((if items == stored { own.items.clone() } else { self.seal_items(state, &row.key, &items).ok()? }, names))
    }

    /// Saves the items that a write is about to replace, if they are those of a Compose service.
    pub(crate) async fn record_in_releases(&self, key: &VariableKey, check_index: Option<u64>) -> Result<(), ServerError> {
        let state = self.store().load();
        let is_refused = check_index.is_some() && check_index != state.variable(&key.namespace, &key.path).map(|row| row.modify_index);
        if !is_refused && !state.versions_to_record(key).is_empty() && self.raft().can_use_level(Release::SINCE).await {
            let change = Box::new(VariableChange::Record);
            self.propose_preparation(Command::ChangeVariable { key: key.clone(), change, at: Timestamp::now() }).await?;
        }
        Ok(())
    }

    /// Why tasks could not start after the revert `job`. Only the job's own variables are examined: the caller may not know of others.
    fn missing_secrets(&self, state: &State, job: &Job, version: u64) -> BTreeSet<String> {
        let mut problems = BTreeSet::new();
        for group in job.groups.iter().filter(|group| group.count > 0) {
            for task in &group.tasks {
                let parts = ["nomad/jobs", &*job.key.id, &*group.name, &*task.name];
                let is_own = |path: &str| (1..=parts.len()).any(|depth| parts[..depth].join("/") == path);
                for (path, item) in task.variable_items(&job.key.namespace).filter(|(path, _)| is_own(path)) {
                    let key = VariableKey { namespace: job.key.namespace.clone(), path: path.into() };
                    let restored = state.items_to_restore(job, &group.name).filter(|_| path == job.variable_path(&group.name));
                    let sealed = restored.or_else(|| state.variable(&key.namespace, path).map(|row| &row.items));
                    let cause = match sealed.map(|sealed| self.unseal_items(state, &key, sealed)) {
                        Some(Ok(items)) if items.contains_key(item) => continue,
                        Some(Err(error)) => format!("{path}: {error}"),
                        _ => format!("it needs the item {item:?} of the variable {path}; add it with `pannier var put`, and revert again"),
                    };
                    problems.insert(format!("version {version} cannot start, so nothing was changed: {cause}"));
                }
            }
        }
        problems
    }

    /// Encrypts the variables of all releases with the newest key.
    pub(crate) async fn reencrypt_releases(&self) -> Result<(), ServerError> {
        let state = self.store().load();
        let newest = state.root_keys().next_back().map(|key| key.id);
        let mut commands = Vec::new();
        for (job, group, former) in state.variables_of_releases().filter(|(_, _, items)| Some(items.key) != newest) {
            let key = VariableKey { namespace: job.key.namespace.clone(), path: job.variable_path(group).into() };
            // Items from the snapshot of another cluster cannot be read, and nobody can write them again.
            let Ok(items) = self.unseal_items(&state, &key, former) else { continue };
            let items = Box::new(self.seal_items(&state, &key, &items)?);
            commands.push(Command::ReencryptRelease {
                version: job.reference(),
                group: group.clone(),
                items,
                former: Box::new(former.clone()),
            });
        }
        for command in commands {
            self.propose(command).await?;
        }
        Ok(())
    }
}

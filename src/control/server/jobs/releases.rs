//! Reverts, and the parts of releases that need the keys of variables.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::projects::require_newest;
use crate::{Registered, Server, ServerError, check_registration};
use pannier_model::actor::Actor;
use pannier_model::variable::{VariableChange, VariableKey};
use pannier_model::{EvalTrigger, Job};
use pannier_releases::{Change, Reversion, RollbackTarget};
use pannier_state::requests::RevertJob;
use pannier_state::{Command, State, Submission};
use pannier_util::clock::Timestamp;

fn is_main_job(job: &Job) -> bool {
    job.project() == Some(&*job.key.id)
}

impl Server {
    /// Registers an earlier version as a new version. The main job of a project takes the other jobs along.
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
        if is_main_job(&current) && is_main_job(&earlier) {
            let change = Change::Rollback { target: RollbackTarget::JobVersion(version), repeats_steps };
            if let Some(registered) = Box::pin(self.revert_project(&current, change, submitter.clone())).await? {
                return Ok(registered);
            }
        }
        let submission = state.submission(&earlier.reference()).map(|row| Submission::clone(row));
        // If there is a source, every server knows the field.
        let is_revert = state.source_of(&key).is_some();
        let submitter = submitter.map(|actor| Arc::new(Actor { is_revert, ..Actor::clone(&actor) }));
        let mut job = Job { stop: false, submitter, ..Job::clone(&earlier) };
        if self.can_have_release(&job) {
            job = self.reverted_job(&state, &current, &Reversion { job, spared: BTreeSet::new(), keeps_values: false, repeats_steps });
        }
        self.check_revert(&state, &job, version)?;
        let is_same = current.same_specification(&job) && !state.reverts_more_than_specification(&job, &current);
        if is_same && state.failed_deployment_of(&current).is_some() {
            // A rollback has failed. A registration would change nothing.
            return self.redeploy(&current, job.submitter, None).await;
        }
        self.register(job, submission, Some(current.job_modify_index), None, EvalTrigger::JobRegister).await
    }

    /// `None` if the main job needs no new version. It is then evaluated again, like any other unchanged job.
    async fn revert_project(&self, main: &Job, change: Change, author: Option<Arc<Actor>>) -> Result<Option<Registered>, ServerError> {
        let submission = pannier_releases::Submission { author, ..pannier_releases::Submission::new(change) };
        let decide = |state: &State| {
            require_newest(state, main)?;
            self.plan_release(state, &main.key, &submission)
        };
        let written = self.change_project(&main.key, decide).await?;
        Ok(written.into_iter().find(|(id, _)| *id == main.key.id).map(|(_, registered)| registered))
    }

    /// Fails if `job`, which restores `version`, cannot run any more.
    pub(crate) fn check_revert(&self, state: &State, job: &Job, version: u64) -> Result<(), ServerError> {
        // The namespace may have been restricted since that version was registered.
        let mut problems = state.namespace_problems(job);
        problems.extend(self.missing_secrets(state, job, version));
        if problems.is_empty() { Ok(()) } else { Err(ServerError::Invalid(problems)) }
    }

    /// Saves the items that a write is about to replace, if they are those of a Compose service.
    pub(crate) async fn record_in_releases(&self, key: &VariableKey, check_index: Option<u64>) -> Result<(), ServerError> {
        let state = self.store().load();
        let is_refused = check_index.is_some() && check_index != state.variable(&key.namespace, &key.path).map(|row| row.modify_index);
        if !is_refused && !state.versions_to_record(key).is_empty() {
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
                        _ => {
                            format!("it needs the item {item:?} of the variable {path}; add it with `pannier var put`, and roll back again")
                        }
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

//! Reverts, and the parts of releases that need the keys of variables.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{Registered, Server, ServerError, check_registration};
use pannier_model::actor::Actor;
use pannier_model::release::Revert;
use pannier_model::variable::VariableKey;
use pannier_model::{Deployment, DeploymentStatus, EvalTrigger, Job, TaskGroup};
use pannier_state::requests::RevertJob;
use pannier_state::{Command, State, Submission};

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
            job = job
                .restored(&current, Revert { repeats_steps, rewritten: self.rewritten_variables(&state, &current), ..Revert::default() });
        }
        // The namespace may have been restricted since that version was registered.
        let mut problems = state.namespace(&key.namespace).map(|namespace| namespace.problems(&job)).unwrap_or_default();
        problems.extend(self.missing_secrets(&state, &job, version));
        if !problems.is_empty() {
            return Err(ServerError::Invalid(problems));
        }
        let has_failed = |row: &Arc<Deployment>| row.job == current.reference() && row.status == DeploymentStatus::Failed;
        let is_same = current.same_specification(&job) && !state.reverts_more_than_specification(&job, &current);
        if is_same && state.latest_deployment(&key).is_some_and(has_failed) {
            // A rollback has failed. A registration would change nothing.
            return self.redeploy(&current, job.submitter).await;
        }
        self.register(job, submission, Some(current.job_modify_index), None, EvalTrigger::JobRegister).await
    }

    /// See [`Revert::rewritten`]. A `compose up` that the cluster has refused leaves such variables.
    fn rewritten_variables(&self, state: &State, current: &Job) -> Vec<u64> {
        let rewritten = |group: &TaskGroup| {
            let own = current.own_variable(&group.name)?;
            let row = state.variable_of_group(current, &group.name).filter(|row| row.modify_index != own.index)?;
            (self.open_items(state, row).ok()? == self.unseal_items(state, &row.key, &own.items).ok()?).then_some(row.modify_index)
        };
        current.groups.iter().filter_map(rewritten).collect()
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
        for (job, group, own) in state.variables_of_releases().filter(|(_, _, own)| Some(own.items.key) != newest) {
            let key = VariableKey { namespace: job.key.namespace.clone(), path: job.variable_path(group).into() };
            // Items from the snapshot of another cluster cannot be read, and nobody can write them again.
            let Ok(items) = self.unseal_items(&state, &key, &own.items) else { continue };
            let items = Box::new(self.seal_items(&state, &key, &items)?);
            commands.push(Command::ReencryptRelease { version: job.reference(), group: group.clone(), items });
        }
        for command in commands {
            self.propose(command).await?;
        }
        Ok(())
    }
}

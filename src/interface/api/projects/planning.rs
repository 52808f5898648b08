//! Plans a release for a caller.

use std::collections::BTreeMap;

use super::forecast::Forecast;
use super::permissions::Permissions;
use super::{admission, empty_volumes, neighbours, node_paths, node_privileges, site_values, text};
use crate::ApiError;
use crate::call::Call;
use crate::handles::ServerError;
use crate::objects::namespaces;
use pannier_auth::{Capability, Resource};
use pannier_compose::ProjectVariables;
use pannier_model::variable::{check_items, check_path};
use pannier_model::{JobKey, Text};
use pannier_releases::{Change, Deployed, Plan, StoredVariable, Submission, VariableWrite, Writes};
use pannier_state::command::IndexFound;
use pannier_state::{Rejection, State};
use pannier_util::clock::Timestamp;
use pannier_wire::project;
use pannier_wire::types::project::{PlanRefusal, ReleasePlan, ReleaseRequest};
use pannier_wire::types::status::RefusalCode;

pub(crate) struct Planned {
    /// It writes nothing if `shown` has a refusal.
    pub plan: Plan,
    /// It has all refusals, also those that the planner does not know.
    pub shown: ReleasePlan,
    /// Why the real run would fail although `shown` does not refuse it. Only a dry run has these.
    pub failures: Vec<PlanRefusal>,
}

/// Makes all checks of permissions and jobs. The state need not be the cluster's. This may take long, so call it on a blocking thread.
pub(crate) fn plan(call: &Call, state: &State, key: &JobKey, mut request: ReleaseRequest) -> Result<Planned, ApiError> {
    let is_dry_run = request.dry_run;
    let mut permissions = Permissions::of_request(call, state, key, &request)?;
    namespaces::require(state, &key.namespace, &format!("project {:?}", &*key.id))?;
    let mut warnings = text::convert(call, state, key, &mut request)?;
    let indexes: Vec<Option<u64>> = request.converted.iter().flat_map(|converted| &converted.jobs).map(|job| job.check_index).collect();
    let mut submission = project::submission(key, request).map_err(|problem| ApiError::bad_request(problem.to_string()))?;
    submission.author = call.submitter();
    if submission.commit.is_none() {
        submission.commit = submission.author.as_ref().and_then(|author| author.commit.clone());
    }
    if let Change::Files(files) = &mut submission.change {
        for (submitted, index) in files.jobs.iter_mut().zip(indexes) {
            permissions.add_job(&submitted.job)?;
            check_stored_job(state, key, &submitted.job.key, index)?;
            // This comes before the merge, so that the services which stay also keep their images.
            warnings.extend(admission::complete(call, state, submitted)?);
        }
    }
    let mut deployed = call.api.server.project(state, key);
    deployed.variables = stored_variables(call, state, &deployed, &submission, &mut permissions)?;
    let mut plan = decide(call, state, &deployed, &submission, &mut warnings);
    permissions.check_plan(&deployed, &plan)?;
    check_variables(&submission, &plan)?;
    let mut forecast = Forecast::default();
    warnings.extend(admission::check(call, &permissions.principal, state, &deployed, &plan, is_dry_run.then_some(&mut forecast))?);
    warnings.extend(forecast.warnings);
    node_paths::require_node(state, &deployed, &plan)?;
    site_values::require(call, &permissions.principal, state, &deployed, &plan, is_dry_run)?;
    warnings.extend(permissions.warnings);
    let mut shown = ReleasePlan { warnings, ..project::plan(&deployed, &submission, &plan) };
    empty_volumes::check(call, state, &deployed, &submission, &plan, &mut shown);
    shown.refusals.extend(node_privileges::refusals(state, &deployed, &plan));
    if !shown.refusals.is_empty() {
        plan.writes = Writes::default();
    }
    let denials = permissions.denials.into_iter().map(|message| PlanRefusal { code: RefusalCode::Denied, message });
    let unplaced = forecast.failures.into_iter().map(|message| PlanRefusal { code: RefusalCode::Unplaced, message });
    Ok(Planned { plan, shown, failures: denials.chain(unplaced).collect() })
}

/// Runs the planner, with the counts that the autoscaler has set.
pub(super) fn decide(call: &Call, state: &State, deployed: &Deployed, submission: &Submission, warnings: &mut Vec<String>) -> Plan {
    let mut draft = match pannier_releases::draft(deployed, submission, Timestamp::now()) {
        Ok(draft) => draft,
        Err(refusal) => {
            let jobs = deployed.running().map(|running| (*running.job).clone()).collect();
            return Plan { changes: BTreeMap::new(), jobs, notes: Vec::new(), refusals: vec![refusal], writes: Writes::default() };
        }
    };
    for job in draft.jobs_mut() {
        let Some(scaled) = state.with_scaled_counts(job) else { continue };
        if let Change::Scale(counts) = &submission.change {
            let kept = scaled.groups.iter().filter(|group| counts.get(&group.name).is_some_and(|count| *count != group.count));
            warnings.extend(kept.map(|group| format!("service {:?} keeps its replicas, because it scales automatically", group.name)));
        }
        *job = scaled;
    }
    draft.add_neighbours(|| neighbours::find(&call.principal, state, deployed));
    draft.finish()
}

fn check_stored_job(state: &State, project: &JobKey, key: &JobKey, check_index: Option<u64>) -> Result<(), ApiError> {
    let stored = state.job(key);
    if stored.is_some_and(|job| job.project_key().as_ref() != Some(project)) {
        return Err(ApiError::bad_request(format!(
            "job {:?} was not made from this Compose project, so it is left alone; give the project another name",
            &*key.id
        )));
    }
    let index = stored.map_or(0, |job| job.job_modify_index);
    let Some(expected) = check_index.filter(|expected| *expected != index) else { return Ok(()) };
    let found = match (expected, index) {
        (_, 0) => IndexFound::Missing,
        (0, _) => IndexFound::Exists,
        _ => IndexFound::Other(index),
    };
    Err(ServerError::Rejected(Rejection::JobIndexConflict { expected, found }).into())
}

fn stored_variables(
    call: &Call,
    state: &State,
    deployed: &Deployed,
    submission: &Submission,
    permissions: &mut Permissions<'_>,
) -> Result<BTreeMap<Text, StoredVariable>, ApiError> {
    let namespace = &deployed.key.namespace;
    let mut variables = BTreeMap::new();
    for path in submission.variable_paths(deployed) {
        let resource = Resource::Variable { namespace, path: &path };
        let may_compare = permissions.check(Capability::VariablesRead, resource)?;
        let Some(row) = state.variable(namespace, &path) else { continue };
        let items = match &submission.change {
            _ if may_compare => call.api.server.variable_items(state, row)?,
            // A comparison would let the caller guess the values, so a dry run takes them for unchanged.
            Change::Files(files) => files.variables.get(&path).cloned().unwrap_or_default(),
            _ => return Err(ApiError::denied(Capability::VariablesRead, resource)),
        };
        variables.insert(path, StoredVariable { items, modify_index: row.modify_index });
    }
    Ok(variables)
}

fn check_variables(submission: &Submission, plan: &Plan) -> Result<(), ApiError> {
    // The name is not quoted, because it may be a misplaced value.
    if submission.values().is_some_and(|values| !values.keys().all(|name| ProjectVariables::is_name(name))) {
        return Err(ApiError::bad_request("the name of a value has letters, digits and `_`, and begins with neither a digit nor COMPOSE_"));
    }
    for VariableWrite { path, items, .. } in &plan.writes.variables {
        let checked = check_path(path).and_then(|()| check_items(items));
        checked.map_err(|problem| ApiError::bad_request(format!("variable {path:?}: {problem}")))?;
    }
    Ok(())
}

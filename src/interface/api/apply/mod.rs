//! `PUT /v1/apply/plan`: what writing several objects would change.
//!
//! Each object passes the checks of its own route, and is then written to a copy of the state. So a job can be planned in a namespace, or
//! on a volume, that the same request creates. The jobs of a Compose project are planned together, as its release is.

mod counts;
mod jobs;
mod objects;
mod projects;
mod removals;
mod takeovers;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use crate::{ApiError, PERMISSION_DENIED};
use pannier_auth::{Capability, Resource};
use pannier_config::reading::{self, WrongField};
use pannier_config::{ConfigText, Diagnostic};
use pannier_gitops::plan::{Action, ApplyObject, ApplyPlanRequest, ApplyPlanResponse, Kind, Step, StepError};
use pannier_jobspec::json::unknown;
use pannier_model::JobKey;
use pannier_state::command::Request;
use pannier_state::{Command, State};
use pannier_wire::specification::is_api_json;

/// A large request takes seconds and much memory.
static PLANNING: Semaphore = Semaphore::const_new(2);

/// How often jobs that were refused are tried in all. A job may take over a host from one that comes later, or depend on its new group.
const MAX_ROUNDS: usize = 4;

pub async fn plan(call: Call) -> HandlerResult {
    call.api.server.read_barrier(false).await?;
    let turn = PLANNING.acquire().await;
    let cancellation = CancellationToken::new();
    let _waiting = cancellation.clone().drop_guard();
    // Other threads than those of heartbeats do the work.
    let planning = tokio::task::spawn_blocking(move || -> HandlerResult {
        let _turn = turn;
        let ApplyPlanRequest { objects, dry_run, source, path } = call.json()?;
        let before = call.api.server.store().load();
        let begin = |prunable| Trial { call: &call, state: State::clone(&before), dry_run, files: BTreeMap::new(), prunable };
        let mut trial = begin(BTreeSet::new());
        // `pannier apply` prunes nothing, but its dry run shows what a source would do.
        if dry_run || trial.syncing_source().is_some() {
            trial.prunable = trial.prunable_jobs(&before, &trial.possible_sources(source.as_deref(), &path)?, &objects);
        }
        let mut steps = trial.steps(&objects, &cancellation);
        // Only the planned jobs tell which of several sources with one path is meant.
        let own = trial.prunable_jobs(&before, trial.source(source.as_deref(), &path, &steps)?.as_slice(), &objects);
        if steps.iter().any(|step| step.replaces.iter().any(|id| !own.contains(&JobKey::new(step.namespace.as_str(), id.as_str())))) {
            trial = begin(own);
            steps = trial.steps(&objects, &cancellation);
        }
        let source = trial.source(source.as_deref(), &path, &steps)?;
        let removed = trial.removals(&before, source, &mut steps);
        call.plain(&ApplyPlanResponse { steps, removed })
    });
    planning.await.map_err(|error| ApiError::internal(format!("the plan could not be made: {error}")))?
}

/// The state with the writes that were planned so far.
struct Trial<'a> {
    call: &'a Call,
    state: State,
    dry_run: bool,
    /// The file of each object so far, by its identity. Jobs are not listed: the check index refuses a repeated one.
    files: BTreeMap<String, String>,
    /// The jobs that the source will prune.
    prunable: BTreeSet<JobKey>,
}

/// What one request writes: an object, or the jobs of a Compose project.
struct Unit {
    /// The positions in the request. There is at least one.
    objects: Vec<usize>,
    project: Option<JobKey>,
}

/// Why an object cannot be written.
struct Refusal(Vec<StepError>);

impl Trial<'_> {
    fn steps(&mut self, objects: &[ApplyObject], cancellation: &CancellationToken) -> Vec<Step> {
        let mut steps = Vec::new();
        for kind in Kind::ALL {
            let mut waiting = projects::units(objects, kind);
            for round in 1..=MAX_ROUNDS {
                let (index, mut refused) = (self.state.index(), Vec::new());
                waiting.retain(|unit| {
                    if cancellation.is_cancelled() {
                        return false;
                    }
                    let planned = self.unit(objects, unit);
                    let is_refused = planned.iter().any(|step| !step.errors.is_empty());
                    if is_refused { &mut refused } else { &mut steps }.extend(planned);
                    is_refused
                });
                if cancellation.is_cancelled() {
                    return Vec::new();
                }
                if kind != Kind::Job || round == MAX_ROUNDS || self.state.index() == index {
                    let swapped = if kind == Kind::Job { self.swap_routes(objects, &waiting) } else { None };
                    steps.extend(swapped.unwrap_or(refused));
                    break;
                }
            }
        }
        steps
    }

    /// If the unit is refused, its last step has the errors.
    fn unit(&mut self, objects: &[ApplyObject], unit: &Unit) -> Vec<Step> {
        let new_step = |at: &usize| Step { object: *at, kind: objects[*at].kind, file: objects[*at].file.clone(), ..Step::default() };
        let mut steps: Vec<Step> = unit.objects.iter().map(new_step).collect();
        let last = steps.len() - 1;
        let object = &objects[steps[last].object];
        let result = match object.kind {
            Kind::NodePool => self.node_pool(object, &mut steps[last]),
            Kind::Namespace => self.namespace(object, &mut steps[last]),
            Kind::Policy => self.policy(object, &mut steps[last]),
            Kind::Volume => self.volume(object, &mut steps[last]),
            Kind::Job => self.jobs_with_takeovers(objects, unit, &mut steps),
        };
        if let Err(Refusal(errors)) = result {
            for step in &mut steps {
                (step.action, step.diff) = (Action::None, Value::Null);
            }
            steps[last].errors = errors;
        }
        steps
    }

    /// Whether the caller has a right that only a real run needs. In a dry run, a missing one is a warning.
    fn check_right(&self, capability: Capability, resource: Resource<'_>, step: &mut Step) -> Result<bool, Refusal> {
        match self.call.require(capability, resource) {
            Ok(()) => Ok(true),
            Err(denial) if self.dry_run => {
                step.warnings.push(format!("applying this needs {}", denial.missing_capability.unwrap_or_default()));
                Ok(false)
            }
            Err(denial) => Err(denial.into()),
        }
    }

    /// Refuses a second file for one object.
    fn claim(&mut self, identity: &str, step: &Step) -> Result<(), Refusal> {
        match self.files.insert(format!("{} {identity}", step.kind.noun()), step.file.clone()) {
            Some(first) => Err(Refusal::of(format!("{} is also defined in {first}; remove one of the files", step.subject()))),
            None => Ok(()),
        }
    }

    fn write(&mut self, command: Command) -> Result<(), Refusal> {
        let (result, _) = self.state.apply(self.state.index() + 1, &Request { id: 0, command });
        result.map(drop).map_err(|rejection| ApiError::from(ServerError::Rejected(rejection)).into())
    }
}

impl Refusal {
    fn of(message: String) -> Self {
        Self(vec![StepError { message, line: 0, denied: false }])
    }

    fn denied(message: String) -> Self {
        Self(vec![StepError { message, line: 0, denied: true }])
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        match error.missing_capability {
            Some(missing) if !error.names_capability => Self::denied(format!("{PERMISSION_DENIED}: this needs {missing}")),
            Some(_) => Self::denied(error.message),
            // Each line is a problem.
            _ if error.status == StatusCode::BAD_REQUEST => {
                Self(error.message.split('\n').map(|line| StepError { message: line.to_owned(), line: 0, denied: false }).collect())
            }
            _ => Self::of(error.message),
        }
    }
}

impl From<Vec<Diagnostic>> for Refusal {
    fn from(problems: Vec<Diagnostic>) -> Self {
        let error = |problem: &Diagnostic| StepError {
            message: crate::jobs::json::line_of(problem),
            line: problem.position.as_ref().map_or(0, |position| position.line),
            denied: false,
        };
        Self(problems.iter().map(error).collect())
    }
}

/// Reads a specification in HCL, which `parse` and `convert` handle, or in the API's JSON.
fn read<Blocks: DeserializeOwned, T: DeserializeOwned>(
    object: &ApplyObject,
    parse: fn(&str, &str) -> Result<Value, Vec<Diagnostic>>,
    convert: fn(Blocks) -> Result<T, WrongField>,
    step: &mut Step,
) -> Result<T, Refusal> {
    let text = ConfigText::read(&object.text, &object.file)?;
    let result = if is_api_json(&object.text) {
        unknown::read_noting(&serde_json::from_str::<Value>(&object.text).unwrap_or_default(), &[]).map(|(read, warnings)| {
            step.warnings.extend(warnings);
            read
        })
    } else {
        reading::read_weakly(&parse(&object.text, &object.file)?).and_then(convert)
    };
    result.map_err(|wrong| vec![text.diagnostic(&wrong)].into())
}

/// Sets the action and the diff of an object that is no job. Returns whether it differs.
fn compare(old: Option<Value>, new: &Value, step: &mut Step) -> bool {
    if old.as_ref() == Some(new) {
        return false;
    }
    step.action = if old.is_some() { Action::Update } else { Action::Create };
    step.diff = serde_json::json!(pannier_jobspec::diff::object_diff(&step.name, old.as_ref(), new));
    true
}

/// The JSON of an object, without what only the cluster sets.
fn fields(mut object: Value, left_out: &[&str]) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|name, _| !["CreateIndex", "ModifyIndex"].contains(&name.as_str()) && !left_out.contains(&name.as_str()));
    }
    object
}

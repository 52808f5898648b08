//! Actions: commands that a job defines, and that users run inside its tasks by their names.

use std::sync::Arc;

use axum::http::Uri;
use serde::Deserialize;

use super::{existing_job, index_of_job, job_not_found};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::Instance;
use crate::query::Query;
use crate::routes::{Route, Scope, Transfer};
use crate::{matching, percent};
use pannier_client::ApiRequest;
use pannier_jobspec::json::passthrough;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Job, JobKey, Task};
use pannier_state::{State, Table};
use pannier_wire::types::job::JobAction;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Action {
    name: String,
    command: String,
    args: Option<Vec<String>>,
}

fn actions(task: &Task) -> Vec<Action> {
    task.other.get("Actions").and_then(|actions| serde_json::from_value(passthrough::to_json(actions)).ok()).unwrap_or_default()
}

pub async fn list(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let view = call.view(&[Table::Jobs], |state| index_of_job(state, &key)).await?;
    let job = existing_job(&view.state, &key)?;
    let mut found = Vec::new();
    for group in &job.groups {
        for task in &group.tasks {
            found.extend(actions(task).into_iter().map(|action| JobAction {
                name: action.name,
                task_name: task.name.to_string(),
                task_group_name: group.name.to_string(),
            }));
        }
    }
    call.found(&view, &found)
}

/// The command, and the task to run it in.
pub struct Run {
    pub alloc: AllocId,
    pub task: String,
    pub command: Vec<String>,
}

/// The command for a request. Without `allocID`, it runs in any running allocation that has the task.
pub fn chosen(state: &State, key: &JobKey, query: &Query) -> Result<Run, ApiError> {
    let job = state.job(key).ok_or_else(job_not_found)?;
    let running = state.allocations_of_job(key).filter(|row| row.client_status == AllocClientStatus::Running && !row.is_server_terminal());
    let instance = |row: &Arc<Allocation>| Instance {
        alloc: row.id,
        group: row.group.clone(),
        job: Arc::clone(state.specification(&row.job).unwrap_or(job)),
    };
    chosen_among(running.map(instance), query)
}

/// Like [`chosen`], for an agent without a server, which knows only the allocations on its own node.
pub fn chosen_among(running: impl IntoIterator<Item = Instance>, query: &Query) -> Result<Run, ApiError> {
    let text = |name: &str| query.get(name);
    let wanted = text("action").ok_or_else(|| ApiError::bad_request("action name must be provided"))?;
    let (group, task) = (text("group"), text("task"));
    let mut running = running.into_iter().filter(|row| group.is_none_or(|group| *row.group == *group));
    let found = match text("allocID") {
        Some(id) => running.find(|row| row.alloc.to_string().starts_with(id)),
        None => running.find(|row| task_with(&row.job, &row.group, task, wanted).is_some()),
    };
    let Instance { alloc, group, job } = found.ok_or_else(|| ApiError::not_found("no running allocation of the job has this action"))?;
    let (task, action) = task_with(&job, &group, task, wanted)
        .ok_or_else(|| ApiError::not_found(format!("no task of group {:?} has an action {wanted:?}", &*group)))?;
    let command = std::iter::once(action.command).chain(action.args.unwrap_or_default()).collect();
    Ok(Run { alloc, task, command })
}

fn task_with(job: &Job, group: &str, task: Option<&str>, action: &str) -> Option<(String, Action)> {
    let tasks = job.group(group)?.tasks.iter().filter(|row| task.is_none_or(|task| *row.name == *task));
    tasks.flat_map(|row| actions(row).into_iter().map(|found| (row.name.to_string(), found))).find(|(_, found)| found.name == action)
}

/// Converts a request for an action to one for a command in an allocation, which agents can forward. `None` for other requests.
pub fn as_command(state: &State, uri: &Uri) -> Option<Result<Uri, ApiError>> {
    let is_action = |route: &&Route| route.transfer == Transfer::Session && route.scope == Scope::Job;
    let found = matching::find(uri.path()).filter(|found| found.routes.iter().any(is_action))?;
    let id = found.variables.first().copied().unwrap_or_default();
    let translated = || -> Result<Uri, ApiError> {
        let query = Query::parse(uri.query())?;
        let namespace = query.get("namespace").unwrap_or("default");
        let run = chosen(state, &JobKey::new(namespace, percent::decode(id, false)?), &query)?;
        let command = serde_json::to_string(&run.command).unwrap_or_default();
        let request = ApiRequest::get(&["client", "allocation", &run.alloc.to_string(), "exec"]);
        let request = request.query("task", run.task).query("command", command).flag("tty", query.flag("tty", false)?);
        request.target().parse().map_err(|_| ApiError::bad_request("the action's command cannot be sent"))
    };
    Some(translated())
}

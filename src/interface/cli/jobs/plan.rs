//! `job plan`: what registering a job would do, without doing it.

use clap::{ArgAction, Args};
use serde::Deserialize as _;
use serde_json::json;

use crate::compose::variables::StoredVariables;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::diff::{self, JobDiff};
use crate::jobs::failures;
use crate::jobs::jobspec_input::{self, JobspecArgs};
use crate::nomad;
use crate::output::{is_closed_pipe, print, print_json, report};
use crate::style::{Paint, Style};
use pannier_model::{Job, Task, TaskGroup};
use pannier_wire::types::job::{JobPlanRequest, JobPlanResponse};
use pannier_wire::types::status::DiffType;

/// Show what submitting a job would change, without changing anything
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0    no allocation would be made or destroyed
  1    allocations would be made or destroyed, or a periodic or parameterized job is new or changed
  255  an error

Examples:
  pannier job plan web.nomad.hcl
  pannier job plan compose.yaml
  pannier job plan -diff=false -var image=web:2 web.nomad.hcl
  pannier job plan -json-output web.nomad.hcl")]
pub struct PlanArgs {
    #[command(flatten)]
    jobspec: JobspecArgs,
    /// Show how the job differs from the running one
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true")]
    diff: bool,
    /// Print the agent's response as JSON
    #[arg(long)]
    json_output: bool,
    /// Show unchanged parts of the job and defaults too
    #[arg(long)]
    verbose: bool,
    /// Override soft policies
    #[arg(long)]
    policy_override: bool,
    #[command(flatten)]
    connection: Connection,
}

impl PlanArgs {
    pub async fn run(self) -> Outcome {
        match self.plan().await {
            Err(error) if !is_closed_pipe(&error) => {
                report(&error);
                Ok(Exit::PlanError)
            }
            outcome => outcome,
        }
    }

    async fn plan(self) -> Outcome {
        let Session { client, style } = self.connection.open()?;
        let mut input = jobspec_input::read_for(&self.jobspec, &client).await?;
        let client = input.client(&client);
        let id = input.id().to_owned();
        if let Some(pannier_compose::Project { variables, .. }) = &input.compose_project {
            let mut stored = StoredVariables::default();
            stored.preview(&client, variables).await?;
            stored.mark(&mut input.job);
        }
        // The diff is requested even with `-diff=false`. It shows whether a periodic or parameterized job is new or changed.
        let request = JobPlanRequest { job: input.job.clone(), diff: true, policy_override: self.policy_override, ..Default::default() };
        let mut response = client.plan_job(&id, &request).await?;
        let has_changes = match nomad::is_active() {
            true => (changes(&response) || input.model.is_template()) && differs(&response),
            false => changes(&response) || (input.model.is_template() && differs(&response)),
        };
        let exit = if has_changes { Exit::Changes } else { Exit::Ok };
        if !self.diff {
            response.diff = None;
        }
        if self.json_output {
            print_json(&response)?;
        } else {
            response.warnings = input.unreported(&response.warnings);
            let defaults = if self.verbose { None } else { defaults_of(&input.model) };
            print(&render(&response, &self.jobspec.command_line(), style, defaults.as_ref())?)?;
        }
        Ok(exit)
    }
}

/// True when an allocation would be created or destroyed.
fn changes(response: &JobPlanResponse) -> bool {
    let updates = response.annotations.iter().flat_map(|annotations| annotations.desired_tg_updates.values());
    updates.into_iter().any(|group| group.stop + group.place + group.migrate + group.destructive_update + group.canary > 0)
}

/// True when the job itself is new or changed.
fn differs(response: &JobPlanResponse) -> bool {
    response.diff.as_ref().and_then(|diff| JobDiff::deserialize(diff).ok()).is_some_and(|diff| diff.r#type != DiffType::None)
}

/// The diff of a new job that has the same groups and tasks as `job`, but only default values.
pub fn defaults_of(job: &Job) -> Option<JobDiff> {
    let services = json!([{"Checks": [{}]}]);
    let task = |task: &Task| json!({"Name": &*task.name, "Driver": &*task.driver, "Services": services, "Templates": [{}]});
    let group = |group: &TaskGroup| {
        let tasks: Vec<_> = group.tasks.iter().map(task).collect();
        json!({"Name": &*group.name, "Tasks": tasks, "Services": services, "Networks": [{}]})
    };
    let groups: Vec<_> = job.groups.iter().map(group).collect();
    let bare = json!({"ID": &*job.key.id, "Type": job.job_type.name(), "TaskGroups": groups});
    let parsed = pannier_jobspec::json::job_from_value(bare).ok()?;
    serde_json::from_value(serde_json::to_value(pannier_jobspec::diff::job_diff(None, Some(&parsed.job))).ok()?).ok()
}

/// The values in `defaults` are omitted from the diff of a new job. With `None`, everything is shown, including unchanged parts.
fn render(response: &JobPlanResponse, jobspec: &str, style: Style, defaults: Option<&JobDiff>) -> anyhow::Result<String> {
    let mut parts = Vec::new();
    if let Some(value) = &response.diff {
        let mut difference: JobDiff = serde_json::from_value(value.clone())?;
        if let Some(defaults) = defaults {
            difference.leave_out(defaults);
        }
        parts.push(diff::render(&difference, style, defaults.is_none()));
    }
    let failed = response.failed_tg_allocs.clone().unwrap_or_default();
    let verdict = if failed.is_empty() {
        style.paint(Paint::Good, nomad::choose("- All tasks would be placed.", "- All tasks successfully allocated."))
    } else {
        let head = style.paint(
            Paint::Waiting,
            nomad::choose("- WARNING: not all allocations would be placed.", "- WARNING: Failed to place all allocations."),
        );
        format!("{head}\n{}", indent(&failures::render(&failed)))
    };
    parts.push(format!("{}\n{verdict}", style.bold("Scheduler dry-run:")));
    if let Some(annotations) = response.annotations.as_ref().filter(|annotations| !annotations.preempted_allocs.is_empty()) {
        let evicted: Vec<String> = annotations
            .preempted_allocs
            .iter()
            .map(|row| format!("  {} (job {:?}, group {:?})", row.id, row.job_id, row.task_group))
            .collect();
        parts.push(format!("{}\n{}", style.bold("Allocations that would be preempted:"), evicted.join("\n")));
    }
    if let Some(next) = &response.next_periodic_launch
        && !next.starts_with("0001-")
    {
        parts.push(format!("- The job would be launched next at {next}."));
    }
    if !response.warnings.is_empty() {
        parts.push(format!("{}\n{}", style.paint(Paint::Waiting, "Job warnings:"), response.warnings.trim_end()));
    }
    let index = response.job_modify_index;
    parts.push(format!(
        "{}\nTo submit the job only if it has not changed since, run:\n\n{} job run -check-index {index} {jobspec}",
        style.bold(&format!("Job Modify Index: {index}")),
        nomad::choose("  pannier", "nomad")
    ));
    Ok(parts.join("\n\n"))
}

fn indent(text: &str) -> String {
    text.lines().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_created_or_destroyed_allocations_are_changes() {
        let respond = |updates: serde_json::Value| -> JobPlanResponse {
            serde_json::from_value(json!({"Annotations": {"DesiredTGUpdates": {"web": updates}}})).unwrap()
        };
        assert!(!changes(&JobPlanResponse::default()));
        assert!(!changes(&respond(json!({"Ignore": 2, "InPlaceUpdate": 1}))));
        for kind in ["Place", "Stop", "Migrate", "DestructiveUpdate", "Canary"] {
            assert!(changes(&respond(json!({ kind: 1 }))), "{kind}");
        }
    }

    #[test]
    fn an_added_or_edited_job_differs() {
        let respond = |kind: &str| JobPlanResponse { diff: Some(json!({"Type": kind, "ID": "nightly"})), ..Default::default() };
        assert!(differs(&respond("Added")) && differs(&respond("Edited")) && !differs(&respond("None")));
    }

    #[test]
    fn a_new_job_is_shown_as_it_was_written() {
        let job = json!({"ID": "web", "Type": "service", "TaskGroups": [{"Name": "g", "Count": 2, "Tasks": [{
            "Name": "t", "Driver": "raw_exec", "KillTimeout": 30_000_000_000_u64, "Config": {"command": "true"}}]}]});
        let parsed = pannier_jobspec::json::job_from_value(job).unwrap();
        let diff = serde_json::to_value(pannier_jobspec::diff::job_diff(None, Some(&parsed.job))).unwrap();
        let response = JobPlanResponse { diff: Some(diff), ..Default::default() };
        let text = render(&response, "web.hcl", Style::PLAIN, defaults_of(&parsed.job).as_ref()).unwrap();
        let expected = "\
+   Job: \"web\"
+   Task Group: \"g\"
+     count: \"2\"
+     Task: \"t\"
+       driver: \"raw_exec\"
+       kill_timeout: \"30s\"
+       config {
+         command: \"true\"
        }
";
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn all_parts_of_the_plan_are_rendered() {
        let response: JobPlanResponse = serde_json::from_value(json!({
            "JobModifyIndex": 42, "Diff": {"Type": "Added", "ID": "web"}, "Warnings": "old field",
            "FailedTGAllocs": {"web": {"NodesEvaluated": 1, "NodesExhausted": 1, "DimensionExhausted": {"cpu": 1}}},
        }))
        .unwrap();
        let text = render(&response, "web.hcl", Style::PLAIN, Some(&JobDiff::default())).unwrap();
        for part in
            ["+   Job: \"web\"", "WARNING", "    * Dimension \"cpu\" exhausted on 1 node", "old field", "run -check-index 42 web.hcl"]
        {
            assert!(text.contains(part), "{part:?} in {text}");
        }
    }
}

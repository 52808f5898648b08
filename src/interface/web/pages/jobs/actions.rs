//! The actions on a job and on its deployment.

use maud::{Html, html};

use crate::action::{Action, choice_field, field};
use crate::command_line::CommandLine;
use crate::components::job_arguments;
use crate::page_context::PageContext;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::fleet::StageState;
use pannier_model::{Deployment, DeploymentGroup, DeploymentStatus, Job, JobType, TaskGroup};
use pannier_util::shell::namespace_flag;
use pannier_wire::types::job::JobCondition;
use pannier_wire::types::status::ProblemKind;

pub fn of_job(context: &PageContext, job: &Job, condition: &JobCondition) -> Html {
    let (namespace, id) = (&*job.key.namespace, &*job.key.id);
    let hidden = [("namespace", namespace), ("job", id)];
    let arguments = job_arguments(&job.key);
    let action = |name, capability, label, effect: String, command: &str| Action {
        name,
        target: id,
        label,
        effect,
        command: format!("pannier job {command} {arguments}").into(),
        subject: Subject::Job(job.key.clone()),
        hidden: &hidden,
        inputs: None,
        needs: (capability, Resource::Job(&job.key)),
    };
    let instances = |count: u32| if count == 1 { "1 instance".to_owned() } else { format!("{count} instances") };
    // `condition.running` omits the instances that crash again and again.
    let live = context.state.allocations_of_job(&job.key).filter(|row| !row.is_terminal() && !row.is_stopped_in_place()).count();
    let live = u32::try_from(live).unwrap_or(u32::MAX).max(condition.running);
    let is_troubled = condition.problems.iter().any(|problem| matches!(problem.kind, ProblemKind::Failed | ProblemKind::Unplaced));
    // A batch counts only the attempts of its own "Retry".
    let is_of_batch = job.run.as_ref().is_some_and(|run| run.batch.is_some());
    let can_run_again = job.job_type.is_batch() && condition.finished_at != 0 && !is_of_batch;
    let has_steps = job.has_steps();
    let can_retry =
        has_steps && condition.problems.iter().any(|problem| problem.kind == ProblemKind::Failed && problem.next_try.is_empty());
    // A workflow may have a thousand steps.
    let can_scale = |group: &&TaskGroup| !(group.scales_on_requests() || (has_steps && job.runs_to_end(group)));
    let scalable: Vec<&TaskGroup> = job.groups.iter().filter(can_scale).collect();
    html! {
        (crate::pages::projects::editor::button(context, &job.key))
        @if job.stop {
            (action("start-job", Capability::RegisterJob, "Start…", "Runs the job again as it was before it was stopped.".to_owned(), "start").render(context))
            (action("purge-job", Capability::PurgeJob, "Purge…", "Deletes the job with its versions and its history. This cannot be undone.".to_owned(), "stop -purge").render(context))
        } @else {
            // The job is stopped first.
            @if can_run_again && context.state.allows(Capability::DeregisterJob, Resource::Job(&job.key)) {
                (action("start-job", Capability::RegisterJob, "Run again…", "Runs the job once more, without changes.".to_owned(), "start").render(context))
            }
            @if job.is_template() {
                @if job.periodic.is_some() {
                    (action("launch-job", Capability::ForcePeriodicJob, "Launch now…", "Launches the job once, in addition to its schedule.".to_owned(), "periodic force").render(context))
                }
            } @else {
                @if live > 0 {
                    @let choice = restart_choice(job);
                    @let what = if choice.is_some() { "the chosen instances".to_owned() } else { instances(live) };
                    @let command = CommandLine::new("pannier job restart").optional("-group", "group").text(&arguments);
                    @let restart = action("restart-job", Capability::AllocLifecycle, "Restart…", format!("Restarts {what} in place, one at a time."), "restart");
                    ((Action { inputs: choice, command, ..restart }).render(context))
                }
                @if can_retry {
                    (action("retry-steps-job", Capability::EvaluateJob, "Retry…", "Repeats what has failed or was skipped.".to_owned(), "retry").render(context))
                } @else if is_troubled {
                    (action("retry-job", Capability::EvaluateJob, "Reschedule now…", "Replaces failed instances immediately, without the delay of the reschedule policy.".to_owned(), "eval -force-reschedule").render(context))
                }
                @if matches!(job.job_type, JobType::Service | JobType::Batch) { (scale(context, job, &scalable)) }
            }
            (action("stop-job", Capability::DeregisterJob, "Stop…", format!("Stops {}. The job stays in the list and can be started again.", instances(live)), "stop").render(context))
        }
    }
}

/// Nothing is chosen at first, so that no database is restarted by the way. `None` if there is no choice.
fn restart_choice(job: &Job) -> Option<Html> {
    let groups: Vec<&TaskGroup> = job.groups.iter().filter(|group| !job.runs_to_end(group)).collect();
    let choice = html! {
        @for group in &groups { option value=(group.name) { (group.name) } }
        // Browsers refuse only the first option without a value.
        option value="" { "All groups" }
    };
    (groups.len() > 1).then(|| choice_field("Group", "group", &choice))
}

/// One form for all groups. Empty if there is none.
fn scale(context: &PageContext, job: &Job, groups: &[&TaskGroup]) -> Html {
    let Some(first) = groups.first() else { return html! {} };
    let is_single = groups.len() == 1;
    let choice = html! { @for group in groups { option value=(group.name) { (group.name) ", now " (group.count) } } };
    let inputs = html! {
        @if is_single { input type="hidden" name="group" value=(first.name); } @else { (choice_field("Group", "group", &choice)) }
        (field("Instances", &html! { input type="number" name="count" min="0" value=[is_single.then_some(first.count)] required; }))
    };
    let is_deployed = context.state.latest_deployment(&job.key).is_some_and(|deployment| deployment.status.is_active());
    let effect = match (is_deployed, is_single) {
        (true, _) => "A deployment is in progress. Until it ends, only a count that it raises can be lowered again.".to_owned(),
        (false, true) => format!("The count is {} now. If it decreases, the instances with the highest indexes are stopped.", first.count),
        (false, false) => "If the count decreases, the instances with the highest indexes are stopped.".to_owned(),
    };
    let command = CommandLine::new(format!("pannier job scale {}", job_arguments(&job.key)));
    let action = Action {
        name: "scale-job",
        target: &job.key.id,
        label: "Scale…",
        effect,
        command: command.required("", "group", "GROUP").required("", "count", "COUNT"),
        subject: Subject::Job(job.key.clone()),
        hidden: &[("namespace", &*job.key.namespace), ("job", &*job.key.id)],
        inputs: Some(inputs),
        needs: (Capability::ScaleJob, Resource::Job(&job.key)),
    };
    action.render(context)
}

pub fn of_deployment(context: &PageContext, deployment: &Deployment) -> Html {
    if !deployment.status.is_active() {
        return html! {};
    }
    let id = deployment.id.to_string();
    let short = deployment.id.short();
    let action = |name, capability, label, effect: String| {
        let needs = (capability, Resource::Job(&deployment.job.key));
        let command = format!("pannier deployment {name}{} {short}", namespace_flag(&deployment.job.key.namespace)).into();
        let subject = Subject::Deployment(id.as_str().into());
        Action { name, target: &id, label, effect, command, subject, hidden: &[("deployment", &id)], inputs: None, needs }.render(context)
    };
    let replaced: u32 = deployment.groups.values().map(|group| group.desired_total.saturating_sub(group.desired_canaries)).sum();
    let version = context.state.version_name(&deployment.job.key, deployment.job.version);
    let promotes = format!("Keeps the canaries, and replaces {replaced} more instances with {version}.");
    let promotes = if deployment.progress.is_some() { "Starts the next stage of the deployment now.".to_owned() } else { promotes };
    let state = deployment.progress.map(|progress| progress.state);
    let reverts = deployment.groups.values().any(|group| group.auto_revert);
    let fails = if reverts {
        "Ends the deployment, and rolls the job back to its last stable version."
    } else {
        "Ends the deployment. The instances that it has placed keep running."
    };
    html! {
        @if is_ready(deployment) || matches!(state, Some(StageState::Observing | StageState::WaitingForNodes)) {
            (action("promote", Capability::PromoteDeployment, "Promote…", promotes))
        }
        @if state == Some(StageState::WaitingForWindow) {
            @let effect = "The nodes switch to the new version at once, in this stage and in all later ones.";
            (action("skip-windows", Capability::PromoteDeployment, "Skip the windows…", effect.to_owned()))
        }
        @if deployment.status == DeploymentStatus::Paused {
            (action("resume", Capability::PauseDeployment, "Resume…", "Goes on replacing instances.".to_owned()))
        } @else if !is_ready(deployment) {
            (action("pause", Capability::PauseDeployment, "Pause…", "Replaces no more instances until you resume the deployment.".to_owned()))
        }
        (action("fail", Capability::FailDeployment, if reverts { "Roll back…" } else { "Fail…" }, fails.to_owned()))
    }
}

/// Whether all canaries are healthy or a stage is complete, and the deployment has to be promoted by hand.
pub fn is_ready(deployment: &Deployment) -> bool {
    let waiting = || deployment.groups.values().filter(|group| group.awaits_promotion() && !group.auto_promote);
    let is_healthy = |group: &DeploymentGroup| group.healthy >= group.desired_canaries;
    let needs_approval = deployment.progress.is_some_and(|progress| progress.state == StageState::WaitingForApproval);
    deployment.status.is_active() && (needs_approval || (waiting().next().is_some() && waiting().all(is_healthy)))
}

//! The conditions of restarts that have halted at a failure, or wait for a person.

use super::Conditions;
use super::jobs::about_job;
use pannier_model::condition::{Condition, ConditionKind};
use pannier_model::restart::{Cause, Restart, Wait};
use pannier_model::verdict::Failure;
use pannier_state::State;
use pannier_state::problems::explanation::{job_command, namespace_flag};

pub(super) fn add(found: &mut Conditions, state: &State) {
    for restart in state.objects::<Restart>().filter(|restart| restart.is_running()) {
        if state.job(&restart.job).is_some_and(|job| !job.stop)
            && let Some(condition) = condition_of(state, restart)
        {
            found.add(condition);
        }
    }
}

/// `None` if the restart goes on without a person. Missing instances and nodes have their own conditions.
fn condition_of(state: &State, restart: &Restart) -> Option<Condition> {
    let key = &restart.job;
    let wait = restart.wait.as_ref()?;
    let (subject, remedy) = match restart.cause {
        Cause::Request => ("the restart", "the cause"),
        Cause::Template => ("the restart for a changed template", "the variable or other data that the template reads"),
    };
    let mut commands = vec![job_command("restart -continue", key)];
    if restart.cause == Cause::Request {
        commands.push(job_command("restart -cancel", key));
    }
    match wait {
        Wait::Failure { failure: Failure::NodeUnreachable, .. } => {
            let cause = format!("{subject} {wait}. It goes on when the node is back; `-continue` goes on despite the failure");
            commands.insert(0, "pannier node status".to_owned());
            Some(about_job(state, ConditionKind::RestartHalted, key, "has a restart that has halted", &cause, &commands))
        }
        Wait::Failure { alloc, failure } => {
            let needs_retry = *failure == Failure::Ended && restart.cause == Cause::Request;
            let next = if needs_retry { "then try the instance again with `-force-reschedule`" } else { "and it goes on" };
            let cause = format!("{subject} {wait}. Correct {remedy}, {next}; `-continue` goes on despite the failure");
            if *failure == Failure::Ended {
                commands.insert(0, job_command("eval -force-reschedule", key));
            }
            commands.insert(0, format!("pannier alloc logs{} -stderr {}", namespace_flag(&key.namespace), alloc.short()));
            let task = if let Failure::Crashed(task) = failure { task.clone() } else { "".into() };
            let halted = about_job(state, ConditionKind::RestartHalted, key, "has a restart that has halted", &cause, &commands);
            Some(Condition { instance: Some((*alloc, task)), ..halted })
        }
        Wait::Approval { .. } | Wait::Confirmation => {
            Some(about_job(state, ConditionKind::ApprovalNeeded, key, "waits for an approval", &format!("{subject} {wait}"), &commands))
        }
        Wait::Vacancy { .. }
        | Wait::Observation { .. }
        | Wait::Pilot { .. }
        | Wait::Window { .. }
        | Wait::Hold { .. }
        | Wait::Node { .. } => None,
    }
}

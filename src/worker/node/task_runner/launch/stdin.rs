//! Gives the main tasks of a run its standard input.

use super::failure::invalid;
use super::{LaunchFailure, LaunchRequest};
use pannier_runtime::launch::{LaunchKind, LaunchPlan};
use pannier_util::builtin::Builtin;

pub(super) fn connect(request: &LaunchRequest, plan: &mut LaunchPlan) -> Result<(), LaunchFailure> {
    let Some(run) = request.assignment.job.run.as_ref().filter(|run| !run.stdin.is_empty()) else { return Ok(()) };
    // A simulated task has no streams.
    let LaunchKind::Process(process) = &mut plan.kind else { return Ok(()) };
    if !request.task()?.is_main() {
        return Ok(());
    }
    let refuse = |reason: &str| Err(invalid(format!("the task cannot get the run's `Stdin`: {reason}, or pass the text in `Inputs`")));
    if process.machine.is_some() {
        return refuse("it is a virtual machine; use another driver");
    }
    if process.terminal {
        return refuse("its input is a terminal; remove `tty`");
    }
    if matches!(Builtin::parse(&process.argv), Some(Builtin::Wait { .. })) {
        return refuse("it waits for a client to attach; give it another command");
    }
    process.stdin.clone_from(&run.stdin);
    Ok(())
}

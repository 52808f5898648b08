//! The conditions of releases in stages, and of the upgrades of nodes that the leader carries out.

use super::jobs::about_job;
use super::{Conditions, condition};
use pannier_model::agent_upgrade::{AgentUpgrade, UpgradeStatus, UpgradeStep};
use pannier_model::condition::{ConditionKind, Subject};
use pannier_model::fleet::StageState;
use pannier_model::{DeploymentStatus, Job};
use pannier_state::State;
use pannier_state::problems::explanation::{fleet_command, namespace_flag};

pub(super) fn add_approvals(found: &mut Conditions, state: &State) {
    for job in state.sampled_jobs().filter(|job| !job.stop) {
        let Some(staging) = &job.staging else { continue };
        let latest = state.latest_deployment(&job.key);
        let Some(deployment) = latest.filter(|row| row.status == DeploymentStatus::Running && row.job == job.reference()) else { continue };
        let Some(progress) = deployment.progress else { continue };
        let name = state.version_name(&job.key, job.version);
        let cause = match (progress.state, staging.stages.get(progress.stage as usize + 1)) {
            (StageState::WaitingForApproval, Some(next)) => {
                format!("the stage {:?} gets {name} only after a promotion", &*next.name)
            }
            (StageState::WaitingForNodes, _) if has_failed_older_instance(state, job) => {
                format!("older instances have failed, and {name} waits for nodes of its current stage, or for a promotion")
            }
            _ => continue,
        };
        let promote = format!("pannier deployment promote{} {}", namespace_flag(&job.key.namespace), deployment.id.short());
        let commands = [fleet_command(job), promote];
        found.add(about_job(state, ConditionKind::ApprovalNeeded, &job.key, "waits for an approval", &cause, &commands));
    }
}

/// Nodes of a fleet are often away. The wait for them needs a person only if it delays a repair.
fn has_failed_older_instance(state: &State, job: &Job) -> bool {
    let mut failed = state.allocations_of_job(&job.key).filter(|row| row.has_failed());
    failed.any(|row| row.is_current() && row.job != job.reference())
}

/// It has a kind that earlier releases know. An alert of a newer kind would keep the servers from returning to their earlier program.
pub(super) fn add_upgrades(found: &mut Conditions, state: &State) {
    for upgrade in state.objects::<AgentUpgrade>().filter(|upgrade| upgrade.status == UpgradeStatus::Failed) {
        let mut failed = upgrade.targets.values().filter(|target| target.step == UpgradeStep::Failed);
        let Some(first) = failed.next() else { continue };
        let others = match failed.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let cause = format!(
            "it has stopped at node {}{others}: {}. Run the upgrade again, with this or the earlier program, or cancel it",
            first.name, first.detail
        );
        let commands = ["pannier operator upgrade -status".to_owned(), "pannier operator upgrade -cancel".to_owned()];
        found.add(condition(
            ConditionKind::DeploymentFailed,
            Subject::Cluster,
            "",
            "The upgrade of the nodes has failed",
            &cause,
            &commands,
        ));
    }
}

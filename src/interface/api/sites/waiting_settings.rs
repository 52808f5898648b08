//! Finds the instances of a site that get a change of its variable only in their next window, or after a hold.

use super::health;
use super::waits::without_fraction;
use crate::handles::ServerHandle;
use pannier_compose::restarts_for_site_variable;
use pannier_model::restart::{Cause, Restart};
use pannier_model::window::next_opening;
use pannier_model::{Allocation, JobKey, Node, TaskRunState, Text, site};
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_wire::types::site::{SiteHealth, SiteProblem, SiteStatus};

/// The notes cover only the jobs and variables that `status` lists, because the caller may not see others.
pub(super) fn notes(server: &dyn ServerHandle, state: &State, status: &SiteStatus, now: Timestamp) -> Vec<SiteProblem> {
    let mut notes = Vec::new();
    for release in &status.releases {
        let key = JobKey::new(release.namespace.as_str(), release.job_id.as_str());
        let Some(job) = state.job(&key) else { continue };
        let Some(restart) = state.object::<Restart>(&(key, Cause::Template)).filter(|restart| restart.is_running()) else { continue };
        let path = site::variable_path(&status.name, &job.owner().id);
        let is_listed = status.settings.iter().any(|setting| setting.namespace == release.namespace && *setting.path == *path);
        if !is_listed {
            continue;
        }
        let Some(variable) = state.variable(&release.namespace, &path) else { continue };
        let Some(survey) = server.survey_job(state, job) else { continue };
        for instance in &survey.instances {
            let is_reachable = instance.node.site() == Some(status.name.as_str()) && !health::is_offline(&instance.node);
            if !is_reachable || !has_read_before(state, &instance.allocation, variable.modify_time) {
                continue;
            }
            let windows: &[Text] = match &job.staging {
                Some(staging) if !restart.skips_windows => staging.windows_of(&survey.stages[instance.stage]),
                _ => &[],
            };
            let Some(wait) = describe_wait(&instance.node, windows, now) else { continue };
            let subject = health::subject(job, &instance.allocation.group);
            notes.push(SiteProblem {
                health: SiteHealth::Healthy,
                message: format!("{subject} started before the last change of {path}; a new value waits {wait}. To apply it now:"),
                command: state.restart_command(job, &instance.allocation),
            });
        }
    }
    notes
}

/// Whether a running task reads its site's variable, and has started before the change. Only its node knows which items it uses.
fn has_read_before(state: &State, allocation: &Allocation, changed_at: Timestamp) -> bool {
    let Some(group) = state.specification(&allocation.job).and_then(|own| own.group(&allocation.group)) else { return false };
    let readers = group.tasks.iter().filter(|task| restarts_for_site_variable(task));
    let running = readers.filter_map(|task| allocation.task_states.get(&task.name)).filter(|task| task.state == TaskRunState::Running);
    running.filter_map(|task| task.started_at).any(|start| start < changed_at)
}

/// `None` if the node may restart its instances now.
fn describe_wait(node: &Node, windows: &[Text], now: Timestamp) -> Option<String> {
    if let Some(hold) = node.hold_at(now) {
        return Some(format!("for the end of the hold, until {}", without_fraction(&hold.until.rfc3339())));
    }
    match next_opening(windows, node, now) {
        Ok(opening) if opening > now => Some(format!("for the window, until {}", without_fraction(&opening.rfc3339()))),
        Ok(_) => None,
        Err(error) => Some(format!("for a window, but {error}")),
    }
}

//! The API's form of a stored release.

use std::collections::BTreeSet;

use super::{details, strings};
use crate::convert::optional_id;
use crate::types::project::{ProjectFile, ProjectRelease, ReleaseFailure, ReleaseRollback};
use crate::types::status::{FailureCode, ReleaseCause};
use pannier_model::project_release::{self as model, Fault, ReleasePhase, Versions};
use pannier_model::{DeploymentStatus, Job, Text};
use pannier_releases::{
    BlockedRollback, DataDestination, DataMove, Deployed, Refusal, blocked_rollback, edit, is_cancelled_at_sites, rollback_misses_sites,
    rollback_refusal, wait_for_sites,
};

/// It has no texts of files. A change has details as long as both versions of its job are stored.
pub fn release(deployed: &Deployed, release: &model::ProjectRelease) -> ProjectRelease {
    let (cause, description) = cause(&release.cause);
    let before = stored_jobs(deployed, release, &release.base.jobs);
    let not_started = not_started(deployed, release, &before);
    ProjectRelease {
        namespace: release.project.namespace.to_string(),
        project: release.project.id.to_string(),
        number: release.number,
        cause,
        description,
        author: release.author.as_deref().map(Into::into),
        commit: release.commit.as_deref().unwrap_or_default().to_owned(),
        files: release.definition.files.iter().map(|file| ProjectFile { name: file.name.to_string(), text: String::new() }).collect(),
        changes: details::changes(&release.changes, &before, &stored_jobs(deployed, release, &release.jobs)),
        jobs: release.jobs.iter().map(|(id, version)| (id.to_string(), *version)).collect(),
        status: release.phase.into(),
        started: release.started_at.is_some(),
        waiting: wait_for_sites(deployed, release).is_some(),
        failure: release.failure.as_ref().map(Into::into),
        rollback: release.rollback.as_ref().map(|rollback| ReleaseRollback {
            release: release.base.release.filter(|_| !rollback.jobs.is_empty()),
            stopped: rollback.jobs.is_empty(),
            spared: strings(&rollback.spared),
            not_started: not_started.clone(),
            misses_sites: rollback_misses_sites(deployed, release),
            failure: rollback.failure.as_ref().map(Into::into),
        }),
        outcome: outcome(deployed, release, &not_started),
        submit_time: release.submitted_at.0,
        modify_time: release.updated_at.0,
    }
}

fn stored_jobs<'a>(deployed: &'a Deployed, release: &model::ProjectRelease, versions: &Versions) -> Vec<&'a Job> {
    let stored = versions.iter().filter_map(|(id, number)| deployed.job(id)?.version(*number));
    stored.map(|job| &**job).filter(|job| release.has_version(versions, job)).collect()
}

fn cause(cause: &model::ReleaseCause) -> (ReleaseCause, String) {
    let with_names = |word: &str, names: &BTreeSet<Text>| format!("{word} {}", strings(names).join(", ")).trim_end().to_owned();
    match cause {
        model::ReleaseCause::Files(services) => (ReleaseCause::Files, with_names("deploy", services)),
        model::ReleaseCause::Values(names) => (ReleaseCause::Values, with_names("env", names)),
        model::ReleaseCause::Scale => (ReleaseCause::Scale, "scale".to_owned()),
        model::ReleaseCause::Start => (ReleaseCause::Start, "start".to_owned()),
        model::ReleaseCause::Removal => (ReleaseCause::Removal, "removal".to_owned()),
        model::ReleaseCause::Rollback(Some(number)) => (ReleaseCause::Rollback, format!("rollback to {number}")),
        model::ReleaseCause::Rollback(None) => (ReleaseCause::Rollback, "rollback".to_owned()),
        model::ReleaseCause::Image => (ReleaseCause::Image, "new image".to_owned()),
        model::ReleaseCause::Adoption => (ReleaseCause::Adoption, "deployed as jobs".to_owned()),
    }
}

/// The services that had containers `before`, and that the rollback has only created.
fn not_started(deployed: &Deployed, release: &model::ProjectRelease, before: &[&Job]) -> Vec<String> {
    let Some(rollback) = &release.rollback else { return Vec::new() };
    let had_containers = |name: &str| before.iter().filter_map(|job| job.group(name)).any(|group| group.count > 0);
    let restored = stored_jobs(deployed, release, &rollback.jobs).into_iter().flat_map(|job| &job.groups);
    let created = restored.filter(|group| edit::created_count(group).is_some() && had_containers(&group.name));
    created.map(|group| group.name.to_string()).collect()
}

fn blocked_outcome(blocked: &BlockedRollback<'_>) -> String {
    let mut sentences = vec!["The project is left as it is, because its data has moved.".to_owned()];
    for DataMove { service, node_path, volume, destination, .. } in &blocked.moves {
        let change = match destination {
            DataDestination::NodePath => format!("the path {node_path} instead of the volume {volume}"),
            DataDestination::Volume | DataDestination::FilledVolume => format!("the volume {volume} instead of the path {node_path}"),
        };
        sentences.push(format!("The service {service:?} has started with {change}."));
    }
    let number = blocked.target.map(|number| format!(" {number}")).unwrap_or_default();
    sentences.push(format!(
        "The previous version would not see what was written since. Correct the files and deploy again, \
         or roll back to the earlier data with `pannier compose rollback{number} --switch-volumes`."
    ));
    sentences.join(" ")
}

/// Names the sites that have gone back from this release. Empty if there are none.
fn reverted_nodes(deployed: &Deployed, release: &model::ProjectRelease) -> String {
    let own = deployed.running().filter(|running| release.has_version(&release.jobs, &running.job));
    let nodes: Vec<&str> = own.filter_map(|running| running.reverted_nodes.as_deref()).collect();
    if nodes.is_empty() {
        return String::new();
    }
    format!("The release was {}. `pannier compose up` tries again.", nodes.join("; "))
}

/// Whether its cancellation or a failed deployment in stages keeps this release from the remaining sites.
fn has_stopped_at_sites(deployed: &Deployed, release: &model::ProjectRelease) -> bool {
    let own = deployed.running().find(|running| running.job.is_project_at_sites() && release.has_version(&release.jobs, &running.job));
    let Some(own) = own else { return false };
    let has_failed = own.rollout().is_some_and(|rollout| rollout.stage.is_some() && rollout.status == DeploymentStatus::Failed);
    has_failed || is_cancelled_at_sites(release, &own.job)
}

/// `refusal` is the answer that a rollback without a number would get.
fn outcome_at_sites(refusal: Option<Refusal>) -> String {
    let advice = match refusal {
        None => "Deploy a corrected one, or take all sites back with `pannier compose rollback`".to_owned(),
        Some(spared @ Refusal::Spared { .. }) => format!("Deploy a corrected one. In a rollback, {spared}"),
        Some(_) => "Deploy a corrected one".to_owned(),
    };
    format!("The project was not rolled back: the sites at which this version works keep it, and no further site gets it. {advice}.")
}

fn outcome(deployed: &Deployed, release: &model::ProjectRelease, not_started: &[String]) -> String {
    if let Some(wait) = wait_for_sites(deployed, release) {
        return format!("{wait} {}", reverted_nodes(deployed, release)).trim_end().to_owned();
    }
    if release.phase == ReleasePhase::RollingOut
        && let Some(step) = deployed.running_step()
    {
        return format!("Other releases have to wait, because {step}.");
    }
    if let Some(blocked) = blocked_rollback(deployed, release) {
        return blocked_outcome(&blocked);
    }
    let Some(rollback) = &release.rollback else {
        return match release.phase {
            ReleasePhase::Failed if has_stopped_at_sites(deployed, release) => outcome_at_sites(rollback_refusal(deployed)),
            ReleasePhase::Failed => "The project is left as it is; `pannier compose down` stops it.".to_owned(),
            ReleasePhase::Abandoned => "Another change of the project came before this release had finished.".to_owned(),
            _ => reverted_nodes(deployed, release),
        };
    };
    let misses_sites = rollback_misses_sites(deployed, release);
    let result = match &rollback.failure {
        _ if rollback.jobs.is_empty() && misses_sites => {
            "The project was stopped, and its volumes are kept. A site that is away runs it until it returns.".to_owned()
        }
        _ if rollback.jobs.is_empty() => "The project was stopped, and its volumes are kept.".to_owned(),
        None if release.phase.is_open() => "The project is rolling back to the previous version.".to_owned(),
        None if misses_sites => {
            "The previous version is registered again. Some sites keep this one until they return, or until their hold ends.".to_owned()
        }
        None => "The previous version runs again.".to_owned(),
        Some(failure @ model::ReleaseFailure::Service(own)) if matches!(own.fault, Fault::Unhealthy | Fault::Overdue) => format!(
            "The previous version runs again, but has not passed its health check: {failure}. `pannier compose ps` shows its state."
        ),
        Some(failure) => format!("The previous version is registered again, but does not run: {failure}."),
    };
    let spared = rollback.spared.iter().map(|service| {
        format!("The service {service:?} keeps its new version, because its new image may have upgraded the data in its volumes.")
    });
    let ended = not_started
        .iter()
        .map(|service| format!("The service {service:?} had ended, and was not run again; `pannier compose start {service}` runs it."));
    let advice = rollback.spared.first().map(|_| {
        let number = release.base.release.map_or_else(|| "NUMBER".to_owned(), |number| number.to_string());
        format!(
            "`pannier compose rollback {number}` rolls that back, too. If two versions may use a volume at once, unlike that of a \
             database, give it `x-pannier: {{shared: true}}`."
        )
    });
    std::iter::once(result).chain(spared).chain(advice).chain(ended).collect::<Vec<_>>().join(" ")
}

impl From<&model::ReleaseFailure> for ReleaseFailure {
    fn from(failure: &model::ReleaseFailure) -> Self {
        let with_code = |code| Self { code, message: failure.to_string(), ..Self::default() };
        match failure {
            model::ReleaseFailure::Service(own) => {
                Self { service: own.service.to_string(), alloc_id: optional_id(own.container), ..with_code(code_of(&own.fault)) }
            }
            model::ReleaseFailure::Deployment(job, _) => Self { job_id: job.to_string(), ..with_code(FailureCode::Deployment) },
            model::ReleaseFailure::Unplaced(job, _) => Self { job_id: job.to_string(), ..with_code(FailureCode::Unplaced) },
            model::ReleaseFailure::Cancelled => with_code(FailureCode::Cancelled),
            model::ReleaseFailure::Refused(_) => with_code(FailureCode::Refused),
        }
    }
}

fn code_of(fault: &Fault) -> FailureCode {
    match fault {
        Fault::Ended(_) => FailureCode::Ended,
        Fault::Exited => FailureCode::Exited,
        Fault::CannotStart(_) => FailureCode::CannotStart,
        Fault::Crashes(_) => FailureCode::Crashes,
        Fault::Unhealthy => FailureCode::Unhealthy,
        Fault::BrokenRoute(_) => FailureCode::BrokenRoute,
        Fault::Overdue => FailureCode::Overdue,
    }
}

#[cfg(test)]
mod tests {
    use super::{Refusal, outcome_at_sites};

    #[test]
    fn a_failure_at_sites_recommends_no_rollback_that_would_be_refused() {
        let plain = "`pannier compose rollback`";
        assert!(outcome_at_sites(None).contains(plain));
        assert!(!outcome_at_sites(Some(Refusal::NoPreviousRelease)).contains(plain));
        let spared = outcome_at_sites(Some(Refusal::Spared { service: "db".into(), release: 1 }));
        assert!(spared.contains("`pannier compose rollback 1`") && !spared.contains(plain), "{spared}");
    }
}

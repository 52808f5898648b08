//! Stops a release that would put an empty or outdated volume in the place of data.

use std::collections::BTreeSet;

use crate::call::Call;
use crate::volumes::renames;
use pannier_model::volume::Generation;
use pannier_model::{Job, Text};
use pannier_releases::{Change, DataDestination, DataMove, Deployed, Files, Plan, Refusal, Submission, data_moves, stands_for_bind};
use pannier_state::State;
use pannier_wire::types::project::{PlanRefusal, ReleasePlan};
use pannier_wire::types::status::RefusalCode;

/// Adds refusals and warnings to `shown`. A refusal replaces that of the planner for the same volume, because it says how to keep the data.
pub(super) fn check(call: &Call, state: &State, deployed: &Deployed, submission: &Submission, plan: &Plan, shown: &mut ReleasePlan) {
    let Change::Files(files) = &submission.change else { return };
    if plan.changes.is_empty() {
        return;
    }
    let stops = !submission.switches_volumes && leaves_volume(state, deployed, files);
    let jobs: Vec<&Job> = plan.jobs.iter().collect();
    let change = renames::Change::new(call, state, state, &jobs);
    let mut refused = Vec::new();
    for job in jobs {
        let replacements = change.replacements(job);
        if stops && !replacements.is_empty() {
            refused.extend(replacements);
        } else {
            shown.warnings.extend(change.warnings(job, &replacements));
        }
    }
    let mut volumes: BTreeSet<Text> = BTreeSet::new();
    refused.retain(|found| volumes.insert(found.volume.clone()));
    let others = plan.refusals.iter().filter(|refusal| !matches!(refusal, Refusal::OtherVolume { new, .. } if volumes.contains(new)));
    let own = refused.into_iter().map(|found| PlanRefusal { code: RefusalCode::Volume, message: found.message });
    shown.refusals = own.chain(others.map(PlanRefusal::from)).collect();
    if !submission.switches_volumes {
        shown.refusals.extend(plan.jobs.iter().flat_map(|job| outdated_volumes(state, deployed, job)));
        shown.refusals.extend(plan.jobs.iter().flat_map(|job| earlier_generations(state, deployed, job)));
    }
}

fn is_of_bind(job: &Job, volume: &Text) -> bool {
    job.groups.iter().flat_map(|group| group.volumes.values()).any(|request| request.source == *volume && stands_for_bind(request))
}

/// Refuses to move a directory into a volume that is left from an earlier move. What containers wrote there would win over its files.
fn outdated_volumes(state: &State, deployed: &Deployed, job: &Job) -> Vec<PlanRefusal> {
    let Some(current) = deployed.job(&job.key.id) else { return Vec::new() };
    let mut refusals = Vec::new();
    for DataMove { service, node_path, volume, destination, .. } in data_moves(&current.job, job) {
        let Some(stored) = state.volume_named(&job.key.namespace, volume) else { continue };
        // A large directory is imported before its first move.
        let was_used = stored.creator.is_some() || current.versions.iter().any(|version| is_of_bind(version, volume));
        if destination == DataDestination::FilledVolume && was_used && !is_of_bind(&current.job, volume) {
            let message = format!(
                "service {service:?} would get the older data of the volume {volume}, while its present data stays in {node_path}. \
                 To fill the volume again, first run `pannier volume delete {volume}`; `pannier volume export` saves its files"
            );
            refusals.push(PlanRefusal { code: RefusalCode::Volume, message });
        }
    }
    refusals
}

/// Refuses to return to the data from before a renewal. A conversion without a list of the volumes only knows those that a job names.
fn earlier_generations(state: &State, deployed: &Deployed, job: &Job) -> Vec<PlanRefusal> {
    if deployed.job(&job.key.id).is_some() {
        return Vec::new();
    }
    let mut refusals = Vec::new();
    for source in job.groups.iter().flat_map(|group| group.volumes.values()).map(|request| &request.source) {
        let own = Generation::of(source);
        let mut volumes = state.volumes_with_prefix(&job.key.namespace, own.first).filter(|volume| !volume.is_deleted());
        if let Some(later) = volumes.find(|volume| Generation::of(&volume.name).is_renewal_of(own)) {
            let message =
                format!("the volume {source} is older than {}; `pannier volume delete` removes the one that you do not need", later.name);
            refusals.push(PlanRefusal { code: RefusalCode::Volume, message });
        }
    }
    refusals
}

/// Whether the project has had a volume that its files no longer name. A release of some services leaves none by that alone.
fn leaves_volume(state: &State, deployed: &Deployed, files: &Files) -> bool {
    let written = files.jobs.iter().flat_map(|submitted| &submitted.job.groups);
    let named: BTreeSet<&str> =
        written.flat_map(|group| group.volumes.values()).map(|request| Generation::of(&request.source).first).collect();
    // The job of a project that is down is collected after a while. Only the names of its volumes are known then.
    if deployed.jobs.is_empty() && files.inactive.is_empty() {
        let volumes = state.volumes_with_prefix(&deployed.key.namespace, &format!("{}_", deployed.key.id));
        let mut names = volumes.filter(|volume| !volume.is_deleted()).filter_map(|volume| volume.name.split('[').next());
        return names.any(|name| !named.contains(Generation::of(name).first));
    }
    let active = deployed.jobs.iter().flat_map(|own| &own.job.groups).filter(|group| !files.inactive.contains(&group.name));
    active.flat_map(|group| group.volumes.values()).any(|request| !named.contains(Generation::of(&request.source).first))
}

//! Makes the job of an automatic rollback. [`pannier_model::sparing`] decides which services it spares.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ended::would_run_again;
use crate::plan::excludes;
use crate::{Container, DeployedJob, Reversion, edit};
use pannier_model::actor::ActorKind;
use pannier_model::event_cause::EventCause;
use pannier_model::in_place::runs_alike;
use pannier_model::project_release::{Fault, ReleaseFailure, Rollback};
use pannier_model::sparing::{Run, SparedGroup, spared_groups};
use pannier_model::{ConfigValue, Job, TaskGroup, Text};

/// A rollback that is `repeated` spares no more services than before, and none that has not become healthy in its deployment either.
pub(super) fn reversion(current: &DeployedJob, earlier: &Job, failure: &ReleaseFailure, repeated: Option<&Rollback>) -> Reversion {
    let mut job = earlier.clone();
    if !current.job.stop {
        edit::keep_pause(&mut job, &current.job);
    }
    let is_rollback = current.job.submitter.as_ref().is_some_and(|actor| actor.kind == ActorKind::AutoRevert);
    let mut runs = runs_since(current, earlier, Some(failure));
    let has_failed_again = |run: &Run<'_>| {
        containers_of(current, run.job, run.group)
            .iter()
            .any(|own| own.version == current.job.version && own.has_failed_deployment && !own.is_healthy)
    };
    runs.retain(|run| repeated.is_none_or(|first| first.spared.contains(&run.group.name) && !has_failed_again(run)));
    let staying = spared_groups(earlier, &runs);
    let mut spared = BTreeSet::new();
    let mut new_names = BTreeMap::new();
    for group in job.groups.iter_mut() {
        if let Some(kept) = staying.iter().find(|kept| kept.replaces.is_some_and(|old| old.name == group.name)) {
            spared.insert(kept.group.name.clone());
            new_names.insert(group.name.clone(), kept.group.name.clone());
            *group = in_place_of(group, kept, failure);
        } else if would_run_again(current, earlier, group) {
            edit::only_create(group);
        } else if is_rollback && current.job.group(&group.name).is_some_and(|new| needs_stop_first(current, new)) {
            edit::stop_first(group);
        }
    }
    // An added service must not keep the port or the name of a restored one.
    let is_rival =
        |kept: &SparedGroup<'_>| job.groups.iter().any(|old| !spared.contains(&old.name) && excludes((kept.job, kept.group), (&job, old)));
    let added = staying.iter().filter(|kept| kept.replaces.is_none() && failure.service() != Some(&kept.group.name) && !is_rival(kept));
    let added: Vec<TaskGroup> = added.map(|kept| kept.group.clone()).collect();
    if !spared.is_empty() {
        spared.extend(added.iter().map(|group| group.name.clone()));
        job.groups.extend(added);
        keep_possible_dependencies(&mut job, earlier, &new_names);
        edit::share_volumes(&mut job, Some(&current.job));
    }
    Reversion { job, spared, keeps_values: false, repeats_steps: false }
}

/// The containers of the versions after `earlier` that have started, and whose service has not failed. A broken route is no failure of
/// the image.
pub(crate) fn runs_since<'a>(current: &'a DeployedJob, earlier: &Job, failure: Option<&ReleaseFailure>) -> Vec<Run<'a>> {
    let failed_container = match failure {
        Some(ReleaseFailure::Service(failed)) if !matches!(failed.fault, Fault::BrokenRoute(_)) => failed.container,
        _ => None,
    };
    let mut runs = Vec::new();
    for version in current.versions.iter().take_while(|version| version.version > earlier.version) {
        for group in &version.groups {
            let mut containers = containers_of(current, version, group);
            if version.is_project_at_sites() {
                // Each site has its own data, so a failure at one says nothing about the others.
                containers.retain(|container| !container.is_troubled());
            }
            if containers.iter().any(|container| container.is_troubled() || failed_container == Some(container.id)) {
                continue;
            }
            runs.extend(containers.into_iter().filter(|container| container.started_at.is_some()).map(|container| Run {
                job: version,
                group,
                digests: group.tasks.first().map(|task| task.name.clone()).zip(container.digest.clone()).into_iter().collect(),
                has_image_volume: container.has_cause(EventCause::ImageVolumeUnmounted) && !container.is_canary,
            }));
        }
    }
    runs
}

/// The containers that run this group of this version.
fn containers_of<'a>(current: &'a DeployedJob, version: &Job, group: &TaskGroup) -> Vec<&'a Container> {
    let is_alike = |job: &Arc<Job>| job.group(&group.name).is_some_and(|own| runs_alike(job, own, version, group));
    let own = current.containers.iter().filter(|container| container.service == group.name);
    own.filter(|container| container.is_wanted && current.version(container.version).is_some_and(is_alike)).collect()
}

/// The group of a spared service, as the restored ones need it.
fn in_place_of(old: &TaskGroup, spared: &SparedGroup<'_>, failure: &ReleaseFailure) -> TaskGroup {
    let mut kept = spared.group.clone();
    if matches!(failure, ReleaseFailure::Service(failed) if failed.service == kept.name && matches!(failed.fault, Fault::BrokenRoute(_))) {
        restore_routes(&mut kept, old);
    }
    // The restored services know a renamed one by its old names.
    let old_names: Vec<Text> = old.aliases().filter(|name| kept.aliases().all(|own| own != *name)).cloned().collect();
    if let Some(network) = kept.networks.first_mut() {
        network.aliases.extend(old_names);
    }
    kept
}

/// Leaves the services of `earlier` in their former order, after the added ones. The two orders together could have a cycle. `new_names` has
/// the name of each spared service by the one that it has in `earlier`.
fn keep_possible_dependencies(job: &mut Job, earlier: &Job, new_names: &BTreeMap<Text, Text>) {
    let names: BTreeSet<Text> = job.groups.iter().map(|group| group.name.clone()).collect();
    let new_name = |old: &Text| new_names.get(old).unwrap_or(old).clone();
    let former: BTreeMap<Text, &TaskGroup> = earlier.groups.iter().map(|old| (new_name(&old.name), old)).collect();
    for group in job.groups.iter_mut() {
        group.depends_on.retain(|needed| needed.job.is_none() && !former.contains_key(&needed.group));
        for mut needed in former.get(&group.name).into_iter().flat_map(|old| old.depends_on.clone()) {
            if needed.job.is_none() {
                needed.group = new_name(&needed.group);
            }
            group.depends_on.push(needed);
        }
        group.depends_on.retain(|needed| needed.job.is_some() || names.contains(&needed.group));
    }
}

/// Gives a spared service its former ports and routes.
fn restore_routes(spared: &mut TaskGroup, former: &TaskGroup) {
    spared.services.clone_from(&former.services);
    spared.networks.clone_from(&former.networks);
    for (task, former) in spared.tasks.iter_mut().zip(&former.tasks) {
        let ConfigValue::Map(config) = &mut task.config else { continue };
        for key in ["ports", "tcp_ports", "udp_ports", "image_port"] {
            config.remove(key);
            config.extend(former.config.get(key).map(|labels| (key.to_owned(), labels.clone())));
        }
    }
}

/// Whether a canary was refused, because it would hide what the running container has written to a `VOLUME` of its image.
pub(super) fn needs_stop_first(current: &DeployedJob, group: &TaskGroup) -> bool {
    let mut own = current.containers.iter().filter(|container| container.service == group.name && container.version == current.job.version);
    group.update.as_ref().is_some_and(|update| update.canary > 0) && own.any(|container| container.has_cause(EventCause::ImageVolumeInUse))
}

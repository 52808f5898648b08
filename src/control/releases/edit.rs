//! Small changes of the jobs of a project.

use std::collections::{BTreeMap, BTreeSet};

use crate::SubmittedJob;
use pannier_model::project::INPUTS_KEY;
use pannier_model::volume::AccessMode;
use pannier_model::workflow::VARIABLE_INDEX_KEY;
use pannier_model::{ConfigValue, Job, TaskGroup, Text};
use pannier_util::clock::Timestamp;

/// The key of a task's `meta` that gets a new value when its container must be replaced without a change of the file.
const REPLACEMENT_KEY: &str = "compose_replaced";

/// The key of a group's `meta` with the count that `compose start` gives a service after `compose create`.
const CREATED_KEY: &str = "compose_created";

pub(crate) fn force_replacement(group: &mut TaskGroup, now: Timestamp) {
    for task in &mut group.tasks {
        task.meta.insert(REPLACEMENT_KEY.into(), format!("{:x}", now.0).into());
    }
}

/// Keeps the marks that only some releases set, so that the others do not replace the container.
pub(crate) fn keep_marks(group: &mut TaskGroup, former: &TaskGroup) {
    for task in &mut group.tasks {
        let Some(former) = former.task(&task.name) else { continue };
        for (key, mark) in [REPLACEMENT_KEY, INPUTS_KEY].into_iter().filter_map(|key| former.meta.get_key_value(key)) {
            task.meta.entry(key.clone()).or_insert_with(|| mark.clone());
        }
    }
}

/// Notes the modify index of the group's variable, so that new values replace its containers. A hash would let readers guess the values.
pub fn mark_variable(group: &mut TaskGroup, index: u64) {
    for task in &mut group.tasks {
        task.meta.insert(VARIABLE_INDEX_KEY.into(), index.to_string().into());
    }
}

/// Gives a service no containers until [`start_created`].
pub(crate) fn only_create(group: &mut TaskGroup) {
    group.meta.insert(CREATED_KEY.into(), group.count.to_string().into());
    group.count = 0;
}

/// The number of containers that wait for `compose start`.
pub fn created_count(group: &TaskGroup) -> Option<u32> {
    if group.count == 0 { group.meta.get(CREATED_KEY)?.parse().ok() } else { None }
}

pub(crate) fn start_created(group: &mut TaskGroup) {
    if let Some(count) = created_count(group) {
        group.count = count;
        group.meta.remove(CREATED_KEY);
    }
}

/// Switches `start-first` off for one version. Only then does a new container get the volumes of the image from the old one.
pub(crate) fn stop_first(group: &mut TaskGroup) {
    if let Some(update) = &mut group.update {
        update.canary = 0;
        update.auto_promote = false;
    }
}

/// Pauses the schedule of `job` exactly if that of `current` is paused.
pub(crate) fn keep_pause(job: &mut Job, current: &Job) {
    if let Some((own, current)) = job.periodic.as_mut().zip(current.periodic.as_ref()) {
        own.enabled = current.enabled;
    }
}

/// Allows several writers where a volume has them. A volume that has had several keeps allowing them, so that none restarts for that.
pub(crate) fn share_volumes(job: &mut Job, former: Option<&Job>) {
    let shared = AccessMode::MultiWriter.name();
    let mut writers: BTreeMap<Text, u64> = BTreeMap::new();
    for group in &job.groups {
        for request in group.volumes.values().filter(|request| !request.read_only) {
            *writers.entry(request.source.clone()).or_default() += u64::from(group.count.max(1));
        }
    }
    let former_requests = former.into_iter().flat_map(|job| &job.groups).flat_map(|group| group.volumes.values());
    writers.extend(former_requests.filter(|request| *request.access_mode == *shared).map(|request| (request.source.clone(), 2)));
    for request in job.groups.iter_mut().flat_map(|group| group.volumes.values_mut()) {
        if request.create && !request.per_alloc && writers.get(&request.source).is_some_and(|count| *count > 1) {
            request.access_mode = shared.into();
        }
    }
}

/// Gives each volume of the `applied` services their backup, also where other services mount it. A volume has only one.
pub(crate) fn apply_backups(jobs: &mut [SubmittedJob], applied: &BTreeSet<Text>) {
    let groups = jobs.iter().flat_map(|submitted| &submitted.job.groups).filter(|group| applied.contains(&group.name));
    let requests = groups.flat_map(|group| group.volumes.values()).filter(|request| request.create);
    let backups: BTreeMap<_, _> = requests.map(|request| (request.source.clone(), request.backup.clone())).collect();
    let others = jobs.iter_mut().flat_map(|submitted| submitted.job.groups.iter_mut()).filter(|group| !applied.contains(&group.name));
    for request in others.flat_map(|group| group.volumes.values_mut()).filter(|request| request.create) {
        if let Some(backup) = backups.get(&request.source) {
            request.backup.clone_from(backup);
        }
    }
}

/// Tells the node which clone sends the files of volumes, because another one lacks those that Git ignores. If the files are those of
/// `former`, its sender stays, so that the container does.
pub fn name_sender(group: &mut TaskGroup, former: Option<&TaskGroup>, sender: Option<&str>) {
    let sender = match former.filter(|former| sends_same_files(former, group)) {
        Some(former) => volume_settings(former).find_map(|setting| setting.get("sender")?.as_str()),
        None => sender,
    };
    let Some(sender) = sender else { return };
    for task in &mut group.tasks {
        let ConfigValue::Map(config) = &mut task.config else { continue };
        let Some(ConfigValue::List(settings)) = config.get_mut("volume_setting") else { continue };
        for setting in settings {
            if let ConfigValue::Map(fields) = setting
                && fields.contains_key("sync_from")
            {
                fields.insert("sender".to_owned(), ConfigValue::String(sender.to_owned()));
            }
        }
    }
}

fn volume_settings(group: &TaskGroup) -> impl Iterator<Item = &ConfigValue> {
    group.tasks.iter().flat_map(|task| task.config.blocks("volume_setting"))
}

fn sends_same_files(one: &TaskGroup, other: &TaskGroup) -> bool {
    let [files, other_files] =
        [one, other].map(|group| group.tasks.iter().flat_map(|task| &task.templates).map(|file| (&file.destination, &file.data)));
    let [sources, other_sources] = [one, other].map(|group| volume_settings(group).map(|setting| setting.get("sync_from")));
    files.eq(other_files) && sources.eq(other_sources)
}

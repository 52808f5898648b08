//! Makes the next version of a job: the services that a command applies come from the file, and the others stay as the cluster has them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::deployed::{items, name_of};
use pannier_model::in_place::runs_alike;
use pannier_model::volume::AccessMode;
use pannier_model::{Job, TaskGroup};

/// The key of a task's `meta` that gets a new value when its container must be replaced without a change of the file.
const REPLACEMENT_KEY: &str = "compose_replaced";

/// The key of a group's `meta` with the count that `compose start` gives a service after `compose create`.
const CREATED_KEY: &str = "compose_created";

pub fn groups_mut(job: &mut Value) -> &mut [Value] {
    job["TaskGroups"].as_array_mut().map(Vec::as_mut_slice).unwrap_or_default()
}

pub fn group<'a>(job: &'a Value, name: &str) -> Option<&'a Value> {
    items(job, "TaskGroups").iter().find(|group| name_of(group) == name)
}

/// `new` with those of its groups that are `applied`, and with the groups of `old` that are `kept`, in the order of the file.
pub fn jobs(new: Option<&Value>, old: Option<&Value>, applied: &BTreeSet<String>, kept: &BTreeSet<String>) -> Option<Value> {
    let without_groups = |(key, value): (&String, &Value)| (key.clone(), if key == "TaskGroups" { Value::Null } else { value.clone() });
    let mut job = Value::Object(new.or(old)?.as_object()?.iter().map(without_groups).collect());
    let of_old = |name: &str| old.and_then(|old| group(old, name));
    let mut groups = Vec::new();
    for written in new.map_or(&[][..], |new| items(new, "TaskGroups")) {
        let former = of_old(name_of(written));
        if applied.contains(name_of(written)) {
            let mut group = written.clone();
            if let Some(mark) = former.map(|former| &former["Tasks"][0]["Meta"][REPLACEMENT_KEY]).filter(|mark| mark.is_string()) {
                group["Tasks"][0]["Meta"][REPLACEMENT_KEY] = mark.clone();
            }
            groups.push(group);
        } else {
            groups.extend(former.filter(|_| kept.contains(name_of(written))).cloned());
        }
    }
    let is_missing = |former: &&Value| kept.contains(name_of(former)) && new.is_none_or(|new| group(new, name_of(former)).is_none());
    groups.extend(old.map_or(&[][..], |old| items(old, "TaskGroups")).iter().filter(is_missing).cloned());
    job["TaskGroups"] = groups.into();
    share_volumes(&mut job, old);
    (!items(&job, "TaskGroups").is_empty()).then_some(job)
}

/// The file does not know all writers of a volume. One that has had several keeps allowing them, so that none is restarted for that.
fn share_volumes(job: &mut Value, old: Option<&Value>) {
    let requests = |job: &Value| -> Vec<(u64, Value)> {
        let of_group = |group: &Value| {
            let count = group["Count"].as_u64().unwrap_or(1).max(1);
            group["Volumes"].as_object().into_iter().flatten().map(|(_, request)| (count, request.clone())).collect::<Vec<_>>()
        };
        items(job, "TaskGroups").iter().flat_map(of_group).collect()
    };
    let (mode, mut writers) = (AccessMode::MultiWriter.name(), BTreeMap::<String, u64>::new());
    for (count, request) in requests(job).iter().filter(|(_, request)| request["ReadOnly"] != true) {
        *writers.entry(request["Source"].to_string()).or_default() += count;
    }
    let shared = old.map(requests).unwrap_or_default().into_iter().filter(|(_, request)| request["AccessMode"] == mode);
    writers.extend(shared.map(|(_, request)| (request["Source"].to_string(), 2)));
    for request in groups_mut(job).iter_mut().filter_map(|group| group["Volumes"].as_object_mut()).flat_map(|volumes| volumes.values_mut())
    {
        if request["Create"] == true
            && request["PerAlloc"] != true
            && writers.get(&request["Source"].to_string()).is_some_and(|count| *count > 1)
        {
            request["AccessMode"] = mode.into();
        }
    }
}

/// Removes the `depends_on` blocks for which `is_kept` is false. It gets the names of the group and of its dependency.
pub fn retain_dependencies(job: &mut Value, is_kept: impl Fn(&str, &str) -> bool) {
    for group in groups_mut(job) {
        let name = name_of(group).to_owned();
        if let Some(blocks) = group.get_mut("DependsOn").and_then(Value::as_array_mut) {
            blocks.retain(|block| is_kept(&name, name_of(block)));
        }
    }
}

/// Tells the node which clone sends the files of volumes, because another one lacks those that Git ignores. If the files are
/// those of `former`, its sender stays, so that the container does.
pub fn name_sender(group: &mut Value, former: Option<&Value>, directory: &Path) {
    let sent = |group: &Value| {
        let task = &group["Tasks"][0];
        let templates = items(task, "Templates").iter().flat_map(|template| [&template["DestPath"], &template["EmbeddedTmpl"]]);
        templates.chain(items(&task["Config"], "volume_setting").iter().map(|setting| &setting["sync_from"])).cloned().collect::<Vec<_>>()
    };
    let senders =
        |group: &Value| items(&group["Tasks"][0]["Config"], "volume_setting").iter().find_map(|setting| setting.get("sender").cloned());
    let own = || {
        format!(
            "{:.12}",
            format!(
                "{:x}",
                Sha256::digest([rustix::system::uname().nodename().to_bytes(), directory.as_os_str().as_encoded_bytes()].concat())
            )
        )
        .into()
    };
    let Some(sender) = former.filter(|former| sent(former) == sent(group)).map_or_else(|| Some(own()), senders) else { return };
    let settings = group["Tasks"][0]["Config"].get_mut("volume_setting").and_then(Value::as_array_mut).into_iter().flatten();
    settings.filter(|setting| !setting["sync_from"].is_null()).for_each(|setting| setting["sender"] = sender.clone());
}

pub fn force_replacement(group: &mut Value) {
    group["Tasks"][0]["Meta"][REPLACEMENT_KEY] = format!("{:08x}", pannier_util::random::random_u128() as u32).into();
}

/// Gives a service no containers until [`start_created`].
pub fn only_create(group: &mut Value) {
    group["Meta"][CREATED_KEY] = group["Count"].as_u64().unwrap_or(1).to_string().into();
    group["Count"] = 0.into();
}

/// The number of containers that wait for `compose start`.
pub fn created_count(group: &Value) -> Option<u32> {
    group["Meta"][CREATED_KEY].as_str()?.parse().ok().filter(|_| group["Count"] == 0)
}

pub fn start_created(group: &mut Value) {
    if let Some(count) = created_count(group) {
        group["Count"] = count.into();
        group["Meta"].as_object_mut().map(|meta| meta.remove(CREATED_KEY));
    }
}

/// Makes the scheduler choose this node, or with `weight` prefer it.
pub fn place_on(job: &mut Value, node_id: &str, weight: Option<u8>) {
    let mut rule = json!({"LTarget": "${node.unique.id}", "RTarget": node_id, "Operand": "="});
    weight.into_iter().for_each(|weight| rule["Weight"] = weight.into());
    let key = if weight.is_some() { "Affinities" } else { "Constraints" };
    job[key] = items(job, key).iter().cloned().chain([rule]).collect();
}

/// The services whose containers `new` replaces.
pub fn replaced(old: &Job, new: &Job) -> BTreeSet<String> {
    let differs = |group: &&TaskGroup| old.group(&group.name).is_some_and(|former| !runs_alike(old, former, new, group));
    new.groups.iter().filter(differs).map(|group| group.name.to_string()).collect()
}

/// Whether `group` of the file takes the data, a fixed port, a name or a host from the service `orphan`. They are then one service under
/// two names, and must not run together.
pub fn succeeds(group: &TaskGroup, old: &Job, orphan: &TaskGroup) -> bool {
    let numbers = |group: &TaskGroup| group.ports().filter_map(|port| port.static_port).collect::<BTreeSet<_>>();
    let hosts = |group: &TaskGroup| group.ingresses().flat_map(|routed| routed.ingress.hosts.clone()).collect::<BTreeSet<_>>();
    let shares = |group: &TaskGroup| {
        !numbers(group).is_disjoint(&numbers(orphan))
            || !hosts(group).is_disjoint(&hosts(orphan))
            || group.aliases().any(|alias| orphan.aliases().any(|other| other == alias))
    };
    group.takes_data_of(old, &orphan.name) || (shares(group) && !old.group(&group.name).is_some_and(shares))
}

/// Whether both jobs run the same image and command at the same times, as a scheduled service does before and after its renaming.
pub fn repeats_schedule(new: &Job, old: &Job) -> bool {
    let command = |job: &Job| {
        let task = job.groups.first().and_then(|group| group.tasks.first());
        task.map(|task| ["image", "entrypoint", "command", "args"].map(|key| task.config.get(key).cloned()))
    };
    old.periodic.is_some() && new.periodic == old.periodic && command(new) == command(old)
}

/// Switches `start-first` off for one version. Only then does a new container get the volumes of the image from the old one.
pub fn stop_first(group: &mut Value) {
    if group["Update"]["Canary"].as_u64() > Some(0) {
        (group["Update"]["Canary"], group["Update"]["AutoPromote"]) = (0.into(), false.into());
    }
}

//! `compose run` without files: makes the job of a command from a deployed service.
//!
//! The converter turns the flags into the job of a service that has nothing else. That job then gets the deployed settings.

use anyhow::Context as _;
use serde_json::json;

use super::deployed::{self, DeployedProject};
use super::{flags, prepare};
use pannier_client::Client;
use pannier_compose::{OneOff, Options, Variable};
use pannier_model::{ConfigValue, Job, Task, TaskGroup};

/// The settings of the driver that only make sense for the service itself.
const OF_SERVICE: [&str; 7] = ["healthcheck", "keep_rootfs", "keep_volumes", "post_start", "pre_start", "pre_stop", "tty"];
const OF_PORTS: [&str; 4] = ["ports", "tcp_ports", "udp_ports", "image_port"];
const OF_FIXED_ADDRESSES: [&str; 4] = ["address", "ipv6_address", "mac_address", "node_route"];
/// Those that come from the command.
const OF_COMMAND: [&str; 5] = ["args", "entrypoint", "stop_on_success", "wait_for_exec", "work_dir"];

/// The key of [`Task::other`] with the `secret` blocks.
const SECRETS: &str = "Secrets";
const SECRET_REFERENCE: &str = "${secret.env.";
/// Keeps the secrets among the flags apart from those of the service.
const ITEM_PREFIX: &str = "compose_run_";

/// The job, and the variable with its secrets.
pub async fn job(client: &Client, project: &DeployedProject, one_off: &OneOff) -> anyhow::Result<(Job, Vec<Variable>)> {
    let missing = || format!("the service {:?} is not deployed; `-f FILE` names the file that has it", one_off.service);
    let mut running = project.jobs.iter().filter(|job| !job.stop).map(|job| &job.model);
    let source = running.find(|job| job.group(&one_off.service).is_some()).with_context(missing)?.clone();
    let service = source.group(&one_off.service).with_context(missing)?;
    let bare = flags::read(&Options {
        working_directory: "/".into(),
        files: vec!["-".into()],
        standard_input: Some(json!({"services": {one_off.service.as_str(): {"image": "deployed"}}}).to_string()),
        name: Some(project.name.clone()),
        one_off: Some(one_off.clone()),
        ..Options::default()
    })?;
    let mut job = deployed::model(&prepare::registration(bare.jobspecs().pop().with_context(missing)?, client)?.job)?;
    job.datacenters.clone_from(&source.datacenters);
    job.node_pool.clone_from(&source.node_pool);
    job.constraints.clone_from(&source.constraints);
    for group in job.groups.iter_mut() {
        take_settings(group, service, one_off);
        group.tasks.iter_mut().for_each(|task| move_variables(task, &source.key.id, &one_off.job));
    }
    let given = bare.variables.into_iter().flat_map(|variable| variable.items);
    let items = given.map(|(name, value)| (format!("{ITEM_PREFIX}{name}"), value)).collect();
    let mut variable = Variable { path: job.variable_path(&service.name), items };
    if service.variable_mark().is_some() || service.tasks.iter().any(|task| task.other.contains_key(SECRETS)) {
        let path = source.variable_path(&service.name);
        let stored = client.variable(&path).await.with_context(|| format!("cannot read the variable {path}"))?;
        variable.items.extend(stored.items.unwrap_or_default());
    }
    Ok((job, if variable.items.is_empty() { Vec::new() } else { vec![variable] }))
}

fn take_settings(group: &mut TaskGroup, service: &TaskGroup, one_off: &OneOff) {
    group.constraints.clone_from(&service.constraints);
    group.ephemeral_disk.clone_from(&service.ephemeral_disk);
    group.volumes.clone_from(&service.volumes);
    group.networks.clone_from(&service.networks);
    for network in &mut group.networks {
        // A command must not get the requests for its service.
        network.aliases.clear();
        network.ports.retain(|_| one_off.keeps_ports);
    }
    group.tasks = group.tasks.iter().zip(&service.tasks).map(|(command, deployed)| merged_task(command, deployed, one_off)).collect();
}

fn merged_task(command: &Task, deployed: &Task, one_off: &OneOff) -> Task {
    let renamed = |text: &str| text.replace(SECRET_REFERENCE, &format!("{SECRET_REFERENCE}{ITEM_PREFIX}"));
    let mut task = Task { restart: command.restart.clone(), services: Vec::new(), follow_image: None, ..deployed.clone() };
    task.env.extend(command.env.iter().map(|(name, value)| (name.clone(), renamed(value).into())));
    task.meta.extend(command.meta.clone());
    task.other.extend(command.other.clone());
    if one_off.user.is_some() {
        task.user.clone_from(&command.user);
    }
    if one_off.is_attached {
        task.kill_signal.clone_from(&command.kill_signal);
    }
    let ConfigValue::Map(config) = &mut task.config else { return task };
    config.retain(|key, _| !OF_SERVICE.contains(&key.as_str()) && (one_off.keeps_ports || !OF_PORTS.contains(&key.as_str())));
    // As in Docker, another entrypoint does not get the arguments of the service's own.
    if one_off.entrypoint.is_some() {
        config.remove("args");
    }
    for key in OF_COMMAND {
        let Some(mut value) = command.config.get(key).cloned() else { continue };
        replace_texts(&mut value, &renamed);
        config.insert(key.to_owned(), value);
    }
    if let Some(ConfigValue::List(networks)) = config.get_mut("network") {
        for network in networks {
            if let ConfigValue::Map(settings) = network {
                settings.retain(|key, _| !OF_FIXED_ADDRESSES.contains(&key.as_str()));
            }
        }
    }
    task
}

/// A job reads only its own variables.
fn move_variables(task: &mut Task, from_job: &str, to_job: &str) {
    let moved = |text: &str| {
        let replace = |text: String, end: char| text.replace(&format!("nomad/jobs/{from_job}{end}"), &format!("nomad/jobs/{to_job}{end}"));
        ['/', '"'].into_iter().fold(text.to_owned(), replace)
    };
    if let Some(secrets) = task.other.get_mut(SECRETS) {
        replace_texts(secrets, &moved);
    }
    for template in &mut task.templates {
        template.data = moved(&template.data).into();
    }
}

fn replace_texts(value: &mut ConfigValue, replace: &impl Fn(&str) -> String) {
    match value {
        ConfigValue::String(text) => *text = replace(text),
        ConfigValue::List(items) => items.iter_mut().for_each(|item| replace_texts(item, replace)),
        ConfigValue::Map(fields) => fields.values_mut().for_each(|field| replace_texts(field, replace)),
        _ => {}
    }
}

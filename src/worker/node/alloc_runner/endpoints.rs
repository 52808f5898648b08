//! Addresses and services of an allocation. They follow from the environment and networks of its tasks, and are reported with the task
//! states.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::handle::{AllocMessage, TaskReport};
use super::runner::AllocRunner;
use super::tasks::TaskEnvironment;
use crate::network::alloc_network::AttachedNetwork;
use crate::network::services::ServiceAddresses;
use crate::task_runner::launch::{LaunchRequest, TaskFacts, facts_of_running};
use crate::task_runner::secrets::TaskSecrets;
use crate::tasks::task_api;
use pannier_model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
use pannier_model::readiness::Readiness;
use pannier_model::service::Service;
use pannier_model::{Node, Task, TaskGroup, TaskRunState, Text};
use pannier_rpc::node_data::CatalogueEntry;

/// A service with its task. For a service of the group, this is a task whose variables the service may use.
pub(super) struct RunningService<'a> {
    /// Index of the service in the list of its group or task.
    pub index: usize,
    pub service: &'a Service,
    pub task: &'a Task,
    pub environment: &'a TaskEnvironment,
    pub is_of_task: bool,
}

impl AllocRunner {
    /// Stores the facts of a started task, and begins the background work that serves its socket and keeps its templates and tokens up to
    /// date.
    pub(super) fn take_facts(&mut self, name: &Text, facts: TaskFacts) {
        let Some(slot) = self.tasks.slots.get_mut(name) else { return };
        let TaskFacts { env, network, templates, tokens, vault_token, socket, digest } = facts;
        slot.environment = Some(TaskEnvironment { env, network });
        slot.digest = digest;
        let (task, start, sender) = (name.clone(), slot.start, self.sender.clone());
        let report = move |report| drop(sender.send(AllocMessage::Task { task: task.clone(), start, report }));
        let on_change = {
            let report = report.clone();
            move |action| report(TaskReport::TemplateChanged(action))
        };
        let on_outdated = move |freshness| report(TaskReport::Outdated(freshness));
        if let Some(socket) = socket {
            slot.templates.spawn(task_api::serve(socket, self.shared.task_api.subscribe()));
        }
        if tokens.are_renewed() {
            slot.templates.spawn(tokens.renew(on_change.clone()));
        }
        if let Some(token) = vault_token {
            let events = super::effects::event_sink(self.sender.clone(), name.clone(), start, TaskSecrets::default());
            slot.templates.spawn(token.watch(on_change.clone(), on_outdated.clone(), events));
        }
        if !templates.is_empty() {
            slot.templates.spawn(templates.watch(on_change, on_outdated));
        }
    }

    /// Collects the facts of tasks that an earlier agent started.
    pub(super) fn describe_running(&mut self) {
        for (name, slot) in &self.tasks.slots {
            let Some(run_dir) = slot.run_dir().filter(|_| slot.machine.is_running()) else { continue };
            let secrets = TaskSecrets::default();
            let request = LaunchRequest {
                shared: Arc::clone(&self.shared),
                assignment: self.assignment.clone(),
                task: name.to_string(),
                run_dir: run_dir.to_owned(),
                dirs: self.dirs.clone(),
                ran_before: true,
                was_lost: false,
                inherited: Arc::clone(&self.inherited),
                proxies: Arc::clone(&self.proxies),
                predecessors: Default::default(),
                only_prepares: false,
                events: super::effects::event_sink(self.sender.clone(), name.clone(), slot.start, secrets.clone()),
                secrets,
                on_address: Box::new(|| ()),
            };
            let (task, start, sender) = (name.clone(), slot.start, self.sender.clone());
            let describing = Arc::clone(&self.describing);
            self.work.spawn(async move {
                let _describing = describing;
                match facts_of_running(request).await {
                    Ok(facts) => drop(sender.send(AllocMessage::Task { task, start, report: TaskReport::Described(Box::new(facts)) })),
                    Err(failure) => tracing::warn!(%task, problem = failure.problem, "cannot follow the templates and services of a task"),
                }
            });
        }
    }

    pub(super) fn endpoints(&self) -> Endpoints {
        if self.assignment.allocation.is_terminal()
            && let Some(last) = &self.last_report
        {
            // The allocation is meant to end and its services are no longer looked up: no update is needed when they go.
            return last.endpoints.clone();
        }
        let Some(group) = self.group() else { return Endpoints::default() };
        let has_services = !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty());
        let networks = self.networks_of_tasks();
        let cluster_addresses = self.shared.networks.cluster.addresses_of(self.id());
        let paused = self.tasks.slots.iter().filter(|(_, slot)| {
            let state = slot.machine.state();
            state.is_paused() || state.is_suspended() || state.is_write_blocked()
        });
        let mut unready_tasks = self.checks.unready_tasks();
        unready_tasks.extend(paused.map(|(name, _)| (name.clone(), ServiceStatus::Critical)));
        if self.shares_group_address() {
            let draining = self.tasks.slots.iter().filter(|(_, slot)| slot.machine.is_draining());
            unready_tasks.extend(draining.map(|(name, _)| (name.clone(), ServiceStatus::Pending)));
        }
        let are_running_tasks_ready = unready_tasks.is_empty();
        // A task that waits for its restart has no checks that could fail. Listing a sidecar would take the traffic from its group.
        for task in group.tasks.iter().filter(|task| task.is_main()) {
            let Some(slot) = self.tasks.slots.get(&task.name) else { continue };
            let state = slot.machine.state();
            if state.state == TaskRunState::Pending && state.restarts > 0 && !state.is_stopped() {
                unready_tasks.push((task.name.clone(), ServiceStatus::Pending));
            }
        }
        let slots = self.tasks.slots.iter();
        let digests = slots.filter_map(|(name, slot)| Some((name.clone(), slot.digest.clone()?))).collect();
        let settings = self.settings_status();
        if !has_services && networks.is_empty() {
            return Endpoints { cluster_addresses, unready_tasks, digests, settings, ..Endpoints::default() };
        }
        let node = self.shared.node.load();
        let addresses = self.addresses(&node, &networks);
        let services = self.running_services(group).into_iter().map(|RunningService { index, service, task, environment, is_of_task }| {
            let instance = addresses.instance(service, task, &environment.env, is_of_task);
            let status = self.checks.service_status(&instance.task, index);
            let is_passing = status == ServiceStatus::Passing;
            ServiceInstance {
                status,
                is_tolerated: !is_passing && self.checks.is_tolerated(&instance.task, index),
                keeps_traffic: !(is_passing && are_running_tasks_ready) && self.checks.was_ready(&instance.task, index),
                ..instance
            }
        });
        let endpoints = Endpoints {
            network: addresses.network_status(),
            services: services.collect(),
            cluster_addresses,
            unready_tasks,
            digests,
            settings,
        };
        // A canary is never a fallback, so servers of 0.9 may hide it, too.
        if self.assignment.allocation.is_canary() { endpoints.with_healthchecks() } else { endpoints }
    }

    pub(super) fn routed_ports(&self) -> BTreeSet<SocketAddr> {
        let (node, networks) = (self.shared.node.load(), self.networks_of_tasks());
        self.group().map(|group| crate::network::routed_ports::of_group(group, &self.addresses(&node, &networks))).unwrap_or_default()
    }

    /// Makes the services known on this node, in the form in which the servers list them.
    pub(super) fn publish_instances(&self, endpoints: &Endpoints) {
        let (node, allocation) = (self.shared.node.load(), &self.assignment.allocation);
        let is_canary = allocation.is_canary();
        let entry = |instance: &ServiceInstance| CatalogueEntry {
            id: instance.id(allocation.id, &allocation.group).into(),
            name: instance.name.clone(),
            namespace: allocation.job.key.namespace.clone(),
            tags: if is_canary && !instance.canary_tags.is_empty() { instance.canary_tags.to_vec() } else { instance.tags.to_vec() },
            address: instance.address.clone(),
            port: instance.port,
            datacenter: node.datacenter.clone(),
            status: instance.status.name().into(),
            is_fallback: instance.readiness(is_canary) == Readiness::Fallback,
            meta: BTreeMap::clone(if is_canary && !instance.canary_meta.is_empty() { &instance.canary_meta } else { &instance.meta }),
            node: node.name.clone(),
            node_id: node.id.to_string().into(),
            node_address: node.attributes.get("unique.network.ip-address").cloned().unwrap_or_default(),
            job: allocation.job.key.id.clone(),
            allocation: allocation.id.to_string().into(),
        };
        let instances = endpoints.clone().with_healthchecks().services.iter().filter(|_| self.stop.is_none()).map(entry).collect();
        self.shared.followed.set_own_instances(allocation.id, instances);
    }

    pub(super) fn networks_of_tasks(&self) -> BTreeMap<Text, AttachedNetwork> {
        let slots = self.tasks.slots.iter();
        slots.filter_map(|(name, slot)| Some((name.clone(), slot.environment.as_ref()?.network.clone()?))).collect()
    }

    pub(super) fn addresses<'a>(&'a self, node: &'a Node, networks: &'a BTreeMap<Text, AttachedNetwork>) -> ServiceAddresses<'a> {
        ServiceAddresses { node, region: &self.shared.config.region, allocation: &self.assignment.allocation, networks }
    }

    /// The services whose tasks run.
    pub(super) fn running_services<'a>(&'a self, group: &'a TaskGroup) -> Vec<RunningService<'a>> {
        let mut services = Vec::new();
        let running: Vec<(&Task, &TaskEnvironment)> = group.tasks.iter().filter_map(|task| self.running(task)).collect();
        if are_all_main_tasks_running(group, &running) {
            for (index, service) in group.services.iter().enumerate() {
                let named = running.iter().find(|(task, _)| task.name == service.task);
                if let Some((task, environment)) = named.or(running.first()) {
                    services.push(RunningService { index, service, task, environment, is_of_task: false });
                }
            }
        }
        for (task, environment) in running {
            let own = task.services.iter().enumerate();
            services.extend(own.map(|(index, service)| RunningService { index, service, task, environment, is_of_task: true }));
        }
        services
    }

    fn running<'a>(&'a self, task: &'a Task) -> Option<(&'a Task, &'a TaskEnvironment)> {
        let slot = self.tasks.slots.get(&task.name).filter(|slot| slot.machine.is_running())?;
        Some((task, slot.environment.as_ref()?))
    }
}

/// The services of a group are usable only while all its main tasks run.
fn are_all_main_tasks_running(group: &TaskGroup, running: &[(&Task, &TaskEnvironment)]) -> bool {
    group.main_tasks().all(|task| running.iter().any(|(other, _)| other.name == task.name))
}

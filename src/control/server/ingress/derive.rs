//! Derives the route table from the state. The routes of a job are kept until a change concerns that job.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use super::api_hosts::{api_route, remove_api_hosts};
use super::closed::closed_route;
use super::listeners::listeners_of;
use super::maintenance::stopped_hosts;
use crate::certificates;
use pannier_model::ingress::{Ingress, RoutedService};
use pannier_model::{Allocation, Job, JobKey, StopReason, Text};
use pannier_rpc::ingress::{Instance, Route};
use pannier_state::{Change, JobFeature, RoutedInstance, State, Table};

/// What has to be derived again.
#[derive(Default)]
pub(super) struct Outdated {
    pub all_jobs: bool,
    /// Certificates, floating addresses, listeners and hosts in maintenance.
    pub extras: bool,
    jobs: BTreeSet<JobKey>,
}

#[derive(Default)]
pub(super) struct DerivedRoutes {
    /// By `create_index`, which is the order of the table.
    jobs: BTreeMap<(u64, JobKey), JobRoutes>,
    create_indexes: BTreeMap<JobKey, u64>,
    /// The jobs whose routes depend on other jobs: on an authorizer, or on instances that hide a suspect one. Each update derives them.
    dependent: BTreeSet<JobKey>,
    /// The services that these jobs depend on, in lower case.
    watched: BTreeSet<String>,
    /// The routes that restrict access, of each stopped job that has some.
    stopped: BTreeMap<JobKey, Vec<Route>>,
    /// Whether the table has closed routes in their place.
    pub closes_stopped: bool,
}

struct JobRoutes {
    routes: Vec<Arc<Route>>,
    hash: u64,
}

impl Outdated {
    pub fn everything() -> Self {
        Self { all_jobs: true, extras: true, jobs: BTreeSet::new() }
    }

    pub fn is_empty(&self) -> bool {
        !self.all_jobs && !self.extras && self.jobs.is_empty()
    }
}

impl DerivedRoutes {
    pub fn note(&self, change: &Change, outdated: &mut Outdated) {
        match change {
            Change::Job { key, before, after, .. } => {
                // A stopped job counts, because a host in maintenance keeps its route, and a protected path stays closed.
                let has_blocks = before.iter().chain(after).any(|job| job.is_routed() || job.ingresses().next().is_some());
                if has_blocks || self.has_job(key) {
                    outdated.jobs.insert(key.clone());
                }
            }
            Change::Allocation { before, after, .. } => {
                let rows = before.iter().chain(after).filter(|row| self.depends_on(row));
                outdated.jobs.extend(rows.map(|row| row.job.key.clone()));
            }
            Change::Deployment { before, after } => {
                let rows = before.iter().chain(after).filter(|row| self.has_job(&row.job.key));
                outdated.jobs.extend(rows.map(|row| row.job.key.clone()));
            }
            Change::Node { before, after } => {
                let [before, after] = [before, after].map(|node| node.as_deref().map_or_else(Vec::new, listeners_of));
                outdated.extras |= before != after;
                outdated.all_jobs |= !self.jobs.is_empty();
            }
            Change::Object { table: Table::ClusterNetworks | Table::NetworkMembers, .. } => {
                outdated.all_jobs |= !self.jobs.is_empty();
            }
            Change::Object { table: Table::FloatingAddresses | Table::HostMaintenances, .. } => outdated.extras = true,
            other => outdated.extras |= certificates::TABLES.contains(&other.table()),
        }
    }

    fn has_job(&self, key: &JobKey) -> bool {
        self.create_indexes.contains_key(key)
    }

    fn depends_on(&self, row: &Allocation) -> bool {
        let is_watched = |name: &Text| !self.watched.is_empty() && self.watched.contains(&name.to_ascii_lowercase());
        self.has_job(&row.job.key) || row.endpoints.services.iter().any(|instance| is_watched(&instance.name))
    }

    /// Returns all routes and their hash. Neither depends on earlier updates.
    pub fn update(&mut self, state: &State, api_hosts: &[Text], outdated: Outdated) -> (Vec<Arc<Route>>, u64) {
        let mut keys = outdated.jobs;
        keys.append(&mut self.dependent);
        self.watched.clear();
        if outdated.all_jobs {
            keys.extend(self.create_indexes.keys().cloned());
            keys.extend(state.routed_jobs().map(|job| job.key.clone()));
            keys.extend(self.stopped.keys().cloned());
            keys.extend(state.jobs_with(JobFeature::NetworkName).filter(|job| job.stop).map(|job| job.key.clone()));
        }
        for key in keys {
            self.update_job(state, api_hosts, key);
        }
        let mut all = Vec::new();
        let mut hasher = DefaultHasher::new();
        for job in self.jobs.values() {
            all.extend_from_slice(&job.routes);
            hasher.write_u64(job.hash);
        }
        let mut last = maintenance_routes(state);
        if self.closes_stopped {
            last.extend(self.stopped.values().flatten().filter_map(|route| closed_route(route, &all)));
        }
        remove_api_hosts(&mut last, api_hosts);
        last.extend(api_route(api_hosts));
        last.hash(&mut hasher);
        all.extend(last.into_iter().map(Arc::new));
        (all, hasher.finish())
    }

    fn update_job(&mut self, state: &State, api_hosts: &[Text], key: JobKey) {
        let former = self.create_indexes.remove(&key).and_then(|index| self.jobs.remove(&(index, key.clone())));
        match state.job(&key).filter(|job| job.stop).map(|job| restricting_routes(job)).filter(|routes| !routes.is_empty()) {
            Some(routes) => self.stopped.insert(key.clone(), routes),
            None => self.stopped.remove(&key),
        };
        let Some(job) = state.job(&key).filter(|job| job.is_routed()) else { return };
        let mut own: Vec<Route> = job.routes().into_iter().flat_map(|(id, routed)| routes(state, job, &id, routed)).collect();
        remove_api_hosts(&mut own, api_hosts);
        for auth in own.iter().filter_map(|route| route.block.forward_auth.as_ref()) {
            self.watched.insert(auth.service.to_ascii_lowercase());
            self.dependent.insert(key.clone());
        }
        for row in state.allocations_of_job(&key).filter(|row| !row.is_terminal() && state.is_suspect(row)) {
            self.watched.extend(row.endpoints.services.iter().map(|instance| instance.name.to_ascii_lowercase()));
            self.dependent.insert(key.clone());
        }
        let hash = hash_of(&own);
        let derived = match former {
            Some(former) if former.hash == hash => former,
            _ => JobRoutes { routes: own.into_iter().map(Arc::new).collect(), hash },
        };
        self.create_indexes.insert(key.clone(), job.create_index);
        self.jobs.insert((job.create_index, key), derived);
    }
}

pub(super) fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn maintenance_routes(state: &State) -> Vec<Route> {
    let mut routes = Vec::new();
    for (host, job, routed) in stopped_hosts(state) {
        let block = Ingress {
            hosts: vec![host.clone()],
            tls: routed.ingress.tls.clone(),
            listener: routed.ingress.listener.clone(),
            ..Ingress::default()
        };
        routes.push(without_instances(format!("{}/{}/{host}#maintenance", job.key.namespace, job.key.id), job, routed, block));
    }
    routes
}

fn restricting_routes(job: &Job) -> Vec<Route> {
    let restricting = job.routes().into_iter().filter(|(_, routed)| routed.ingress.restricts());
    restricting.map(|(id, routed)| without_instances(id, job, routed, routed.ingress.clone())).collect()
}

fn without_instances(id: String, job: &Job, routed: RoutedService<'_>, block: Ingress) -> Route {
    Route::without_instances(id, job.key.clone(), routed.group.name.clone(), routed.service.name.clone(), block)
}

/// The route of a block, and those that protect instances of earlier versions.
fn routes(state: &State, job: &Job, id: &str, routed: RoutedService<'_>) -> Vec<Route> {
    let instances = state.routed_instances(&job.key, routed);
    let is_for_route = |row: &Allocation| {
        row.group == routed.group.name && routed.ingress.tagged.as_ref().is_none_or(|tagged| tagged.audience.includes(row.is_canary()))
    };
    // The successor of such an instance is placed only when the operation on the volume has ended.
    let newest = state.allocations_of_job(&job.key).filter(|row| is_for_route(row)).max_by_key(|row| row.create_index);
    let awaits_volume = routed.group.count > 0 && newest.is_some_and(|row| StopReason::of(row) == Some(StopReason::VolumeTaken));
    let mut routes = Vec::new();
    for (index, mut block) in state.protected_blocks(job, routed, &instances).into_iter().enumerate() {
        let authorizers = block.forward_auth.iter().flat_map(|auth| state.published_instances(&auth.service, &job.key.namespace));
        let authorizers = authorizers.map(instance).collect();
        if let Some(weight) = state.canary_weight(job, &routed.group.name) {
            block.canary.get_or_insert_default().weight = weight;
        }
        routes.push(Route {
            id: if index == 0 { id.to_owned() } else { format!("{id}#earlier-{index}") },
            job: job.key.clone(),
            service: routed.service.name.clone(),
            deliveries: state.deliveries(routed, &block, &instances),
            block,
            instances: instances.iter().copied().map(instance).collect(),
            scales: routed.group.scales_on_requests(),
            expects_instance: routed.group.scales_on_requests()
                || awaits_volume
                || state.allocations_of_job(&job.key).any(|row| !row.is_terminal() && is_for_route(row)),
            authorizers,
            is_awake: routed.group.scales_on_requests() && routed.group.count > 0,
            group: routed.group.name.clone(),
        });
    }
    routes
}

fn instance(RoutedInstance { allocation, address }: RoutedInstance<'_>) -> Instance {
    Instance { allocation: allocation.id, node: allocation.node_id, address: address.to_string(), is_canary: allocation.is_canary() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::ingress::ForwardAuth;
    use pannier_model::plan::{Plan, Stop};
    use pannier_model::{AllocDesiredStatus, AllocId, fixtures};
    use pannier_rpc::ingress::TableVersion;
    use pannier_rpc::route_change::{RouteChange, SharedRoutes, VersionedRoutes};
    use pannier_state::Command;
    use pannier_state::command::Request;
    use pannier_util::clock::Timestamp;
    use pannier_util::random::split_mix;

    const NOW: Timestamp = Timestamp(1);
    const JOBS: u64 = 6;

    /// The job 0 is the authorizer of the job 1.
    fn job(number: u64, blocks: u64) -> Job {
        let mut job = fixtures::served_job("default", &format!("job-{number}"), None);
        let forward_auth = (number == 1).then(|| ForwardAuth { service: "job-0".into(), path: "/".into(), copy_headers: Vec::new() });
        for block in 0..blocks {
            let hosts = vec![format!("h{block}.job-{number}.org").into()];
            job.groups[0].services[0].ingress.push(Ingress { hosts, forward_auth: forward_auth.clone(), ..Ingress::default() });
        }
        job
    }

    fn register(job: Job) -> Command {
        Command::RegisterJob { job: job.into(), submission: None, enforce_index: None, evaluation: None, at: NOW }
    }

    fn cluster() -> (State, Vec<AllocId>) {
        let mut state = State::default();
        let mut allocations = Vec::new();
        for number in 0..JOBS {
            let node = u128::from(number) + 1;
            state.add_node(node, NOW);
            allocations.push(state.serve(job(number, number.min(2)), node, [10, 72, 0, 9]));
        }
        (state, allocations)
    }

    fn random_command(seed: u64, allocations: &[AllocId]) -> Command {
        let number = split_mix(seed * 2) % JOBS;
        match split_mix(seed * 2 + 1) % 7 {
            blocks @ 0..=3 => register(job(number, blocks)),
            4 => {
                let alloc = allocations[number as usize];
                let desired = AllocDesiredStatus::Stop;
                let stop = Stop { alloc, desired, description: "".into(), client_status: None, follow_up_eval: None, preempted_by: None };
                Command::ApplyPlan { plan: Box::new(Plan { created_at: NOW, stops: vec![stop], ..Plan::default() }) }
            }
            kind => {
                let key = job(number, 0).key;
                Command::DeregisterJob { key, purge: kind == 5, evaluation: None, no_shutdown_delay: false, at: NOW, submitter: None }
            }
        }
    }

    fn apply(state: &mut State, derived: &DerivedRoutes, command: Command) -> Outdated {
        let mut outdated = Outdated::default();
        for change in state.apply(state.index() + 1, &Request { id: 0, command }).1.changes {
            derived.note(&change, &mut outdated);
        }
        outdated
    }

    fn table(derived: &mut DerivedRoutes, state: &State, outdated: Outdated) -> VersionedRoutes {
        let (routes, hash) = derived.update(state, &["h0.job-5.org".into()], outdated);
        (TableVersion { index: 0, hash }, Arc::new(SharedRoutes { routes, extras: Arc::default() }))
    }

    #[test]
    fn changes_give_a_node_the_table_of_a_full_derivation() {
        for run in 0..30 {
            let (mut state, allocations) = cluster();
            let mut derived = DerivedRoutes::default();
            let mut of_node = table(&mut derived, &state, Outdated::everything());
            for seed in run * 20..(run + 1) * 20 {
                let outdated = apply(&mut state, &derived, random_command(seed, &allocations));
                if !outdated.is_empty() {
                    let change = RouteChange::between(&of_node, &table(&mut derived, &state, outdated));
                    of_node = change.apply(&of_node).unwrap();
                }
                assert_eq!(of_node, table(&mut DerivedRoutes::default(), &state, Outdated::everything()), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_suspect_instance_depends_on_its_service_in_jobs_without_routes() {
        let (mut state, allocations) = cluster();
        let mut derived = DerivedRoutes::default();
        table(&mut derived, &state, Outdated::everything());
        let routed = state.allocation(allocations[2]).unwrap();
        let mut namesake = Allocation::clone(routed);
        Arc::make_mut(&mut namesake.common).job = job(JOBS, 0).reference();
        assert!(!derived.depends_on(&namesake));
        let outdated = apply(&mut state, &derived, Command::SetSuspectNodes { suspect: vec![namesake.node_id], recovered: Vec::new() });
        table(&mut derived, &state, outdated);
        assert!(derived.depends_on(&namesake));
    }

    #[test]
    fn a_new_route_is_sent_alone_and_needs_its_base() {
        let (mut state, _) = cluster();
        let mut derived = DerivedRoutes::default();
        let before = table(&mut derived, &state, Outdated::everything());
        let outdated = apply(&mut state, &derived, register(job(JOBS, 1)));
        assert!(!outdated.all_jobs && outdated.jobs.len() == 1);
        let after = table(&mut derived, &state, outdated);
        let change = RouteChange::between(&before, &after);
        assert_eq!(change.route_count(), 1);
        assert_eq!(change.apply(&after), None);
        assert_eq!(RouteChange::whole(&after).apply(&before), Some(after));
    }
}

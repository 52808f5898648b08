//! Routes of the ingress: which job has claimed a host or port, and which instances serve a route. All of it is derived from jobs and
//! allocations.

use std::net::SocketAddr;
use std::sync::Arc;

use imbl::OrdSet;

use crate::network::ingress_delivery::can_serve;
use crate::{FoundInstance, State};
use pannier_model::endpoint::ServiceInstance;
use pannier_model::ingress::{Claim, Ingress, RoutedService};
use pannier_model::readiness::{Readiness, serving};
use pannier_model::{Allocation, Job, JobKey, Node, NodeStatus, Text, connect};

const WILDCARD: &str = "*";

/// An index of the jobs that have routes. No snapshot contains it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Routes {
    /// With their `create_index`.
    jobs: OrdSet<(u64, JobKey)>,
    claims: OrdSet<(Claim, JobKey)>,
}

/// A job wants what another one has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clash {
    pub claim: Claim,
    pub owner: JobKey,
    pub is_of_other_namespace: bool,
}

/// An instance, with its cluster address, or the port that its node publishes.
#[derive(Clone, Copy, Debug)]
pub struct RoutedInstance<'a> {
    pub allocation: &'a Arc<Allocation>,
    pub address: SocketAddr,
}

impl Clash {
    /// The error for the author of the job. `names_owner`: whether the author may see the other job.
    pub fn message(&self, names_owner: bool) -> String {
        let Self { claim, owner, .. } = self;
        let job = match (names_owner, self.is_of_other_namespace) {
            (true, true) => format!("the job {:?} of the namespace {:?}", &*owner.id, &*owner.namespace),
            (true, false) => format!("the job {:?}", &*owner.id),
            (false, true) => "a job of another namespace".to_owned(),
            (false, false) => "another job".to_owned(),
        };
        match (claim, self.is_of_other_namespace) {
            (_, true) => format!("ingress: {claim} belongs to {job}: choose another one, or have that job purged"),
            (Claim::Host { .. }, false) => {
                format!("ingress: {job} serves {claim} already: choose another host or path, or give both blocks a `weight`")
            }
            (_, false) => format!("ingress: {job} serves {claim} already: choose another port, or give both blocks a `weight`"),
        }
    }
}

impl Routes {
    /// To be called when a job was added, replaced by another version, or removed.
    pub fn index(&mut self, before: Option<&Job>, after: Option<&Job>) {
        if let Some(job) = before.filter(|job| job.is_routed()) {
            self.jobs.remove(&(job.create_index, job.key.clone()));
            for claim in job.ingresses().flat_map(|routed| routed.ingress.claims()) {
                self.claims.remove(&(claim, job.key.clone()));
            }
        }
        if let Some(job) = after.filter(|job| job.is_routed()) {
            self.jobs.insert((job.create_index, job.key.clone()));
            for claim in job.ingresses().flat_map(|routed| routed.ingress.claims()) {
                self.claims.insert((claim, job.key.clone()));
            }
        }
    }

    /// The claims that are equal to `claim`, or that overlap with it because of a wildcard.
    fn overlapping(&self, claim: &Claim) -> Vec<&(Claim, JobKey)> {
        let from = |claim: &Claim| self.claims.range((claim.clone(), JobKey::new("", ""))..);
        let equal = |claim: &Claim| from(claim).take_while(|(other, _)| other == claim).collect::<Vec<_>>();
        let Claim::Host { domain, label } = claim else { return equal(claim) };
        let in_domain = |label: &str| Claim::Host { domain: domain.clone(), label: label.into() };
        if &**label != WILDCARD {
            return [equal(claim), equal(&in_domain(WILDCARD))].concat();
        }
        from(&in_domain("")).take_while(|(other, _)| matches!(other, Claim::Host { domain: other, .. } if other == domain)).collect()
    }
}

impl State {
    /// The jobs that have routes, oldest first.
    pub fn routed_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.routes.jobs.iter().inspect(crate::visits::note).filter_map(|(_, key)| self.jobs.get(key))
    }

    /// The nodes with the ingress on that are not down.
    pub fn ingress_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes().filter(|node| node.has_ingress() && matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing))
    }

    /// The jobs with a route on a listener that `node` has, and none of the `others`.
    pub fn jobs_routed_only_by<'a>(&'a self, node: &'a Node, others: &'a [&Arc<Node>]) -> impl Iterator<Item = &'a Arc<Job>> {
        let is_only = move |listener: &str| node.has_listener(listener) && !others.iter().any(|other| other.has_listener(listener));
        self.routed_jobs().filter(move |job| job.ingresses().any(|routed| is_only(&routed.ingress.listener)))
    }

    /// The first reason why the routes of `job` cannot be registered.
    pub fn ingress_clash(&self, job: &Job) -> Option<Clash> {
        self.first_clash(job, &|own, other, _| other.ingress.competes_with(own.ingress))
    }

    /// A new route from tags that differs from that of another job only by a priority that nobody wrote. This is not a part of
    /// [`Self::ingress_clash`]: servers of all releases must apply a registration alike.
    pub fn ingress_takeover(&self, job: &Job) -> Option<Clash> {
        let stored = self.jobs.get(&job.key).filter(|stored| !stored.stop);
        self.first_clash(job, &|own, other, claim| {
            let (own, other) = (with_written_priority(own), with_written_priority(other));
            let is_kept = |old: RoutedService<'_>| old.ingress.claims().contains(claim) && with_written_priority(old).competes_with(&other);
            own.competes_with(&other) && !stored.is_some_and(|stored| stored.ingresses().any(is_kept))
        })
    }

    fn first_clash(&self, job: &Job, compete: &dyn Fn(RoutedService<'_>, RoutedService<'_>, &Claim) -> bool) -> Option<Clash> {
        for own in job.ingresses().filter(|_| !job.stop) {
            for claim in own.ingress.claims() {
                for (taken, owner) in self.routes.overlapping(&claim).into_iter().filter(|(_, owner)| *owner != job.key) {
                    let is_of_other_namespace = owner.namespace != job.key.namespace;
                    let competes = |other: RoutedService<'_>| other.ingress.claims().contains(&claim) && compete(own, other, &claim);
                    if is_of_other_namespace
                        || (*taken == claim && self.jobs.get(owner).is_some_and(|other| other.ingresses().any(competes)))
                    {
                        return Some(Clash { claim, owner: owner.clone(), is_of_other_namespace });
                    }
                }
            }
        }
        None
    }

    /// The instances that get the requests of a block of the job's newest version. An instance of an earlier version counts if that version
    /// has a block for the same service or the same address: so an update can change either one, and exposes no instance that had no block.
    pub fn routed_instances(&self, job: &JobKey, route: RoutedService<'_>) -> Vec<RoutedInstance<'_>> {
        let (mut found, uses_tunnels) = (Vec::new(), self.ingress_uses_tunnels());
        for allocation in self.allocations_of_job(job).filter(|row| !row.is_terminal()) {
            if route.ingress.tagged.as_ref().is_some_and(|tagged| !tagged.audience.includes(allocation.is_canary())) {
                continue;
            }
            let Some(version) = self.specification(&allocation.job) else { continue };
            let own = own_block(version, &allocation.group, route)
                .filter(|own| blocks_of_port(*own).any(|block| can_serve(block, route.ingress)));
            let Some(instance) = own.and_then(|own| instance_of(allocation, own)) else { continue };
            let listed = self.service_instances_of(allocation).find(|listed| std::ptr::eq(listed.instance, instance));
            found.extend(listed.and_then(|listed| self.routed(listed, uses_tunnels)));
        }
        // Canaries with a weight of their own may get no requests, so they do not displace the fallbacks of the old version.
        let is_split = route.ingress.canary.is_some() || self.job(job).and_then(|job| self.canary_weight(job, &route.group.name)).is_some();
        let (canaries, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|(_, routed)| is_split && routed.allocation.is_canary());
        [serving(others), serving(canaries)].concat()
    }

    /// The weight that an operator has given to the canaries of a group, while it applies.
    pub fn canary_weight(&self, job: &Job, group: &str) -> Option<u8> {
        let deployment = self.latest_deployment(&job.key).filter(|row| row.status.is_active() && row.job == job.reference())?;
        deployment.groups.get(group).filter(|group| group.awaits_promotion())?.canary_weight
    }

    /// The instances of a service that the ingress may send requests to.
    pub fn published_instances<'a>(&'a self, name: &'a str, namespace: &'a str) -> impl Iterator<Item = RoutedInstance<'a>> {
        let uses_tunnels = self.ingress_uses_tunnels();
        serving(self.service_instances(name, Some(namespace)).filter_map(|found| self.routed(found, uses_tunnels))).into_iter()
    }

    fn routed<'a>(&self, found: FoundInstance<'a>, uses_tunnels: bool) -> Option<(Readiness, RoutedInstance<'a>)> {
        let published = self.published(found)?;
        let inside = self.cluster_address(found).filter(|_| uses_tunnels || self.has_private_port(found));
        Some((self.readiness(found), RoutedInstance { address: inside.map_or(published.address, SocketAddr::V4), ..published }))
    }

    /// The service's own `address` is not used, and neither is a port that the scheduler has not assigned: a job could otherwise expose
    /// anything that an ingress node can reach.
    pub(crate) fn published<'a>(&self, found: FoundInstance<'a>) -> Option<RoutedInstance<'a>> {
        let FoundInstance { allocation, instance } = found;
        let labelled = |label: &Text| allocation.ports.iter().find(|port| port.label == *label);
        let port = labelled(&instance.port_label).or_else(|| labelled(&connect::proxy_label(&instance.name)))?;
        let node = self.node(allocation.node_id)?;
        // A job can ask for the API's port as a static one, and never open it.
        if node.http_address.parse::<SocketAddr>().is_ok_and(|api| api.port() == port.value) {
            return None;
        }
        let address = port.reachable_address(node)?;
        Some(RoutedInstance { allocation, address: SocketAddr::new(address, port.value) })
    }
}

/// The route without its priority, if that is only the length of its rule.
fn with_written_priority(routed: RoutedService<'_>) -> Ingress {
    let mut block = routed.ingress.clone();
    if let Some(tagged) = &mut block.tagged {
        let mut tags = routed.service.tags.iter().chain(&routed.service.canary_tags).filter_map(|tag| tag.split_once('='));
        let is_written = tags.any(|(key, value)| {
            key.trim().to_ascii_lowercase().ends_with(".priority")
                && (value.contains("${") || value.trim().parse::<u32>() == Ok(tagged.priority))
        });
        if !is_written {
            tagged.priority = 0;
        }
    }
    block
}

/// The block of `version` that corresponds to `route`, if it belongs to `group`.
pub(crate) fn own_block<'a>(version: &'a Job, group: &str, route: RoutedService<'_>) -> Option<RoutedService<'a>> {
    let task = |routed: &RoutedService<'_>| routed.task.map(|task| task.name.clone());
    let has_name = |own: &RoutedService<'_>| own.group.name == route.group.name && own.service.name == route.service.name;
    let is_same =
        |own: &RoutedService<'_>| has_name(own) && task(own) == task(&route) && own.service.port_label == route.service.port_label;
    let has_address = |own: &RoutedService<'_>| has_same_address(own.ingress, route.ingress);
    let renamed = || version.ingresses().filter(has_address).find(|own| has_name(own) || own.ingress.weight.is_none());
    version.ingresses().find(is_same).or_else(renamed).filter(|own| *own.group.name == *group)
}

/// The blocks that lead to the same port as `routed`, including its own.
pub(crate) fn blocks_of_port(routed: RoutedService<'_>) -> impl Iterator<Item = &Ingress> {
    routed.group.ingresses().filter(move |other| other.service.port_label == routed.service.port_label).map(|other| other.ingress)
}

pub(crate) fn has_same_address(one: &Ingress, other: &Ingress) -> bool {
    let claims = other.claims();
    one.listener == other.listener && one.path == other.path && one.claims().iter().any(|claim| claims.contains(claim))
}

/// A node reports the services of a group or task in their order, and with their variables replaced.
fn instance_of<'a>(allocation: &'a Allocation, routed: RoutedService<'_>) -> Option<&'a ServiceInstance> {
    let task = routed.task.map_or("", |task| &task.name);
    let instances = allocation.endpoints.services.iter().filter(|instance| *instance.task == *task);
    let mut matching = instances.enumerate().filter(|(position, instance)| {
        let matches = |written: &Text, reported: &Text| written == reported || (written.contains("${") && *position == routed.position);
        matches(&routed.service.name, &instance.name) && matches(&routed.service.port_label, &instance.port_label)
    });
    matching.next().map(|(_, instance)| instance)
}

//! Everything that a group (with its job and tasks) demands of a node, compiled.

use std::collections::BTreeSet;

use super::check::Check;
use super::devices::DeviceRequirement;
use super::nearby::NearbyCheck;
use super::unmet_requirement::UnmetRequirement;
use super::volumes::{MISSING_VOLUMES, VolumeRequirement};
use pannier_model::node::CLUSTER_NETWORK;
use pannier_model::{
    Affinity, Constraint, Job, JobKey, NetworkMode, Node, Operand, Task, TaskGroup, Text, attributes, neighbours, node_pool,
};
use pannier_util::glob;

/// What a group's requirements say about a class of nodes, or one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node is in another pool. Such nodes are not counted.
    OtherPool,
    /// The node is in the pool, but in none of the job's datacenters.
    OtherDatacenter,
    /// The node does not meet a requirement; the text names it.
    Filtered(Text),
    Feasible,
}

#[derive(Debug)]
pub struct Requirements {
    datacenters: Vec<Text>,
    pool: Text,
    drivers: BTreeSet<Text>,
    devices: Vec<DeviceRequirement>,
    volumes: Vec<VolumeRequirement>,
    /// Names of the host networks that ports must be on. Ports without a name use the node's first network.
    host_networks: BTreeSet<Text>,
    /// Constraints with the same result on all nodes of a class: those of the job first, then of the group, then of its tasks.
    class_checks: Vec<Check>,
    /// Constraints whose result may differ on every node.
    node_checks: Vec<Check>,
    class_affinities: Vec<(Check, i64)>,
    node_affinities: Vec<(Check, i64)>,
    /// Conditions on other jobs nearby. `nearby_affinities` are preferences of the same kind, with their weights.
    nearby: Vec<NearbyCheck>,
    nearby_affinities: Vec<(NearbyCheck, i64)>,
    /// Sum of the absolute weights of all affinities.
    affinity_weight: i64,
    /// Whether the node must take part in the cluster network.
    needs_network: bool,
}

impl Requirements {
    pub fn of(job: &Job, group: &TaskGroup, needs_network: bool) -> Self {
        let of_nodes = constraints(job, group).filter(|constraint| neighbours::parse(&constraint.left).is_none());
        let implied = implied_constraints(group).map(|constraint| Check::from(&constraint));
        let (node_checks, class_checks) = of_nodes.map(Check::from).chain(implied).partition(Check::is_node_unique);
        let liked = affinities(job, group).filter(|affinity| neighbours::parse(&affinity.left).is_none());
        let weighted = liked.map(|affinity| (Check::from(affinity), i64::from(affinity.weight)));
        let nearby_affinities: Vec<_> = affinities(job, group)
            .filter_map(|affinity| Some((NearbyCheck::of_affinity(job, affinity)?, i64::from(affinity.weight))))
            .collect();
        let (node_affinities, class_affinities): (Vec<_>, Vec<_>) = weighted.partition(|(check, _)| check.is_node_unique());
        let of_facts = node_affinities.iter().chain(&class_affinities).map(|(_, weight)| weight.abs());
        let affinity_weight = of_facts.chain(nearby_affinities.iter().map(|(_, weight)| weight.abs())).sum();
        Self {
            datacenters: job.datacenters.clone(),
            pool: job.node_pool.clone(),
            drivers: group.tasks.iter().map(|task| task.driver.clone()).collect(),
            devices: DeviceRequirement::of(group),
            volumes: VolumeRequirement::of(group),
            host_networks: host_networks(group),
            class_checks,
            node_checks,
            class_affinities,
            node_affinities,
            nearby: constraints(job, group).filter_map(|constraint| NearbyCheck::of(job, constraint)).collect(),
            nearby_affinities,
            affinity_weight,
            needs_network,
        }
    }

    /// The job's datacenter patterns.
    pub fn datacenters(&self) -> &[Text] {
        &self.datacenters
    }

    /// Whether each node must be checked by itself, in addition to its class.
    pub fn asks_each_node(&self) -> bool {
        !self.node_checks.is_empty() || !self.node_affinities.is_empty() || !self.volumes.is_empty() || !self.host_networks.is_empty()
    }

    /// The verdict on all nodes of `node`'s class, without the checks of single nodes.
    pub fn class_verdict(&self, node: &Node) -> Verdict {
        if *self.pool != *node_pool::ALL && self.pool != node.pool {
            return Verdict::OtherPool;
        }
        if !self.datacenters.iter().any(|pattern| glob::matches(pattern, &node.datacenter)) {
            return Verdict::OtherDatacenter;
        }
        let healthy = |driver: &Text| node.drivers.get(driver).is_some_and(|info| info.detected && info.healthy);
        if !self.drivers.iter().all(healthy) {
            return Verdict::Filtered("missing drivers".into());
        }
        if self.lacks_network(node) {
            return Verdict::Filtered("missing cluster network".into());
        }
        let verdict = first_unmet(&self.class_checks, node);
        if verdict == Verdict::Feasible && self.devices.iter().any(|device| device.offers(node).is_empty()) {
            return Verdict::Filtered("missing devices".into());
        }
        verdict
    }

    /// Everything that a class of nodes lacks, not only the first: drivers and devices by name, constraints as they are written.
    pub fn unmet(&self, node: &Node) -> Vec<UnmetRequirement> {
        let mut unmet = Vec::new();
        if !self.datacenters.iter().any(|pattern| glob::matches(pattern, &node.datacenter)) {
            unmet.push(UnmetRequirement::Datacenter(node.datacenter.clone()));
        }
        let healthy = |driver: &Text| node.drivers.get(driver).is_some_and(|info| info.detected && info.healthy);
        unmet.extend(self.drivers.iter().filter(|driver| !healthy(driver)).cloned().map(UnmetRequirement::Driver));
        unmet.extend(
            self.class_checks.iter().filter(|check| !check.holds_on(node)).map(|check| UnmetRequirement::Constraint(check.text().clone())),
        );
        unmet.extend(self.lacks_network(node).then_some(UnmetRequirement::ClusterNetwork));
        let without = self.devices.iter().filter(|device| device.offers(node).is_empty());
        unmet.extend(without.map(|device| UnmetRequirement::Device(device.name().clone())));
        unmet
    }

    /// The verdict on this one node, after its class was found feasible. If each instance has its own volumes, `instance` says whose
    /// volumes the node must have; with `None` those of any instance will do.
    pub fn node_verdict(&self, node: &Node, instance: Option<u32>) -> Verdict {
        if !self.volumes.iter().all(|volume| volume.is_met_by(node, instance)) {
            return Verdict::Filtered(MISSING_VOLUMES.into());
        }
        if let Some(name) = self.missing_networks(node).next() {
            return Verdict::Filtered(format!("missing host network {name:?}").into());
        }
        first_unmet(&self.node_checks, node)
    }

    /// Like [`Self::unmet`], for what this one node lacks in addition to its class.
    pub fn unmet_by_node(&self, node: &Node, instance: Option<u32>) -> impl Iterator<Item = UnmetRequirement> {
        let volumes = self.volumes.iter().filter(move |volume| !volume.is_met_by(node, instance));
        let checks = self.node_checks.iter().filter(|check| !check.holds_on(node));
        let networks = self.missing_networks(node).cloned().map(UnmetRequirement::HostNetwork);
        volumes
            .map(move |volume| volume.unmet_requirement(node, instance))
            .chain(networks)
            .chain(checks.map(|check| UnmetRequirement::Constraint(check.text().clone())))
    }

    /// While the cluster network is on, a group with `allow` or `transparent_proxy` runs only on its members, even in a system job.
    fn lacks_network(&self, node: &Node) -> bool {
        self.needs_network && !node.attributes.contains_key(CLUSTER_NETWORK)
    }

    fn missing_networks(&self, node: &Node) -> impl Iterator<Item = &Text> {
        self.host_networks.iter().filter(|name| {
            let is_default = attributes::resolve(node, name).is_some_and(|name| name == "default");
            !is_default && pannier_model::host_network::address_on(node, name).is_none()
        })
    }

    pub fn volumes(&self) -> &[VolumeRequirement] {
        &self.volumes
    }

    /// The summed weight of the affinities that a class meets.
    pub fn class_affinity(&self, node: &Node) -> i64 {
        met_weight(&self.class_affinities, node)
    }

    /// The affinity weight that this one node adds to [`Self::class_affinity`].
    pub fn node_affinity(&self, node: &Node) -> i64 {
        met_weight(&self.node_affinities, node)
    }

    /// The jobs that the conditions and affinities refer to.
    pub fn neighbours(&self) -> impl Iterator<Item = &JobKey> {
        self.nearby.iter().chain(self.nearby_affinities.iter().map(|(check, _)| check)).map(|check| &check.job)
    }

    /// Conditions on other jobs nearby.
    pub fn nearby(&self) -> &[NearbyCheck] {
        &self.nearby
    }

    pub fn nearby_affinities(&self) -> &[(NearbyCheck, i64)] {
        &self.nearby_affinities
    }

    /// What the group's tasks ask of devices.
    pub fn devices(&self) -> &[DeviceRequirement] {
        &self.devices
    }

    /// The divisor that brings a summed weight into -1..=1; zero without affinities.
    pub fn affinity_weight(&self) -> i64 {
        self.affinity_weight
    }
}

/// A group with a bridge network needs a node that can make one, and a guest on a LAN needs a node with that LAN's bridge.
pub fn implied_constraints(group: &TaskGroup) -> impl Iterator<Item = Constraint> {
    let needs_bridge = group.networks.iter().any(|network| network.mode == NetworkMode::Bridge);
    let bridge = needs_bridge.then(|| Constraint { left: "${attr.network.bridge}".into(), operand: Operand::IsSet, right: "".into() });
    bridge.into_iter().chain(group.tasks.iter().filter_map(Task::lan_constraint))
}

/// The constraints of the job, the group and its tasks.
pub fn constraints<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = &'a Constraint> {
    job.constraints.iter().chain(&group.constraints).chain(group.tasks.iter().flat_map(|task| &task.constraints))
}

pub fn affinities<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = &'a Affinity> {
    job.affinities.iter().chain(&group.affinities).chain(group.tasks.iter().flat_map(|task| &task.affinities))
}

fn first_unmet(checks: &[Check], node: &Node) -> Verdict {
    checks.iter().find(|check| !check.holds_on(node)).map_or(Verdict::Feasible, |check| Verdict::Filtered(check.text().clone()))
}

fn met_weight(affinities: &[(Check, i64)], node: &Node) -> i64 {
    affinities.iter().filter(|(check, _)| check.holds_on(node)).map(|(_, weight)| weight).sum()
}

/// The nodes whose pool, datacenter, drivers and attributes suit the group. Their room and their volumes do not count.
pub fn suitable_nodes(job: &Job, group: &TaskGroup, nodes: &mut dyn Iterator<Item = &Node>) -> Vec<pannier_model::NodeId> {
    let requirements = Requirements::of(job, group, false);
    let suits = |node: &&Node| {
        node.is_placeable()
            && requirements.class_verdict(node) == Verdict::Feasible
            && requirements.node_checks.iter().all(|check| check.holds_on(node))
    };
    nodes.filter(suits).map(|node| node.id).collect()
}

/// Names of the host networks that the group's ports must be on.
pub fn host_networks(group: &TaskGroup) -> BTreeSet<Text> {
    group.ports().map(|port| port.host_network.clone()).filter(|name| !matches!(&**name, "" | "default")).collect()
}

//! The profiles of all groups. Groups with the same requirements share a profile, even if they belong to different jobs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::profile::GroupProfile;
use super::requirements::{affinities, constraints, host_networks, implied_constraints};
use crate::packing::Classes;
use pannier_model::{Affinity, Constraint, DeviceRequest, Job, TaskGroup, Text};

#[derive(Debug, Default)]
pub struct Profiles {
    known: HashMap<Signature, Arc<GroupProfile>>,
    /// The entry that was found last. The next group usually has the same one, and a comparison needs neither copies nor a hash.
    latest: Option<(Signature, Arc<GroupProfile>)>,
}

/// Everything that determines a profile.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Signature {
    /// Constraints may refer to other jobs in this namespace.
    namespace: Text,
    pool: Text,
    datacenters: Vec<Text>,
    drivers: Vec<Text>,
    constraints: Vec<Constraint>,
    implied_constraints: Vec<Constraint>,
    affinities: Vec<Affinity>,
    /// Each with the name of the task that asks for it.
    devices: Vec<(Text, DeviceRequest)>,
    /// Source, read-only, per instance.
    volumes: Vec<(Text, bool, bool)>,
    host_networks: BTreeSet<Text>,
    needs_network: bool,
}

/// At most this many profiles are kept. When there are more, all are dropped and built again on demand.
const MAX_PROFILES: usize = 4096;

impl Profiles {
    pub fn clear(&mut self) {
        self.known.clear();
        self.latest = None;
    }

    /// The group's profile for the current classes. `needs_network`: it may run only on nodes in the cluster network.
    pub fn get(&mut self, job: &Job, group: &TaskGroup, needs_network: bool, classes: &Classes) -> Arc<GroupProfile> {
        if let Some((signature, profile)) = &self.latest
            && profile.is_current(classes)
            && signature.is_of(job, group, needs_network)
        {
            return Arc::clone(profile);
        }
        let signature = Signature::of(job, group, needs_network);
        let profile = match self.known.get(&signature) {
            Some(known) if known.is_current(classes) => {
                self.latest = Some((signature, Arc::clone(known)));
                return Arc::clone(known);
            }
            Some(known) => Arc::new(known.renewed(classes)),
            None => Arc::new(GroupProfile::new(job, group, needs_network, classes)),
        };
        if self.known.len() >= MAX_PROFILES {
            self.clear();
        }
        self.known.insert(signature, Arc::clone(&profile));
        profile
    }
}

impl Signature {
    pub fn of(job: &Job, group: &TaskGroup, needs_network: bool) -> Self {
        Self {
            namespace: job.key.namespace.clone(),
            pool: job.node_pool.clone(),
            datacenters: job.datacenters.clone(),
            drivers: group.tasks.iter().map(|task| task.driver.clone()).collect(),
            constraints: constraints(job, group).cloned().collect(),
            implied_constraints: implied_constraints(group).collect(),
            affinities: affinities(job, group).cloned().collect(),
            devices: devices(group).map(|(task, requested)| (task.clone(), requested.clone())).collect(),
            volumes: group.volumes.values().map(|asked| (asked.source.clone(), asked.read_only, asked.per_alloc)).collect(),
            host_networks: host_networks(group),
            needs_network,
        }
    }

    /// Whether it equals the result of [`Self::of`].
    fn is_of(&self, job: &Job, group: &TaskGroup, needs_network: bool) -> bool {
        let volumes = group.volumes.values().map(|asked| (&asked.source, asked.read_only, asked.per_alloc));
        // A new field must be compared, too, so the pattern names all of them.
        let Self {
            namespace,
            pool,
            datacenters,
            drivers,
            constraints: own_constraints,
            implied_constraints: own_implied,
            affinities: own_affinities,
            devices: own_devices,
            volumes: own_volumes,
            host_networks: own_networks,
            needs_network: needs_own_network,
        } = self;
        *namespace == job.key.namespace
            && *pool == job.node_pool
            && *datacenters == job.datacenters
            && drivers.iter().eq(group.tasks.iter().map(|task| &task.driver))
            && own_constraints.iter().eq(constraints(job, group))
            && implied_constraints(group).eq(own_implied.iter().cloned())
            && own_affinities.iter().eq(affinities(job, group))
            && own_devices.iter().map(|(task, requested)| (task, requested)).eq(devices(group))
            && own_volumes.iter().map(|(source, read_only, per_alloc)| (source, *read_only, *per_alloc)).eq(volumes)
            && *own_networks == host_networks(group)
            && *needs_own_network == needs_network
    }
}

/// The requests for devices, each with the name of its task.
fn devices(group: &TaskGroup) -> impl Iterator<Item = (&Text, &DeviceRequest)> {
    group.tasks.iter().flat_map(|task| task.resources.devices.iter().map(move |requested| (&task.name, requested)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packing::Fleet;
    use crate::testing::{constraint, group, job, node, port};

    #[test]
    fn a_group_on_a_bridge_has_a_profile_of_its_own() {
        let mut fleet = Fleet::default();
        fleet.set(&Arc::new(node(1)), &[]);
        let mut profiles = Profiles::default();
        let on_host = job("one", 1);
        let mut on_bridge = group("other", 1);
        on_bridge.networks = vec![pannier_model::Network { mode: pannier_model::NetworkMode::Bridge, ..Default::default() }];
        let first = profiles.get(&on_host, &on_host.groups[0], false, fleet.classes());
        assert!(!Arc::ptr_eq(&first, &profiles.get(&on_host, &on_bridge, false, fleet.classes())));
    }

    #[test]
    fn groups_that_demand_the_same_share_a_profile_until_the_nodes_are_others() {
        let mut fleet = Fleet::default();
        fleet.set(&Arc::new(node(1)), &[]);
        let mut profiles = Profiles::default();
        let (one, mut other) = (job("one", 1), job("other", 7));
        let first = profiles.get(&one, &one.groups[0], false, fleet.classes());
        let again = profiles.get(&other, &group("another", 3), false, fleet.classes());
        assert!(Arc::ptr_eq(&first, &again));
        assert_eq!(first.counts().nodes_evaluated, 1);

        other.constraints.push(constraint("${attr.kernel.name}", "=", "plan9"));
        let picky = profiles.get(&other, &other.groups[0], false, fleet.classes());
        assert_eq!((picky.counts().nodes_evaluated, picky.counts().nodes_filtered), (1, 1));

        let mut public = group("public", 1);
        public.networks = vec![port("http", None)];
        public.networks[0].ports[0].host_network = "public".into();
        assert!(!Arc::ptr_eq(&first, &profiles.get(&one, &public, false, fleet.classes())), "it may not go where the others may");

        fleet.set(&Arc::new(node(2)), &[]);
        let renewed = profiles.get(&one, &one.groups[0], false, fleet.classes());
        assert_eq!(renewed.counts().nodes_evaluated, 2, "one class still, of two nodes");
    }

    #[test]
    fn a_signature_is_only_of_groups_with_an_equal_signature() {
        let changes: [fn(&mut Job); 8] = [
            |_| {},
            |job| job.key.namespace = "other".into(),
            |job| job.node_pool = "other".into(),
            |job| job.datacenters.push("other".into()),
            |job| job.constraints.push(constraint("${attr.kernel.name}", "=", "plan9")),
            |job| job.groups[0].tasks[0].driver = "other".into(),
            |job| job.groups[0].run_once = true,
            |job| job.groups[0].count += 1,
        ];
        let jobs = changes.map(|change| {
            let mut changed = job("one", 1);
            change(&mut changed);
            changed
        });
        for first in &jobs {
            let signature = Signature::of(first, &first.groups[0], false);
            assert!(!signature.is_of(first, &first.groups[0], true));
            for second in &jobs {
                let is_equal = signature == Signature::of(second, &second.groups[0], false);
                assert_eq!(signature.is_of(second, &second.groups[0], false), is_equal);
            }
        }
    }
}

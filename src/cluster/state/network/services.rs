//! The registry of services. It is derived from what nodes report on their allocations, so nothing has to be registered or cleaned up. An
//! instance is listed as long as it is wanted, and ran at the last report.
//!
//! Instances on suspect nodes are left out while their service has a passing instance on another node. Without one they stay listed: an
//! address that may work is better than none.
//! The same holds for an instance whose node is down, until it is replaced or its node reports on it again. It also gives way to
//! an instance that is only a fallback.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::State;
use pannier_model::endpoint::{ServiceInstance, ServiceStatus};
use pannier_model::readiness::Readiness;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Node, NodeId, NodeStatus, Text};

/// The instances, by the name of their service.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Services {
    /// By name in lower case, because DNS ignores case, and by namespace.
    entries: OrdMap<(Text, Text), Entry>,
    version: u64,
}

#[derive(Clone, Default, PartialEq)]
struct Entry {
    allocations: OrdSet<AllocId>,
    version: u64,
    /// Number of instances on suspect nodes.
    suspect: isize,
    /// Number of passing instances on other nodes.
    reliable: isize,
    /// Number of instances on other nodes that can get traffic.
    usable: isize,
}

impl Entry {
    fn hides_suspect(&self, row: &Allocation) -> bool {
        let alternatives = if row.client_status == AllocClientStatus::Unknown { self.usable } else { self.reliable };
        self.suspect > 0 && alternatives > 0
    }
}

/// An instance that can be used now, with its allocation.
#[derive(Clone, Copy, Debug)]
pub struct FoundInstance<'a> {
    pub allocation: &'a Arc<Allocation>,
    pub instance: &'a ServiceInstance,
}

impl<'a> FoundInstance<'a> {
    pub fn tags(&self) -> &'a [Text] {
        let Self { allocation, instance } = *self;
        if allocation.is_canary() && !instance.canary_tags.is_empty() { &instance.canary_tags } else { &instance.tags }
    }

    pub fn meta(&self) -> &'a BTreeMap<Text, Text> {
        let Self { allocation, instance } = *self;
        if allocation.is_canary() && !instance.canary_meta.is_empty() { &instance.canary_meta } else { &instance.meta }
    }
}

impl Services {
    /// Changes whenever anything in the registry changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// A version is the sum of one hash per instance. So it can be updated without looking at the other instances, and it is the same on
    /// every server, even on one that started from a snapshot.
    fn change(&mut self, row: &Allocation, is_suspect: bool, comes: bool) {
        let step = if comes { 1 } else { -1 };
        for instance in &row.endpoints.services {
            let mut hasher = DefaultHasher::new();
            (row.id, row.is_canary(), is_suspect, row.client_status == AllocClientStatus::Unknown, instance).hash(&mut hasher);
            let hash = if comes { hasher.finish() } else { hasher.finish().wrapping_neg() };
            self.version = self.version.wrapping_add(hash);
            let key = (lower_case(&instance.name), row.job.key.namespace.clone());
            let entry = self.entries.entry(key.clone()).or_default();
            entry.version = entry.version.wrapping_add(hash);
            if is_suspect {
                entry.suspect += step;
            } else {
                entry.reliable += step * isize::from(instance.status == ServiceStatus::Passing);
                entry.usable += step * isize::from(instance.readiness(row.is_canary()) != Readiness::Unready);
            }
            if comes {
                entry.allocations.insert(row.id);
            } else {
                entry.allocations.remove(&row.id);
            }
            if entry.allocations.is_empty() {
                self.entries.remove(&key);
            }
        }
    }

    /// The entries for one service name, in one namespace or in all.
    fn named<'a>(&'a self, name: &str, namespace: Option<&'a str>) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let name = lower_case(name);
        let first = (name.clone(), Text::from(namespace.unwrap_or_default()));
        let named = self.entries.range(first..).take_while(move |((other, _), _)| *other == name);
        named.filter(move |((_, other), _)| namespace.is_none_or(|namespace| **other == *namespace)).map(|(_, entry)| entry)
    }
}

fn lower_case(name: &str) -> Text {
    name.to_ascii_lowercase().into()
}

impl State {
    /// Names and namespaces of the services that have instances.
    pub fn service_names(&self) -> impl Iterator<Item = (&Text, &Text)> {
        self.services.entries.iter().filter_map(|((key, namespace), entry)| {
            // The name as the job writes it.
            let first = self.allocations.get(entry.allocations.get_min()?)?;
            let instance = first.endpoints.services.iter().find(|instance| instance.name.eq_ignore_ascii_case(key))?;
            Some((&instance.name, namespace))
        })
    }

    /// The instances of a service in one namespace, or in all.
    pub fn service_instances<'a>(&'a self, name: &'a str, namespace: Option<&'a str>) -> impl Iterator<Item = FoundInstance<'a>> {
        let listed = self.services.named(name, namespace).flat_map(move |entry| {
            let allocations = entry.allocations.iter().filter_map(move |id| self.allocations.get(id));
            allocations.filter(move |row| !(entry.hides_suspect(row) && self.is_suspect(row)))
        });
        listed.flat_map(move |allocation| {
            let instances = allocation.endpoints.services.iter().filter(move |instance| instance.name.eq_ignore_ascii_case(name));
            instances.map(move |instance| FoundInstance { allocation, instance })
        })
    }

    /// The instances of one allocation that [`Self::service_instances`] lists.
    pub fn service_instances_of<'a>(&'a self, allocation: &'a Arc<Allocation>) -> impl Iterator<Item = FoundInstance<'a>> {
        let is_hidden = move |name: &str| {
            self.is_suspect(allocation)
                && self.services.named(name, Some(&allocation.job.key.namespace)).any(|entry| entry.hides_suspect(allocation))
        };
        let listed = allocation.endpoints.services.iter().filter(move |instance| self.is_serving(allocation) && !is_hidden(&instance.name));
        listed.map(move |instance| FoundInstance { allocation, instance })
    }

    /// The results from a node that does not answer may be outdated, so its instances displace no fallback.
    pub fn readiness(&self, found: FoundInstance<'_>) -> Readiness {
        match found.instance.readiness(found.allocation.is_canary()) {
            Readiness::Ready if self.is_suspect(found.allocation) => Readiness::Fallback,
            readiness => readiness,
        }
    }

    /// Changes whenever the instances of this service change; 0 while there are none.
    pub fn service_version(&self, name: &str, namespace: Option<&str>) -> u64 {
        self.services.named(name, namespace).fold(0, |version, entry| version.wrapping_add(entry.version))
    }

    /// Changes whenever a service or one of its instances changes.
    pub fn services_version(&self) -> u64 {
        self.services.version()
    }

    /// Whether an allocation's services can be used.
    fn is_serving(&self, row: &Allocation) -> bool {
        !row.is_server_terminal()
            && matches!(row.client_status, AllocClientStatus::Running | AllocClientStatus::Unknown)
            && self.nodes.contains_key(&row.node_id)
    }

    /// Whether the last report on the allocation may be outdated.
    pub fn is_suspect(&self, row: &Allocation) -> bool {
        let is_silent = |node: &Arc<Node>| node.is_suspect || matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected);
        row.client_status == AllocClientStatus::Unknown || self.nodes.get(&row.node_id).is_some_and(is_silent)
    }

    /// Whether the allocation's node fell silent, and the allocation is only kept because nothing has replaced it.
    pub fn is_unreplaced(&self, row: &Allocation) -> bool {
        let group = || self.specification(&row.job)?.group(&row.group);
        row.client_status == AllocClientStatus::Unknown && group().is_some_and(|group| group.disconnect.lasts_until_replaced())
    }

    pub(crate) fn index_services(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        let serving = |row: &&Allocation| !row.endpoints.services.is_empty() && self.is_serving(row);
        let (before, after) = (before.filter(serving), after.filter(serving));
        let is_same = match (before, after) {
            (Some(before), Some(after)) => {
                (before.is_canary(), before.client_status) == (after.is_canary(), after.client_status)
                    && before.endpoints == after.endpoints
            }
            (None, None) => true,
            _ => false,
        };
        if is_same {
            return;
        }
        for (row, comes) in before.map(|row| (row, false)).into_iter().chain(after.map(|row| (row, true))) {
            let is_suspect = self.is_suspect(row);
            self.services.change(row, is_suspect, comes);
        }
    }

    /// To be called before the node changes or is removed.
    pub(crate) fn hide_services_on(&mut self, node: NodeId) {
        self.change_services_on(node, false);
    }

    /// To be called after the node has changed.
    pub(crate) fn show_services_on(&mut self, node: NodeId) {
        self.change_services_on(node, true);
    }

    fn change_services_on(&mut self, node: NodeId, comes: bool) {
        let rows = self.allocations_on_node(node).filter(|row| !row.endpoints.services.is_empty() && self.is_serving(row));
        for row in rows.cloned().collect::<Vec<_>>() {
            let is_suspect = self.is_suspect(&row);
            self.services.change(&row, is_suspect, comes);
        }
    }
}

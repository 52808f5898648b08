//! The volumes that a group asks for. They restrict the nodes that it may run on. A host volume of the same name meets a request of type
//! `csi`: the operator has mounted the storage there, so no plugin is needed.

use super::unmet_requirement::UnmetRequirement;
use pannier_model::{HostVolume, Node, TaskGroup, Text};

/// Why a node without the volumes is left out, in Nomad's words.
pub const MISSING_VOLUMES: &str = "missing compatible host volumes";

/// One `volume` block.
#[derive(Debug)]
pub struct VolumeRequirement {
    source: Text,
    read_only: bool,
    per_alloc: bool,
}

impl VolumeRequirement {
    pub fn of(group: &TaskGroup) -> Vec<Self> {
        let requests = group.volumes.values();
        requests
            .map(|request| Self { source: request.source.clone(), read_only: request.read_only, per_alloc: request.per_alloc })
            .collect()
    }

    /// Whether every instance has its own volume: `source[0]`, `source[1]`, ...
    pub fn is_per_instance(&self) -> bool {
        self.per_alloc
    }

    /// The instance that the volume of this name belongs to.
    pub fn instance_of(&self, name: &str) -> Option<u32> {
        name.strip_prefix(&*self.source)?.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
    }

    /// If each instance has its own volume, `instance` says whose volume the node must have; with `None` that of any instance will do.
    pub fn is_met_by(&self, node: &Node, instance: Option<u32>) -> bool {
        self.found(node, instance).any(|volume| self.read_only || !volume.read_only)
    }

    /// What a node lacks that does not meet this requirement.
    pub fn unmet_requirement(&self, node: &Node, instance: Option<u32>) -> UnmetRequirement {
        let index = instance.filter(|_| self.per_alloc).map(|index| format!("[{index}]")).unwrap_or_default();
        let name = format!("{}{index}", self.source).into();
        if self.found(node, instance).next().is_some() {
            UnmetRequirement::WritableVolume(name)
        } else {
            UnmetRequirement::HostVolume(name)
        }
    }

    fn found<'a>(&'a self, node: &'a Node, instance: Option<u32>) -> impl Iterator<Item = &'a HostVolume> {
        let is_meant = move |name: &str| match self.per_alloc {
            true => self.instance_of(name).is_some_and(|index| instance.is_none_or(|own| own == index)),
            false => *name == *self.source,
        };
        node.host_volumes.iter().filter(move |(name, _)| is_meant(name)).map(|(_, volume)| volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{group, node, offer, volume};
    use pannier_model::group::VolumeRequest;

    #[test]
    fn volumes_are_found_by_name_and_by_whose_they_are() {
        let mut subject = node(1);
        for (name, read_only) in [("data", false), ("certs", true), ("db[0]", false), ("db[12]", true), ("db", false)] {
            offer(&mut subject, name, read_only);
        }
        // (source, read_only, per_alloc, instance) and what is lacking.
        for (source, read_only, per_alloc, instance, lack) in [
            ("data", false, false, None, ""),
            ("data", true, false, None, ""),
            ("data", false, false, Some(3), ""),
            ("dat", false, false, None, "host volume dat"),
            ("certs", true, false, None, ""),
            ("certs", false, false, None, "host volume certs for writing"),
            ("db", false, true, Some(0), ""),
            ("db", false, true, Some(1), "host volume db[1]"),
            ("db", true, true, Some(12), ""),
            ("db", false, true, Some(12), "host volume db[12] for writing"),
            ("db", false, true, None, ""),
            ("data", false, true, None, "host volume data"),
            ("db[0]", false, false, None, ""),
        ] {
            let mut group = group("web", 1);
            group.volumes.insert("v".into(), VolumeRequest { read_only, per_alloc, ..volume(source) });
            let requirement = &VolumeRequirement::of(&group)[0];
            let found = if requirement.is_met_by(&subject, instance) {
                String::new()
            } else {
                requirement.unmet_requirement(&subject, instance).to_string()
            };
            assert_eq!(&*found, lack, "{source} {read_only} {per_alloc} {instance:?}");
        }
    }

    #[test]
    fn a_plugins_volume_is_met_by_the_hosts() {
        let mut group = group("web", 1);
        group.volumes.insert("v".into(), VolumeRequest { kind: "csi".into(), ..volume("data") });
        let mut subject = node(1);
        let requirement = &VolumeRequirement::of(&group)[0];
        assert!(!requirement.is_met_by(&subject, None));
        offer(&mut subject, "data", false);
        assert!(requirement.is_met_by(&subject, None));
    }
}

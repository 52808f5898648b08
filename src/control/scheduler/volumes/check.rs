//! Whether a node can give one instance its volumes.

use std::collections::BTreeMap;

use super::sharing::Sharing;
use crate::feasibility::UnmetRequirement;
use crate::packing::{Fleet, NodeOrd};
use pannier_model::quota_usage::QuotaState;
use pannier_model::volume_access::{AddedCapacity, Grant, NamedVolumes, Refusal, VolumeUse};
use pannier_model::{MebiBytes, Node, NodeId, Text};

/// All `volume` blocks of one instance, including those that a host volume of a node's configuration meets.
pub struct VolumeCheck<'a> {
    pub(super) uses: Vec<(VolumeUse<'a>, NamedVolumes)>,
    /// The instance's ephemeral disk.
    pub(super) requested_disk: MebiBytes,
    /// What earlier volumes of the decision take from each node.
    pub(super) disk: BTreeMap<NodeId, MebiBytes>,
    /// With what earlier volumes of the decision take from it.
    pub(super) quota: Option<(QuotaState, MebiBytes)>,
    pub(super) sharing: Option<Sharing>,
}

/// Why a node cannot give an instance its volumes.
pub(super) enum Obstacle {
    /// With the position of the block.
    Refused(usize, Refusal),
    Disk(MebiBytes),
    Quota(String),
    /// The other groups that share the volumes cannot run there.
    Sharing,
    /// The node has not joined since a recovery, and a new volume would keep it from being purged.
    Awaited,
}

impl VolumeCheck<'_> {
    pub fn allows(&self, fleet: &Fleet, ord: NodeOrd) -> bool {
        self.obstacle(fleet, ord).is_none()
    }

    /// Whether the node has no such volumes and will get none. A system job does not wait for such a node.
    pub fn excludes(&self, node: &Node) -> bool {
        self.uses.iter().any(|(wanted, named)| {
            matches!(named.admit(wanted, node), Err(Refusal::Absent | Refusal::ReadOnly | Refusal::Elsewhere(_) | Refusal::NoPlugin))
        })
    }

    /// What the node lacks, for users.
    pub fn unmet(&self, fleet: &Fleet, ord: NodeOrd) -> Option<UnmetRequirement> {
        let text = match self.obstacle(fleet, ord)? {
            Obstacle::Refused(position, refusal) => {
                let (wanted, named) = &self.uses[position];
                match refusal {
                    Refusal::Absent if named.volumes.is_empty() => return Some(UnmetRequirement::HostVolume(named.name.clone())),
                    Refusal::ReadOnly => return Some(UnmetRequirement::WritableVolume(named.name.clone())),
                    refusal => super::advice::problem(wanted, &named.name, &refusal),
                }
            }
            Obstacle::Disk(added) => format!("disk: {added} for volumes"),
            Obstacle::Quota(problem) => problem,
            Obstacle::Awaited => "its return after the recovery, for a new volume".to_owned(),
            Obstacle::Sharing => "capacity for all instances that share its volumes".to_owned(),
        };
        Some(UnmetRequirement::ManagedVolume(Text::from(text)))
    }

    pub(super) fn obstacle(&self, fleet: &Fleet, ord: NodeOrd) -> Option<Obstacle> {
        let node = fleet.node(ord);
        let (mut added, mut is_new) = (AddedCapacity::default(), false);
        for (position, (wanted, named)) in self.uses.iter().enumerate() {
            match named.admit(wanted, node) {
                Ok(Grant::New) if node.is_awaited() => return Some(Obstacle::Awaited),
                Ok(grant) => {
                    added.add(wanted, &grant);
                    is_new |= grant == Grant::New && !wanted.request.per_alloc;
                }
                Err(refusal) => return Some(Obstacle::Refused(position, refusal)),
            }
        }
        if let Some((quota, earlier)) = self.quota.as_ref().filter(|_| added != AddedCapacity::default())
            && let Err(problem) = quota.check_volumes(AddedCapacity { total: added.total + *earlier, ..added })
        {
            return Some(Obstacle::Quota(problem));
        }
        let taken = fleet.usage(ord).requested.disk + self.disk.get(&node.id).copied().unwrap_or_default();
        if added.disk > MebiBytes::ZERO && taken + self.requested_disk + added.disk > fleet.available(ord).disk {
            return Some(Obstacle::Disk(added.disk));
        }
        let has_volumes = |other| self.uses.iter().all(|(wanted, named)| named.admit(wanted, fleet.node(other)).is_ok());
        (is_new && self.sharing.as_ref().is_some_and(|sharing| !sharing.allows(fleet, ord, has_volumes))).then_some(Obstacle::Sharing)
    }
}

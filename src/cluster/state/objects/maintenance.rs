//! The table of the maintenances of nodes.

use super::Object;
use pannier_model::NodeId;
use pannier_model::maintenance::{self, Maintenance};

impl Object for Maintenance {
    type Key = NodeId;

    const NOUN: &str = "maintenance of the node";
    const SINCE: u32 = maintenance::SINCE;
    /// The restore of a backup must not empty a node.
    const IN_BACKUPS: bool = false;

    fn key(&self) -> NodeId {
        self.node
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::VolumeId;
        use pannier_model::maintenance::{Departure, DepartureError, DepartureFailure, MaintenancePermissions, MaintenancePhase};
        use pannier_util::clock::Timestamp;
        let permissions = MaintenancePermissions { accessor: None, namespaces: vec!["default".into()], may_hand_over: true };
        let cause = DepartureError::MoveFailed("the disk is full".into());
        Self {
            phase: MaintenancePhase::Failed(DepartureFailure { namespace: "default".into(), name: "data".into(), cause }),
            departures: vec![Departure { volume: VolumeId(2), namespace: "default".into(), move_number: Some(3) }],
            ..Self::new(NodeId(1), permissions, Timestamp(4))
        }
    }
}

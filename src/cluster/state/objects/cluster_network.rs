//! The tables of the cluster network: its settings, its members, and the addresses of services.

use super::Object;
use crate::{Rejection, State};
use pannier_model::NodeId;
use pannier_model::cluster_network::{ClusterNetwork, NetworkMember, ServiceAddress, ServiceKey};

const SINCE: u32 = 8;

impl Object for ClusterNetwork {
    type Key = ();

    const NOUN: &str = "cluster network";
    const SINCE: u32 = SINCE;

    fn key(&self) {}

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::cluster_network::{Phase, Settings};
        let range = "10.72.0.0/13".parse().unwrap();
        let settings = Settings { phase: Phase::Draining, range, mtu: 1300, port: 7, deny_by_default: true, key_generation: 2 };
        Self { settings, create_index: 0, modify_index: 0 }
    }
}

impl Object for NetworkMember {
    type Key = NodeId;

    const NOUN: &str = "network member";
    const SINCE: u32 = SINCE;
    /// A restore must not give away blocks that running allocations use, or bring back the key of a removed node.
    const IN_BACKUPS: bool = false;

    fn key(&self) -> NodeId {
        self.node
    }

    /// A leader that was replaced may still have a write on its way.
    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        let mut others = state.objects::<Self>().filter(|other| other.node != self.node);
        match others.find(|other| other.blocks.iter().any(|block| self.blocks.contains(block))) {
            Some(other) => Err(Rejection::ObjectConflict { noun: Self::NOUN.into(), expected: 0, found: other.modify_index }),
            None => Ok(()),
        }
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::cluster_network::{NetworkEvent, NetworkReport, Problem, ProblemKind, PublicKey};
        use pannier_util::clock::Timestamp;
        let report = NetworkReport {
            key: Some(PublicKey([1; 32])),
            next_key: Some(PublicKey([2; 32])),
            endpoints: vec!["192.0.2.1:7".parse().unwrap()],
            public_address: "2001:db8::1".parse().ok(),
            blocks: 2,
            problems: vec![Problem { kind: ProblemKind::Mtu, message: "small".into() }],
        };
        Self {
            node: NodeId(3),
            blocks: vec!["10.72.1.0/24".parse().unwrap()],
            report,
            events: vec![NetworkEvent { at: Timestamp(4), message: "joined".into() }],
            released_at: Some(Timestamp(5)),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl Object for ServiceAddress {
    type Key = ServiceKey;

    const NOUN: &str = "service address";
    const SINCE: u32 = SINCE;

    fn key(&self) -> ServiceKey {
        self.service.clone()
    }

    #[cfg(test)]
    fn sample() -> Self {
        let released_at = Some(pannier_util::clock::Timestamp(5));
        Self { service: ServiceKey::new("team", "db"), address: [10, 79, 0, 1].into(), released_at, create_index: 0, modify_index: 0 }
    }
}

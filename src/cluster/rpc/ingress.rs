//! Messages between servers and nodes with the ingress on.
//!
//! An ingress node asks any server for the next route table, and tells the leader which table it uses and which withdrawn instances still
//! have requests. The leader keeps these reports in memory. A node that stops an instance asks the leader when that instance is drained.
//! These requests have their own paths, so that servers of earlier releases refuse them and nothing else.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use pannier_model::ingress::{Delivery, Ingress};
use pannier_model::ingress_address::AddressStatus;
use pannier_model::route_failure::RouteFailure;
use pannier_model::{AllocId, JobKey, NodeId, Text};

/// How often a node repeats its report while it lists an allocation as busy.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Identifies a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableVersion {
    /// The index of the state that the table was derived from. Servers may give equal tables different ones.
    pub index: u64,
    /// A hash of the contents.
    pub hash: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Route {
    pub id: String,
    pub job: JobKey,
    pub service: Text,
    pub block: Ingress,
    pub instances: Vec<Instance>,
    /// Whether the group has an allocation that has not ended. Requests then wait for a while if no instance takes them.
    pub expects_instance: bool,
    /// Whether the group's count follows the load of this route.
    pub scales: bool,
    /// The instances of the service in `forward_auth`.
    pub authorizers: Vec<Instance>,
    /// The group of the service.
    #[serde(default)]
    pub group: Text,
    /// Whether the group scales and its count is above 0. The node then repeats its report, also while no instance is ready.
    #[serde(default)]
    pub is_awake: bool,
    /// The instances whose version of the job has other settings than `block`.
    #[serde(default)]
    pub deliveries: Vec<(Delivery, Vec<AllocId>)>,
}

impl Route {
    /// A route that has no instance, and expects none.
    pub fn without_instances(id: String, job: JobKey, group: Text, service: Text, block: Ingress) -> Self {
        let (instances, authorizers, deliveries) = Default::default();
        Self { id, job, service, block, instances, expects_instance: false, scales: false, authorizers, group, is_awake: false, deliveries }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Instance {
    pub allocation: AllocId,
    pub node: NodeId,
    /// `ip:port`.
    pub address: String,
    pub is_canary: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Certificate {
    pub hosts: Vec<String>,
    pub chain_pem: String,
    pub key_pem: String,
}

/// The key is left out because it is secret.
impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "certificate of {:?}", self.hosts)
    }
}

/// A pending challenge of an ACME server.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Challenge {
    Http01 { token: String, key_authorization: String },
    TlsAlpn01(Certificate),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressReport {
    /// The table that is in effect.
    pub table: TableVersion,
    /// Allocations with an instance that is not in this table, but still has requests in flight.
    pub busy: Vec<AllocId>,
    /// The IDs of the routes that the node cannot serve, each with the reason.
    pub problems: Vec<(String, String)>,
    /// The routes that scale, and have had requests. The node repeats its report every second while some are in flight.
    pub loads: Vec<RouteLoad>,
    pub canaries: Vec<CanaryResponses>,
    /// The node repeats its report every few seconds while it has failures or problems.
    #[serde(default)]
    pub failures: Vec<RouteFailure>,
    /// It also repeats its report while there are floating addresses.
    #[serde(default)]
    pub addresses: Vec<(IpAddr, AddressStatus)>,
}

/// What one canary has answered on one route since it was added to the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryResponses {
    pub route: String,
    pub allocation: AllocId,
    pub total: u64,
    /// Those with a status of 5xx, and requests without a response.
    pub errors: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteLoad {
    pub route: String,
    /// Requests and connections that an instance has, or that wait for one.
    pub in_flight: u32,
    /// It changes with every request that is admitted.
    pub attempts: u64,
}

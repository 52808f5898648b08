//! Requests that members and joining machines send to servers.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use pannier_model::security::Identity;

pub const JOIN: &str = "/v1/cluster/join";
pub const RENEW: &str = "/v1/cluster/renew";
/// Tells the leader the key of a node that has renewed its certificate, and is not among the members.
pub const ADD_MEMBER: &str = "/v1/cluster/add-member";
pub const SERVERS: &str = "/v1/cluster/servers";
/// Returns all trusted certificates; the issuing authority is first.
pub const AUTHORITIES: &str = "/v1/cluster/authorities";
/// These two take the last response to [`SERVERS`] or [`AUTHORITIES`], and return when it is outdated. They may return early.
pub const AWAIT_SERVERS: &str = "/v1/cluster/await-servers";
pub const AWAIT_AUTHORITIES: &str = "/v1/cluster/await-authorities";
pub const ANNOUNCE: &str = "/v1/cluster/announce";
pub const PEER_STATUS: &str = "/v1/cluster/standing";
/// Returns the ids of the servers that answer this one.
pub const REACHED: &str = "/v1/cluster/reached";
/// Returns the server's boot.
pub const BOOT: &str = "/v1/cluster/boot";
/// Asks the leader whether a machine may run as its node.
pub const CHECK_BOOT: &str = "/v1/cluster/check-boot";
pub const REPORT_CLONE: &str = "/v1/cluster/report-clone";

/// A machine's request to join. It is sent over a connection whose authority was checked by fingerprint.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    pub token: u128,
    /// The token's secret as text. The server hashes it and stores only the hash.
    pub secret: String,
    pub identity: Identity,
    /// Certificate request in DER.
    pub request: Vec<u8>,
    /// The addresses at which a server will be reached.
    pub addresses: Vec<IpAddr>,
    /// The address that the request came from. A server fills this in before it forwards the request.
    pub observed: Option<IpAddr>,
}

/// Everything that a new member needs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Admission {
    /// In DER.
    pub certificate: Vec<u8>,
    pub authorities: Vec<Vec<u8>>,
    /// RPC addresses.
    pub servers: Vec<String>,
    /// For servers: the key that unseals the authority's key.
    pub seal_key: Option<Vec<u8>>,
}

/// A member's request for a new certificate.
#[derive(Clone, Serialize, Deserialize)]
pub struct RenewRequest {
    /// Certificate request in DER.
    pub request: Vec<u8>,
    pub addresses: Vec<IpAddr>,
}

/// The status of a server that may form a cluster with others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub id: u64,
    /// Whether it belongs to a cluster.
    pub is_member: bool,
    /// The ids of the servers that it found, including its own, in ascending order.
    pub found: Vec<u64>,
}

/// A server's current address.
#[derive(Clone, Serialize, Deserialize)]
pub struct Announcement {
    pub id: u64,
    /// RPC address, `host:port`.
    pub address: String,
    pub name: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::NodeId;
    use pannier_rpc::testing::assert_golden;

    #[test]
    fn messages_keep_their_bytes() {
        let address = IpAddr::from([10, 0, 0, 7]);
        let (certificate, authorities) = (vec![1, 2, 200], vec![vec![3, 4]]);
        assert_golden(
            "join",
            JoinRequest {
                token: 5,
                secret: "secret".to_owned(),
                identity: Identity::client(NodeId(1)),
                request: vec![1, 2, 200],
                addresses: vec![address],
                observed: Some(address),
            },
        );
        let servers = vec!["10.0.0.7:4647".to_owned()];
        assert_golden("join-reply", Admission { certificate, authorities, servers, seal_key: Some(vec![9; 32]) });
        assert_golden("renew", RenewRequest { request: vec![1, 2, 200], addresses: vec![address] });
        assert_golden("standing", PeerStatus { id: 7, is_member: true, found: vec![3, 7] });
        assert_golden("announce", Announcement { id: 7, address: "10.0.0.7:4647".to_owned(), name: "s1".to_owned() });
    }
}

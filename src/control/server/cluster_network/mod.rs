//! The servers' side of the cluster network.
//!
//! | module | what |
//! |---|---|
//! | `members` | reports of nodes, and their blocks |
//! | `addresses` | the controller for the addresses of services, for nodes that have left, and for the end of a drain |
//! | `recovery` | the members of a lost cluster, from its backup |
//! | `derive` | the nodes' table, as a function of the state |
//! | `feed` | keeps that table on every server, and sends its changes to nodes |
//! | `drain` | when a change of the table is in effect on all nodes |

mod addresses;
mod derive;
mod drain;
mod feed;
mod groups;
mod members;
mod recovery;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use hyper::{Request, Response};

pub(super) use addresses::NetworkAddresses;
pub(super) use feed::{Feed, publish};
pub(super) use members::drop_foreign_addresses;
pub(super) use recovery::recovered_members;

use super::node_link::LocalLink;
use super::nodes::link_requests::is_forwarded;
use super::{Server, ServerError};
use pannier_model::NodeId;
use pannier_model::cluster_network::{ClusterNetwork, NetworkReport, Phase, Settings};
use pannier_model::security::Identity;
use pannier_rpc::cluster_network::FeedVersion;
use pannier_rpc::node_link::path;
use pannier_rpc::{Body, Caller, Inbound, LinkError, NodeLink as _, RpcError};
use pannier_state::objects::Write;

/// Size limit of a node's report, in bytes.
const MAX_REPORT: usize = 256 << 10;

impl Server {
    /// Turns the network on if the cluster is new. Returns whether it has settings for the network now.
    pub async fn prepare_network(&self) -> Result<bool, ServerError> {
        let state = self.store().load();
        if state.object::<ClusterNetwork>(&()).is_some() {
            return Ok(true);
        }
        if state.nodes().next().is_some() {
            return Ok(false);
        }
        let settings = Settings { phase: Phase::On, ..Settings::default() };
        self.propose(Write::put(ClusterNetwork { settings, create_index: 0, modify_index: 0 }).into()).await.map(|_| true)
    }
}

impl LocalLink {
    /// Answers the two requests about the network. A client may speak only for itself.
    pub(super) async fn handle_network(&self, caller: Identity, request: Request<impl Inbound>) -> Response<Body> {
        let may_speak_for = move |node: NodeId| match caller.node() {
            Some(own) if own != node => Err(RpcError::Forbidden(format!("{caller} may not speak for node {node}"))),
            _ => Ok(()),
        };
        if request.uri().path() == path::NETWORK_UPDATE {
            let update = |(node, known): (NodeId, FeedVersion)| async move {
                may_speak_for(node)?;
                Ok(self.network_update(node, known).await)
            };
            return pannier_rpc::respond(request, 1024, update).await;
        }
        let source = request.extensions().get::<Caller>().map(|caller| caller.address.ip().to_canonical());
        let source = source.filter(|address: &IpAddr| !caller.is_server() && !address.is_loopback());
        let passed_on = is_forwarded(caller, &request);
        let record = |(node, mut report): (NodeId, NetworkReport)| async move {
            may_speak_for(node)?;
            // A forwarded request is not forwarded again.
            if passed_on && !self.0.raft().is_leader() {
                return Ok(Err(LinkError::NoLeader));
            }
            report.public_address = report.public_address.or(source);
            Ok(self.report_network(node, report).await)
        };
        pannier_rpc::respond(request, MAX_REPORT, record).await
    }
}

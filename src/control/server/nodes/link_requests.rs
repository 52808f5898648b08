//! Receives the requests of nodes in other processes: checks the caller and the size, and passes each one to the [`LocalLink`].

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};

use super::link::LocalLink;
use crate::server_disks;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::job_keys::KeyRequest;
use pannier_model::node_usage::NodeUsage;
use pannier_model::registry_login::LoginsRequest;
use pannier_model::security::Identity;
use pannier_model::{AllocId, AllocationUpdate, Node, NodeId};
use pannier_rpc::ingress::{IngressReport, TableVersion};
use pannier_rpc::node_data::Followed;
use pannier_rpc::node_link::path;
use pannier_rpc::restart_turn::TurnRequest;
use pannier_rpc::stored_files::InputTransfer;
use pannier_rpc::transfers::TransferReport;
use pannier_rpc::volumes::VolumeReport;
use pannier_rpc::{Body, Inbound, LinkError, MAX_MESSAGE, NodeLink as _, PackedBatch, RpcError, TokenRequest};

/// Size limit of a registration or a list of followed subjects, in bytes. A registration has a few kilobytes.
const MAX_MESSAGE_SIZE: usize = 1 << 20;

impl LocalLink {
    /// As [`Self::handle`], for a request from a connection. It is not generic, so the handlers are compiled in this crate.
    pub fn handle_incoming(self, caller: Identity, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move { self.handle(caller, request).await })
    }

    /// Answers a request to a path below `/v1/node/`. A client may speak only for itself; a server forwards requests of its clients.
    pub async fn handle(&self, caller: Identity, request: Request<impl Inbound>) -> Response<Body> {
        let may_speak_for = move |node: NodeId| match caller.node() {
            Some(own) if own != node => Err(RpcError::Forbidden(format!("{caller} may not speak for node {node}"))),
            _ => Ok(()),
        };
        // A forwarded request is not forwarded again. Otherwise it could circulate while leadership changes.
        let passed_on = is_forwarded(caller, &request);
        let here = move |link: &Self| if passed_on && !link.0.raft().is_leader() { Err(LinkError::NoLeader) } else { Ok(()) };
        // The large futures are boxed. Otherwise the requests that wait for a minute would have their size.
        match request.uri().path() {
            path::REGISTER => {
                let register = |node: Node| async move {
                    may_speak_for(node.id)?;
                    let claim = node.boot_claim().filter(|_| self.0.raft().is_leader());
                    Ok(match here(self).and_then(|()| claim.map_or(Ok(()), |claim| self.0.check_boot(&claim))) {
                        Ok(()) => self.register(node).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE_SIZE, register)).await
            }
            path::HEARTBEAT => {
                let heartbeat = |node: NodeId| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) if passed_on => self.try_heartbeat(node).await,
                        Ok(()) => self.heartbeat(node).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, 1024, heartbeat)).await
            }
            path::ASSIGNMENTS => {
                let level = pannier_rpc::level_of_caller(&request);
                let assignments = |(node, after): (NodeId, u64)| async move {
                    may_speak_for(node)?;
                    let polled = if self.0.is_left_alone(node, level) {
                        Ok(self.0.withheld_assignments(node, after).await)
                    } else {
                        self.assignments(node, after).await
                    };
                    let batch = match polled {
                        Ok(batch) => batch,
                        Err(error) => return Ok(Err(error)),
                    };
                    Ok(Ok(PackedBatch::new(batch, |job| self.0.packed_job(job, level))?))
                };
                pannier_rpc::respond(request, 1024, assignments).await
            }
            path::DATA => {
                let level = pannier_rpc::level_of_caller(&request);
                let follow = |(node, followed): (NodeId, Followed)| async move {
                    may_speak_for(node)?;
                    if self.0.is_left_alone(node, level) {
                        return Ok(Ok(self.0.withheld_data(node).await));
                    }
                    Ok(self.follow(node, followed).await)
                };
                pannier_rpc::respond(request, MAX_MESSAGE_SIZE, follow).await
            }
            path::TOKEN => {
                let token = |(node, request): (NodeId, TokenRequest)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.token(node, request).await,
                        Err(error) => Err(error),
                    })
                };
                pannier_rpc::respond(request, 4096, token).await
            }
            path::RESTART_TURN => {
                let turn = |(node, request): (NodeId, TurnRequest)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.restart_turn(node, request).await,
                        Err(error) => Err(error),
                    })
                };
                pannier_rpc::respond(request, 1024, turn).await
            }
            path::REGISTRY_LOGINS => {
                let logins = |(node, request): (NodeId, LoginsRequest)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.registry_logins(node, request).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, 4096, logins)).await
            }
            path::INPUT_TRANSFER => {
                let answer = |(node, transfer): (NodeId, InputTransfer)| async move {
                    may_speak_for(node)?;
                    Ok(self.input_transfer(node, transfer).await)
                };
                Box::pin(pannier_rpc::respond(request, pannier_transfer::MAX_REQUEST_BYTES + 4096, answer)).await
            }
            path::HAS_FILE | path::FILE_TRANSFER | path::FETCH_FILE | path::RELEASE_INPUTS if passed_on => {
                Box::pin(self.0.handle_file_request(request)).await
            }
            server_disks::PATH if passed_on => pannier_rpc::respond(request, 1024, |(): ()| async move { self.0.own_disk() }).await,
            path::KEYS => {
                let keys = |(node, request): (NodeId, KeyRequest)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.keys(node, request).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE_SIZE, keys)).await
            }
            path::ROUTE_CHANGE => {
                let change = |(node, known): (NodeId, TableVersion)| async move {
                    may_speak_for(node)?;
                    Ok(self.route_change(node, known).await)
                };
                pannier_rpc::respond(request, 1024, change).await
            }
            path::INGRESS_REPORT => {
                let report = |(node, report): (NodeId, IngressReport)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.report_ingress(node, report).await,
                        Err(error) => Err(error),
                    })
                };
                pannier_rpc::respond(request, MAX_MESSAGE_SIZE, report).await
            }
            path::DRAINED => {
                let drained = |(node, allocation): (NodeId, AllocId)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.is_drained(node, allocation).await,
                        Err(error) => Err(error),
                    })
                };
                pannier_rpc::respond(request, 1024, drained).await
            }
            path::DOWNLOAD_REPORT => {
                let report = |(key, status): (DownloadKey, DownloadStatus)| async move {
                    may_speak_for(key.node)?;
                    Ok(match here(self) {
                        Ok(()) => self.report_download(key, status).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE_SIZE, report)).await
            }
            path::NETWORK_APPLIED if passed_on => {
                let wait = |index: u64| async move {
                    self.0.wait_for_own_followers(index).await;
                    Ok(())
                };
                Box::pin(pannier_rpc::respond(request, 1024, wait)).await
            }
            path::TRANSFER_REPORT => {
                let report = |(node, reports): (NodeId, Vec<TransferReport>)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.report_transfers(node, reports).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE_SIZE, report)).await
            }
            path::USAGE_REPORT => {
                let report = |(node, usage): (NodeId, NodeUsage)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.report_usage(node, usage).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, 1024, report)).await
            }
            path::NETWORK_UPDATE | path::NETWORK_REPORT => Box::pin(self.handle_network(caller, request)).await,
            path::VOLUME_REPORT => {
                let report = |(node, report): (NodeId, VolumeReport)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.report_volumes(node, report).await,
                        Err(error) => Err(error),
                    })
                };
                Box::pin(pannier_rpc::respond(request, MAX_MESSAGE_SIZE, report)).await
            }
            path::UPDATE => {
                let update = |(node, updates): (NodeId, Vec<AllocationUpdate>)| async move {
                    may_speak_for(node)?;
                    Ok(match here(self) {
                        Ok(()) => self.update_allocations(node, updates).await,
                        Err(error) => Err(error),
                    })
                };
                pannier_rpc::respond(request, MAX_MESSAGE, update).await
            }
            other => pannier_rpc::rejection(&RpcError::Unknown(other.to_owned())),
        }
    }
}

pub(crate) fn is_forwarded<B>(caller: Identity, request: &Request<B>) -> bool {
    caller.is_server() && request.uri().query() != Some(path::OWN_NODE)
}

//! A node sends a copy of each of its records to a server. The servers then have the records of the whole cluster, and only they can tell
//! whose token a request had. This file has both sides.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::log::Stream;
use super::{Auditor, entry};
use crate::forwarding::{Role, wire};
use crate::internal_routes::AUDIT_COPY;
use crate::response::text;
use pannier_api::actors;
use pannier_model::NodeId;
use pannier_rpc::RemoteLink;
use pannier_util::metrics::{Counter, Registry};
use pannier_util::task::TaskSet;
use pannier_wire::types::audit::AuditRecord;

/// The copies that may be on their way at the same time, for each stream.
const MAX_PENDING: usize = 64;

const TIMEOUT: Duration = Duration::from_secs(10);

/// In bytes.
const MAX_COPY: usize = 32 << 10;

#[derive(Serialize, Deserialize)]
struct RecordCopy {
    stream: Stream,
    record: AuditRecord,
    /// The token of the request. It names the caller, even if the node has served the request without it.
    token: Option<String>,
}

pub struct NodeCopies {
    tasks: TaskSet,
    permits: [Arc<Semaphore>; 3],
    unsent: Arc<Counter>,
}

impl NodeCopies {
    pub fn new(metrics: &Registry) -> Self {
        let permits = Stream::ALL.map(|_| Arc::new(Semaphore::new(MAX_PENDING)));
        Self { tasks: TaskSet::default(), permits, unsent: metrics.counter("nomad.audit.unsent_total", &[]) }
    }

    /// The request does not wait for this, because it must work without servers. There is one attempt, so no copy arrives twice.
    fn send(&self, link: &RemoteLink, copy: &RecordCopy) {
        let request = Request::put(AUDIT_COPY).body(Body::from(serde_json::to_vec(copy).unwrap_or_default()));
        let (Ok(permit), Ok(request)) = (Arc::clone(&self.permits[copy.stream as usize]).try_acquire_owned(), request) else {
            return self.unsent.add(1);
        };
        let (channel, unsent) = (link.channel(), Arc::clone(&self.unsent));
        self.tasks.spawn(async move {
            let sent = tokio::time::timeout(TIMEOUT, wire::send(&channel, request, false)).await;
            if !matches!(sent, Ok(Ok(response)) if response.status().is_success()) {
                unsent.add(1);
            }
            drop(permit);
        });
    }
}

impl Auditor {
    /// `token` is that of the request.
    pub(super) fn write(&self, stream: Stream, mut record: AuditRecord, token: Option<String>) {
        let Some(log) = &self.log else { return };
        record.agent.clone_from(&self.name);
        if let Role::Client { link } = &self.role {
            record = super::log::shortened(record);
            let token = token.filter(|token| token.len() < MAX_COPY / 4);
            self.copies.send(link, &RecordCopy { stream, record: record.clone(), token });
        }
        log.add(stream, record);
    }

    /// On a server: takes a copy from `node`.
    pub(crate) async fn serve_copy(&self, node: NodeId, address: IpAddr, request: Request<Body>) -> Response<Body> {
        let Some(server) = self.role.server().filter(|_| self.log.is_some()) else {
            return text(StatusCode::NOT_FOUND, "the audit log is turned off");
        };
        let body = axum::body::to_bytes(request.into_body(), MAX_COPY).await.unwrap_or_default();
        let Ok(RecordCopy { stream, mut record, token }) = serde_json::from_slice(&body) else {
            return text(StatusCode::BAD_REQUEST, "the body is no record");
        };
        let state = server.store().load();
        if let Some(holder) = token.and_then(|token| entry::holder(&state, &token)) {
            record.caller = (&holder).into();
        }
        if let Some(allocation) = record.object.parse().ok().and_then(|id| state.allocation(id)) {
            (record.namespace, record.job) = (allocation.job.key.namespace.to_string(), allocation.job.key.id.to_string());
        }
        // The certificate says which node this is.
        record.node = actors::node_name(&state, node).to_string();
        // Its clients are on its own machine.
        record.source = address.to_canonical().to_string();
        self.write(stream, record, None);
        StatusCode::OK.into_response()
    }
}

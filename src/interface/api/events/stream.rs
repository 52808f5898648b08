//! `GET /v1/event/stream`: lines of JSON, a batch per index.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::stream;
use serde_json::json;
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::batch::{Batch, Rendering};
use super::broker::Delivery;
use super::topics::Topics;
use crate::ApiContext;
use crate::call::{Call, HandlerResult};
use pannier_auth::Principal;
use pannier_util::errors::OrLog as _;

/// Interval of heartbeats. It is much shorter than the 30 seconds that clients expect, so that dead connections are found early.
const HEARTBEAT: Duration = Duration::from_secs(10);
const HEARTBEAT_LINE: &[u8] = b"{}\n";

/// `topic=Topic:key` (repeated), `index=N` to start at, `namespace`.
pub async fn stream(call: Call) -> HandlerResult {
    let topics = Topics::of(&call.query)?;
    let from = call.query.index()?;
    // A client that was connected to another server may have seen a newer index. Without a leader, the stream opens all the same.
    if from > 0 && !call.query.stale()? {
        call.api.server.read_barrier(false).await.or_log();
    }
    // The client may have an index from another cluster, which must not make it wait.
    let from = from.min(call.api.server.store().load().index() + 1);
    let subscription = call.api.events.subscribe(from);
    let follower = Follower {
        context: call.api.clone(),
        principal: call.principal.clone(),
        topics,
        from,
        history: subscription.history,
        receiver: subscription.receiver,
        heartbeat_at: Instant::now(),
        phase: Phase::Opening { missing: subscription.missing },
    };
    let body = Body::from_stream(stream::unfold(follower, Follower::next));
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

enum Phase {
    /// The first line is sent immediately, so that clients know that they are connected. Nomad's clients treat it as a heartbeat.
    Opening {
        missing: Option<u64>,
    },
    Following,
    /// The last line with the reason was sent.
    Over,
}

struct Follower {
    context: ApiContext,
    principal: Principal,
    topics: Topics,
    /// The client has seen the events before this index.
    from: u64,
    history: VecDeque<Arc<Batch>>,
    receiver: broadcast::Receiver<Delivery>,
    heartbeat_at: Instant,
    phase: Phase,
}

const LAGGED: &str = "subscription closed by server: the client did not keep up";

impl Follower {
    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        match self.phase {
            Phase::Opening { missing } => {
                self.phase = Phase::Following;
                let line = missing.map_or(Bytes::from_static(HEARTBEAT_LINE), |index| {
                    let warning = format!("events up to index {index} are no longer kept: read what they were about anew");
                    Bytes::from(format!("{}\n", json!({ "Warning": warning, "MissingUpTo": index })))
                });
                Some((Ok(line), self.alive()))
            }
            Phase::Following => {
                let line = self.next_line().await?;
                Some((Ok(line), self.alive()))
            }
            Phase::Over => None,
        }
    }

    fn alive(mut self) -> Self {
        self.heartbeat_at = Instant::now() + HEARTBEAT;
        self
    }

    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            let rendering = match self.history.pop_front() {
                Some(batch) => Arc::new(Rendering::new(batch)),
                None => tokio::select! {
                    delivery = self.receiver.recv() => match delivery {
                        Ok(Delivery::Batch(slot)) => match slot.get() {
                            Some(rendering) => rendering,
                            None => return Some(self.end_with(LAGGED)),
                        },
                        Ok(Delivery::Broken(reason)) => return Some(self.end_with(reason)),
                        Err(broadcast::error::RecvError::Lagged(_)) => return Some(self.end_with(LAGGED)),
                        Err(broadcast::error::RecvError::Closed) => return None,
                    },
                    () = tokio::time::sleep_until(self.heartbeat_at) => return Some(Bytes::from_static(HEARTBEAT_LINE)),
                    () = self.context.stopped() => return None,
                },
            };
            if rendering.batch.index >= self.from
                && let Some(line) = line_of(&rendering, &self.topics, &self.principal)
            {
                return Some(line);
            }
        }
    }

    /// The last line, which has the reason for the end.
    fn end_with(&mut self, reason: &str) -> Bytes {
        self.phase = Phase::Over;
        Bytes::from(format!("{}\n", json!({ "Error": reason })))
    }
}

/// The events of a batch that match the subscription and that the principal may see, if there are any.
fn line_of(rendering: &Rendering, topics: &Topics, principal: &Principal) -> Option<Bytes> {
    let wanted = rendering.select(principal, |event| topics.include(event));
    if wanted.is_empty() {
        return None;
    }
    Some(Bytes::from(format!("{{\"Index\":{},\"Events\":[{}]}}\n", rendering.batch.index, wanted.join(","))))
}

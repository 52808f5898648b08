//! Sends a request to one server after the other until there is a response.
//!
//! Only the id of a request travels through the network. The server looks its content up.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::network::Address;
use crate::promises::confirmed;
use crate::rng::Rng;
use crate::world::Context;
use pannier_raft::Consistency;
use pannier_rpc::RpcError;
use pannier_server::request_claims::{Claim, ClaimError};
use pannier_server::{Server, ServerError, request_id};
use pannier_state::requests::records::Fingerprint;
use pannier_state::requests::{Request, Responder};
use pannier_util::sync::lock;

/// A real server has the HTTP API instead.
pub const PATH: &str = "/simulation/request";

/// How long a user waits for a response before asking the next server.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(300);

type Work = dyn Fn(Arc<Server>) -> BoxFuture<'static, Result<(), ServerError>> + Send + Sync;

#[derive(Clone)]
pub enum Handler {
    Read(Consistency),
    Write(Arc<Work>),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Refusal(pub String);

/// An index at which the request has had its effect.
pub type Outcome = Result<u64, Refusal>;

pub struct Client {
    pub context: Arc<Context>,
    pub rng: Mutex<Rng>,
}

/// Half of the writes have the id of a client, and the others that of an agent. Only the former may be repeated after their response.
pub fn is_recorded(id: u128) -> bool {
    id.is_multiple_of(2)
}

impl Handler {
    /// `receive` gets the response on the server.
    pub fn write<R: Request + Clone + Sync + 'static>(request: R, receive: impl Fn(R::Response) + Clone + Send + Sync + 'static) -> Self {
        Self::Write(Arc::new(move |server| {
            let request = request.clone();
            let receive = receive.clone();
            Box::pin(async move {
                let mut response = None;
                Box::pin(server.execute(request.into_operation(Responder::new(&mut response)))).await?;
                receive(response.expect("a request that succeeds has a response"));
                Ok(())
            })
        }))
    }
}

impl Client {
    /// Returns the id of the new request.
    pub fn prepare(&self, handler: Handler) -> u128 {
        let mut rng = lock(&self.rng);
        let id = u128::from(rng.next()) << 64 | u128::from(rng.next());
        self.context.world().requests.insert(id, handler);
        id
    }

    pub async fn send(&self, id: u128) -> Outcome {
        let servers = self.context.scenario.servers;
        let mut server = lock(&self.rng).index(servers);
        let outcome: Outcome = loop {
            let channel = self.context.network.channel(Address::Users, Address::Server(server));
            if let Ok(outcome) = channel.call(PATH, id, TIMEOUT).await {
                break outcome;
            }
            server = (server + 1) % servers;
            tokio::time::sleep(RETRY).await;
        };
        let mut world = self.context.world();
        match &outcome {
            Ok(index) => world.acknowledged_index = world.acknowledged_index.max(*index),
            Err(Refusal(reason)) => world.tell(format_args!("  refused: {reason}")),
        }
        outcome
    }

    pub async fn submit(&self, request: impl Request + Clone + Sync + 'static) -> Outcome {
        self.send(self.prepare(Handler::write(request, drop))).await
    }

    pub async fn read(&self, consistency: Consistency) {
        let floor = self.context.world().acknowledged_index;
        if let Ok(index) = self.send(self.prepare(Handler::Read(consistency))).await {
            confirmed::check_read(&mut self.context.world(), index, floor);
        }
    }
}

/// Carries out a request on a server. After an error, the user tries another one.
pub async fn execute(context: &Context, server: Arc<Server>, id: u128) -> Result<Outcome, RpcError> {
    let handler = context.world().requests[&id].clone();
    let index = |()| server.store().load().index();
    let result = match handler {
        Handler::Read(consistency) => server.raft().read_barrier(consistency).await.map(drop).map(index).map_err(ServerError::from),
        // As in the API, only the leader accepts changes.
        Handler::Write(_) if !server.raft().holds_lease().await => Err(ServerError::NoLeader),
        Handler::Write(work) if is_recorded(id) => with_record(&server, id, &*work).await,
        Handler::Write(work) => request_id::scope(id, work(Arc::clone(&server))).await.map(index),
    };
    match result {
        Err(error @ (ServerError::NoLeader | ServerError::Timeout | ServerError::Internal(_) | ServerError::Busy(_))) => {
            Err(RpcError::Failed(error.to_string()))
        }
        result => Ok(result.map_err(|error| Refusal(error.to_string()))),
    }
}

/// Carries out a write as the API does if the client has chosen its id.
async fn with_record(server: &Arc<Server>, id: u128, work: &Work) -> Result<u64, ServerError> {
    let attempt = match server.claim_request(Fingerprint { key: id, digest: id }).await {
        Ok(Claim::Open(attempt)) => attempt,
        Ok(Claim::Answered(index)) => return Ok(u64::from_le_bytes(index.try_into().expect("an index"))),
        Err(ClaimError::Server(error)) => return Err(error),
        Err(refusal) => panic!("a true repetition was refused: {refusal}"),
    };
    request_id::scope(attempt.id, work(Arc::clone(server))).await?;
    let index = server.store().load().index();
    server.record_response(attempt, index.to_le_bytes().to_vec()).await?;
    Ok(index)
}

//! Binds the id that a client chose to one request, before that request changes anything, and records its response afterwards.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::OwnedMutexGuard;

use super::{Server, ServerError, request_id};
use pannier_raft::Consistency;
use pannier_state::Command;
use pannier_state::requests::records::{Fingerprint, RequestRecord};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;
use pannier_util::sync::lock;

pub enum Claim {
    /// The request is new, or was interrupted.
    Open(Attempt),
    /// The request has succeeded with this response.
    Answered(Vec<u8>),
}

/// The permission to carry out a request.
pub struct Attempt {
    /// The [`request_id`] to run with.
    pub id: u128,
    record: Arc<RequestRecord>,
    is_first: bool,
    _turn: OwnedMutexGuard<()>,
}

/// Lets one attempt for each key run at a time.
#[derive(Default)]
pub struct KeyLocks(Mutex<BTreeMap<u128, Weak<tokio::sync::Mutex<()>>>>);

impl KeyLocks {
    pub async fn lock(&self, key: u128) -> OwnedMutexGuard<()> {
        let of_key = {
            let mut locks = lock(&self.0);
            locks.retain(|_, of_key| of_key.strong_count() > 0);
            let of_key = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key, Arc::downgrade(&of_key));
            of_key
        };
        of_key.lock_owned().await
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("this request id or idempotency token was used for a different request; nothing was changed: give each write its own")]
    OtherRequest,
    #[error(
        "a write with this request id or idempotency token may have been applied, but the cluster does not have its response: check what \
         exists, and send the rest with a new one"
    )]
    UnknownResult,
    #[error(transparent)]
    Server(#[from] ServerError),
}

impl Server {
    /// Decides whether a request has to be carried out. It first waits for the end of another attempt with the same key.
    pub async fn claim_request(&self, fingerprint: Fingerprint) -> Result<Claim, ClaimError> {
        let turn = self.running_requests.lock(fingerprint.key).await;
        self.raft().read_barrier(Consistency::Lease).await.map_err(ServerError::from)?;
        let state = self.store().load();
        let now = Timestamp::now();
        if let Some((index, record)) = state.request_records().get(fingerprint.key, now) {
            if record.fingerprint != fingerprint {
                return Err(ClaimError::OtherRequest);
            }
            if let Some(response) = &record.response {
                return Ok(Claim::Answered(response.clone()));
            }
            if !state.remembers_proposals_after(index) {
                return Err(ClaimError::UnknownResult);
            }
            return Ok(Claim::Open(Attempt { id: record.id, record: Arc::clone(record), is_first: false, _turn: turn }));
        }
        let record = Arc::new(RequestRecord { fingerprint, id: random_u128(), at: now, response: None });
        self.propose_preparation(Command::RecordRequest { record: Arc::clone(&record) }).await?;
        Ok(Claim::Open(Attempt { id: record.id, record, is_first: true, _turn: turn }))
    }

    /// Stores the response of a successful attempt. If this fails, a repetition continues the request, and finds nothing left to write.
    pub async fn record_response(&self, attempt: Attempt, response: Vec<u8>) -> Result<(), ServerError> {
        let record = Arc::new(RequestRecord { response: Some(response), ..*attempt.record });
        self.propose_preparation(Command::RecordRequest { record }).await
    }

    /// Frees the key of a request that was refused, so that the client can correct the request. A request with an effect keeps its key.
    pub async fn release_request(&self, attempt: Attempt) -> Result<(), ServerError> {
        if !attempt.is_first || self.has_written(attempt.id) {
            return Ok(());
        }
        self.propose_preparation(Command::ForgetRequest { key: attempt.record.fingerprint.key }).await
    }

    /// Whether the first write of the request with this [`request_id`] was applied.
    fn has_written(&self, id: u128) -> bool {
        self.store().load().applied_at(request_id::first_proposal_of(id)).is_some()
    }
}

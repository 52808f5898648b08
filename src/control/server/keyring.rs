//! The cluster's signing keys. The leader creates the first one, and removes old ones when no valid token needs them.

use std::sync::Arc;
use std::time::Duration;

use tracing::info;

use super::controller::{Controller, OnError, RoundError};
use super::{Server, ServerError};
use pannier_auth::key::{self, KeyError};
use pannier_model::Task;
use pannier_model::signing_key::{KeyId, SigningKey};
use pannier_raft::Consistency;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Time between checks for old keys.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// A replaced key is kept for at least this long: removed jobs may have had tokens with their own expiry time.
const MIN_RETENTION: Duration = Duration::from_secs(3 * 24 * 3600);

/// Creates a key if the state has none, then removes old keys when they are no longer needed. Only the leader runs this, so normally only
/// one key is created. Two would do no harm: both are published, and the newer one signs.
pub(super) struct SigningKeys;

impl Controller for SigningKeys {
    const NAME: &'static str = "signing_keys";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(5));

    fn new(_: &Server) -> Self {
        Self
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        make_if_missing(server).await.map_err(|error| RoundError::new("identities cannot be signed yet", error))?;
        let expired = expired_keys(&server.store().load(), server.deletion_time());
        for id in expired {
            let proposed = server.propose(Command::RemoveSigningKey { id }).await;
            proposed.map_err(|error| RoundError::new(format!("the old key {id} for identities could not be removed yet"), error))?;
            info!(key = %id, "an old key for identities was removed");
        }
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn make_if_missing(server: &Server) -> Result<(), ServerError> {
    // A key that an earlier leader added must be visible before the check.
    server.raft().read_barrier(Consistency::Quorum).await?;
    if server.store().load().signing_keys().next().is_some() {
        return Ok(());
    }
    let key = key::generate(Timestamp::now()).map_err(|error| ServerError::Internal(error.to_string()))?;
    let id = key.id;
    server.propose(Command::AddSigningKey { key: Box::new(key) }).await?;
    info!(key = %id, "a key that signs identities was created");
    Ok(())
}

/// Replaced keys that no valid token was signed with: every allocation from that time has ended, and tokens for other audiences have
/// expired.
fn expired_keys(state: &State, now: Timestamp) -> Vec<KeyId> {
    let keys: Vec<&Arc<SigningKey>> = state.signing_keys().collect();
    if keys.len() < 2 {
        return Vec::new();
    }
    let tasks = state.jobs().flat_map(|job| job.groups.iter().flat_map(|group| &group.tasks));
    let longest = tasks.flat_map(Task::identities).filter_map(|block| block.ttl).max().unwrap_or_default().max(MIN_RETENTION);
    let oldest = state.allocations().filter(|row| !row.is_client_terminal()).map(|row| row.create_time).min();
    let is_over = |next: &SigningKey| now > next.created + longest && oldest.is_none_or(|oldest| oldest > next.created);
    keys.windows(2).filter(|pair| is_over(pair[1])).map(|pair| pair[0].id).collect()
}

impl Server {
    /// Creates a new signing key, which signs all tokens from now on. It has an RSA pair if an earlier key has one.
    pub(super) async fn rotate_signing_key(&self) -> Result<(), ServerError> {
        let unmade = |error: KeyError| ServerError::Internal(error.to_string());
        let has_rsa = self.store().load().signing_keys().any(|key| key.rsa.is_some());
        let mut key = key::generate(Timestamp::now()).map_err(unmade)?;
        if has_rsa {
            let made = tokio::task::spawn_blocking(key::generate_rsa).await.map_err(|error| ServerError::Internal(error.to_string()))?;
            key.rsa = Some(made.map_err(unmade)?);
        }
        let id = key.id;
        self.propose(Command::AddSigningKey { key: Box::new(key) }).await?;
        info!(key = %id, "identities are signed with a new key from now on");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{AllocClientStatus, JobType, NodeId, fixtures};

    #[test]
    fn a_key_stays_as_long_as_what_it_signed() {
        let mut state = State::default();
        let day = |day: i64| Timestamp(day * 24 * 3600 * 1_000_000_000);
        let add = |state: &mut State, at| {
            let key = key::generate(at).unwrap();
            let id = key.id;
            state.must(Command::AddSigningKey { key: Box::new(key) });
            id
        };
        let first = add(&mut state, day(1));
        state.add_node(1, day(1));
        let job = state.register(fixtures::job("web", JobType::Service, 1), day(1));
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 1 << 32));
        let alloc = state.allocations().next().unwrap().id;
        assert!(expired_keys(&state, day(99)).is_empty(), "it is the only one");
        let second = add(&mut state, day(10));
        assert!(expired_keys(&state, day(99)).is_empty(), "a task of its time runs");
        state.report(alloc, AllocClientStatus::Complete, day(11));
        assert!(expired_keys(&state, day(12)).is_empty());
        assert_eq!(expired_keys(&state, day(14)), [first]);
        for id in [first, second] {
            state.must(Command::RemoveSigningKey { id });
        }
        assert_eq!(state.signing_keys().map(|key| key.id).collect::<Vec<_>>(), [second], "the newest one stays");
    }
}

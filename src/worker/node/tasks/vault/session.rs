//! The token of one task, and the secrets that were fetched with it. They outlast restarts of the task and of the agent. While Vault is
//! away or refuses a request, the last values stay in use.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;

use super::client::{Caller, Client, Request, Response, Token, VaultError};
use super::lease::{Due, Moment};
use super::state::{Held, Reader, State};
use crate::offline::offline_cache::TaskCache;
use crate::tasks::followed_data::FollowedData;
use pannier_model::workload_identity::{TokenName, VAULT_IDENTITY, VaultBlock};
use pannier_model::{NodeId, Text};
use pannier_rpc::{LinkError, NodeLink, TokenRequest};
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;
use pannier_util::sync::lock;

const RETRY_BASE: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(15);

/// The deadlines are times of the wall clock, which may jump while the session waits.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// A template whose parameters differ at each rendering would otherwise make Vault issue secrets without end.
pub const MAX_REQUESTS: usize = 500;

/// Vault cannot revoke a batch token, which begins with this.
const BATCH_PREFIX: &str = "hvb.";

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error("the servers do not sign the task's identity: {0}")]
    Identity(#[from] LinkError),
    #[error(transparent)]
    Vault(#[from] VaultError),
}

/// The task that a session belongs to.
pub struct Owner {
    pub task: Text,
    pub block: VaultBlock,
    pub cache: TaskCache,
    pub node: NodeId,
    pub link: Arc<dyn NodeLink>,
    /// Its signal for changed data makes the templates render again.
    pub followed: Arc<FollowedData>,
}

pub struct Session {
    client: Arc<Client>,
    pub(super) owner: Owner,
    state: Mutex<State>,
    has_work: Notify,
}

impl Session {
    pub(super) fn load(client: Arc<Client>, owner: Owner) -> Self {
        let state = State::decode(owner.cache.get().and_then(|cached| cached.vault).as_deref());
        Self { client, owner, state: Mutex::new(state), has_work: Notify::new() }
    }

    pub fn namespace(&self) -> &str {
        if self.owner.block.namespace.is_empty() { &self.client.options.namespace } else { &self.owner.block.namespace }
    }

    /// Whether Vault was asked for everything that a start of the task or a new token has made due.
    pub fn is_checked(&self) -> bool {
        self.state().is_checked()
    }

    pub fn response(&self, request: &Request) -> Option<Arc<Response>> {
        self.state().secrets.get(request).map(|held| Arc::clone(&held.value))
    }

    /// Why the last attempt has failed.
    pub fn problem(&self, request: &Request) -> Option<String> {
        let state = self.state();
        state.token_problem.as_ref().or(state.problems.get(request)).cloned()
    }

    pub fn is_full(&self) -> bool {
        self.state().secrets.len() >= MAX_REQUESTS
    }

    /// Keeps the responses to these requests up to date, in addition to the reader's earlier ones.
    pub fn add(&self, reader: Reader, requests: BTreeSet<Request>) {
        let mut state = self.state();
        let wanted = state.wanted.entry(reader).or_default();
        if !requests.is_subset(wanted) {
            wanted.extend(requests);
            self.has_work.notify_one();
        }
    }

    /// Like [`Self::add`], but forgets the reader's other requests. Their leases expire, because the task may still use them.
    pub fn replace(&self, reader: Reader, requests: BTreeSet<Request>) {
        self.add(reader, requests.clone());
        self.state().keep_only(reader, requests);
    }

    /// Notes that the task starts or runs, until [`Self::leave`].
    pub(super) fn enter(&self) {
        self.state().begin_use();
        self.has_work.notify_one();
    }

    pub(super) fn leave(&self) {
        self.state().users -= 1;
    }

    /// Logs in, and keeps everything up to date. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        loop {
            let token_round = self.state().wanted_round;
            let has_new_token = self.update_token().await;
            self.update_secrets().await;
            let round = token_round + u64::from(has_new_token);
            if std::mem::replace(&mut self.state().checked_round, round) != round {
                self.owner.followed.note_change();
            }
            let (next, now) = (self.state().next_steps(), Timestamp::now());
            let mut wait = next.iter().filter(|time| **time > now).min().map_or(MAX_WAIT, |time| time.since(now).min(MAX_WAIT));
            if next.iter().any(|time| *time <= now) {
                wait = wait.min(backoff.next_delay());
            } else {
                backoff.reset();
            }
            let _ = tokio::time::timeout(wait, self.has_work.notified()).await;
        }
    }

    /// Ends the tokens, and with them the leases.
    pub(super) async fn revoke(&self) -> Result<(), VaultError> {
        let tokens = {
            let state = self.state();
            [state.token(), state.replaced_token.clone()]
        };
        for token in tokens.iter().flatten().filter(|token| !token.starts_with(BATCH_PREFIX)) {
            match self.client.revoke_token(self.caller(token)).await {
                Ok(()) | Err(VaultError::InvalidToken) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns whether there is a new token.
    async fn update_token(&self) -> bool {
        let held = self.state().token.clone();
        if !self.state().is_due(held.as_ref(), Timestamp::now()) {
            return false;
        }
        if let Some(Held { value: token, due: Due::Renewal(_) }) = held {
            let due = match self.client.renew_token(self.caller(&token.client_token)).await {
                Ok(renewed) => moment().of_renewed(token.lease_duration, renewed.lease_duration),
                Err(error) if error.is_temporary() => {
                    self.note_token_problem(error.to_string());
                    return false;
                }
                Err(error) => {
                    self.note_token_problem(format!("the token cannot be renewed, and is replaced: {error}"));
                    Due::AT_ONCE
                }
            };
            self.change(|state| state.token = Some(Held { value: token, due }));
            if self.state().token_problem.take().is_some() {
                self.owner.followed.note_change();
            }
            return false;
        }
        match self.log_in().await {
            Ok(token) => {
                let due = if self.owner.block.may_expire { Due::Never } else { moment().of_token(&token) };
                self.change(|state| state.take_token(Held { value: token, due }));
                true
            }
            Err(error) => {
                self.note_token_problem(error.to_string());
                false
            }
        }
    }

    async fn log_in(&self) -> Result<Token, LoginError> {
        let Owner { task, block, cache, node, link, .. } = &self.owner;
        let request = TokenRequest { allocation: cache.allocation(), task: task.clone(), name: TokenName::Identity(VAULT_IDENTITY.into()) };
        let identity = link.token(*node, request).await?;
        let role = if block.role.is_empty() { &*self.client.options.create_from_role } else { &*block.role };
        Ok(self.client.log_in(self.namespace(), role, &identity.token).await?)
    }

    async fn update_secrets(&self) {
        let Some(token) = self.state().token() else { return };
        let requests = self.state().requests();
        for request in requests {
            let held = self.state().secrets.get(&request).cloned();
            let is_due = self.state().is_due(held.as_ref(), Timestamp::now());
            if !is_due || (held.is_none() && self.is_full()) {
                continue;
            }
            match self.refreshed(self.caller(&token), &request, held.clone()).await {
                Ok(fresh) => {
                    let has_changed = held.is_none_or(|held| held.value != fresh.value);
                    let had_problem = self.state().problems.remove(&request).is_some();
                    self.change(|state| drop(state.secrets.insert(request, fresh)));
                    if has_changed || had_problem {
                        self.owner.followed.note_change();
                    }
                }
                Err(VaultError::InvalidToken) if !self.owner.block.may_expire => {
                    let mut state = self.state();
                    state.token.iter_mut().for_each(|token| token.due = Due::AT_ONCE);
                    // A start must not take this token. The round ends only with the login, or with its failure.
                    state.wanted_round += 1;
                    return;
                }
                Err(error) => self.note_problem(request, error.to_string()),
            }
        }
    }

    /// Renews the lease of a secret, or else fetches a new one.
    async fn refreshed(
        &self,
        caller: Caller<'_>,
        request: &Request,
        held: Option<Held<Arc<Response>>>,
    ) -> Result<Held<Arc<Response>>, VaultError> {
        if let Some(Held { value, due: Due::Renewal(_) }) = held {
            match self.client.renew_lease(caller, &value.lease_id).await {
                Ok(granted) => return Ok(Held { due: moment().of_renewed(value.lease_duration, granted), value }),
                Err(error) if error.is_temporary() => return Err(error),
                Err(_) if self.state().users == 0 => return Ok(Held { due: Due::AT_ONCE, value }),
                Err(_) => {}
            }
        }
        let response = self.client.fetch(caller, request).await?;
        Ok(Held { due: moment().of_secret(request, &response), value: Arc::new(response) })
    }

    fn note_token_problem(&self, problem: String) {
        if self.state().token_problem.replace(problem.clone()).as_ref() != Some(&problem) {
            let alloc = self.owner.cache.allocation().short();
            tracing::warn!(%alloc, task = %self.owner.task, problem, "cannot get or renew a Vault token");
            self.owner.followed.note_change();
        }
    }

    fn note_problem(&self, request: Request, problem: String) {
        let path = request.path().to_owned();
        if self.state().problems.insert(request, problem.clone()).as_ref() != Some(&problem) {
            let alloc = self.owner.cache.allocation().short();
            tracing::warn!(%alloc, task = %self.owner.task, path, problem, "cannot get a secret from Vault");
            self.owner.followed.note_change();
        }
    }

    /// Changes the state, and stores it for the next agent.
    pub(super) fn change(&self, update: impl FnOnce(&mut State)) {
        let mut state = self.state();
        update(&mut state);
        self.owner.cache.update(|cached| cached.vault = state.encode());
    }

    fn caller<'a>(&'a self, token: &'a str) -> Caller<'a> {
        Caller { token, namespace: self.namespace() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn moment() -> Moment {
    Moment { now: Timestamp::now(), jitter: (random_u128() % 1024) as f64 / 1024.0 }
}

//! The token of one task, and the secrets that were fetched with it. They outlast restarts of the task and of the agent. While Vault is
//! away or refuses a request, the last values stay in use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::client::{Caller, Client, Request, Response, Token, VaultError};
use super::lease::{Due, Moment};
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

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error("the servers do not sign the task's identity: {0}")]
    Identity(#[from] LinkError),
    #[error(transparent)]
    Vault(#[from] VaultError),
}

/// What needs secrets. Each has its own set of requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reader {
    Templates,
    SecretBlocks,
}

#[derive(Clone, Serialize, Deserialize)]
struct Held<T> {
    value: T,
    due: Due,
}

/// The part of the state that the offline cache keeps, as JSON.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    token: Option<Held<Token>>,
    secrets: Vec<(Request, Held<Arc<Response>>)>,
    wanted: BTreeMap<Reader, BTreeSet<Request>>,
}

#[derive(Default)]
struct State {
    token: Option<Held<Token>>,
    secrets: BTreeMap<Request, Held<Arc<Response>>>,
    wanted: BTreeMap<Reader, BTreeSet<Request>>,
    token_problem: Option<String>,
    problems: BTreeMap<Request, String>,
    /// Whether Vault was asked about everything that the agent's start or a new token has made due.
    is_checked: bool,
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
    has_new_request: Notify,
}

impl Session {
    pub(super) fn load(client: Arc<Client>, owner: Owner) -> Self {
        let stored = owner.cache.get().and_then(|cached| serde_json::from_str(&cached.vault?).ok());
        let Stored { token, secrets, wanted } = stored.unwrap_or_default();
        let state = State { token, secrets: secrets.into_iter().collect(), wanted, ..State::default() };
        Self { client, owner, state: Mutex::new(state), has_new_request: Notify::new() }
    }

    pub fn namespace(&self) -> &str {
        if self.owner.block.namespace.is_empty() { &self.client.options.namespace } else { &self.owner.block.namespace }
    }

    pub fn token(&self) -> Option<String> {
        self.state().token.as_ref().map(|token| token.value.client_token.clone())
    }

    pub fn is_checked(&self) -> bool {
        self.state().is_checked
    }

    pub fn token_problem(&self) -> Option<String> {
        self.state().token_problem.clone()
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
            self.has_new_request.notify_one();
        }
    }

    /// Like [`Self::add`], but forgets the reader's other requests. Their leases expire, because the task may still use them.
    pub fn replace(&self, reader: Reader, requests: BTreeSet<Request>) {
        self.add(reader, requests.clone());
        let mut state = self.state();
        state.wanted.insert(reader, requests);
        let wanted = state.requests();
        state.secrets.retain(|request, _| wanted.contains(request));
        state.problems.retain(|request, _| wanted.contains(request));
    }

    /// Logs in, and keeps everything up to date. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        loop {
            self.update_token().await;
            self.update_secrets().await;
            let (was_checked, next) = {
                let mut state = self.state();
                (std::mem::replace(&mut state.is_checked, true), state.next_step())
            };
            if !was_checked {
                self.owner.followed.note_change();
            }
            let now = Timestamp::now();
            let mut wait = next.iter().filter(|time| **time > now).min().map_or(MAX_WAIT, |time| time.since(now).min(MAX_WAIT));
            if next.iter().any(|time| *time <= now) {
                wait = wait.min(backoff.next_delay());
            } else {
                backoff.reset();
            }
            let _ = tokio::time::timeout(wait, self.has_new_request.notified()).await;
        }
    }

    /// Ends the token, and with it the leases.
    pub(super) async fn revoke(&self) -> Result<(), VaultError> {
        let Some(token) = self.token() else { return Ok(()) };
        match self.client.revoke_token(self.caller(&token)).await {
            Err(VaultError::InvalidToken) => Ok(()),
            revoked => revoked,
        }
    }

    async fn update_token(&self) {
        let held = self.state().token.clone();
        if held.as_ref().is_some_and(|held| !held.due.has_come(Timestamp::now())) {
            return;
        }
        if let Some(Held { value: token, due: Due::Renewal(_) }) = held {
            match self.client.renew_token(self.caller(&token.client_token)).await {
                Ok(renewed) => {
                    let due = moment().of_renewed(token.lease_duration, renewed.lease_duration);
                    self.change(|state| (state.token, state.token_problem) = (Some(Held { value: token, due }), None));
                    return;
                }
                Err(error) if error.is_outage() => return self.note_token_problem(error.to_string()),
                Err(_) => {}
            }
        }
        match self.log_in().await {
            Ok(token) => {
                let due = if self.owner.block.may_expire { Due::Never } else { moment().of_token(&token) };
                self.change(|state| state.take_token(Held { value: token, due }));
            }
            Err(error) => self.note_token_problem(error.to_string()),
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
        let Some(token) = self.token() else { return };
        let requests = self.state().requests();
        let mut outage = None;
        for request in requests {
            let held = self.state().secrets.get(&request).cloned();
            if held.as_ref().map_or_else(|| self.is_full(), |held| !held.due.has_come(Timestamp::now())) {
                continue;
            }
            if let Some(problem) = &outage {
                self.note_problem(request, String::clone(problem));
                continue;
            }
            match self.refreshed(self.caller(&token), &request, held.clone()).await {
                Ok(fresh) => {
                    let has_changed = held.is_none_or(|held| held.value != fresh.value);
                    self.change(|state| {
                        state.problems.remove(&request);
                        state.secrets.insert(request, fresh);
                    });
                    if has_changed {
                        self.owner.followed.note_change();
                    }
                }
                Err(VaultError::InvalidToken) if !self.owner.block.may_expire => {
                    self.state().token.iter_mut().for_each(|token| token.due = Due::Replacement(Timestamp::default()));
                    return;
                }
                Err(error) => {
                    outage = error.is_outage().then(|| error.to_string());
                    self.note_problem(request, error.to_string());
                }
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
                Err(error) if error.is_outage() => return Err(error),
                Err(_) => {}
            }
        }
        let response = self.client.fetch(caller, request).await?;
        Ok(Held { due: moment().of_secret(request, &response), value: Arc::new(response) })
    }

    fn note_token_problem(&self, problem: String) {
        if self.state().token_problem.replace(problem.clone()).as_ref() != Some(&problem) {
            tracing::warn!(alloc = %self.owner.cache.allocation().short(), task = %self.owner.task, problem, "cannot get or renew a Vault token");
            self.owner.followed.note_change();
        }
    }

    fn note_problem(&self, request: Request, problem: String) {
        let path = request.path().to_owned();
        if self.state().problems.insert(request, problem.clone()).as_ref() != Some(&problem) {
            tracing::warn!(alloc = %self.owner.cache.allocation().short(), task = %self.owner.task, path, problem, "cannot get a secret from Vault");
            self.owner.followed.note_change();
        }
    }

    /// Changes the state, and stores it for the next agent.
    fn change(&self, update: impl FnOnce(&mut State)) {
        let mut state = self.state();
        update(&mut state);
        let stored =
            Stored { token: state.token.clone(), secrets: state.secrets.clone().into_iter().collect(), wanted: state.wanted.clone() };
        self.owner.cache.update(|cached| cached.vault = serde_json::to_string(&stored).ok());
    }

    fn caller<'a>(&'a self, token: &'a str) -> Caller<'a> {
        Caller { token, namespace: self.namespace() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    fn requests(&self) -> BTreeSet<Request> {
        self.wanted.values().flatten().cloned().collect()
    }

    /// The times of all steps. A step that has failed stays in the past.
    fn next_step(&self) -> Vec<Timestamp> {
        let at_once = Some(Timestamp::default());
        let of_token = self.token.as_ref().map_or(at_once, |token| token.due.time());
        let of_secrets = self.wanted.values().flatten().map(|request| self.secrets.get(request).map_or(at_once, |held| held.due.time()));
        of_secrets.chain([of_token]).flatten().collect()
    }

    /// The leases of the old token end with it, so the task gets the new token only together with new secrets.
    fn take_token(&mut self, token: Held<Token>) {
        (self.token, self.token_problem, self.is_checked) = (Some(token), None, false);
        for held in self.secrets.values_mut().filter(|held| !held.value.lease_id.is_empty()) {
            held.due = Due::Replacement(Timestamp::default());
        }
    }
}

fn moment() -> Moment {
    Moment { now: Timestamp::now(), jitter: (random_u128() % 1024) as f64 / 1024.0 }
}

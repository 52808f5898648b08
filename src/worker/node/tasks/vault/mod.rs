//! A real Vault. A task with a `vault` block logs in with its workload identity, and reads secrets with the token that it gets. The token
//! is revoked when the allocation ends.

mod client;
mod connection;
mod lease;
mod options;
mod queries;
mod session;
mod state;
mod token;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use self::client::Client;
pub use self::client::Request;
use self::connection::Connection;
pub use self::options::VaultOptions;
pub use self::queries::request_of;
use self::session::Owner;
pub use self::session::Session;
pub use self::state::Reader;
pub use self::token::TaskToken;
use crate::shared::Shared;
use pannier_model::{AllocId, Task, TaskGroup, Text};
use pannier_util::backoff::Backoff;
use pannier_util::sync::lock;
use pannier_util::task::{OwnedTask, detach};

/// A revocation is repeated for about ten minutes. After that, the token is left to expire.
const REVOCATION_ATTEMPTS: usize = 16;
const REVOCATION_RETRY_BASE: Duration = Duration::from_secs(1);
const REVOCATION_RETRY_MAX: Duration = Duration::from_secs(60);

impl VaultOptions {
    /// Why the files that the settings name cannot be used. Blocks.
    pub fn problem(&self) -> Option<String> {
        self.enabled.then(|| Connection::new(self).err()).flatten().map(|error| error.to_string())
    }
}

/// A session, with the task that keeps it up to date.
type Running = (Arc<Session>, OwnedTask);

/// The sessions of a node.
pub struct Vault {
    client: Arc<Client>,
    sessions: Mutex<BTreeMap<(AllocId, Text), Running>>,
}

impl Vault {
    pub fn new(options: &VaultOptions) -> Option<Self> {
        options.enabled.then(|| Self { client: Arc::new(Client::new(options.clone())), sessions: Mutex::default() })
    }

    /// The session of a task, which begins with the first call. `None` if the task has no `vault` block.
    pub fn session(&self, shared: &Shared, allocation: AllocId, task: &Task) -> Option<Arc<Session>> {
        let mut sessions = lock(&self.sessions);
        let key = (allocation, task.name.clone());
        if let Some((session, _)) = sessions.get(&key) {
            return Some(Arc::clone(session));
        }
        let session = self.load(shared, allocation, task)?;
        sessions.insert(key, (Arc::clone(&session), OwnedTask::spawn(Arc::clone(&session).run())));
        Some(session)
    }

    /// Revokes the tokens of an allocation that has ended, also those that an earlier agent has stored.
    pub fn end(&self, shared: &Shared, allocation: AllocId, group: &TaskGroup) {
        for task in &group.tasks {
            let running = lock(&self.sessions).remove(&(allocation, task.name.clone()));
            let Some(session) = running.map(|(session, _)| session).or_else(|| self.load(shared, allocation, task)) else { continue };
            session.owner.cache.update(|cached| cached.vault = None);
            // The removal of the allocation does not wait for a Vault that is away.
            detach(revoke(session));
        }
    }

    fn load(&self, shared: &Shared, allocation: AllocId, task: &Task) -> Option<Arc<Session>> {
        let owner = Owner {
            task: task.name.clone(),
            block: task.vault()?,
            cache: shared.followed.cache().task(allocation, task.name.clone()),
            node: shared.node.load().id,
            link: Arc::clone(&shared.link),
            followed: Arc::clone(&shared.followed),
        };
        Some(Arc::new(Session::load(Arc::clone(&self.client), owner)))
    }
}

async fn revoke(session: Arc<Session>) {
    let mut backoff = Backoff::new(REVOCATION_RETRY_BASE, REVOCATION_RETRY_MAX);
    for attempt in 1.. {
        match session.revoke().await {
            Ok(()) => return,
            Err(error) if error.is_temporary() && attempt < REVOCATION_ATTEMPTS => tokio::time::sleep(backoff.next_delay()).await,
            Err(error) => return tracing::warn!(task = %session.owner.task, %error, "cannot revoke a Vault token; it is left to expire"),
        }
    }
}

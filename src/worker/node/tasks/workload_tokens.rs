//! The tokens for a task's `identity` and `vault` blocks. They are in its environment and files before it starts, and are renewed in the
//! files while it runs. If the servers do not respond, a task that restarts gets its previous tokens.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::followed_data::FollowedData;
use super::interpolate::Interpolation;
use super::secrets_dir;
use super::templates::{ChangeAction, Places, TemplateError};
use crate::offline::offline_cache::{TaskCache, fallback_notice};
use crate::storage::beneath;
use pannier_model::workload_identity::{OnRenewal, TokenName};
use pannier_model::{NodeId, Task, Text};
use pannier_rpc::{LinkError, NodeLink, TokenRequest};
use pannier_runtime::driver::EventSink;
use pannier_util::backoff::Backoff;
use pannier_util::random::random_u128;

pub const VAULT_FILE: &str = "secrets/vault_token";

const RETRY_BASE: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// A task that waits for its tokens for this long reports it in an event.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// The minimum time before a token is renewed, however short its lifetime.
const MIN_RENEWAL_DELAY: Duration = Duration::from_secs(10);

/// How often tokens without an expiry are requested again, in case the cluster has changed its signing key.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// The tokens of one start of a task.
pub struct TaskTokens {
    tokens: Vec<Token>,
    task: Text,
    cache: TaskCache,
    places: Places,
    link: Arc<dyn NodeLink>,
    node: NodeId,
}

struct Token {
    name: TokenName,
    /// The variable's name, and further variables that describe the token.
    env: Option<(String, BTreeMap<String, String>)>,
    /// Relative to the allocation's directory.
    file: Option<PathBuf>,
    on_renewal: OnRenewal,
    /// `None`: valid as long as the allocation runs.
    ttl: Option<Duration>,
    /// When the token is to be replaced; `None`: at once.
    due: Option<Instant>,
    /// The token's header, which names the signing key.
    header: String,
}

impl TaskTokens {
    /// Prepares the tokens. Fetches and writes nothing yet. With a real Vault, the `vault` block gets no token of the cluster.
    pub fn of(
        task: &Task,
        cache: TaskCache,
        places: Places,
        interpolation: &Interpolation<'_>,
        link: Arc<dyn NodeLink>,
        node: NodeId,
        has_real_vault: bool,
    ) -> Result<Self, TemplateError> {
        let mut tokens = Vec::new();
        for block in task.identities().into_iter().filter(|block| block.env || block.file) {
            let (variable, file) = match block.is_default() {
                true => ("NOMAD_TOKEN".to_owned(), "secrets/nomad_token".to_owned()),
                false => (format!("NOMAD_TOKEN_{}", block.name), format!("secrets/nomad_{}.jwt", block.name)),
            };
            let file = if block.file_path.is_empty() { file } else { interpolation.text(&block.file_path) };
            tokens.push(Token {
                env: block.env.then(|| (variable, BTreeMap::new())),
                file: if block.file { Some(places.below(&file)?) } else { None },
                on_renewal: block.on_renewal,
                ttl: block.ttl,
                due: None,
                header: String::new(),
                name: TokenName::Identity(block.name),
            });
        }
        if let Some(vault) = task.vault().filter(|_| !has_real_vault) {
            let namespace = (!vault.namespace.is_empty()).then(|| ("VAULT_NAMESPACE".to_owned(), vault.namespace.to_string()));
            tokens.push(Token {
                name: TokenName::Vault,
                env: vault.env.then(|| ("VAULT_TOKEN".to_owned(), namespace.into_iter().collect())),
                file: if vault.file { Some(places.below(VAULT_FILE)?) } else { None },
                on_renewal: OnRenewal::Nothing,
                ttl: None,
                due: None,
                header: String::new(),
            });
        }
        Ok(Self { tokens, task: task.name.clone(), cache, places, link, node })
    }

    /// Waits until the servers have signed all tokens, writes the files, and returns the variables.
    pub async fn deliver(&mut self, followed: &FollowedData, events: &EventSink) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut env = BTreeMap::new();
        let mut is_reported = false;
        for at in 0..self.tokens.len() {
            let cached = self.cached(&self.tokens[at]);
            let signed = tokio::select! {
                biased;
                text = self.fetch(at, events) => Some(text),
                () = followed.start_timeout(), if cached.is_some() => None,
            };
            if signed.is_none() && !std::mem::replace(&mut is_reported, true) {
                events.send(fallback_notice("identity tokens, which may have expired"));
            }
            let text = signed.or(cached).unwrap_or_default();
            self.tokens[at].header = header_of(&text);
            self.write(at, &text)?;
            if let Some((variable, others)) = &self.tokens[at].env {
                env.insert(variable.clone(), text);
                env.extend(others.clone());
            }
        }
        Ok(env)
    }

    pub fn are_renewed(&self) -> bool {
        self.tokens.iter().any(|token| token.file.is_some() || self.cached(token).is_none())
    }

    fn cached(&self, token: &Token) -> Option<String> {
        self.cache.get()?.tokens.remove(&token.name)
    }

    fn store(&self, at: usize, text: &str) {
        self.cache.update(|cached| drop(cached.tokens.insert(self.tokens[at].name.clone(), text.to_owned())));
    }

    /// Keeps the files up to date until the future is dropped. The variables of a running task do not change.
    pub async fn renew(mut self, on_change: impl Fn(ChangeAction) + Send) {
        // The cache lacks tokens if it was turned off, or if an older release started the task.
        for at in 0..self.tokens.len() {
            if self.tokens[at].file.is_none() && self.cached(&self.tokens[at]).is_none() {
                let text = self.fetch(at, &EventSink::default()).await;
                self.store(at, &text);
            }
        }
        self.tokens.retain(|token| token.file.is_some());
        while let Some(at) = (0..self.tokens.len()).min_by_key(|at| self.tokens[*at].due) {
            if let Some(due) = self.tokens[at].due {
                tokio::time::sleep_until(due).await;
            }
            let before = self.tokens[at].header.clone();
            let text = self.fetch(at, &EventSink::default()).await;
            let token = &self.tokens[at];
            let is_endless = token.ttl.is_none();
            if is_endless && token.header == before {
                continue;
            }
            if let Err(error) = self.write(at, &text) {
                tracing::warn!(allocation = %self.cache.allocation(), task = %self.task, %error, "a renewed token cannot be written");
            }
            // An earlier agent started the task, so the previous signing key is unknown. The old token was valid, too.
            if is_endless && before.is_empty() {
                continue;
            }
            match &self.tokens[at].on_renewal {
                OnRenewal::Nothing => {}
                OnRenewal::Restart => on_change(ChangeAction::Restart),
                OnRenewal::Signal(signal) => on_change(ChangeAction::Signal(signal.clone())),
            }
        }
    }

    /// Retries until the servers answer.
    async fn fetch(&mut self, at: usize, events: &EventSink) -> String {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        let begun = Instant::now();
        let mut is_reported = false;
        loop {
            let request = TokenRequest { allocation: self.cache.allocation(), task: self.task.clone(), name: self.tokens[at].name.clone() };
            let error: LinkError = match self.link.token(self.node, request).await {
                Ok(signed) => {
                    let token = &mut self.tokens[at];
                    token.due = Some(Instant::now() + life(token.ttl.and(signed.ttl).unwrap_or(2 * KEY_CHECK_INTERVAL)));
                    token.header = header_of(&signed.token);
                    return signed.token;
                }
                Err(error) => error,
            };
            if begun.elapsed() >= REPORT_DELAY && !std::mem::replace(&mut is_reported, true) {
                events.send(format!("Waiting for the servers to sign the task's identity: {error}"));
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    fn write(&self, at: usize, text: &str) -> Result<(), TemplateError> {
        self.store(at, text);
        let Some(file) = &self.tokens[at].file else { return Ok(()) };
        write_file(&self.places, &self.task, file, text)
    }
}

/// Writes a token of `task`. `file` is relative to the allocation's directory.
pub fn write_file(places: &Places, task: &str, file: &Path, text: &str) -> Result<(), TemplateError> {
    // A container can run as any user of its image. The node's other users cannot enter the directory.
    let is_for_any_user = places.owner().is_none() && file.starts_with(Path::new(task).join(secrets_dir::NAME));
    let mode = if is_for_any_user { 0o644 } else { 0o600 };
    beneath::replace_beneath(places.alloc_dir(), file, text.as_bytes(), mode, places.owner())
        .map_err(|source| TemplateError::Io { destination: file.display().to_string(), source })
}

fn header_of(token: &str) -> String {
    token.split('.').next().unwrap_or_default().to_owned()
}

/// Half of the lifetime plus up to a tenth of that, so that many tasks do not renew at the same time.
fn life(ttl: Duration) -> Duration {
    let more = (random_u128() % 1024) as f64 / 1024.0 / 10.0;
    (ttl / 2).mul_f64(1.0 + more).max(MIN_RENEWAL_DELAY)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::testing::{self, FakeServers};
    use pannier_model::{AllocId, ConfigValue};

    fn map(entries: &[(&str, ConfigValue)]) -> ConfigValue {
        ConfigValue::Map(entries.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn tokens_are_where_the_task_reads_them_and_are_renewed_in_time() {
        let (dir, node, servers) = (tempfile::tempdir().unwrap(), testing::node(), FakeServers::new());
        let mut task = testing::service_job("web").groups.remove(0).tasks.remove(0);
        let name = ConfigValue::String("aws".to_owned());
        let signal = ConfigValue::String("signal".to_owned());
        let [yes, hour] = [ConfigValue::Bool(true), ConfigValue::Int(3_600_000_000_000)];
        let blocks = [map(&[("Env", yes.clone())]), map(&[("Name", name), ("File", yes), ("TTL", hour), ("ChangeMode", signal)])];
        task.other.insert("Identities".into(), ConfigValue::List(blocks.to_vec()));
        task.other.insert("Vault".into(), map(&[("Namespace", ConfigValue::String("team".to_owned()))]));
        let places = Places::new(dir.path(), &task.name, None);
        let env = BTreeMap::new();
        let interpolation = Interpolation { env: &env, node: &node, region: "global" };
        let followed = FollowedData::default();
        let cache = followed.cache().task(AllocId(1), task.name.clone());
        let mut tokens = TaskTokens::of(&task, cache, places, &interpolation, Arc::clone(&servers) as _, node.id, false).unwrap();
        std::fs::create_dir(dir.path().join(&*task.name)).unwrap();
        let env = tokens.deliver(&followed, &EventSink::default()).await.unwrap();
        assert_eq!(env.keys().collect::<Vec<_>>(), ["NOMAD_TOKEN", "VAULT_NAMESPACE", "VAULT_TOKEN"]);
        let secrets = dir.path().join(&*task.name).join("secrets");
        let read = |name: &str| std::fs::read_to_string(secrets.join(name)).unwrap();
        assert_eq!(read("vault_token"), env["VAULT_TOKEN"]);
        let first = read("nomad_aws.jwt");
        assert_eq!(secrets.join("nomad_aws.jwt").metadata().unwrap().permissions().mode() & 0o777, 0o644);
        assert!(!secrets.join("nomad_token").exists(), "nobody asked for it");

        let begun = Instant::now();
        let (sender, mut changes) = tokio::sync::mpsc::unbounded_channel();
        let renewing = pannier_util::task::detach(tokens.renew(move |action| drop(sender.send(action))));
        assert_eq!(changes.recv().await, Some(ChangeAction::Signal("SIGHUP".to_owned())));
        let after = begun.elapsed().as_secs();
        assert!((1800..=1990).contains(&after) && read("nomad_aws.jwt") != first, "after {after} s");
        // A token without an expiry is valid as long as the cluster keeps its signing key.
        assert_eq!(read("vault_token"), env["VAULT_TOKEN"]);
        servers.sign_with("another key");
        while read("vault_token") == env["VAULT_TOKEN"] {
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        assert!(begun.elapsed() < Duration::from_secs(3700));
        renewing.abort();
    }
}

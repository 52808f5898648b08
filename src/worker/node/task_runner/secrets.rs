//! The `secret` blocks of a task. Each reads a variable or a secret of Vault at every start, and `${secret.NAME.ITEM}` refers to its items in `env`, `config`
//! and `artifact`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

use super::event::FailureKind;
use super::launch::{LaunchFailure, LaunchRequest};
use super::redaction::Redaction;
use super::vault_secrets::{self, Items};
use crate::offline::offline_cache::{MAX_FILE_BYTES, TaskCache, View, fallback_notice};
use crate::storage::beneath;
use crate::tasks::followed_data::Follower;
use crate::tasks::interpolate::Interpolation;
use crate::tasks::templates::Access;
use pannier_model::secret_references::SecretReference;
use pannier_model::{ConfigValue, Task};
use pannier_rpc::node_data::{Data, Subject, VariableEntry};
use pannier_template::paths;

/// The values of the latest start, relative to the task's directory. The next agent needs them to know the task's environment.
const STORED: &str = "secrets/.secret-blocks.json";

/// The task can replace that file, so its size is limited.
const MAX_STORED_SIZE: u64 = 16 << 20;

/// Values by the text of their reference, such as `secret.db.password`.
type Values = BTreeMap<String, String>;

/// The values that one start of a task uses. Clones share them.
#[derive(Clone, Default)]
pub struct TaskSecrets(Arc<OnceLock<(Values, Redaction)>>);

impl TaskSecrets {
    /// The names that an [`Interpolation`] resolves: those of `env`, and the references to secrets.
    pub fn beside<'a>(&self, env: &'a Values) -> Cow<'a, Values> {
        let Some((secrets, _)) = self.0.get() else { return Cow::Borrowed(env) };
        Cow::Owned(env.iter().chain(secrets).map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    /// Removes from a message of the node the values that it can quote.
    pub fn redact(&self, message: &str) -> String {
        self.0.get().map_or_else(|| message.to_owned(), |(_, redaction)| redaction.apply(message))
    }

    /// Removes all values. A template or a command of the task can put any part of the environment into its error.
    pub fn redact_all(&self, message: &str) -> String {
        Redaction::of_all(self.0.get().into_iter().flat_map(|(values, _)| values.values())).apply(message)
    }

    /// Only the first call has an effect.
    fn set(&self, task: &Task, values: Values) {
        let redaction = Redaction::of_read_values(task, &values);
        let _ = self.0.set((values, redaction));
    }
}

/// Waits for the variables, and sets the values of `request.secrets`. `env`: for references in the paths. Returns whether the task
/// has `secret` blocks. If the servers do not respond, a task that restarts gets the values of its previous start.
pub async fn read(request: &LaunchRequest, env: &BTreeMap<String, String>) -> Result<bool, LaunchFailure> {
    let task = request.task()?;
    if task.secret_blocks().is_empty() {
        return Ok(false);
    }
    let subjects = subjects(request, task, env).map_err(|problem| LaunchFailure::permanent(FailureKind::Validation, problem))?;
    let of_vault = vault_secrets::read(request, task, env).await?;
    let mut follower = Follower::new(Arc::clone(&request.shared.followed));
    let mut changes = follower.data().changes();
    let followed: BTreeSet<Subject> = subjects.values().map(|(subject, _)| subject.clone()).collect();
    follower.follow(followed.clone());
    let cache = request.cache();
    let forget = || cache.update(|cached| cached.secrets = None);
    let mut timeout = std::pin::pin!(follower.data().start_timeout());
    let mut is_reported = false;
    let values = loop {
        changes.mark_unchanged();
        // A template may have put the absence of the variable into use, with which this start would wait for ever.
        let mut absent = follower.responses_for(&followed);
        absent.retain(|(subject, _)| cache.in_use(subject).is_some_and(|in_use| *in_use == Data::Variables(Vec::new())));
        cache.take(&absent, View::NEWEST);
        let mut items = BTreeMap::new();
        let mut missing = Vec::new();
        for (name, (subject, path)) in &subjects {
            match follower.get(subject).map(|newest| cache.choose(subject, newest, View::InUse)).as_deref() {
                Some(Data::Variables(found)) if !found.is_empty() => drop(items.insert(*name, found[0].clone())),
                Some(Data::Refused(reason)) => {
                    forget();
                    return Err(LaunchFailure::transient(FailureKind::Setup, format!("secret {name:?}: {reason}")));
                }
                // It would keep its room, and the next runs would fill the node.
                Some(_) if request.assignment.job.is_of_runs_api() => {
                    forget();
                    return Err(LaunchFailure::permanent(FailureKind::Setup, format!("secret {name:?}: there is no variable {path:?}")));
                }
                response => {
                    if response.is_some() {
                        // The variable was deleted.
                        forget();
                    }
                    missing.push(format!("the variable {path} of secret {name:?}"));
                }
            }
        }
        if missing.is_empty() {
            cache.take(&follower.responses_for(&followed), View::InUse);
            break values(task, &items, &of_vault).map_err(|problem| LaunchFailure::transient(FailureKind::Setup, problem))?;
        }
        tokio::select! {
            _ = changes.changed() => {}
            () = &mut timeout, if !is_reported => {
                let are_servers_away = follower.all().is_empty();
                if are_servers_away && let Some(values) = last_values(task, &subjects, &of_vault, &cache)? {
                    request.events.send(fallback_notice("secrets"));
                    break values;
                }
                is_reported = true;
                request.events.send(format!("Missing: {}", missing.join(", ")));
            }
        }
    };
    let content = serde_json::to_vec(&values).map_err(std::io::Error::other);
    let written = content.and_then(|content| beneath::replace_beneath(request.dirs.root(), &stored_path(request), &content, 0o600, None));
    written.map_err(|error| LaunchFailure::transient(FailureKind::Setup, format!("cannot write {STORED}: {error}")))?;
    cache.update(|cached| cached.secrets = Some(values.clone()));
    request.secrets.set(task, values);
    Ok(true)
}

/// The values for a start without the servers: those of the versions in use, or else those of the previous start.
fn last_values(
    task: &Task,
    subjects: &BTreeMap<&str, (Subject, String)>,
    of_vault: &BTreeMap<&str, Items>,
    cache: &TaskCache,
) -> Result<Option<Values>, LaunchFailure> {
    let mut items = BTreeMap::new();
    for (name, (subject, _)) in subjects {
        match cache.in_use(subject).as_deref() {
            Some(Data::Variables(found)) if !found.is_empty() => drop(items.insert(*name, found[0].clone())),
            _ => return Ok(cache.get().and_then(|cached| cached.secrets)),
        }
    }
    values(task, &items, of_vault).map(Some).map_err(|problem| LaunchFailure::transient(FailureKind::Setup, problem))
}

/// Like [`read`], but stores nothing, and waits only for the servers' response. If a value is missing, all references stay unresolved.
pub(super) async fn peek(request: &LaunchRequest, env: &BTreeMap<String, String>) -> Option<()> {
    let task = request.task().ok()?;
    let subjects =
        subjects(request, task, env).ok().filter(|subjects| !subjects.is_empty() && subjects.len() == task.secret_blocks().len())?;
    let mut follower = Follower::new(Arc::clone(&request.shared.followed));
    let mut changes = follower.data().changes();
    follower.follow(subjects.values().map(|(subject, _)| subject.clone()).collect());
    let mut items = BTreeMap::new();
    for (name, (subject, _)) in &subjects {
        while follower.get(subject).is_none() {
            changes.changed().await.ok()?;
        }
        let data = follower.get(subject)?;
        let Data::Variables(found) = &*data else { return None };
        items.insert(*name, found.first()?.clone());
    }
    request.secrets.set(task, values(task, &items, &BTreeMap::new()).ok()?);
    Some(())
}

/// Sets the values of `request.secrets` to those that an earlier agent started the task with.
pub fn adopt(request: &LaunchRequest) {
    let Some((task, values)) = request.task().ok().zip(stored(request)) else { return };
    // The cache lacks them if it was turned off, or if an older release started the task.
    if values.iter().map(|(reference, value)| reference.len() + value.len()).sum::<usize>() <= MAX_FILE_BYTES {
        request.cache().update(|cached| {
            cached.secrets.get_or_insert_with(|| values.clone());
        });
    }
    request.secrets.set(task, values);
}

fn stored_path(request: &LaunchRequest) -> PathBuf {
    PathBuf::from(&request.task).join(STORED)
}

fn stored(request: &LaunchRequest) -> Option<Values> {
    let file =
        beneath::open_beneath(request.dirs.root(), &stored_path(request), OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()).ok()?;
    let mut content = Vec::new();
    File::from(file).take(MAX_STORED_SIZE).read_to_end(&mut content).ok()?;
    let mut values: Values = serde_json::from_slice(&content).ok()?;
    values.retain(|reference, _| reference.starts_with("secret."));
    Some(values)
}

/// The subject and the variable's path for the name of each block that reads a variable.
fn subjects<'a>(
    request: &LaunchRequest,
    task: &'a Task,
    env: &BTreeMap<String, String>,
) -> Result<BTreeMap<&'a str, (Subject, String)>, String> {
    let node = request.shared.node.load();
    let interpolation = Interpolation { env, node: &node, region: &request.shared.config.region };
    let access = Access::of(&request.assignment.job, &request.assignment.allocation.group, task);
    let subject = |block: &'a ConfigValue| {
        let (name, path) = (block.text("Name"), interpolation.text(block.text("Path")));
        let (subject, path) = match block.text("Provider") {
            "nomad" => {
                let named =
                    block.get("Config").map(|config| interpolation.text(config.text("namespace"))).filter(|named| !named.is_empty());
                let path = path.trim_matches('/');
                (access.variable(named.as_deref().unwrap_or(&access.namespace), path), path.to_owned())
            }
            "vault" => {
                let path = paths::variable_of_secret(&path);
                (Subject::Secret { namespace: access.namespace.clone(), path: path.as_str().into() }, path)
            }
            other => return Err(format!("secret {name:?}: there is no provider {other:?}; use \"nomad\" or \"vault\"")),
        };
        Ok((name, (subject, path)))
    };
    task.secret_blocks().iter().filter(|block| !vault_secrets::is_of_vault(request, task, block)).map(subject).collect()
}

/// The values of the task's references. `variables` and `of_vault`: by the names of their blocks.
fn values(task: &Task, variables: &BTreeMap<&str, VariableEntry>, of_vault: &BTreeMap<&str, Items>) -> Result<Values, String> {
    let mut values = Values::new();
    for SecretReference { text: reference, name, item } in task.secret_references() {
        let variable = variables.get(name);
        let Some(items) = variable.map(|variable| &variable.items).or(of_vault.get(name)) else { continue };
        let value = items.get(item).ok_or_else(|| {
            if let Some(problem) = variable.and_then(|variable| paths::missing_site_item(&variable.namespace, &variable.path, item)) {
                return problem;
            }
            let known: Vec<&str> = items.keys().map(String::as_str).collect();
            format!("secret {name:?} has no item {item:?}; it has {}", known.join(", "))
        })?;
        values.insert(reference.to_owned(), value.clone());
    }
    Ok(values)
}

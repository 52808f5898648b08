//! The `secret` blocks that a real Vault answers.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::launch::{LaunchFailure, LaunchRequest};
use crate::tasks::interpolate::Interpolation;
use crate::tasks::vault::{Reader, Request};
use pannier_model::{ConfigValue, Task};

/// The items of a secret, by their names.
pub type Items = BTreeMap<String, String>;

/// Whether Vault answers this block of the task. Otherwise a variable does.
pub fn is_of_vault(request: &LaunchRequest, task: &Task, block: &ConfigValue) -> bool {
    request.shared.vault.is_some() && block.text("Provider") == "vault" && task.vault().is_some()
}

/// Waits for the secrets, and returns their items by the names of their blocks. `env`: for references in the paths.
pub async fn read<'a>(
    request: &LaunchRequest,
    task: &'a Task,
    env: &BTreeMap<String, String>,
) -> Result<BTreeMap<&'a str, Items>, LaunchFailure> {
    let Some(session) = request.vault_session()? else { return Ok(BTreeMap::new()) };
    let node = request.shared.node.load_full();
    let interpolation = Interpolation { env, node: &node, region: &request.shared.config.region };
    let blocks = task.secret_blocks().iter().filter(|block| is_of_vault(request, task, block));
    let reads: Vec<_> =
        blocks.map(|block| (block, Request::Read(interpolation.text(block.text("Path")).trim_matches('/').to_owned()))).collect();
    let mut changes = request.shared.followed.changes();
    session.replace(Reader::SecretBlocks, reads.iter().map(|(_, read)| read.clone()).collect());
    let mut found = BTreeMap::new();
    for (block, read) in &reads {
        let name = block.text("Name");
        let mut reported = None;
        let response = loop {
            changes.mark_unchanged();
            if let Some(response) = session.response(read).filter(|_| session.is_checked()) {
                break response;
            }
            if let Some(problem) = session.problem(read).filter(|problem| Some(problem) != reported.as_ref()) {
                request.events.send(format!("Missing: {} of secret {name:?} ({problem})", read.path()));
                reported = Some(problem);
            }
            let _ = changes.changed().await;
        };
        found.insert(name, items(response.data.as_ref(), block));
    }
    Ok(found)
}

/// Version 2 of the key-value store has the items below `data`.
fn items(data: Option<&Map<String, Value>>, block: &ConfigValue) -> Items {
    let is_versioned = block.get("Config").is_some_and(|config| config.text("engine") == "kv_v2");
    let data = if is_versioned { data.and_then(|data| data.get("data")?.as_object()) } else { data };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    data.into_iter().flatten().map(|(name, value)| (name.clone(), text(value))).collect()
}

//! A node with the default settings gives privileges only to tasks with `operator_privileges`, which only root may submit.

use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use pannier_model::operator_paths::{KEY, PRIVILEGES_KEY};

use super::{Context, Group};
use crate::ProjectVariables;
use crate::field::Field;
use crate::yaml::{Node, Value};

/// The keys of a service that a node has to allow.
#[derive(Default)]
pub struct Privileges<'a> {
    requests: Vec<Request<'a>>,
}

struct Request<'a> {
    field: Field<'a>,
    /// The warning for a service that root does not grant it to.
    message: String,
    help: String,
    /// All nodes allow a device that is no disk.
    device: Option<PathBuf>,
}

impl<'a> Privileges<'a> {
    pub fn add(&mut self, field: Field<'a>, message: impl Into<String>, help: impl Into<String>) {
        self.requests.push(Request { field, message: message.into(), help: help.into(), device: None });
    }

    pub fn add_device(&mut self, field: Field<'a>, path: &str, help: String) {
        let message = "the container uses a device of its node".to_owned();
        self.requests.push(Request { field, message, help, device: Some(path.into()) });
    }

    /// Marks the service if root grants or has granted what it needs. The servers refuse others any change of a marked service.
    /// The group must have its mounts and its environment.
    pub fn claim(self, context: &Context<'_>, service: Field<'_>, group: &mut Group<'_>) {
        let target = &context.options.target;
        let was_granted = target.privileged_services.contains(service.key);
        if !was_granted && !target.grants_privileges {
            self.requests.into_iter().for_each(|request| request.field.warn(request.message, request.help));
            return;
        }
        // A service that runs without the mark does not get it: it would restart, and others could no longer change it.
        let needs_mark = |request: &Request<'_>| was_granted || request.device.as_deref().is_none_or(is_disk);
        if !self.requests.iter().any(needs_mark) {
            return;
        }
        refuse_stored_variable(&target.variables, service, group);
        group.config.set_default(KEY, false);
        group.config.set(PRIVILEGES_KEY, true);
    }
}

fn is_disk(device: &Path) -> bool {
    fs::canonicalize(device).is_ok_and(|path| path.starts_with("/dev") && holds_disk(&path))
}

fn holds_disk(path: &Path) -> bool {
    let Ok(kind) = fs::symlink_metadata(path).map(|found| found.file_type()) else { return false };
    kind.is_block_device() || kind.is_dir() && fs::read_dir(path).into_iter().flatten().flatten().any(|entry| holds_disk(&entry.path()))
}

/// Other tokens can write the values of `compose env`, so these must not choose what root runs.
fn refuse_stored_variable(stored: &ProjectVariables, service: Field<'_>, group: &Group<'_>) {
    let is_used = |name: &&String| uses(service.node, name) || group.references.items.contains_key(&ProjectVariables::item(name));
    if let Some(name) = stored.0.keys().find(is_used) {
        let message = format!("{name} is stored in the cluster, where others can change it, so a service with privileges cannot use it");
        service.error(message, "move the variable from `pannier compose env` to `.env`, or see `pannier docs containers`");
    }
}

fn uses(node: &Node, variable: &str) -> bool {
    match &node.value {
        Value::Null => false,
        Value::Text(text) => text.marks.iter().any(|mark| mark.name == variable),
        Value::List(items) => items.iter().any(|item| uses(item, variable)),
        Value::Map(entries) => entries.iter().any(|entry| uses(&entry.node, variable)),
    }
}

//! Single files of the machine that a container gets: those of `secrets` and `configs`, and the time zone.

use std::fs;
use std::path::{Path, PathBuf};

use super::binds::{self, Pin};
use super::mounts::Mount;
use super::{Context, Group, files, operator_paths};
use crate::field::Field;
use crate::hcl::{Block, quoted};
use crate::project::{Storage, StorageKind};

const LOCALTIME: &str = "/etc/localtime";

/// The path on the node for the `file` of a secret or config. `None`: the container gets a copy.
pub fn on_node(context: &Context<'_>, path: &Path, group: &Group<'_>) -> Option<PathBuf> {
    let home = &context.home;
    let mounted = &context.options.target.paths;
    if home.wants_volumes || binds::may_run_elsewhere(context, group) || group.is_earlier {
        return None;
    }
    if home.is_this_machine {
        let is_bound = path.is_file() && (home.directory.is_some() || mounted.contains(path));
        if is_bound {
            context.note_legacy("`secrets` and `configs` are copies of their files");
        }
        return (is_bound && context.defaults.is_docker()).then(|| path.to_owned());
    }
    // With a copy, the service needs no right to use the node's paths.
    let prefers_copy = group.pin == Pin::None && path.exists();
    if prefers_copy || !context.defaults.is_docker() {
        return None;
    }
    let origin = binds::origin(context, path);
    let in_project = home.directory.as_ref().map(|directory| crate::sources::join(directory, Path::new(&origin)));
    in_project.into_iter().chain([path.to_owned()]).find(|candidate| mounted.contains(candidate))
}

/// Mounts the path from [`on_node`].
pub fn bind(context: &Context<'_>, file: Field<'_>, path: PathBuf, target: &str, group: &mut Group<'_>) {
    let source = path.display().to_string();
    let block = Block::new("mount").at(file.place).with("type", "bind").with("source", source.as_str());
    group.config.push(block.with("target", target).with("readonly", true));
    group.pin = group.pin.max(Pin::Path);
    operator_paths::claim(context, file, &path, group);
    group.storage.push(Storage {
        source: file.text().unwrap_or_default().to_owned(),
        service: group.service.name.clone(),
        target: target.to_owned(),
        is_read_only: true,
        is_earlier: false,
        kind: StorageKind::Path(path),
    });
}

/// Converts a bind of `/etc/localtime` or `/etc/timezone`. A copy has the same effect, and works on every node and with every token.
pub fn time_zone(context: &Context<'_>, mount: &Mount<'_>, group: &mut Group<'_>) {
    context.sources.note_use("TZ");
    let chosen = context.document.scope.variables.get("TZ").map(|zone| zone.value.clone());
    let sees_machine = context.sources.sees_machine();
    let takes_machine_zone = sees_machine && !group.is_earlier && (context.home.is_this_machine || chosen.is_none());
    if takes_machine_zone && let Ok(rules) = fs::read(LOCALTIME) {
        if context.defaults.is_docker() {
            return copy_zone(context, mount, rules, group);
        }
        context.note_legacy("`TZ` takes the place of /etc/localtime");
    }
    if group.env.iter().any(|(name, _)| name == "TZ") {
        return;
    }
    let of_machine = if sees_machine { zone_name() } else { None };
    let zone = chosen.or(of_machine).unwrap_or_else(|| "UTC".to_owned());
    mount.field.warn(format!("the time zone is set with TZ={zone} in place of this mount"), "set TZ in `environment` to choose it");
    group.env.push(("TZ".to_owned(), quoted(&zone)));
}

fn copy_zone(context: &Context<'_>, mount: &Mount<'_>, rules: Vec<u8>, group: &mut Group<'_>) {
    let source = mount.source.value.as_str();
    // Many systems have no `/etc/timezone`, or an outdated one.
    let name = || zone_name().map(|name| format!("{name}\n").into_bytes()).or_else(|| fs::read(source).ok());
    let content = if source == LOCALTIME { Some(rules) } else { name() };
    let Some(content) = content else {
        return mount.field.warn(format!("this mount has no effect: this machine has no {source}"), "remove it");
    };
    if !context.home.is_this_machine {
        mount.field.warn(format!("the container gets a copy of this machine's {source}"), "set TZ in `environment` to choose the zone");
    }
    files::send_bytes(context, mount, &content, group);
}

fn zone_name() -> Option<String> {
    let link = fs::read_link(LOCALTIME).ok()?;
    let (_, name) = link.to_str()?.split_once("zoneinfo/")?;
    Some(name.to_owned())
}

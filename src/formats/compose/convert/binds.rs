//! Decides what a bind becomes: a path of the node, a volume, or a copy that is sent with the job. What the cluster has for a bind stays.
//!
//! Other users than root get the directory itself if the node and their token allow its paths. The `file` of a secret or config is mounted
//! in the same way, unless it has a `mode` or an owner. With `spread` or a standby, these files and root's read-only binds are copies,
//! which have the owners and permissions of the files. `binds: volumes` chooses copies and volumes on a single node, too. Binds inside a
//! directory that has become a volume show the same files.
//!
//! Git, HTTP and the browser do not know the home directory, so `~/db` keeps the path or volume that is deployed. The node does not create
//! a missing path that is the `device` of a volume.

use std::fs;
use std::path::{Path, PathBuf};

use super::mounts::{Kind, Mount, slug};
use super::operator_paths::{self, OperatorPaths};
use super::{Context, Group, files, machine_files, sent};
use crate::document::Document;
use crate::field::{Field, Fields};
use crate::hcl::quoted;
use crate::project::{Storage, StorageKind};
use crate::target::{DIRECTORY_KEY, NODE_KEY};
use crate::{Defaults, Options};

/// Files that only keep an empty directory in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// The node whose paths the project mounts.
pub struct Home {
    node: Option<String>,
    /// The project's directory there. `None`: relative binds are sent.
    pub directory: Option<PathBuf>,
    /// It is known to allow paths.
    pub allows_paths: bool,
    pub is_this_machine: bool,
    pub operator_paths: OperatorPaths,
    /// The file asks for copies and volumes.
    pub wants_volumes: bool,
    /// The file asks for the directories themselves.
    wants_paths: bool,
    /// The project as a whole has `spread`.
    spreads: bool,
}

/// What ties a service to the [`Home`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pin {
    None,
    Path,
    Directory,
}

impl Home {
    /// `extension` is the top-level `x-pannier`.
    pub fn choose(extension: &Fields<'_>, document: &Document, Options { target, skips_binds, .. }: &Options, defaults: Defaults) -> Self {
        let mut nodes = target.nodes.clone().unwrap_or_default();
        let choice = extension.get("binds");
        let chosen = choice.and_then(|field| field.choice(&["local", "volumes"]));
        let is_chosen = extension.text("node").map_or(chosen == Some("local"), |name| target.operator_node.as_deref() == Some(name));
        let operator_paths = OperatorPaths::of(target, defaults, is_chosen);
        if operator_paths == OperatorPaths::Granted {
            nodes.only.clone_from(&target.operator_node);
            nodes.own.clone_from(&target.operator_node);
        }
        let node = extension.text("node").map(str::to_owned).or_else(|| target.node.clone()).or_else(|| nodes.only.clone());
        let node = node.or_else(|| nodes.own.clone().filter(|_| chosen == Some("local")));
        let is_this_machine = node.is_some() && node == nodes.own;
        let here = || document.scope.directory.clone();
        let refuse = |message: &str, help: &str| choice.filter(|_| !skips_binds).into_iter().for_each(|field| field.error(message, help));
        let directory = match (chosen, &target.directory) {
            (Some("volumes"), Some(_)) if !is_this_machine => {
                refuse("the project's data is in directories of its node", "run the command on that node, so that they fill the volumes");
                None
            }
            (Some("volumes"), _) => None,
            (_, Some(recorded)) if !is_this_machine => Some(recorded.clone()),
            (Some(_), None) if !extension.parent.sources.sees_machine() => {
                refuse("the nodes do not have the files of a repository", "remove the key, or write absolute paths");
                None
            }
            (Some(_), None) if node.is_none() && target.nodes.is_some() => {
                refuse(
                    "it is not clear which node has the files",
                    "run the command as root on that node, or give it `volumes { enabled = true }` and name it with `node`",
                );
                None
            }
            (Some(_), _) | (None, Some(_)) => Some(here()),
            (None, None) => (is_this_machine && node == nodes.only).then(here),
        };
        let allows_paths = node.is_some() && (nodes.are_all || is_this_machine || target.node.is_some());
        let wants_volumes = chosen == Some("volumes");
        let wants_paths = chosen == Some("local");
        let spreads = extension.is_true("spread");
        Self { node, directory, allows_paths, is_this_machine, operator_paths, wants_volumes, wants_paths, spreads }
    }

    /// The record in a task's `meta`, as HCL text.
    pub fn meta(&self, pin: Pin) -> Vec<(&'static str, String)> {
        let Some(node) = self.node.as_ref().filter(|_| pin > Pin::None) else { return Vec::new() };
        let directory =
            self.directory.iter().filter(|_| pin == Pin::Directory).map(|path| (DIRECTORY_KEY, quoted(&path.to_string_lossy())));
        [(NODE_KEY, quoted(node))].into_iter().chain(directory).collect()
    }

    pub fn of_project(&self, groups: &[Group<'_>]) -> Option<(String, Option<PathBuf>)> {
        let pin = groups.iter().map(|group| group.pin).max().filter(|pin| *pin > Pin::None)?;
        Some((self.node.clone()?, self.directory.clone().filter(|_| pin == Pin::Directory)))
    }
}

fn has_standby(context: &Context<'_>) -> bool {
    context.standby.is_some() || context.volumes.values().any(|volume| volume.standby.is_some())
}

/// Whether the file asks for something that needs the service on other nodes.
pub fn may_run_elsewhere(context: &Context<'_>, group: &Group<'_>) -> bool {
    let spreads = group.spread.and_then(|field| field.flag()).unwrap_or(context.home.spreads);
    has_standby(context) || spreads || group.role.is_global
}

/// Warns of each service whose mounts keep the project from moving to its standby.
pub fn check_standby(context: &Context<'_>, service: Field<'_>, group: &Group<'_>) {
    if group.pin != Pin::None && has_standby(context) && context.options.one_off.is_none() {
        let message = format!("no standby can take over, because the mounts of {:?} keep the project on its node", group.service.name);
        service.warn(message, "`x-pannier: {binds: volumes}` moves the project's directories into volumes; remove other paths of the node");
    }
}

/// The sources that any service may write to. Each of them that is sent becomes a volume, which also has the binds below it.
pub fn writable_paths<'a>(context: &Context<'_>, mounts: impl Iterator<Item = &'a Mount<'a>>) -> Vec<PathBuf> {
    let binds = mounts.filter(|mount| matches!(mount.kind, Kind::Bind { .. }) && !mount.is_read_only);
    binds.map(|mount| context.sources.resolve(mount.field.place, &mount.source.value)).collect()
}

pub fn convert<'a>(context: &Context<'a>, mount: &Mount<'a>, writable: &[PathBuf], group: &mut Group<'a>) {
    let (field, source) = (mount.field, mount.source.value.as_str());
    let path = context.sources.resolve(field.place, source);
    // The part after a variable or `~` at the beginning.
    let below =
        mount.source.marks.first().filter(|mark| mark.range.start == 0).map(|mark| &source[mark.range.end..]).or(source.strip_prefix('~'));
    if path.file_name().is_some_and(|name| name == "docker.sock" || name == "podman.sock") {
        let help = "there is no Docker daemon. In `x-pannier`, `hosts` replaces a proxy that reads labels, and `follow_image` an updater \
            such as Watchtower; `pannier ui` shows containers and logs";
        field.error("a container cannot use the socket of Docker", help);
    } else if matches!(source, "/etc/localtime" | "/etc/timezone") {
        machine_files::time_zone(context, mount, group);
    } else if context.options.skips_binds {
        // The command needs no job.
    } else if source.starts_with("~/") && !context.sources.scope(field.place).variables.contains_key("HOME") {
        in_unknown_home(context, mount, &path, writable, group);
    } else if source.starts_with('/') && below.is_none() && is_path_of_sites(context, &path, writable, group) {
        of_node(context, mount, &path, group);
    } else if !source.starts_with(['/', '~']) || is_in_project(context, &path) {
        relative(context, mount, &path, writable, group);
    } else if let Some(below) = below.filter(|below| !slug(below).is_empty()) {
        let variable = mount.source.marks.first().map_or("home", |mark| &mark.name);
        let origin = format!("{variable}/{}", below.trim_matches('/'));
        let Home { allows_paths, is_this_machine, .. } = context.home;
        let is_written = if group.is_earlier { !mount.is_read_only } else { writable.contains(&path) };
        let is_allowed = allows_paths && !group.is_earlier && (is_this_machine || !source.starts_with('~'));
        // An empty volume must not replace a path that has to exist, except in a preview, which never gets the original's data.
        let is_needed = mount.needs_source() && !group.is_earlier && context.options.preview.is_none();
        let is_path = || is_allowed || is_needed || (context.sources.sees_machine() && has_content(&path));
        if !is_written || context.options.target.paths.contains(&path) || (!sent::has_volume(context, &origin) && is_path()) {
            of_node(context, mount, &path, group);
        } else {
            sent::empty_volume(context, mount, origin, group);
        }
    } else {
        of_node(context, mount, &path, group);
    }
}

/// Without a shell, only what is deployed tells where `~` is. `literal` has `~` as a directory of the project.
fn in_unknown_home<'a>(context: &Context<'a>, mount: &Mount<'a>, literal: &Path, writable: &[PathBuf], group: &mut Group<'a>) {
    let target = &context.options.target;
    let source = &mount.source.value;
    let below = source.trim_start_matches("~/").trim_matches('/');
    let home_origin = format!("home/{below}");
    let deployed = target.mounts.get(&(group.service.name.clone(), mount.target.clone())).filter(|path| path.is_absolute());
    let has_paths = target.node.is_some() || target.paths.iter().any(|path| path.ends_with(below));
    let may_hide_data = deployed.is_some() || (has_paths && !sent::has_volume(context, &origin(context, literal)));
    if context.options.preview.is_some() || deployed.is_some_and(|path| path.ends_with(source)) {
        relative(context, mount, literal, writable, group);
    } else if let Some(path) = deployed.filter(|path| path.ends_with(below)) {
        of_node(context, mount, path, group);
        if context.home.directory.as_ref().is_some_and(|directory| path.starts_with(directory)) {
            group.pin = Pin::Directory;
        }
    } else if sent::has_volume(context, &home_origin) {
        sent::empty_volume(context, mount, home_origin, group);
    } else if may_hide_data {
        let help = "write the absolute path, or run `pannier compose up` in a shell on the project's node";
        mount.field.error(format!("it is not known which home directory {source} is in"), help);
    } else {
        relative(context, mount, literal, writable, group);
    }
}

/// Whether an absolute path is that of each site, even inside the project's directory. A deployed volume or copy stays what it is.
fn is_path_of_sites(context: &Context<'_>, path: &Path, writable: &[PathBuf], group: &Group<'_>) -> bool {
    let target = &context.options.target;
    let mut in_project = path.ancestors().filter(|ancestor| is_in_project(context, ancestor));
    let is_in_volume = in_project.any(|ancestor| sent::has_volume(context, &origin(context, ancestor)));
    let may_be_copy = target.defaults.is_some() && !writable.iter().any(|other| other == path);
    context.has_sites && !group.is_earlier && (target.paths.contains(path) || !(is_in_volume || may_be_copy))
}

fn is_in_project(context: &Context<'_>, path: &Path) -> bool {
    let project = &context.document.scope.directory;
    path.starts_with(project) && project.parent().is_some()
}

/// A path as it is written relative to the project.
pub fn origin(context: &Context<'_>, path: &Path) -> String {
    crate::sources::relative_name(&context.document.scope.directory, path)
}

fn relative<'a>(context: &Context<'a>, mount: &Mount<'a>, path: &Path, writable: &[PathBuf], group: &mut Group<'a>) {
    let own_origin = origin(context, path);
    let candidates = || {
        path.ancestors()
            .filter(|ancestor| *ancestor == path || is_in_project(context, ancestor) || writable.iter().any(|other| other == ancestor))
    };
    let stored = candidates().find(|ancestor| sent::has_volume(context, &origin(context, ancestor)));
    let is_inner_volume = |inner: &PathBuf| inner.starts_with(path) && sent::has_volume(context, &origin(context, inner));
    // The directory on the node lacks what was written to the volumes below it.
    let is_in_volumes = stored.is_some() || (context.defaults.is_docker() && writable.iter().any(is_inner_volume));
    let is_bound = |real: &PathBuf| !is_in_volumes || context.options.target.paths.contains(real);
    let is_local = !group.is_earlier && !group.role.is_global && !prefers_copy(context, path, writable, group);
    let real =
        context.home.directory.as_ref().filter(|_| is_local).map(|directory| crate::sources::join(directory, Path::new(&own_origin)));
    let is_missing = mount.needs_source() && !group.is_earlier && !path.exists() && !context.sources.is_omitted(path);
    if is_missing && (real.is_none() || context.home.is_this_machine) {
        mount.field.error(format!("{} does not exist", mount.source.value), "create it, or remove `create_host_path: false`");
    } else if let Some(real) = real.filter(is_bound) {
        if context.defaults.is_docker() && !mount.is_read_only && !context.options.target.paths.contains(&real) {
            sent::check_nothing_is_hidden(context, mount, path, writable);
        }
        operator_paths::claim(context, mount.field, &real, group);
        mount.bind_node_path(&real.display().to_string(), group);
        group.pin = Pin::Directory;
        note(mount, StorageKind::Path(real), group);
    } else if context.sources.check_inside(path, mount.field.place).is_none() {
        // It is reported.
    } else if group.is_earlier && !has_content(path) {
        sent::empty_volume(context, mount, own_origin, group);
    } else if group.is_earlier && stored != Some(path) {
        files::send_as_before(context, mount, path, group);
        note(mount, StorageKind::Copy, group);
    } else {
        let outermost = candidates().filter(|ancestor| writable.iter().any(|other| other == ancestor)).last();
        if context.home.wants_paths
            && let Some(root) = stored
        {
            sent::warn_that_volume_stays(context, mount, root);
        }
        if stored.is_none() && !context.home.wants_volumes {
            operator_paths::note_legacy(context);
            if would_go_stale(context, mount, path) {
                return refuse_copy(mount);
            }
        }
        match stored.or(outermost).or((!path.exists()).then_some(path)) {
            Some(root) => sent::volume(context, mount, root, path, writable, group),
            None => sent::copy(context, mount, path, writable, group),
        }
    }
}

/// Whether files that no service writes are sent, although root could mount them.
fn prefers_copy(context: &Context<'_>, path: &Path, writable: &[PathBuf], group: &Group<'_>) -> bool {
    let has_reason = match context.home.operator_paths {
        OperatorPaths::Unused => false,
        OperatorPaths::Granted => may_run_elsewhere(context, group),
        // Without data in root's directories, a pipeline or a Git source can take the project over with its own files.
        OperatorPaths::Inherited => writable.is_empty() || may_run_elsewhere(context, group),
    };
    let is_written = writable.iter().any(|other| other.starts_with(path) || path.starts_with(other));
    has_reason && !context.home.wants_paths && !is_written && has_content(path)
}

/// Whether a volume in the place of this directory would leave outdated data on the user's machine.
fn would_go_stale(context: &Context<'_>, mount: &Mount<'_>, path: &Path) -> bool {
    let Options { target, confinement, .. } = context.options;
    let is_deployed_from_here = confinement.as_ref().map_or(target.is_of_cluster, |confinement| confinement.sees_machine);
    context.defaults.is_docker() && is_deployed_from_here && !mount.is_read_only && path.is_dir() && has_content(path)
}

fn refuse_copy(mount: &Mount<'_>) {
    let message = format!("{} has data, and the container would write to a copy of it", mount.source.value);
    let help = "add `:ro` if the service only reads, or accept a volume with `x-pannier: {binds: volumes}` at the top of the file; \
        `pannier compose up` as root on a node mounts the directory itself, with `binds: local` if there are several nodes";
    mount.field.error(message, help);
}

pub fn note(mount: &Mount<'_>, kind: StorageKind, group: &mut Group<'_>) {
    group.storage.push(Storage {
        source: mount.source.value.clone(),
        service: group.service.name.clone(),
        target: mount.target.clone(),
        is_read_only: mount.is_read_only,
        is_earlier: group.is_earlier,
        kind,
    });
}

/// A path that cannot be read counts as one with content, so that it is not replaced by an empty volume.
pub fn has_content(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| !entry.is_ok_and(|entry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name))),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound || path.is_symlink(),
    }
}

pub fn of_node(context: &Context<'_>, mount: &Mount<'_>, path: &Path, group: &mut Group<'_>) {
    let text = path.display().to_string();
    if !context.home.allows_paths {
        let help = "the node needs `volumes { enabled = true }`: see `pannier docs containers`; a named volume works on every node";
        mount.field.warn(format!("{text} is a path of the node"), help);
    } else if !mount.is_read_only && !group.is_earlier && !group.role.is_global {
        // On another node, the service would start without its data.
        group.pin = group.pin.max(Pin::Path);
    }
    operator_paths::claim(context, mount.field, path, group);
    mount.bind_node_path(&text, group);
    note(mount, StorageKind::Path(path.to_owned()), group);
}

//! Reads `volumes`, `volumes_from` and `tmpfs` of a service. [`super::binds`] decides what a bind becomes.

use std::path::{Path, PathBuf};

use super::volumes::{Declaration, VolumeUse};
use super::{Context, Group, anonymous, binds, files};
use crate::field::{Field, Fields, size};
use crate::hcl::{Block, quoted};
use crate::text::Text;

const PROPAGATIONS: [&str; 6] = ["shared", "rshared", "slave", "rslave", "private", "rprivate"];
/// Options for SELinux and for other operating systems, which change nothing here.
const HINTS: [&str; 7] = ["", "rw", "z", "Z", "cached", "delegated", "consistent"];

#[derive(Clone)]
pub struct Mount<'a> {
    pub field: Field<'a>,
    /// The service that has it in its `volumes`.
    pub owner: &'a str,
    pub kind: Kind<'a>,
    /// Empty for an anonymous volume.
    pub source: Text,
    pub target: String,
    pub is_read_only: bool,
    /// Its target is below that of a bind of its owner.
    pub is_in_bind: bool,
    propagation: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub enum Kind<'a> {
    /// `creates`: a missing source is no error.
    Bind {
        creates: bool,
    },
    Volume {
        subpath: Option<&'a str>,
        copies: bool,
    },
    Tmpfs {
        bytes: Option<i64>,
        mode: Option<u32>,
    },
    /// Coolify's files have the content of a bound file.
    Inline(&'a Text),
}

impl Mount<'_> {
    /// The same mount at another place.
    pub fn at(&self, target: String) -> Self {
        Self { target, ..self.clone() }
    }

    /// Whether a missing source is an error. Docker never creates the `device` of a volume.
    pub fn needs_source(&self) -> bool {
        matches!(self.kind, Kind::Bind { creates: false } | Kind::Volume { .. })
    }

    /// Binds a path of the node. The node checks a needed source at each start, because a disk can be missing after any reboot.
    pub fn bind_node_path(&self, source: &str, group: &mut Group<'_>) {
        if !self.needs_source() || group.is_earlier {
            return self.bind(source, group);
        }
        let mut block = Block::new("mount").at(self.field.place).with("type", "bind").with("source", source);
        block.set("target", self.target.as_str());
        if self.is_read_only {
            block.set("readonly", true);
        }
        if let Some(propagation) = self.propagation {
            block.push(Block::new("bind_options").with("propagation", propagation));
        }
        group.config.push(block);
    }

    /// Binds a path of the node, or one in the task's directory. The node creates it if it is missing.
    pub fn bind(&self, source: &str, group: &mut Group<'_>) {
        let options: Vec<&str> = self.is_read_only.then_some("ro").into_iter().chain(self.propagation).collect();
        group.binds.push(quoted(format!("{source}:{}:{}", self.target, options.join(",")).trim_end_matches(':')));
    }
}

/// The mounts of each service, with those that it takes from others.
pub fn read_all<'a>(services: &[Fields<'a>]) -> Vec<Vec<Mount<'a>>> {
    let read = |service: &Fields<'a>| {
        let items = service.items("volumes").into_iter();
        items.filter_map(|item| if item.is_map() { long(item, service.parent.key) } else { short(item, service.parent.key) }).collect()
    };
    let own: Vec<Vec<Mount<'a>>> = services.iter().map(read).map(mark_inside_binds).collect();
    (0..services.len()).map(|index| with_borrowed(services, &own, index, &mut Vec::new())).collect()
}

fn mark_inside_binds(mut mounts: Vec<Mount<'_>>) -> Vec<Mount<'_>> {
    let bound = mounts.iter().filter(|mount| matches!(mount.kind, Kind::Bind { .. }));
    let targets: Vec<PathBuf> = bound.map(|mount| PathBuf::from(&mount.target)).collect();
    for mount in &mut mounts {
        mount.is_in_bind = Path::new(&mount.target).ancestors().skip(1).any(|parent| targets.iter().any(|target| target == parent));
    }
    mounts
}

/// `seen` ends a cycle, which `graph` reports.
fn with_borrowed<'a>(services: &[Fields<'a>], own: &[Vec<Mount<'a>>], index: usize, seen: &mut Vec<usize>) -> Vec<Mount<'a>> {
    seen.push(index);
    let mut mounts: Vec<Mount<'a>> = Vec::new();
    for item in services[index].items("volumes_from") {
        let (name, mode) = item.text().map_or(("", "rw"), |text| text.split_once(':').unwrap_or((text, "rw")));
        if !matches!(mode, "ro" | "rw") {
            item.expected::<()>("`SERVICE` or `SERVICE:ro`, with a service of this project");
        }
        let Some(lender) = services.iter().position(|service| service.parent.key == name).filter(|lender| !seen.contains(lender)) else {
            continue;
        };
        let mut borrowed = with_borrowed(services, own, lender, seen);
        borrowed.retain(|mount| !matches!(mount.kind, Kind::Tmpfs { .. }));
        if borrowed.is_empty() {
            item.error(format!("{name:?} has no `volumes`"), "list the volumes of its image there, to share them");
        }
        mounts.retain(|mount| borrowed.iter().all(|later| later.target != mount.target));
        mounts.extend(borrowed.into_iter().map(|mount| Mount { is_read_only: mount.is_read_only || mode == "ro", ..mount }));
    }
    mounts.retain(|mount| own[index].iter().all(|later| later.target != mount.target));
    mounts.extend(own[index].iter().cloned());
    mounts
}

/// `writable`: see [`binds::writable_paths`].
pub fn convert<'a>(context: &Context<'a>, service: &Fields<'a>, mounts: &[Mount<'a>], writable: &[PathBuf], group: &mut Group<'a>) {
    let mut stored = Vec::new();
    for mount in mounts {
        match mount.kind {
            Kind::Tmpfs { bytes, mode } => {
                let mut block = tmpfs(&mount.target, bytes, mode).at(mount.field.place);
                if mount.is_read_only && context.defaults.is_docker() {
                    block.set("readonly", true);
                } else if mount.is_read_only {
                    context.note_legacy("a tmpfs has only a size and a mode");
                }
                group.config.push(block);
            }
            Kind::Inline(content) => files::inline(context, mount, content, group),
            Kind::Bind { .. } | Kind::Volume { .. } => stored.push(mount),
        }
    }
    for (index, mount) in stored.iter().enumerate() {
        if !mount.target.starts_with('/') || mount.target.trim_matches('/').is_empty() || mount.target.contains(':') {
            mount.field.expected::<()>("`SOURCE:/path`, with an absolute path in the container");
        } else if stored[index + 1..].iter().any(|later| Path::new(&later.target) == Path::new(&mount.target)) {
            mount.field.warn(format!("this mount has no effect: a later one replaces it at {}", mount.target), "remove it");
        } else if let Kind::Volume { subpath, copies } = mount.kind {
            volume(context, mount, subpath, copies, group);
        } else {
            binds::convert(context, mount, writable, group);
        }
    }
    if context.options.target.is_of_cluster || context.options.confinement.is_some() {
        for item in service.items("volumes_from") {
            item.warn(
                "`volumes_from` shares only the mounts in the file, and no `VOLUME` of an image",
                "list such a directory in the `volumes` of the other service",
            );
        }
    }
    for item in service.items("tmpfs") {
        if let Some(block) = short_tmpfs(context, item) {
            group.config.push(block.at(item.place));
        }
    }
}

/// Converts an item of `tmpfs`.
fn short_tmpfs(context: &Context<'_>, item: Field<'_>) -> Option<Block> {
    let text = item.text()?;
    let (target, written) = text.split_once(':').unwrap_or((text, ""));
    let mut block = tmpfs(target, None, None);
    let mut options = Block::new("tmpfs_options");
    let mut bytes = None;
    let mut mode = None;
    for option in written.split(',') {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", text) => bytes = size(text).or_else(|| item.expected("a path with a size such as `/tmp:size=64m`")),
            ("mode", text) => {
                mode = u32::from_str_radix(text, 8).ok().or_else(|| item.expected("a path with a mode such as `/tmp:mode=1777`"));
            }
            ("" | "rw" | "exec" | "nosuid" | "nodev", _) => {}
            (name @ ("uid" | "gid" | "noexec" | "ro"), _) if !context.defaults.is_docker() => {
                item.warn(format!("the option `{name}` has no effect"), "this project has the legacy defaults");
                context.note_legacy("a tmpfs has only a size and a mode");
            }
            (name @ ("uid" | "gid"), text) => {
                let id: u32 = text.parse().ok().or_else(|| item.expected("a path with a number such as `/run:uid=1000`"))?;
                options.set(name, i64::from(id));
            }
            ("noexec", _) => options.set("noexec", true),
            ("ro", _) => block.set("readonly", true),
            (name, _) => {
                item.warn(format!("the option `{name}` has no effect"), "a tmpfs has `size`, `mode`, `uid`, `gid`, `noexec` and `ro`");
            }
        }
    }
    block.push(with_size_and_mode(options, bytes, mode));
    Some(block)
}

fn tmpfs(target: &str, bytes: Option<i64>, mode: Option<u32>) -> Block {
    let mut block = Block::new("mount").with("type", "tmpfs").with("target", target);
    block.push(with_size_and_mode(Block::new("tmpfs_options"), bytes, mode));
    block
}

fn with_size_and_mode(mut options: Block, bytes: Option<i64>, mode: Option<u32>) -> Block {
    if let Some(bytes) = bytes {
        options.set("size", bytes);
    }
    if let Some(mode) = mode {
        options.set("mode", i64::from(mode));
    }
    options
}

fn short<'a>(field: Field<'a>, owner: &'a str) -> Option<Mount<'a>> {
    let text = field.marked()?;
    let (source, target, options) = match text.value.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() && target.starts_with('/') => (source, target, options),
        _ => return field.expected("`SOURCE:/path` or `SOURCE:/path:ro`, with paths of Linux"),
    };
    // An empty variable at the beginning keeps its mark.
    let source =
        Text { value: source.to_owned(), marks: text.marks.iter().filter(|mark| mark.range.end <= source.len()).cloned().collect() };
    let is_bind = source.value.starts_with(['.', '/', '~']);
    let copies = options.split(',').all(|option| option != "nocopy");
    let kind = if is_bind { Kind::Bind { creates: true } } else { Kind::Volume { subpath: None, copies } };
    let mut mount =
        Mount { field, owner, kind, source, target: target.to_owned(), is_read_only: false, is_in_bind: false, propagation: None };
    for option in options.split(',').filter(|option| !HINTS.contains(option)) {
        match option {
            "ro" => mount.is_read_only = true,
            "nocopy" => {}
            _ if PROPAGATIONS.contains(&option) => mount.propagation = Some(option),
            _ => field.error(format!("`{option}` is not an option of a mount"), "write `ro` or `rw`"),
        }
    }
    Some(mount)
}

fn long<'a>(field: Field<'a>, owner: &'a str) -> Option<Mount<'a>> {
    let fields = field.fields();
    let kind = fields.require("type").and_then(|kind| kind.choice(&["bind", "volume", "tmpfs"]));
    let source = fields.get("source").and_then(|source| source.marked()).cloned().unwrap_or_default();
    let target = fields.require("target").and_then(|target| target.text());
    let (of_bind, of_volume, of_tmpfs) = (fields.fields("bind"), fields.fields("volume"), fields.fields("tmpfs"));
    let _ = (fields.text("consistency"), fields.is_true("is_directory"), of_bind.text("selinux"));
    fields.unsupported(&["image"], "copy the files into the service's image with `COPY --from`");
    for other in ["bind", "volume", "tmpfs"] {
        if kind.is_some_and(|kind| kind != other) {
            fields.without_effect(&[other], "these options are for another `type`");
        }
    }
    of_bind.without_effect(&["recursive"], "a bind includes the mounts below it");
    of_volume.without_effect(&["labels"], "volumes have no labels");
    let creates = of_bind.get("create_host_path").and_then(|field| field.flag()) != Some(false);
    let (subpath, copies) = (of_volume.text("subpath"), !of_volume.is_true("nocopy"));
    let propagation = of_bind.get("propagation").and_then(|propagation| propagation.choice(&PROPAGATIONS));
    let (bytes, mode) = (of_tmpfs.get("size").and_then(|size| size.bytes()), of_tmpfs.get("mode").and_then(|mode| mode.mode()));
    let (content, is_read_only) = (fields.get("content").and_then(|content| content.marked()), fields.is_true("read_only"));
    let kind = match (kind?, content) {
        ("tmpfs", _) => Kind::Tmpfs { bytes, mode },
        (_, Some(content)) => Kind::Inline(content),
        ("volume", _) => Kind::Volume { subpath, copies },
        _ if source.value.is_empty() => {
            field.error("a bind needs a `source`", "");
            return None;
        }
        _ => Kind::Bind { creates },
    };
    Some(Mount { field, owner, kind, source, target: target?.to_owned(), is_read_only, is_in_bind: false, propagation })
}

fn volume<'a>(context: &Context<'a>, mount: &Mount<'a>, subpath: Option<&str>, copies: bool, group: &mut Group<'a>) {
    let key = mount.source.value.as_str();
    if key.is_empty() && context.options.one_off.as_ref().is_some_and(|one_off| one_off.service == mount.owner) {
        return anonymous::mount_temporary(mount, copies, group);
    }
    let origin = if key.is_empty() { format!("{}:{}", mount.owner, mount.target) } else { String::new() };
    let label = if key.is_empty() { slug(&origin) } else { key.to_owned() };
    let mut declaration = context.volumes.get(key).cloned().unwrap_or_else(|| {
        if !key.is_empty() {
            mount.field.warn(format!("the volume {key:?} is not declared; it is created"), "add it to `volumes` at the top of the file");
        }
        implied(context, &label)
    });
    if key.is_empty() {
        declaration.name = anonymous::name(context, mount, &declaration.name);
    }
    if let Some(directory) = declaration.directory {
        let path = subpath.map_or_else(|| PathBuf::from(directory), |subpath| Path::new(directory).join(subpath));
        if let Some(device) = declaration.device {
            super::operator_paths::refuse_stored_variable(context, device, &path);
        }
        return binds::of_node(context, mount, &path, group);
    }
    if let Some(share) = &declaration.remote {
        return share.mount(context, mount, subpath, copies, group);
    }
    attach(mount, &label, declaration, origin, group);
    let mut setting = setting(mount);
    subpath.into_iter().for_each(|subpath| setting.set("subpath", subpath.trim_start_matches("./")));
    if !copies && group.is_earlier {
        mount.field.warn("`nocopy` has no effect yet", super::WHEN_REPLACED);
    } else if !copies {
        setting.set("no_copy", true);
    }
    if subpath.is_some() || (!copies && !group.is_earlier) {
        group.config.push(setting);
    }
}

/// The block for further settings of a volume's mount.
pub fn setting(mount: &Mount<'_>) -> Block {
    Block::new("volume_setting").at(mount.field.place).with("target", mount.target.as_str())
}

pub fn implied<'a>(context: &Context<'_>, label: &str) -> Declaration<'a> {
    Declaration { name: format!("{}_{label}", context.document.name), ..Declaration::default() }
}

pub fn attach<'a>(mount: &Mount<'a>, label: &str, declaration: Declaration<'a>, origin: String, group: &mut Group<'a>) {
    let Mount { field, is_read_only, .. } = *mount;
    let (label, target, is_anonymous) = (label.to_owned(), mount.target.clone(), mount.source.value.is_empty());
    group.volumes.push(VolumeUse { label, declaration, origin, target, is_read_only, is_filled: false, is_anonymous, place: field.place });
}

/// A path as a part of a volume's name.
pub fn slug(path: &str) -> String {
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-")
}

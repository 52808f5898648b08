//! `volumes` and `tmpfs` of a service. A bind becomes files in the job, a volume or a path of the node.

use std::fs;
use std::path::Path;

use super::volumes::{Declaration, VolumeUse};
use super::{Context, Group, files};
use crate::field::{Field, Fields, size};
use crate::hcl::{Block, quoted};
use crate::project::Volume;
use crate::text::Text;

const PROPAGATIONS: [&str; 6] = ["shared", "rshared", "slave", "rslave", "private", "rprivate"];
/// Options for SELinux and for other operating systems, which change nothing here.
const HINTS: [&str; 7] = ["", "rw", "z", "Z", "cached", "delegated", "consistent"];
/// Files that only keep an empty directory in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];
const NOT_EMPTY: &str = "an empty volume always gets the image's files";

pub struct Mount<'a> {
    pub field: Field<'a>,
    /// Empty for an anonymous volume.
    source: Text,
    pub target: &'a str,
    pub is_read_only: bool,
    is_bind: bool,
    propagation: Option<&'a str>,
}

impl Mount<'_> {
    /// Binds a path of the node, or one in the task's directory.
    pub fn bind(&self, source: &str, group: &mut Group<'_>) {
        let options: Vec<&str> = self.is_read_only.then_some("ro").into_iter().chain(self.propagation).collect();
        group.binds.push(quoted(format!("{source}:{}:{}", self.target, options.join(",")).trim_end_matches(':')));
    }
}

pub fn convert<'a>(context: &Context<'a>, service: &Fields<'a>, group: &mut Group<'a>) {
    let parsed =
        service.items("volumes").into_iter().filter_map(|item| if item.is_map() { long(context, item, group) } else { short(item) });
    let mounts: Vec<Mount<'a>> = parsed.collect();
    for (index, mount) in mounts.iter().enumerate() {
        if !mount.target.starts_with('/') || mount.target.trim_matches('/').is_empty() || mount.target.contains(':') {
            mount.field.expected::<()>("`SOURCE:/path`, with an absolute path in the container");
        } else if mounts[index + 1..].iter().any(|later| Path::new(later.target) == Path::new(mount.target)) {
            mount.field.warn(format!("this mount has no effect: a later one replaces it at {}", mount.target), "remove it");
        } else if mount.is_bind {
            bind(context, mount, group);
        } else {
            volume(context, mount, group);
        }
    }
    for item in service.items("tmpfs") {
        let Some(text) = item.text() else { continue };
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        let (mut bytes, mut mode) = (None, None);
        for option in options.split(',') {
            match option.split_once('=').unwrap_or((option, "")) {
                ("size", text) => bytes = size(text).or_else(|| item.expected("a path with a size such as `/tmp:size=64m`")),
                ("mode", text) => {
                    mode = u32::from_str_radix(text, 8).ok().or_else(|| item.expected("a path with a mode such as `/tmp:mode=1777`"));
                }
                ("" | "rw" | "nosuid" | "nodev", _) => {}
                (name, _) => item.warn(format!("the option `{name}` has no effect"), "a tmpfs has the options `size` and `mode`"),
            }
        }
        group.config.push(tmpfs(target, bytes, mode).at(item.place));
    }
    service.unsupported(&["volumes_from"], "mount the same named volumes in both services");
}

fn tmpfs(target: &str, bytes: Option<i64>, mode: Option<u32>) -> Block {
    let mut options = Block::new("tmpfs_options");
    bytes.into_iter().for_each(|bytes| options.set("size", bytes));
    mode.into_iter().for_each(|mode| options.set("mode", i64::from(mode)));
    let mut block = Block::new("mount").with("type", "tmpfs").with("target", target);
    block.push(options);
    block
}

fn short(field: Field<'_>) -> Option<Mount<'_>> {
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
    let mut mount = Mount { field, source, target, is_read_only: false, is_bind, propagation: None };
    for option in options.split(',').filter(|option| !HINTS.contains(option)) {
        match option {
            "ro" => mount.is_read_only = true,
            "nocopy" => field.warn("`nocopy` has no effect", NOT_EMPTY),
            _ if PROPAGATIONS.contains(&option) => mount.propagation = Some(option),
            _ => field.error(format!("`{option}` is not an option of a mount"), "write `ro` or `rw`"),
        }
    }
    Some(mount)
}

/// `None` also for a mount that is complete with this.
fn long<'a>(context: &Context<'_>, field: Field<'a>, group: &mut Group<'_>) -> Option<Mount<'a>> {
    let fields = field.fields();
    let kind = fields.require("type").and_then(|kind| kind.choice(&["bind", "volume", "tmpfs"]));
    let source = fields.get("source").and_then(|source| source.marked()).cloned().unwrap_or_default();
    let target = fields.require("target").and_then(|target| target.text());
    let (of_bind, of_volume, of_tmpfs) = (fields.fields("bind"), fields.fields("volume"), fields.fields("tmpfs"));
    let _ = (fields.text("consistency"), fields.is_true("is_directory"), of_bind.text("selinux"), of_bind.is_true("create_host_path"));
    of_bind.without_effect(&["recursive"], "a bind includes the mounts below it");
    of_volume.without_effect(&["labels"], "volumes have no labels");
    of_volume.unsupported(&["subpath"], "mount the whole volume, or declare one for each directory");
    if of_volume.is_true("nocopy") {
        of_volume.without_effect(&["nocopy"], NOT_EMPTY);
    }
    let propagation = of_bind.get("propagation").and_then(|propagation| propagation.choice(&PROPAGATIONS));
    let (bytes, mode) = (of_tmpfs.get("size").and_then(|size| size.bytes()), of_tmpfs.get("mode").and_then(|mode| mode.mode()));
    // Coolify's files have the content of a bound file here.
    let content = fields.get("content").and_then(|content| content.marked());
    let is_read_only = fields.is_true("read_only");
    let mount = Mount { field, source, target: target?, is_read_only, is_bind: kind? == "bind", propagation };
    match (kind, content) {
        (Some("tmpfs"), _) => group.config.push(tmpfs(mount.target, bytes, mode).at(field.place)),
        (_, Some(content)) => files::inline(context, &mount, content, group),
        _ if mount.is_bind && mount.source.value.is_empty() => field.error("a bind needs a `source`", ""),
        _ => return Some(mount),
    }
    None
}

fn volume<'a>(context: &Context<'a>, mount: &Mount<'a>, group: &mut Group<'a>) {
    let key = mount.source.value.as_str();
    if key.is_empty() {
        let origin = format!("{}:{}", group.service.name, mount.target);
        return attach(mount, &slug(&origin), implied(context, &slug(&origin)), origin, group);
    }
    let declaration = context.volumes.get(key).cloned().unwrap_or_else(|| {
        mount.field.warn(format!("the volume {key:?} is not declared; it is created"), "add it to `volumes` at the top of the file");
        implied(context, key)
    });
    match declaration.directory {
        Some(directory) => of_node(mount, directory, group),
        None => attach(mount, key, declaration, String::new(), group),
    }
}

fn implied<'a>(context: &Context<'_>, label: &str) -> Declaration<'a> {
    Declaration { name: format!("{}_{label}", context.document.name), ..Declaration::default() }
}

fn attach<'a>(mount: &Mount<'a>, label: &str, declaration: Declaration<'a>, origin: String, group: &mut Group<'a>) {
    let Mount { field, is_read_only, .. } = *mount;
    let (label, target, is_anonymous) = (label.to_owned(), mount.target.to_owned(), mount.source.value.is_empty());
    group.volumes.push(VolumeUse { label, declaration, origin, target, is_read_only, is_anonymous, place: field.place });
}

fn bind<'a>(context: &Context<'a>, mount: &Mount<'a>, group: &mut Group<'a>) {
    let (field, source) = (mount.field, mount.source.value.as_str());
    let path = context.sources.resolve(field.place, source);
    let project = &context.document.scope.directory;
    let is_relative = !source.starts_with(['/', '~']) || path.starts_with(project) && project.parent().is_some();
    // The part after a variable or `~` at the beginning.
    let below =
        mount.source.marks.first().filter(|mark| mark.range.start == 0).map(|mark| &source[mark.range.end..]).or(source.strip_prefix('~'));
    let is_on_machine = || context.sources.sees_machine() && has_content(&path);
    if path.file_name().is_some_and(|name| name == "docker.sock" || name == "podman.sock") {
        let help = "there is no Docker daemon; `hosts` in `x-pannier` replaces a proxy that reads labels";
        field.error("a container cannot use the socket of Docker", help);
    } else if matches!(source, "/etc/localtime" | "/etc/timezone") {
        time_zone(context, field, group);
    } else if is_relative && context.sources.check_inside(&path, field.place).is_none() {
        // It is reported.
    } else if is_relative {
        let ups = project.ancestors().position(|ancestor| path.starts_with(ancestor)).unwrap_or(0);
        let rest = project.ancestors().nth(ups).and_then(|ancestor| path.strip_prefix(ancestor).ok()).unwrap_or(&path);
        let origin = format!("{}{}", "../".repeat(ups), rest.display());
        if has_content(&path) {
            note_displaced(context, mount, &path, origin, group);
            files::send(context, mount, &path, group);
        } else {
            replace(context, mount, origin, group);
        }
    } else if let Some(below) = below.filter(|below| !slug(below).is_empty() && !mount.is_read_only) {
        let variable = mount.source.marks.first().map_or("home", |mark| &mark.name);
        let origin = format!("{variable}/{}", below.trim_matches('/'));
        if is_on_machine() {
            note_displaced(context, mount, &path, origin, group);
            of_node(mount, &path.display().to_string(), group);
        } else {
            replace(context, mount, origin, group);
        }
    } else {
        of_node(mount, &path.display().to_string(), group);
    }
}

fn label_of_bind(origin: &str) -> String {
    slug(&format!("bind/{origin}"))
}

/// Only a directory that the service can write may have got data while it was a volume.
fn note_displaced(context: &Context<'_>, mount: &Mount<'_>, path: &Path, origin: String, group: &mut Group<'_>) {
    if !mount.is_read_only && path.is_dir() {
        let name = implied(context, &label_of_bind(&origin)).name;
        group.displaced_volumes.push(Volume { name, is_external: false, bind: Some(origin) });
    }
}

/// A path that cannot be read counts as one with content, so that it is not replaced by an empty volume.
fn has_content(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| !entry.is_ok_and(|entry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name))),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound || path.is_symlink(),
    }
}

/// Mounts a volume in place of a directory that Docker would create.
fn replace<'a>(context: &Context<'a>, mount: &Mount<'a>, origin: String, group: &mut Group<'a>) {
    let label = label_of_bind(&origin);
    let declaration = implied(context, &label);
    let looks_like_file = Path::new(&origin).extension().is_some_and(|extension| extension != "d");
    let help = if looks_like_file { "if it should be a file, create it" } else { "declare a named volume to say so, and to back it up" };
    let message = format!("{} is missing or empty, so the volume {:?} is mounted in its place", mount.source.value, declaration.name);
    mount.field.warn(message, help);
    attach(mount, &label, declaration, origin, group);
}

fn of_node(mount: &Mount<'_>, path: &str, group: &mut Group<'_>) {
    let help = "the node needs `volumes { enabled = true }`: see `pannier docs containers`; a named volume works on every node";
    mount.field.warn(format!("{path} is a path of the node"), help);
    mount.bind(path, group);
}

/// A node may refuse its files, so the service gets the name of this machine's zone.
fn time_zone(context: &Context<'_>, field: Field<'_>, group: &mut Group<'_>) {
    if group.env.iter().any(|(name, _)| name == "TZ") {
        return;
    }
    let of_machine = || Some(fs::read_link("/etc/localtime").ok()?.to_str()?.split_once("zoneinfo/")?.1.to_owned());
    let zone = context
        .document
        .scope
        .variables
        .get("TZ")
        .map(|zone| zone.value.clone())
        .or_else(|| context.sources.sees_machine().then(of_machine)?);
    let zone = zone.unwrap_or_else(|| "UTC".to_owned());
    field.warn(format!("the time zone is set with TZ={zone} in place of this mount"), "set TZ in `environment` to choose it");
    group.env.push(("TZ".to_owned(), quoted(&zone)));
}

/// A path as a part of a volume's name.
fn slug(path: &str) -> String {
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-")
}

//! Binds whose files the node does not have. A few small files travel in the job, and all others in a pushed image.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::binds::{self, has_content};
use super::mounts::{self, Mount, slug};
use super::{Context, Group, files};
use crate::hcl::{Block, Expression};
use crate::project::{Content, Project, StorageKind};
use crate::text::Text;

const MAX_BYTES: u64 = 256 << 20;
const MAX_ENTRIES: usize = 100_000;
/// The limit for one bind in the job, if an image is possible. Each entry counts with [`files::ENTRY_BYTES`].
const MAX_BYTES_IN_JOB: u64 = 128 << 10;

#[derive(Debug)]
enum TreeError {
    TooLarge,
    Unreadable(PathBuf, io::Error),
}

/// A file, or a directory with all that is below it.
struct Tree {
    root: PathBuf,
    entries: Vec<(PathBuf, Metadata)>,
    bytes: u64,
}

impl Tree {
    /// The directories in `excluded` are listed without their files.
    fn read(path: &Path, excluded: &[PathBuf]) -> Result<Self, TreeError> {
        let unreadable = |path: &Path| {
            let path = path.to_owned();
            move |error| TreeError::Unreadable(path, error)
        };
        let metadata = fs::metadata(path).map_err(unreadable(path))?;
        let (root, first) = match path.parent().zip(path.file_name()).filter(|_| !metadata.is_dir()) {
            Some((parent, name)) => (parent, PathBuf::from(name)),
            None => (path, PathBuf::new()),
        };
        let (mut tree, mut open) = (Self { root: root.to_owned(), entries: Vec::new(), bytes: 0 }, vec![(first, metadata)]);
        while let Some((name, metadata)) = open.pop() {
            let full = root.join(&name);
            if metadata.is_dir() && !excluded.contains(&full) {
                let listed = fs::read_dir(&full).and_then(|entries| entries.take(MAX_ENTRIES).collect::<io::Result<Vec<_>>>());
                let mut listed = listed.map_err(unreadable(&full))?;
                listed.sort_by_key(|entry| std::cmp::Reverse(entry.file_name()));
                for entry in listed {
                    open.push((name.join(entry.file_name()), entry.metadata().map_err(unreadable(&entry.path()))?));
                }
            }
            tree.bytes += if metadata.is_file() { metadata.len() } else { 0 };
            // Sockets and pipes have no content.
            if metadata.is_dir() || metadata.is_file() || metadata.is_symlink() {
                tree.entries.push((name, metadata));
            }
            if tree.bytes > MAX_BYTES || tree.entries.len() + open.len() >= MAX_ENTRIES {
                return Err(TreeError::TooLarge);
            }
        }
        Ok(tree)
    }

    /// Whether templates can hold it. They know no links, no empty directories, and no owners and permissions of directories.
    fn fits_job(&self, context: &Context<'_>) -> bool {
        let owner = self.entries.first().map(|(_, metadata)| (metadata.uid(), metadata.gid()));
        let is_plain = |(index, (name, metadata)): (usize, &(PathBuf, Metadata))| {
            let has_files = || self.entries.get(index + 1).is_some_and(|(next, _)| next.starts_with(name));
            let is_usual = metadata.is_file() || (metadata.is_dir() && metadata.mode() & 0o7757 == 0o755 && has_files());
            is_usual && Some((metadata.uid(), metadata.gid())) == owner && name.to_str().is_some_and(|name| !name.contains("${"))
        };
        let bytes = self.bytes + (self.entries.len() * files::ENTRY_BYTES) as u64;
        // Base64 and the other blocks need room, too.
        let has_room = context.bytes_left.get() > pannier_jobspec::MAX_SOURCE / 2;
        bytes <= MAX_BYTES_IN_JOB && has_room && self.entries.iter().enumerate().all(is_plain)
    }

    /// Notes it for the caller to push. Returns what the job names it by.
    fn into_image(self, context: &Context<'_>, path: &Path, group: &mut Group<'_>) -> String {
        let origin = binds::origin(context, path);
        let words = slug(&origin.replace('_', "-")).to_ascii_lowercase();
        // Two paths can have the same words.
        let mark = origin.bytes().fold(0_u16, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        let name = format!("{}{words:.60}{mark:04x}", Project::content_prefix(&context.document.name));
        let content = Content { name, root: self.root, entries: self.entries.into_iter().map(|(name, _)| name).collect() };
        let placeholder = content.placeholder();
        group.contents.push(content);
        placeholder
    }
}

impl TreeError {
    fn message(&self, context: &Context<'_>, path: &Path) -> String {
        match self {
            Self::TooLarge => format!("{} has more than 256 MiB or {MAX_ENTRIES} files, which cannot be sent", context.sources.name(path)),
            Self::Unreadable(path, error) => format!("cannot read {}: {error}", context.sources.name(path)),
        }
    }
}

fn label(origin: &str) -> String {
    if origin.is_empty() { "bind_project".to_owned() } else { slug(&format!("bind/{origin}")) }
}

/// Refuses a new mount of `root` in the place of a volume that has the data of a directory below it.
pub fn check_nothing_is_hidden(context: &Context<'_>, mount: &Mount<'_>, root: &Path, writable: &[PathBuf]) {
    let (origin, name) = (binds::origin(context, root), |origin: &str| mounts::implied(context, &label(origin)).name);
    let prefix = format!("{}-", name(if origin.is_empty() { "/" } else { &origin }));
    let is_mounted = |volume: &String| writable.iter().any(|path| name(&binds::origin(context, path)) == *volume);
    let hidden = context.options.target.volumes.iter().find(|volume| volume.starts_with(&prefix) && !is_mounted(volume));
    if let Some(volume) = hidden.filter(|_| !has_volume(context, &origin)) {
        let help = format!(
            "mount that directory, too; or run `pannier compose down`, `pannier volume export {volume} DIRECTORY` and `pannier volume delete {volume}`"
        );
        mount.field.error(format!("{} would start without the data below it, which is in the volume {volume}", mount.source.value), help);
    }
}

/// For a file that asks for the directory `root` itself.
pub fn warn_that_volume_stays(context: &Context<'_>, mount: &Mount<'_>, root: &Path) {
    let origin = binds::origin(context, root);
    let volume = mounts::implied(context, &label(&origin)).name;
    let message = format!("`binds: local` has no effect on {}, because its data is in the volume {volume}", mount.source.value);
    let help = format!(
        "run `pannier compose down` and `pannier volume export {volume} DIRECTORY`, and replace ./{origin} with the exported files; \
         then run `pannier volume delete {volume}` and `pannier compose up --switch-volumes`"
    );
    mount.field.warn(message, help);
}

pub fn has_volume(context: &Context<'_>, origin: &str) -> bool {
    context.options.target.volumes.contains(&mounts::implied(context, &label(origin)).name)
}

/// Mounts a volume that gets no files, and takes those of the image.
pub fn empty_volume<'a>(context: &Context<'a>, mount: &Mount<'a>, origin: String, group: &mut Group<'a>) {
    let declaration = mounts::implied(context, &label(&origin));
    let looks_like_file = Path::new(&origin).extension().is_some_and(|extension| extension != "d");
    // `up` lists what each bind has become.
    let is_new = context.options.target.is_of_cluster && !has_volume(context, &origin);
    if looks_like_file || is_new || context.options.target.nodes.is_none() {
        let help =
            if looks_like_file { "if it should be a file, create it" } else { "declare a named volume to say so, and to back it up" };
        let message = format!(
            "{} is missing or empty, so the volume {:?} is mounted in its place, with the image's files",
            mount.source.value, declaration.name
        );
        mount.field.warn(message, help);
    }
    binds::note(mount, StorageKind::Volume { name: declaration.name.clone(), is_filled: false }, group);
    mounts::attach(mount, &label(&origin), declaration, origin, group);
}

/// Mounts the part `path` of the volume that stands for `root`.
pub fn volume<'a>(context: &Context<'a>, mount: &Mount<'a>, root: &Path, path: &Path, writable: &[PathBuf], group: &mut Group<'a>) {
    check_nothing_is_hidden(context, mount, root, writable);
    let has_own_volume =
        |other: &&PathBuf| other.starts_with(root) && *other != root && has_volume(context, &binds::origin(context, other));
    let excluded: Vec<PathBuf> = writable.iter().filter(has_own_volume).cloned().collect();
    mount_volume(context, mount, root, path, &excluded, group);
    mount_inner_volumes(context, mount, path, &outermost(excluded.iter().filter(|inner| inner.starts_with(path))), writable, group);
}

fn outermost<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> Vec<PathBuf> {
    let all: BTreeSet<&PathBuf> = paths.collect();
    all.iter().filter(|inner| !inner.ancestors().skip(1).any(|outer| all.contains(&outer.to_owned()))).map(|path| (*path).clone()).collect()
}

fn mount_inner_volumes<'a>(
    context: &Context<'a>,
    mount: &Mount<'a>,
    path: &Path,
    inner: &[PathBuf],
    writable: &[PathBuf],
    group: &mut Group<'a>,
) {
    for inner in inner {
        let target = Path::new(&mount.target).join(inner.strip_prefix(path).unwrap_or(inner)).display().to_string();
        let mut mount = mount.at(target);
        mount.source = Text::plain(&format!("./{}", binds::origin(context, inner)));
        volume(context, &mount, inner, inner, writable, group);
    }
}

/// The directories in `excluded` are sent without their files.
fn mount_volume<'a>(context: &Context<'a>, mount: &Mount<'a>, root: &Path, path: &Path, excluded: &[PathBuf], group: &mut Group<'a>) {
    let origin = binds::origin(context, root);
    if root == path && !root.exists() && !root.is_symlink() {
        return empty_volume(context, mount, origin, group);
    }
    let (declaration, mut setting) = (mounts::implied(context, &label(&origin)), mounts::setting(mount).with("no_copy", true));
    let name = declaration.name.clone();
    let below = if root.is_file() { root.file_name().map(Path::new) } else { path.strip_prefix(root).ok() };
    if let Some(below) = below.filter(|below| !below.as_os_str().is_empty()) {
        setting.set("subpath", below.to_string_lossy().as_ref());
    }
    if let Some(metadata) = fs::metadata(root).ok().filter(|_| context.sources.sees_machine()) {
        setting.set("owner", format!("{}:{}", metadata.uid(), metadata.gid()).as_str());
        if metadata.is_dir() {
            setting.set("mode", i64::from(metadata.mode() & 0o7777));
        }
    }
    let is_first = group.volumes.iter().all(|other| other.declaration.name != name);
    let mut is_filled = false;
    if is_first && context.sources.check_inside(root, mount.field.place).is_some() && has_content(root) {
        let sources = sources(context, mount, root, &name, excluded, group);
        is_filled = !sources.is_empty();
        if is_filled {
            setting.set("sync_from", Expression::texts(&sources.iter().map(String::as_str).collect::<Vec<_>>()));
        }
    }
    if context.options.target.nodes.is_none() && !mount.is_read_only {
        let message = format!("the volume {name:?} is mounted in the place of {}, and gets its changes", mount.source.value);
        mount.field.warn(message, "add `:ro` if the service only reads: a volume ties the project to one node");
    }
    group.config.push(setting);
    binds::note(mount, StorageKind::Volume { name, is_filled }, group);
    mounts::attach(mount, &label(&origin), declaration, origin, group);
    group.volumes.last_mut().into_iter().for_each(|used| used.is_filled = true);
}

/// Sends the files for a volume. Returns the directories of the task or the image that have them.
fn sources(
    context: &Context<'_>,
    mount: &Mount<'_>,
    root: &Path,
    volume: &str,
    excluded: &[PathBuf],
    group: &mut Group<'_>,
) -> Vec<String> {
    let target = &context.options.target;
    match Tree::read(root, excluded) {
        Ok(tree) if target.can_push && !tree.fits_job(context) => vec![tree.into_image(context, root, group)],
        Ok(_) => files::send_for_volume(context, mount, root, volume, excluded, group),
        Err(error) if target.volumes.contains(volume) => {
            mount.field.warn(error.message(context, root), format!("the volume {volume} keeps its files, and gets no changes from here"));
            Vec::new()
        }
        Err(error) => {
            let help = format!("copy it into its volume first: `pannier volume import {volume} {}`", context.sources.name(root));
            mount.field.error(error.message(context, root), help);
            Vec::new()
        }
    }
}

/// Mounts a read-only copy. The volumes of writable binds below it are mounted at their places.
pub fn copy<'a>(context: &Context<'a>, mount: &Mount<'a>, path: &Path, writable: &[PathBuf], group: &mut Group<'a>) {
    let excluded = outermost(writable.iter().filter(|other| other.starts_with(path) && other.is_dir()));
    match Tree::read(path, &excluded) {
        Ok(tree) if context.options.target.can_push && !tree.fits_job(context) => {
            let mut block = Block::new("image_mount").at(mount.field.place).with("target", mount.target.as_str());
            path.file_name()
                .filter(|_| path != tree.root)
                .into_iter()
                .for_each(|name| block.set("subpath", name.to_string_lossy().as_ref()));
            let image = tree.into_image(context, path, group);
            group.config.push(block.with("image", image.as_str()));
        }
        Ok(_) if path.is_dir() && !has_content(path) => return volume(context, mount, path, path, writable, group),
        Ok(_) => files::send(context, mount, path, &excluded, group),
        Err(error) => {
            mount.field.error(error.message(context, path), "put the files into the image, or into a volume with `pannier volume import`");
        }
    }
    binds::note(mount, StorageKind::Copy, group);
    mount_inner_volumes(context, mount, path, &excluded, writable, group);
}

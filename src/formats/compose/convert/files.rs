//! Files that travel with the job, as templates: the content of binds, `configs` and `secrets`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pannier_util::suggest::did_you_mean;
use pannier_util::text_file;

use super::mounts::Mount;
use super::{Context, Group, graph, machine_files};
use crate::field::{Field, Fields};
use crate::hcl::{Block, Expression, quoted};
use crate::text::{Text, is_secret_name};

pub const SEND_LESS: &str =
    "`pannier compose up` sends up to 256 MiB, with a token that may push images; otherwise, use the image or a volume";
/// What each file and directory counts beside its content: about the size of its block.
pub const ENTRY_BYTES: usize = 200;
/// A deeper directory is probably a cycle of links.
const MAX_DEPTH: usize = 30;
/// Pairs of delimiters, for a text that has `{{`.
const DELIMITERS: [(&str, &str); 3] = [("[[", "]]"), ("<%%", "%%>"), ("<<<pannier", "pannier>>>")];

/// How the files of one bind become templates.
struct Sending<'a> {
    mount: &'a Mount<'a>,
    /// Directories that are sent without their files.
    excluded: &'a [PathBuf],
    /// The container mounts the templates. Otherwise the node copies them into a volume.
    is_mounted: bool,
    keeps_owners: bool,
}

/// Sends a file or a directory of the project for a read-only mount.
pub fn send(context: &Context<'_>, mount: &Mount<'_>, path: &Path, excluded: &[PathBuf], group: &mut Group<'_>) {
    let destination = destination_of(mount);
    let sending = Sending { mount, excluded, is_mounted: true, keeps_owners: context.sources.sees_machine() && !group.is_earlier };
    if send_entry(context, &sending, path, &destination, 0, group).is_some() {
        let hidden = below_secrets(&destination);
        mount.bind(if group.templates.contains_key(&hidden) { &hidden } else { &destination }, group);
    }
}

/// For a service of an earlier release, whose writable binds are copies, too.
pub fn send_as_before(context: &Context<'_>, mount: &Mount<'_>, path: &Path, group: &mut Group<'_>) {
    send(context, mount, path, &[], group);
    if !mount.is_read_only {
        let message = format!("the container has a copy of {}; what it has written there is lost", context.sources.name(path));
        mount.field.warn(message, format!("`pannier compose cp` saves these files; {}", super::WHEN_REPLACED));
    }
}

/// Sends the files with which the node fills a volume. Returns the directories of the task that have them.
pub fn send_for_volume(
    context: &Context<'_>,
    mount: &Mount<'_>,
    path: &Path,
    volume: &str,
    excluded: &[PathBuf],
    group: &mut Group<'_>,
) -> Vec<String> {
    let directory = format!("local/volumes/{volume}");
    let destination =
        path.file_name().filter(|_| !path.is_dir()).map_or_else(|| directory.clone(), |name| format!("{directory}/{}", name.display()));
    let sending = Sending { mount, excluded, is_mounted: false, keeps_owners: context.sources.sees_machine() };
    send_entry(context, &sending, path, &destination, 0, group);
    let has_files = |directory: &String| group.templates.keys().any(|file| Path::new(file).starts_with(directory));
    [below_secrets(&directory), directory].into_iter().filter(has_files).collect()
}

pub fn inline(context: &Context<'_>, mount: &Mount<'_>, content: &Text, group: &mut Group<'_>) {
    let destination = if content.has_secret() { below_secrets(&destination_of(mount)) } else { destination_of(mount) };
    let bytes = content.value.as_bytes();
    if charge(context, mount.field, bytes.len() as u64).is_some() {
        let template = template(&destination, bytes, content.has_secret(), group).with("perms", "0755");
        group.templates.insert(destination.clone(), template.at(mount.field.place));
        mount.bind(&destination, group);
    }
}

/// Mounts a file with this content, which is no secret.
pub fn send_bytes(context: &Context<'_>, mount: &Mount<'_>, bytes: &[u8], group: &mut Group<'_>) {
    let destination = format!("local/machine{}", mount.source.value);
    if charge(context, mount.field, bytes.len() as u64).is_some() {
        let template = template(&destination, bytes, false, group);
        group.templates.insert(destination.clone(), template.at(mount.field.place));
        mount.bind(&destination, group);
    }
}

/// One name for the whole target, so that a mount inside another one has its own files.
fn destination_of(mount: &Mount<'_>) -> String {
    format!("local/binds/{}", mount.target.trim_matches('/').replace('_', "__").replace('/', "_"))
}

/// `alloc fs` does not show the files there.
fn below_secrets(destination: &str) -> String {
    destination.replacen("local/", "secrets/", 1)
}

fn charge(context: &Context<'_>, field: Field<'_>, bytes: u64) -> Option<()> {
    let left = usize::try_from(bytes).ok().and_then(|bytes| context.bytes_left.get().checked_sub(bytes.saturating_add(ENTRY_BYTES)));
    if left.is_none() {
        field.error("with this, the files that are sent with the job are larger than 1 MiB", SEND_LESS);
    }
    left.map(|left| context.bytes_left.set(left))
}

fn send_entry(
    context: &Context<'_>,
    sending: &Sending<'_>,
    path: &Path,
    destination: &str,
    depth: usize,
    group: &mut Group<'_>,
) -> Option<()> {
    let (sources, mount, field) = (context.sources, sending.mount, sending.mount.field);
    let failed = |error: std::io::Error| field.error(format!("cannot read {}: {error}", sources.name(path)), "use a named volume for data");
    sources.check_inside(path, field.place)?;
    let metadata = fs::metadata(path).map_err(failed).ok()?;
    charge(context, field, if metadata.is_file() { metadata.len() } else { 0 })?;
    if depth > MAX_DEPTH || destination.contains("${") || path.to_str().is_none() {
        field.error(format!("{} cannot be sent: its path is too deep, or has `${{` or is not UTF-8", sources.name(path)), "rename it");
        return None;
    }
    if !metadata.is_dir() {
        let bytes = sources.read_inside(path, field.place)?;
        let is_executable = metadata.mode() & 0o100 != 0;
        let is_secret = is_secret_file(path, &bytes);
        if metadata.mode() & 0o004 == 0 && !sending.keeps_owners {
            let message = format!("every user of the container can read the copy of {}, unlike the file", sources.name(path));
            field.warn(message, "an entry of `secrets` can have a `mode` and a `uid`");
        }
        let stored = if is_secret { below_secrets(destination) } else { destination.to_owned() };
        if is_secret && depth > 0 && sending.is_mounted {
            // The directory gets an empty file, and the secret is mounted on it.
            let empty = template(destination, b"", false, group).at(field.place);
            group.templates.insert(destination.to_owned(), empty);
            let below = destination.strip_prefix(&destination_of(mount)).unwrap_or_default();
            let options = if mount.is_read_only { ":ro" } else { "" };
            group.binds.push(quoted(&format!("{stored}:{}{below}{options}", mount.target.trim_end_matches('/'))));
        }
        let mut template = template(&stored, &bytes, is_secret, group).at(field.place);
        let mode = if sending.keeps_owners { metadata.mode() & 0o777 } else { 0o644 | (u32::from(is_executable) * 0o111) };
        if mode != 0o644 {
            template.set("perms", format!("{mode:04o}").as_str());
        }
        if sending.keeps_owners && sending.is_mounted {
            let owners = [("uid", metadata.uid()), ("gid", metadata.gid())];
            owners.into_iter().filter(|(_, id)| *id != 0).for_each(|(key, id)| template.set(key, i64::from(id)));
        }
        group.templates.insert(stored, template);
        return Some(());
    }
    if sending.excluded.iter().any(|excluded| excluded == path) {
        // A volume is mounted there, and needs the directory.
        let placeholder = format!("{destination}/.keep");
        if sending.is_mounted {
            let empty = template(&placeholder, b"", false, group).at(field.place);
            group.templates.insert(placeholder, empty);
        }
        return Some(());
    }
    // The limit ends the listing of a huge directory.
    let entries = fs::read_dir(path).map_err(failed).ok()?.take(context.bytes_left.get() / ENTRY_BYTES + 1);
    let mut names: Vec<_> = entries.map(|entry| entry.map(|entry| entry.file_name())).collect::<Result<_, _>>().map_err(failed).ok()?;
    names.sort();
    for name in names {
        send_entry(context, sending, &path.join(&name), &format!("{destination}/{}", name.display()), depth + 1, group)?;
    }
    Some(())
}

fn is_secret_file(path: &Path, bytes: &[u8]) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_plain = path.extension().is_none() || text_file::has_extension(path, &["txt", "key"]);
    name.starts_with(".env")
        || name.ends_with(".env")
        || is_plain && is_secret_name(&name)
        || std::str::from_utf8(bytes).is_ok_and(|text| text.contains("PRIVATE KEY-----"))
}

/// A template that writes exactly `bytes`.
fn template(destination: &str, bytes: &[u8], is_secret: bool, group: &mut Group<'_>) -> Block {
    let block = Block::new("template").with("destination", destination).with("change_mode", "noop");
    let text = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    if is_secret && !bytes.is_empty() {
        let name = format!("file_{}", destination.rsplit('/').next().unwrap_or_default());
        let item = group.references.store(&name, &text.map_or_else(|| STANDARD.encode(bytes), str::to_owned));
        let action = if text.is_some() { format!(".{item}") } else { format!(".{item} | base64Decode") };
        return block.with("data", from_variable(&group.references.path, &action).as_str());
    }
    let text = text.filter(|text| !text.is_empty());
    match (text, DELIMITERS.into_iter().find(|(left, _)| text.is_some_and(|text| !text.contains(left)))) {
        (Some(text), _) if !text.contains("{{") => block.with("data", Expression::document(text)),
        (Some(text), Some((left, right))) => {
            block.with("left_delimiter", left).with("right_delimiter", right).with("data", Expression::document(text))
        }
        _ => block.with("data", format!("{{{{ base64Decode \"{}\" }}}}", STANDARD.encode(bytes)).as_str()),
    }
}

fn from_variable(path: &str, action: &str) -> String {
    format!("{{{{ with nomadVar {path:?} }}}}{{{{ {action} }}}}{{{{ end }}}}")
}

/// The `secrets` and `configs` of a service.
pub fn grants(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    for (key, declared) in [("secrets", &context.secrets), ("configs", &context.configs)] {
        for item in service.items(key) {
            grant(context, item, declared, group);
        }
    }
}

fn grant(context: &Context<'_>, item: Field<'_>, declared: &[Field<'_>], group: &mut Group<'_>) -> Option<()> {
    let is_secret = item.key == "secrets";
    let (name, target, mode, owners) = if item.is_map() {
        let fields = item.fields();
        let (target, mode) = (fields.text("target"), fields.get("mode").and_then(|mode| mode.mode()));
        let owners = ["uid", "gid"].map(|key| Some((key, fields.get(key)?.count()?)));
        (fields.require("source")?.text()?, target, mode, owners)
    } else {
        (item.text()?, None, None, [None; 2])
    };
    let Some(declaration) = declared.iter().find(|known| known.key == name) else {
        let help = did_you_mean(name, declared.iter().map(|known| known.key));
        item.error(format!("{name:?} is not declared"), help.unwrap_or_else(|| format!("add it to `{}` at the top of the file", item.key)));
        return None;
    };
    let target = Path::new(if is_secret { "/run/secrets" } else { "/" }).join(target.unwrap_or(name)).display().to_string();
    let destination = match target.strip_prefix("/run/secrets") {
        Some(rest) if is_secret => format!("secrets{rest}"),
        _ if is_secret => format!("secrets/files{target}"),
        _ => format!("local/configs{target}"),
    };
    // Only a copy can have another mode or owner than the file.
    let is_as_it_is = mode.is_none() && owners.iter().all(Option::is_none);
    let bind_target = is_as_it_is.then_some(target.as_str());
    let mut template = content(context, *declaration, &destination, bind_target, is_secret, group)?.at(item.place);
    template.set("perms", format!("{:04o}", mode.unwrap_or_else(|| default_mode(context, *declaration))).as_str());
    owners.into_iter().flatten().for_each(|(key, id)| template.set(key, i64::from(id)));
    group.binds.push(quoted(&format!("{destination}:{target}:ro")));
    group.templates.insert(destination, template);
    Some(())
}

/// Reads the older form `external: {name: NAME}`.
fn external_name<'a>(context: &Context<'_>, declaration: Field<'a>) -> Option<&'a str> {
    let name = graph::peek(graph::peek(declaration, "external")?, "name")?.node.text()?;
    context.note_legacy("`external.name` of a secret or config is ignored");
    context.defaults.is_docker().then_some(name)
}

fn default_mode(context: &Context<'_>, declaration: Field<'_>) -> u32 {
    let path = graph::peek(declaration, "file").filter(|file| !file.is_null()).and_then(|file| file.path());
    let is_executable = path.is_some_and(|path| fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o100 != 0));
    if is_executable {
        context.note_legacy("`configs` are not executable");
    }
    if is_executable && context.defaults.is_docker() { 0o555 } else { 0o444 }
}

/// The template for an entry of the top-level `secrets` or `configs`. `None` after an error, or if the file itself is mounted at
/// `bind_target`.
fn content(
    context: &Context<'_>,
    declaration: Field<'_>,
    destination: &str,
    bind_target: Option<&str>,
    is_secret: bool,
    group: &mut Group<'_>,
) -> Option<Block> {
    let fields = declaration.fields();
    fields.unsupported(&["driver", "driver_opts", "template_driver"], "use `file`, `environment` or `external`");
    fields.without_effect(&["labels"], "remove it");
    let name = fields.text("name").or_else(|| external_name(context, declaration)).unwrap_or(declaration.key);
    let is_external = fields.get("external").is_some_and(|external| external.is_map() || external.flag() == Some(true));
    let (bytes, has_secret) = match (fields.get("file"), fields.get("environment"), fields.get("content")) {
        (None, None, None) if is_external && group.role.is_scheduled && !group.role.is_global => {
            let help = "write `environment: NAME` instead of `external`, and store the value with `pannier compose env set`";
            declaration.error(format!("{:?} has a schedule, so it cannot read {name:?}", group.service.name), help);
            return None;
        }
        (None, None, None) if is_external => {
            let path = format!("nomad/jobs/{}", group.service.job);
            let help = format!("the service waits for it: `pannier var put {path} {name}=@FILE`");
            declaration.warn(format!("{name:?} is read from the variable {path}"), help);
            let data = from_variable(&path, &format!("index . {name:?}"));
            return Some(Block::new("template").with("destination", destination).with("data", data.as_str()));
        }
        (Some(file), None, None) => {
            let path = file.path()?;
            if let Some(target) = bind_target
                && let Some(real) = machine_files::on_node(context, &path, group)
            {
                machine_files::bind(context, file, real, target, group);
                return None;
            }
            let bytes = context.sources.read_inside(&path, file.place)?;
            let has_secret = is_secret_file(&path, &bytes);
            (bytes, has_secret)
        }
        (None, Some(variable), None) => {
            let value = context.sources.variable(variable.place, variable.text()?).map(|text| text.value);
            if value.is_none() {
                variable.error(format!("the variable {} needs a value", variable.text()?), "set it in `.env` or in the shell");
            }
            (value?.into_bytes(), true)
        }
        (None, None, Some(content)) => content.marked().map(|text| (text.value.clone().into_bytes(), text.has_secret()))?,
        _ => return declaration.expected("a mapping with one of `file`, `environment`, `content` and `external`"),
    };
    charge(context, declaration, bytes.len() as u64)?;
    Some(template(destination, &bytes, is_secret || has_secret, group))
}

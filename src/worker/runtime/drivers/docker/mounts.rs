//! Reads `volumes`, `mount` and `mounts` of a job. [`super::places`] resolves the sources on the node.
//!
//! The driver options `type = "none"`, `o = "bind"` and `device` of a volume bind an existing directory of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use crate::drivers::reader::{Reader, inner, pairs, scalar};
use pannier_isolation::plan::{Propagation, RemoteMount, TmpfsAccess};
use pannier_model::ConfigValue;

/// The default of `--mount type=tmpfs`.
const TMPFS_MODE: u32 = 0o1777;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// Absolute path in the container.
    pub target: PathBuf,
    pub source: Source,
    pub read_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A path on the node. A relative path is below the task's directory.
    Path {
        path: PathBuf,
        propagation: Propagation,
        create: bool,
    },
    /// A named volume. `None`: a new, empty volume for each start, or with `keep_rootfs` for each allocation.
    Volume {
        name: Option<String>,
        subpath: PathBuf,
        copy: bool,
    },
    /// A volume whose driver options bind a directory of the node.
    BoundVolume {
        directory: PathBuf,
        subpath: PathBuf,
        copy: bool,
    },
    Remote(RemoteMount),
    Tmpfs {
        size: Option<u64>,
        mode: u32,
        access: TmpfsAccess,
    },
}

/// The mounts of all three keys.
pub fn read(reader: &mut Reader<'_>) -> Vec<Mount> {
    let uses_driver = reader.text("volume_driver").is_some();
    let mut mounts = reader.parse_all("volumes", |text| short(text, uses_driver));
    for key in ["mount", "mounts"] {
        for (path, block) in reader.blocks(key) {
            mounts.extend(reader.parse_block(&path, block, long));
        }
    }
    mounts
}

/// A new volume for each `VOLUME` of an image, unless that directory is in one of the task's other mounts.
pub fn of_image(volumes: &[String], others: &[&Path]) -> Vec<Mount> {
    let targets = volumes.iter().filter_map(|volume| target(&format!("/{}", volume.trim_start_matches('/'))).ok());
    let system = ["/dev", "/proc", "/sys"].map(Path::new);
    let targets: BTreeSet<PathBuf> =
        targets.filter(|target| !others.iter().chain(&system).any(|other| target.starts_with(other))).collect();
    let volume = Source::Volume { name: None, subpath: PathBuf::new(), copy: true };
    targets.into_iter().map(|target| Mount { target, source: volume.clone(), read_only: false }).collect()
}

/// Parses `source:target[:options]`. Without a volume driver, `source` is always a path, as in Nomad.
fn short(text: &str, uses_driver: bool) -> Result<Mount, String> {
    let mut parts = text.split(':');
    let (source, destination, options) = (parts.next().unwrap_or_default(), parts.next(), parts.next().unwrap_or_default());
    let (Some(destination), None, false) = (destination, parts.next(), source.is_empty()) else {
        return Err(format!("{text:?} must be \"source:target\" or \"source:target:ro\""));
    };
    let (mut read_only, mut propagation, mut copy) = (false, Propagation::Private, true);
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => read_only = true,
            "nocopy" => copy = false,
            // Ignored: SELinux labels, which containers do not have here, and hints for other operating systems.
            "rw" | "z" | "Z" | "cached" | "delegated" | "consistent" => {}
            other => propagation = parse_propagation(other).ok_or_else(|| format!("{text:?} has the unknown option {other:?}"))?,
        }
    }
    let is_name = uses_driver && !source.contains('/');
    let source = match is_name {
        true => Source::Volume { name: Some(volume_name(source)?), subpath: PathBuf::new(), copy },
        false => Source::Path { path: source.into(), propagation, create: true },
    };
    Ok(Mount { target: target(destination)?, source, read_only })
}

fn long(block: &ConfigValue) -> Result<Mount, String> {
    let text = |key: &str| block.get(key).and_then(scalar).filter(|text| !text.is_empty());
    let is_true = |block: &ConfigValue, key: &str| block.get(key).and_then(scalar).is_some_and(|value| value == "true");
    let kind = text("type").unwrap_or_else(|| "volume".to_owned());
    let mut read_only = is_true(block, "readonly");
    let source = match kind.as_str() {
        "bind" => {
            let path = text("source").ok_or("a mount of type \"bind\" needs a `source`")?.into();
            let wanted =
                inner(block, "bind_options").and_then(|options| scalar(options.get("propagation")?)).filter(|text| !text.is_empty());
            let propagation = wanted.map_or(Ok(Propagation::Private), |wanted| {
                parse_propagation(&wanted).ok_or_else(|| format!("bind_options.propagation: {wanted:?} is unknown; one is \"rslave\""))
            })?;
            Source::Path { path, propagation, create: false }
        }
        "volume" => {
            let options = inner(block, "volume_options");
            let driver = options.and_then(|options| scalar(inner(options, "driver_config")?.get("name")?));
            if let Some(driver) = driver.filter(|driver| !matches!(driver.as_str(), "" | "local")) {
                return Err(format!("volume_options.driver_config: there is no volume driver {driver:?}, only \"local\""));
            }
            let subpath = options.and_then(|options| scalar(options.get("subpath")?)).map(PathBuf::from).unwrap_or_default();
            if !subpath.components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(format!("volume_options.subpath must be a path below the volume, not {}", subpath.display()));
            }
            let copy = !options.is_some_and(|options| is_true(options, "no_copy"));
            let name = text("source").map(|name| volume_name(&name)).transpose()?;
            let driver_options = pairs(options.and_then(|options| inner(options, "driver_config")?.get("options")));
            let option = |key: &str| driver_options.get(key).map_or("", String::as_str);
            let in_options = |problem| format!("volume_options.driver_config.options: {problem}");
            if let Some(key) = driver_options.keys().find(|key| !matches!(key.as_str(), "device" | "o" | "type")) {
                return Err(in_options(format!("{key:?} is not supported; there are type, device and o")));
            }
            if driver_options.is_empty() {
                Source::Volume { name, subpath, copy }
            } else if let Some(remote) = super::remote::read(option("type"), option("device"), option("o"), &subpath, copy) {
                let remote = remote.map_err(in_options)?;
                read_only |= remote.options.iter().any(|(name, _)| name == "ro");
                Source::Remote(remote)
            } else {
                let (directory, is_read_only) = bound_directory(&driver_options).map_err(in_options)?;
                read_only |= is_read_only;
                Source::BoundVolume { directory, subpath, copy }
            }
        }
        "tmpfs" => {
            let option = |key: &str| match inner(block, "tmpfs_options").and_then(|options| scalar(options.get(key)?)) {
                Some(value) => {
                    value.parse::<u64>().map(Some).map_err(|_| format!("tmpfs_options.{key} must be a number from 0 on, not {value}"))
                }
                None => Ok(None),
            };
            let mode = option("mode")?.filter(|mode| *mode != 0).map_or(Ok(TMPFS_MODE), |mode| {
                u32::try_from(mode).ok().filter(|mode| *mode <= 0o7777).ok_or_else(|| format!("tmpfs_options.mode: {mode} is no file mode"))
            });
            let id = |key: &str| -> Result<u32, String> {
                u32::try_from(option(key)?.unwrap_or(0)).map_err(|_| format!("tmpfs_options.{key} is too large"))
            };
            let no_exec = inner(block, "tmpfs_options").is_some_and(|options| is_true(options, "noexec"));
            let access = TmpfsAccess { uid: id("uid")?, gid: id("gid")?, no_exec };
            Source::Tmpfs { size: option("size")?.filter(|size| *size > 0), mode: mode?, access }
        }
        other => return Err(format!("type must be bind, volume or tmpfs, not {other:?}")),
    };
    Ok(Mount { target: target(&text("target").ok_or("a mount needs a `target`")?)?, source, read_only })
}

/// Reads the options of the volume driver `local`. Returns the directory that they bind, and whether it is read-only. The errors do not quote
/// `o`, which may contain a password.
fn bound_directory(options: &BTreeMap<String, String>) -> Result<(PathBuf, bool), String> {
    let option = |key: &str| options.get(key).map_or("", String::as_str);
    let flags: Vec<&str> = option("o").split(',').map(str::trim).filter(|flag| !flag.is_empty()).collect();
    if !flags.iter().any(|flag| matches!(*flag, "bind" | "rbind")) {
        return Err(match option("type") {
            "tmpfs" => "use a mount with `type = \"tmpfs\"` instead".to_owned(),
            "" | "none" | "bind" => "a directory of the node needs `o = \"bind\"`".to_owned(),
            kind => {
                format!("pannier mounts no {kind} file systems: mount it on the node, and use a `host_volume` or a mount of type \"bind\"")
            }
        });
    }
    if !flags.iter().all(|flag| matches!(*flag, "bind" | "rbind" | "defaults" | "ro" | "rw")) {
        return Err("`o` can only have bind, rbind, ro and rw".to_owned());
    }
    match Path::new(option("device")) {
        directory if directory.is_absolute() => Ok((directory.to_owned(), flags.contains(&"ro"))),
        _ => Err("`device` must be the absolute path of a directory of the node".to_owned()),
    }
}

pub fn target(text: &str) -> Result<PathBuf, String> {
    let path = Path::new(text);
    let is_plain = path.components().all(|part| !matches!(part, Component::ParentDir));
    match path.is_absolute() && is_plain && path != Path::new("/") {
        true => Ok(path.to_owned()),
        false => Err(format!("the path in the container must be absolute and not /, unlike {text:?}")),
    }
}

/// Docker's rule for names. It also excludes paths.
fn volume_name(name: &str) -> Result<String, String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    match is_plain && name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        true => Ok(name.to_owned()),
        false => Err(format!("{name:?} is no volume's name: letters, digits, `_`, `.` and `-` make one")),
    }
}

fn parse_propagation(text: &str) -> Option<Propagation> {
    match text {
        "private" | "rprivate" => Some(Propagation::Private),
        "slave" | "rslave" => Some(Propagation::Slave),
        "shared" | "rshared" => Some(Propagation::Shared),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(source: &str) -> Source {
        Source::Path { path: source.into(), propagation: Propagation::Private, create: true }
    }

    #[test]
    fn volumes_are_paths_with_a_target() {
        let mount = |source, read_only| Ok(Mount { target: "/data".into(), source, read_only });
        assert_eq!(short("local/x:/data", false), mount(path("local/x"), false));
        assert_eq!(short("/srv:/data:ro,z", false), mount(path("/srv"), true));
        assert_eq!(short("db:/data", false), mount(path("db"), false));
        let volume = Source::Volume { name: Some("db".into()), subpath: PathBuf::new(), copy: false };
        assert_eq!(short("db:/data:nocopy", true), mount(volume, false));
        for wrong in ["/data", ":/data", "a:b", "a:/", "a:/x/../y", "a:/b:fast", "a:/b:ro:x", ""] {
            assert!(short(wrong, false).is_err(), "{wrong}");
        }
        assert!(short("..:/data", true).unwrap_err().contains("no volume's name"));
    }

    #[test]
    fn driver_options_bind_a_directory_or_are_refused() {
        let read = |kind: &str, flags: &str, device: &str| {
            bound_directory(
                &[("type", kind), ("o", flags), ("device", device)].map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            )
        };
        assert_eq!(read("none", "bind", "/srv"), Ok(("/srv".into(), false)));
        assert_eq!(read("", "ro, bind", "/srv"), Ok(("/srv".into(), true)));
        assert!(read("ceph", "addr=10.0.0.1,rw", ":/export").unwrap_err().contains("host_volume"));
        assert!(!read("davfs", "password=hidden", "//nas/share").unwrap_err().contains("hidden"));
        for (kind, flags, device) in [("none", "", "/srv"), ("none", "bind", "srv"), ("none", "bind,uid=7", "/srv"), ("tmpfs", "", "tmpfs")]
        {
            assert!(read(kind, flags, device).is_err(), "{kind} {flags} {device}");
        }
    }

    #[test]
    fn volumes_of_an_image_never_cover_the_tasks_mounts() {
        let volumes = ["/db/data", "/db", "cache", "/cache/", "/", "/sys/fs/cgroup", "/var"].map(str::to_owned);
        let mounts = of_image(&volumes, &[Path::new("/db"), Path::new("/var/log")]);
        assert_eq!(mounts.iter().map(|mount| &*mount.target).collect::<Vec<_>>(), ["/cache", "/var"].map(Path::new));
    }

    #[test]
    fn blocks_are_read_by_their_type() {
        let map =
            |pairs: &[(&str, ConfigValue)]| ConfigValue::Map(pairs.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect());
        let text = |text: &str| ConfigValue::String(text.to_owned());
        let of = |kind: &str, more: &[(&str, ConfigValue)]| {
            let pairs: Vec<_> = [("type", text(kind)), ("target", text("/x"))].into_iter().chain(more.iter().cloned()).collect();
            long(&map(&pairs)).map(|mount| mount.source)
        };
        let options = ConfigValue::List(vec![map(&[("size", ConfigValue::Int(4096)), ("mode", ConfigValue::Int(0o700))])]);
        assert_eq!(
            of("tmpfs", &[("tmpfs_options", options)]),
            Ok(Source::Tmpfs { size: Some(4096), mode: 0o700, access: TmpfsAccess::default() })
        );
        let options = map(&[("propagation", text("rslave"))]);
        let expected = Source::Path { path: "/srv".into(), propagation: Propagation::Slave, create: false };
        assert_eq!(of("bind", &[("source", text("/srv")), ("bind_options", options)]), Ok(expected));
        assert_eq!(of("volume", &[]), Ok(Source::Volume { name: None, subpath: PathBuf::new(), copy: true }));
        let options = map(&[("subpath", text("../x"))]);
        for (kind, more) in
            [("bind", vec![]), ("npipe", vec![]), ("volume", vec![("source", text("a/b"))]), ("volume", vec![("volume_options", options)])]
        {
            assert!(of(kind, &more).is_err(), "{kind} {more:?}");
        }
    }
}

//! Resolves the sources of a container's mounts and devices on this node, and checks whether the operator allows them.

use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use nix::libc::{O_DIRECTORY, O_NOFOLLOW};

use super::mounts::{Mount, Source};
use super::options::{DockerOptions, StorePlace};
use crate::driver::TaskContext;
use crate::kept_root;
use pannier_isolation::plan::{DevicePlan, MountKind, MountPlan};

const VOLUMES_ARE_OFF: &str =
    "this node mounts only what is below the allocation's directory: its docker plugin does not say `volumes { enabled = true }`";

/// The mounts of a container. `Err`: the job is invalid or needs something that this node does not allow.
pub fn mounts(
    mounts: &[Mount],
    keeps_volumes: bool,
    context: &TaskContext,
    allows_paths: bool,
    store: &StorePlace,
) -> Result<Vec<MountPlan>, String> {
    if allows_paths {
        // The check comes first, because another mount may create a directory below a missing source.
        mounts.iter().try_for_each(|mount| require_source(mount, context))?;
    }
    let mut plans = Vec::new();
    for (index, mount) in mounts.iter().enumerate() {
        let kind = match &mount.source {
            Source::Tmpfs { size, mode, access } => MountKind::Tmpfs { size: *size, mode: *mode, access: *access },
            Source::Path { path, propagation, create } => {
                let own = own_path(path, context);
                if let Ok(below) = own.strip_prefix(&context.alloc_dir) {
                    let source = within(&context.alloc_dir, below, *create)?;
                    if fs::canonicalize(&context.task_dir).is_ok_and(|task_dir| task_dir.starts_with(&source)) {
                        open_task_dir(&context.task_dir).map_err(|error| format!("cannot mount {}: {error}", path.display()))?;
                    }
                    MountKind::Plain { source, propagation: *propagation, copy: false }
                } else if allows_paths {
                    if *create && !own.exists() {
                        fs::create_dir_all(&own).map_err(|error| format!("cannot make {}: {error}", own.display()))?;
                    }
                    MountKind::Bind { source: own, recursive: true, propagation: *propagation }
                } else {
                    return Err(format!("cannot mount {}: {VOLUMES_ARE_OFF}", path.display()));
                }
            }
            Source::Remote(remote) if !allows_paths => return Err(format!("cannot mount {}: {VOLUMES_ARE_OFF}", remote.device)),
            Source::Remote(remote) => MountKind::Remote(remote.clone()),
            Source::BoundVolume { directory, .. } if !allows_paths => {
                return Err(format!("cannot mount {}: {VOLUMES_ARE_OFF}", directory.display()));
            }
            Source::BoundVolume { directory, subpath, copy } => {
                MountKind::Plain { source: within(directory, subpath, true)?, propagation: Default::default(), copy: *copy }
            }
            Source::Volume { name, subpath, copy } => {
                let volume = match name {
                    Some(name) if allows_paths => store.volumes.join(name),
                    Some(name) => return Err(format!("cannot mount the volume {name:?}: {VOLUMES_ARE_OFF}")),
                    None if keeps_volumes => kept_root::volume(context, &mount.target)
                        .map_err(|error| format!("cannot make the volume at {}: {error}", mount.target.display()))?,
                    None => context.run_dir.join(format!("{}{index}", kept_root::TEMPORARY_VOLUME)),
                };
                fs::create_dir_all(&volume).map_err(|error| format!("cannot make the volume {}: {error}", volume.display()))?;
                MountKind::Plain { source: within(&volume, subpath, true)?, propagation: Default::default(), copy: *copy }
            }
        };
        plans.push(MountPlan { destination: mount.target.clone(), kind, read_only: mount.read_only });
    }
    Ok(plans)
}

/// Fails if the mount needs a path of the node that does not exist.
fn require_source(mount: &Mount, context: &TaskContext) -> Result<(), String> {
    let target = mount.target.display();
    let problem = match &mount.source {
        Source::Path { path, create: false, .. } => {
            let source = own_path(path, context);
            if source.starts_with(&context.alloc_dir) || source.exists() {
                return Ok(());
            }
            format!("cannot mount {} at {target}: it does not exist on this node", source.display())
        }
        Source::BoundVolume { directory, .. } if !directory.is_dir() => {
            format!("cannot mount the volume at {target}: this node has no directory {}", directory.display())
        }
        _ => return Ok(()),
    };
    Err(format!("{problem}; mount its disk, or create it"))
}

/// Lets every user of a container that mounts its task's directory enter it. That directory no longer keeps the node's users out then, so
/// only the container's first user may use the secrets.
fn open_task_dir(task_dir: &Path) -> io::Result<()> {
    for (dir, mode) in [(&*task_dir.join("secrets"), 0o700), (task_dir, 0o755)] {
        // A task may have replaced it by a link.
        let dir = OpenOptions::new().read(true).custom_flags(O_DIRECTORY | O_NOFOLLOW).open(dir)?;
        dir.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Resolves a path relative to the task's directory. `/alloc`, `/local` and `/secrets` refer to the same directories as in the
/// `NOMAD_*_DIR` variables.
fn own_path(path: &Path, context: &TaskContext) -> PathBuf {
    let seen = [
        ("/alloc", context.alloc_dir.join("alloc")),
        ("/local", context.task_dir.join("local")),
        ("/secrets", context.task_dir.join("secrets")),
    ];
    let named = seen.iter().find_map(|(inside, dir)| Some(dir.join(path.strip_prefix(inside).ok()?)));
    let path = named.unwrap_or_else(|| context.task_dir.join(path));
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => {
                plain.pop();
            }
            Component::CurDir => {}
            part => plain.push(part),
        }
    }
    plain
}

/// Resolves a path below `root`. Fails if a link, which a task may have created, leads out of `root`.
pub fn within(root: &Path, below: &Path, create: bool) -> Result<PathBuf, String> {
    let path = root.join(below);
    let failed = |error: io::Error| format!("cannot use {}: {error}", below.display());
    let root = fs::canonicalize(root).map_err(failed)?;
    let existing = path.ancestors().find(|path| fs::symlink_metadata(path).is_ok()).unwrap_or(&path);
    let real = fs::canonicalize(existing).map_err(failed)?;
    if !real.starts_with(&root) {
        return Err(format!("{} is a link that leads out of the allocation's directory", below.display()));
    }
    if existing == path {
        return Ok(real);
    }
    if !create {
        return Err(format!("there is no {}", below.display()));
    }
    let path = real.join(path.strip_prefix(existing).unwrap_or(Path::new("")));
    fs::create_dir_all(&path).map_err(failed)?;
    Ok(path)
}

/// Resolves a device that a job names. A disk needs `allow_privileged`, since it gives access to all its data.
pub fn device(device: &DevicePlan, options: &DockerOptions) -> Result<DevicePlan, String> {
    let name = device.source.display();
    let source = fs::canonicalize(&device.source).map_err(|error| format!("cannot use the device {name}: {error}"))?;
    let kind = fs::metadata(&source).map_err(|error| format!("cannot use the device {name}: {error}"))?.file_type();
    if !source.starts_with("/dev") || !(kind.is_char_device() || kind.is_block_device() || kind.is_dir()) {
        return Err(format!("{name} is not a device"));
    }
    if !options.allow_privileged && holds_disk(&source) {
        return Err(format!(
            "this node gives no disks to containers, such as {name}: its docker plugin does not say `allow_privileged = true`"
        ));
    }
    Ok(DevicePlan { source, destination: device.destination.clone() })
}

fn holds_disk(path: &Path) -> bool {
    let Ok(kind) = fs::symlink_metadata(path).map(|found| found.file_type()) else { return false };
    kind.is_block_device() || kind.is_dir() && fs::read_dir(path).into_iter().flatten().flatten().any(|entry| holds_disk(&entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_lead_out_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(dir.path()).unwrap().join("alloc");
        fs::create_dir_all(root.join("web/local/real")).unwrap();
        std::os::unix::fs::symlink("/etc", root.join("web/local/out")).unwrap();
        std::os::unix::fs::symlink("real", root.join("web/local/in")).unwrap();
        let within = |path: &str, create| within(&root, Path::new(path), create);
        assert_eq!(within("web/local/in", false), Ok(root.join("web/local/real")));
        assert_eq!(within("web/local/in/new", true), Ok(root.join("web/local/real/new")));
        assert!(within("web/local/missing", false).unwrap_err().contains("there is no"));
        for out in ["web/local/out", "web/local/out/new"] {
            assert!(within(out, true).unwrap_err().contains("leads out"), "{out}");
        }
    }

    #[test]
    fn files_are_no_devices() {
        let plan = |path: &str| DevicePlan { source: path.into(), destination: "/dev/x".into() };
        let options = DockerOptions::default();
        assert_eq!(device(&plan("/dev/null"), &options), Ok(DevicePlan { source: "/dev/null".into(), destination: "/dev/x".into() }));
        assert!(device(&plan("/etc/passwd"), &options).unwrap_err().contains("is not a device"));
    }
}

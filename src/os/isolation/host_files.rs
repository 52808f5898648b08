//! Opens everything that comes from the host as file descriptors, before the process leaves the host's file system.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;

use crate::error::{Context as _, IsolationError};
use crate::plan::{IsolationPlan, MountKind, MountPlan, Namespace, NetworkPlan, Propagation, RootPlan};
use crate::{mount_api, mount_point, remote_mount, system_files, volume};

/// Everything in a task's environment that comes from the host.
pub(crate) struct HostFiles {
    pub network: Option<File>,
    pub root: Vec<HostMount>,
    pub mounts: Vec<HostMount>,
    pub devices: Vec<HostMount>,
    /// The host's `/dev`, for privileged tasks.
    pub dev: Option<OwnedFd>,
}

impl HostFiles {
    /// A new volume gets the files of the image, also if it is inside another mount, as `/app/node_modules` often is.
    pub fn attach_mounts(&self) -> Result<(), IsolationError> {
        let open = |mount: &HostMount| {
            let is_empty = matches!(mount.source, Source::Tree { is_filled: false, .. });
            is_empty.then(|| {
                nix::fcntl::open(&mount.destination, OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).ok()
            })?
        };
        let originals: Vec<Option<OwnedFd>> = self.mounts.iter().map(open).collect();
        self.mounts.iter().zip(originals).try_for_each(|(mount, original)| mount.attach_with(original.as_ref()))
    }

    pub fn take(plan: &IsolationPlan) -> Result<Self, IsolationError> {
        let no_devices = if plan.privileged { 0 } else { mount_api::NODEV };
        let network = match &plan.network {
            NetworkPlan::Join(path) => Some(File::open(path).at("cannot open the network namespace", path)?),
            _ => None,
        };
        let mut root = Vec::new();
        if let RootPlan::Host { binds } = &plan.root {
            for (source, destination) in binds.iter().filter(|(source, _)| source.exists()) {
                root.push(match link_within(source, destination, binds) {
                    Some(target) => HostMount { destination: destination.clone(), source: Source::Link(target) },
                    None => HostMount::take(&MountPlan::bind(source, destination, true), no_devices)?,
                });
            }
        }
        // A container can leave a set-user-id program of root in a directory that it shares with a task on the host's files.
        let shared = no_devices | if matches!(plan.root, RootPlan::Host { .. }) { mount_api::NOSUID } else { 0 };
        let mut mounts = Vec::new();
        if plan.ipc == Namespace::Host && Path::new("/dev/shm").is_dir() {
            mounts.push(HostMount::take(&MountPlan::bind("/dev/shm", "/dev/shm", false), shared)?);
        }
        for mount in &plan.mounts {
            mounts.push(HostMount::take(mount, shared)?);
        }
        let mut devices = Vec::new();
        let usual = system_files::USUAL_DEVICES.map(|path| (Path::new(path), Path::new(path)));
        let usual = usual.into_iter().filter(|_| !plan.privileged);
        for (source, destination) in usual.chain(plan.devices.iter().map(|device| (&*device.source, &*device.destination))) {
            devices.push(HostMount::take(&MountPlan::bind(source, destination, false), mount_api::NOSUID | mount_api::NOEXEC)?);
        }
        let tun = Path::new(system_files::TUN_DEVICE);
        if system_files::needs_tun(plan) && tun.exists() {
            // A device on a read-only mount can be written to, but the task cannot change the mode of the host's file.
            devices.push(HostMount::take(&MountPlan::bind(tun, tun, true), mount_api::NOSUID | mount_api::NOEXEC)?);
        }
        let dev = plan.privileged.then(|| mount_api::copy(Path::new("/dev"), false)).transpose();
        Ok(Self { network, root, mounts, devices, dev: dev.context(|| "cannot open /dev".to_owned())? })
    }
}

/// A mount that is ready to be attached.
pub(crate) struct HostMount {
    destination: PathBuf,
    source: Source,
}

enum Source {
    Tree {
        tree: OwnedFd,
        is_file: bool,
        name: PathBuf,
        /// False for a volume that may be new and empty; see [`volume`].
        is_filled: bool,
        is_remote: bool,
    },
    Tmpfs {
        options: String,
        flags: MsFlags,
    },
    /// A symbolic link of the host that has the same target inside, such as `/bin` -> `usr/bin`. It is cheaper than a mount.
    Link(PathBuf),
}

/// A file or directory tree of the host.
struct Tree<'a> {
    source: &'a Path,
    recursive: bool,
    propagation: Propagation,
}

impl Tree<'_> {
    fn hold(&self, attributes: u64, read_only: bool) -> io::Result<Source> {
        let is_file = !fs::metadata(self.source)?.is_dir();
        let tree = mount_api::copy(self.source, self.recursive)?;
        let attributes = attributes | if read_only { mount_api::RDONLY } else { 0 };
        let propagation = match self.propagation {
            Propagation::Private => libc::MS_PRIVATE,
            Propagation::Slave => libc::MS_SLAVE,
            Propagation::Shared => libc::MS_SHARED,
        };
        mount_api::set_attributes(tree.as_fd(), attributes, propagation, self.recursive)?;
        Ok(Source::Tree { tree, is_file, name: self.source.to_owned(), is_filled: true, is_remote: false })
    }
}

/// The target of the symbolic link `source`, if the task sees that target at the same path.
fn link_within(source: &Path, destination: &Path, binds: &[(PathBuf, PathBuf)]) -> Option<PathBuf> {
    let target = fs::read_link(source).ok().filter(|_| source == destination)?;
    let real = fs::canonicalize(source).ok()?;
    let is_seen = |(from, to): &(PathBuf, PathBuf)| from == to && from != source && real.starts_with(from) && !from.is_symlink();
    binds.iter().any(is_seen).then_some(target)
}

impl HostMount {
    pub fn take(plan: &MountPlan, attributes: u64) -> Result<Self, IsolationError> {
        if !plan.destination.is_absolute() {
            return Err(IsolationError::Invalid(format!(
                "a mount's destination must be an absolute path, not {}",
                plan.destination.display()
            )));
        }
        let source = match &plan.kind {
            MountKind::Tmpfs { size, mode, access } => {
                let size = size.map(|size| format!(",size={size}")).unwrap_or_default();
                let read_only = if plan.read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
                let no_exec = if access.no_exec { MsFlags::MS_NOEXEC } else { MsFlags::empty() };
                let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | read_only | no_exec;
                Source::Tmpfs { options: format!("mode={mode:o},uid={},gid={}{size}", access.uid, access.gid), flags }
            }
            MountKind::Bind { source, recursive, propagation } => {
                let tree = Tree { source, recursive: *recursive, propagation: *propagation };
                tree.hold(attributes, plan.read_only).at("cannot mount", source)?
            }
            MountKind::Remote(remote) => {
                let tree = remote_mount::open(remote, attributes | if plan.read_only { mount_api::RDONLY } else { 0 })?;
                Source::Tree {
                    tree,
                    is_file: false,
                    name: remote.device.as_str().into(),
                    is_filled: !remote.copy || plan.read_only,
                    is_remote: true,
                }
            }
            MountKind::Plain { source, propagation, copy } => {
                let hold = || {
                    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
                    let opened = openat2(AT_FDCWD, source, how)?;
                    let by_descriptor = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
                    Tree { source: &by_descriptor, recursive: true, propagation: *propagation }.hold(attributes, plan.read_only)
                };
                match hold().at("cannot mount", source)? {
                    Source::Tree { tree, is_file, .. } => Source::Tree {
                        tree,
                        is_file,
                        name: source.clone(),
                        is_filled: !copy || plan.read_only || is_file,
                        is_remote: false,
                    },
                    other => other,
                }
            }
        };
        Ok(Self { destination: plan.destination.clone(), source })
    }

    pub fn attach(&self) -> Result<(), IsolationError> {
        self.attach_with(None)
    }

    /// `original` is the directory of the image at the destination.
    fn attach_with(&self, original: Option<&OwnedFd>) -> Result<(), IsolationError> {
        let destination = &self.destination;
        let place = |is_file| mount_point::make(destination, is_file).at("cannot make the mount point", destination);
        match &self.source {
            Source::Tree { tree, is_file, name, is_filled, is_remote } => {
                let place = place(*is_file)?;
                // An empty mount point still gives a local volume its permissions.
                let has_files = || fs::read_dir(&place).is_ok_and(|mut entries| entries.next().is_some());
                let is_filled = *is_filled || (original.is_none() && (*is_remote || has_files()));
                if !is_filled {
                    volume::fill(tree.as_fd(), &place, original).at("cannot fill the new volume at", destination)?;
                }
                let attached = mount_api::attach(tree.as_fd(), &place);
                if !is_filled {
                    volume::forget_place().at("cannot clean up after the new volume at", destination)?;
                }
                attached.context(|| format!("cannot mount {} at {}", name.display(), destination.display()))
            }
            Source::Tmpfs { options, flags } => {
                let place = place(false)?;
                mount(Some("tmpfs"), &place, Some("tmpfs"), *flags, Some(options.as_str())).at("cannot mount a tmpfs at", destination)
            }
            Source::Link(target) => symlink(target, destination).at("cannot make the link", destination),
        }
    }
}

//! Opens files that others can have tampered with. The kernel resolves the path below a directory, so that neither `..` nor a symbolic link
//! leads out of it, even if the path changes meanwhile.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat, openat2};
use nix::sys::stat::Mode;

/// The kernel gives up on a path with `..` if anything on the machine is renamed or mounted meanwhile.
const ATTEMPTS: usize = 32;

/// Where symbolic links may lead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Links {
    /// A link that leaves the directory is the error `EXDEV`.
    Beneath,
    /// The directory counts as the root of the file system, as for the files of an image.
    InRoot,
    /// Any link is an error.
    Refused,
}

/// Opens a file for reading. A named pipe does not block.
pub fn read(root: impl AsFd, path: &Path, links: Links) -> io::Result<File> {
    Ok(open_at(root, path, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty(), links)?.into())
}

/// An empty path means `root` itself.
pub fn open_at(root: impl AsFd, path: &Path, flags: OFlag, mode: Mode, links: Links) -> Result<OwnedFd, Errno> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let resolve = match links {
        Links::Beneath => ResolveFlag::RESOLVE_BENEATH,
        Links::InRoot => ResolveFlag::RESOLVE_IN_ROOT,
        Links::Refused => ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS,
    };
    let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).mode(mode).resolve(resolve | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    match (0..ATTEMPTS).map(|_| openat2(&root, path, how)).find(|opened| !matches!(opened, Err(Errno::EAGAIN))) {
        Some(Err(Errno::ENOSYS)) if links != Links::InRoot => open_without_links(root, path, flags, mode),
        opened => opened.unwrap_or(Err(Errno::EAGAIN)),
    }
}

/// The fallback for kernels before 5.6. It opens one component at a time, and refuses all links and `..`, even those that stay inside.
fn open_without_links(root: impl AsFd, relative: &Path, flags: OFlag, mode: Mode) -> Result<OwnedFd, Errno> {
    if relative.components().any(|component| !matches!(component, Component::Normal(_) | Component::CurDir)) {
        return Err(Errno::EXDEV);
    }
    let always = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let directory = always | OFlag::O_PATH | OFlag::O_DIRECTORY;
    let mut names = relative.iter();
    let last = names.next_back().ok_or(Errno::ENOENT)?;
    let parent =
        names.try_fold(openat(root, ".", directory, Mode::empty())?, |parent, name| openat(parent, name, directory, Mode::empty()))?;
    openat(parent, last, flags | always, mode)
}
#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_leads_outside_also_on_old_kernels() {
        let dir = tempfile::tempdir().unwrap();
        let (root, secret) = (dir.path().join("root"), dir.path().join("secret"));
        std::fs::create_dir(&root).and_then(|()| std::fs::write(&secret, "s")).unwrap();
        for (name, target) in
            [("relative", Path::new("../secret")), ("absolute", &secret), ("up", Path::new("..")), ("own", Path::new("."))]
        {
            symlink(target, root.join(name)).unwrap();
        }
        let root = File::open(root).unwrap();
        let opens = |path: &str| [Links::Beneath, Links::InRoot, Links::Refused].map(|links| read(&root, path.as_ref(), links).is_ok());
        for path in ["../secret", "relative", "absolute", "up/secret", "up/./secret/", "relative/.", "a/../../secret", "/../secret"] {
            assert_eq!(opens(path), [false; 3], "{path}");
            assert!(open_without_links(&root, path.as_ref(), OFlag::O_RDONLY, Mode::empty()).is_err(), "{path}");
        }
        assert_eq!([opens("own"), opens("up")], [[true, true, false], [false, true, false]]);
    }

    #[test]
    fn old_kernels_open_an_ordinary_path_but_no_link() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("a")).and_then(|()| std::fs::write(dir.path().join("a/file"), "x")).unwrap();
        symlink("a", dir.path().join("link")).unwrap();
        let root = File::open(dir.path()).unwrap();
        let open = |path: &str| open_without_links(&root, path.as_ref(), OFlag::O_RDONLY, Mode::empty()).map(drop);
        assert_eq!([open("./a/file"), open("link/file"), open("a/../a/file")], [Ok(()), Err(Errno::ENOTDIR), Err(Errno::EXDEV)]);
    }

    #[test]
    fn a_named_pipe_does_not_block_its_reader() {
        let dir = tempfile::tempdir().unwrap();
        nix::unistd::mkfifo(&dir.path().join("pipe"), Mode::S_IRWXU).unwrap();
        read(File::open(dir.path()).unwrap(), "pipe".as_ref(), Links::Beneath).unwrap();
    }
}

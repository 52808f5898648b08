//! Creates listening Unix sockets. A socket appears at its path with the right permissions, and
//! replaces one that an earlier process left.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::fcntl::renameat;

static COUNT: AtomicU64 = AtomicU64::new(0);

/// Binds a socket in the directory `private`, which nobody else can access, and moves it to `name` in the
/// directory `target` of the same file system.
///
/// # Errors
/// If a directory cannot be written, or if `name` is a directory.
pub fn bind(private: &Path, target: impl AsFd, name: &str, mode: u32) -> io::Result<UnixListener> {
    let directory = File::open(private)?;
    // The name is unique because tasks that start together share `private`. The path goes through the file descriptor of the directory,
    // because the path of a socket has 107 bytes at most.
    let new = format!("{name}.{}", COUNT.fetch_add(1, Ordering::Relaxed));
    let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(&new);
    match fs::remove_file(&short) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&short)?;
    fs::set_permissions(&short, Permissions::from_mode(mode))?;
    renameat(&directory, &*new, target, name)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Connects to a socket in a directory whose path may be longer than the address of a socket. Reads and writes end after `timeout`.
pub fn connect(directory: &Path, name: &str, timeout: Duration) -> io::Result<UnixStream> {
    let directory = File::open(directory)?;
    let stream = UnixStream::connect(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()))?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_made_at_the_same_time_do_not_meet() {
        let dir = tempfile::tempdir().unwrap();
        let bind_one = &|number: usize| {
            let target = dir.path().join(number.to_string());
            fs::create_dir(&target).unwrap();
            let bound = bind(dir.path(), File::open(&target).unwrap(), "api.sock", 0o600);
            bound.map(|_| target.join("api.sock").exists())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..50).map(|number| scope.spawn(move || bind_one(number))).collect();
            assert!(threads.into_iter().all(|thread| thread.join().unwrap().unwrap()));
        });
    }

    #[test]
    fn a_socket_takes_the_place_of_the_one_before_however_long_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("d".repeat(120));
        fs::create_dir(&deep).unwrap();
        let target = || File::open(dir.path()).unwrap();
        drop(bind(&deep, target(), "api.sock", 0o600).unwrap());
        let path = dir.path().join("api.sock");
        assert!(UnixStream::connect(&path).is_err(), "nobody listens any more");
        let _listener = bind(&deep, target(), "api.sock", 0o600).unwrap();
        assert!(UnixStream::connect(&path).is_ok());
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&deep).unwrap().count(), 0);
    }
}

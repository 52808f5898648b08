//! One proxy process, as the agent sees it. Its control socket is `PID.sock` in a directory that only the agent's user can enter.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use crate::api_socket;
use crate::messages::{self, Request};
use pannier_util::{crash, unix_socket};

/// Time-out for a reply. It normally takes microseconds, but the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(30);

const NEW_SOCKET: &str = "new";

/// The pause between two looks at a process that is ending.
const PAUSE: Duration = Duration::from_millis(10);

#[cfg(not(test))]
const ARGUMENTS: &[&str] = &[crate::INGRESS_MODE];
#[cfg(test)]
const ARGUMENTS: &[&str] = &["--ignored", "--exact", "tests::process::main"];

#[derive(Clone)]
pub struct Child {
    directory: Arc<File>,
    pub pid: u32,
}

impl Child {
    /// The processes that have a socket in the directory. Some may have ended.
    pub fn find(path: &Path) -> io::Result<Vec<Self>> {
        let directory = Arc::new(File::open(path)?);
        let pid = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_suffix(".sock")?.parse().ok();
        Ok(fs::read_dir(path)?.flatten().filter_map(pid).map(|pid| Self { directory: Arc::clone(&directory), pid }).collect())
    }

    /// The control socket is the standard input of the process, and the directory is its working directory.
    pub fn spawn(path: &Path) -> io::Result<Self> {
        let directory = Arc::new(File::open(path)?);
        api_socket::create_directory(path)?;
        let listener = unix_socket::bind(path, &*directory, NEW_SOCKET, 0o600)?;
        // This path works even after an upgrade has replaced the program.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("pannier").args(ARGUMENTS).current_dir(path).env_clear();
        command.envs(["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        // In its own process group, a signal from the terminal that ends the agent does not reach it.
        let pid = command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0).spawn()?.id();
        let child = Self { directory, pid };
        fs::rename(path.join(NEW_SOCKET), child.socket())?;
        Ok(child)
    }

    /// The path of a socket has 107 bytes at most.
    fn socket(&self) -> PathBuf {
        format!("/proc/self/fd/{}/{}.sock", self.directory.as_raw_fd(), self.pid).into()
    }

    /// Waits for the reply without a time-out.
    pub async fn wait_for<T: DeserializeOwned>(&self, request: &Request, descriptors: &[BorrowedFd<'_>]) -> io::Result<(T, Vec<OwnedFd>)> {
        let mut stream = UnixStream::connect(self.socket()).await?;
        messages::send(&mut stream, request, descriptors).await?;
        messages::receive(&mut stream).await
    }

    /// A process that does not reply in time is killed.
    pub async fn ask<T: DeserializeOwned>(&self, request: &Request, descriptors: &[BorrowedFd<'_>]) -> io::Result<(T, Vec<OwnedFd>)> {
        timeout(TIMEOUT, self.wait_for(request, descriptors)).await.unwrap_or_else(|_| {
            // The connection is still open, so the ID is still that of the process.
            let _ = kill(Pid::from_raw(self.pid as i32), Signal::SIGKILL);
            Err(io::ErrorKind::TimedOut.into())
        })
    }

    /// Sends a request whose failure means that the process has ended.
    pub async fn tell(&self, request: &Request) {
        let _ = self.ask::<()>(request, &[]).await;
    }

    /// Returns when the process has ended, and removes what is left of it.
    pub async fn ended(&self) {
        let mut was_running = false;
        loop {
            match self.wait_for::<()>(&Request::Watch, &[]).await.map_err(|error| error.kind()) {
                Err(io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound) => break,
                _ => was_running = true,
            }
            sleep(PAUSE).await;
        }
        let _ = fs::remove_file(self.socket());
        // The ID in the name of an old socket may belong to another child by now.
        if was_running {
            self.reap().await;
        }
    }

    /// The process is a child if this agent started it, also before an upgrade in place.
    pub async fn reap(&self) {
        for _ in 0..100 {
            let raw_status = match waitpid(Pid::from_raw(self.pid as i32), Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(_, code)) => code << 8,
                Ok(WaitStatus::Signaled(_, signal, _)) => signal as i32,
                Ok(_) => {
                    sleep(PAUSE).await;
                    continue;
                }
                Err(_) => return,
            };
            return crash::report("proxy of the ingress", ExitStatus::from_raw(raw_status));
        }
    }
}

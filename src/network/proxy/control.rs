//! Starts, finds and stops proxies from the agent.

use std::collections::HashMap;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::{ONLY_IPV6, PROXY_MODE, Scope, by_short_path, socket_path};
use crate::lease::Lease;

/// Time-out for a proxy's response. It normally takes microseconds, but the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error("cannot start a proxy for the published ports with {}: {source}", program.display())]
    Start { program: PathBuf, source: io::Error },
    #[error("the proxy for the published ports ended: {0}")]
    Refused(String),
    #[error("the proxy of allocation {alloc} does not end: {source}; end the process \"{PROXY_MODE} ... {alloc}\"")]
    Stuck { alloc: String, source: io::Error },
}

/// The proxies of a node's allocations.
#[derive(Debug)]
pub struct Proxies {
    program: PathBuf,
    state_dir: PathBuf,
    scope: Scope,
    /// The proxies that this process started. It has to wait for them when they end.
    children: HashMap<String, Child>,
}

impl Proxies {
    pub fn new(program: PathBuf, state_dir: PathBuf, scope: Scope) -> Self {
        Self { program, state_dir, scope, children: HashMap::new() }
    }

    /// Makes sure that a proxy publishes the ports of `lease` that are in its scope. Returns whether it had to be started.
    pub fn publish(&mut self, alloc: &str, lease: &Lease) -> Result<bool, ProxyError> {
        let lease = self.scope.select(lease);
        // A new guest changes the lease, but must not end the proxy's connections.
        if self.published(alloc).is_some_and(|published| (published.address, &published.ports) == (lease.address, &lease.ports)) {
            return Ok(false);
        }
        self.withdraw(alloc)?;
        if lease.ports.is_empty() {
            return Ok(false);
        }
        let start_error = |source| ProxyError::Start { program: self.program.clone(), source };
        fs::create_dir_all(self.state_dir.join("proxies")).map_err(start_error)?;
        let mut command = Command::new(&self.program);
        command.arg(PROXY_MODE).arg(&self.state_dir).arg(alloc).args((self.scope == Scope::Ipv6).then_some(ONLY_IPV6)).env_clear();
        // The proxy gets its own process group, so that a signal from the terminal that ends the agent does not reach it.
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
        let mut child = command.spawn().map_err(start_error)?;
        let mut response = String::new();
        if let Some(output) = child.stdout.take() {
            BufReader::new(output).read_line(&mut response).map_err(start_error)?;
        }
        if response != "\n" {
            reap(&mut child);
            return Err(ProxyError::Refused(response.trim().to_owned()));
        }
        self.children.insert(alloc.to_owned(), child);
        Ok(true)
    }

    /// Stops the proxy of `alloc` and waits until its ports are free. Does nothing if there is no proxy.
    pub fn withdraw(&mut self, alloc: &str) -> Result<(), ProxyError> {
        if let Some(mut proxy) = connect(&self.state_dir, alloc) {
            // Other errors of these two calls mean that the proxy has just ended.
            let _ = proxy.write_all(b"\n");
            match proxy.read_to_end(&mut Vec::new()) {
                Err(source) if source.kind() == io::ErrorKind::WouldBlock => {
                    return Err(ProxyError::Stuck { alloc: alloc.to_owned(), source });
                }
                _ => {}
            }
        }
        if let Some(mut child) = self.children.remove(alloc) {
            reap(&mut child);
        }
        // A proxy that was killed leaves its socket behind.
        let _ = fs::remove_file(socket_path(&self.state_dir, alloc));
        Ok(())
    }

    fn published(&self, alloc: &str) -> Option<Lease> {
        let mut description = String::new();
        BufReader::new(connect(&self.state_dir, alloc)?).read_line(&mut description).ok()?;
        serde_json::from_str(&description).ok()
    }
}

fn reap(proxy: &mut Child) {
    if let Ok(status) = proxy.wait() {
        pannier_util::crash::report("proxy for published ports", status);
    }
}

fn connect(state_dir: &Path, alloc: &str) -> Option<UnixStream> {
    let proxy = by_short_path(&socket_path(state_dir, alloc), |short| UnixStream::connect(short)).ok()?;
    proxy.set_read_timeout(Some(TIMEOUT)).ok()?;
    Some(proxy)
}

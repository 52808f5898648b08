//! Starts, finds and stops proxies from the agent.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use super::{DIRECTORY, PROXY, PROXY_MODE, Scope, connect};
use crate::cluster::SharedState;
use crate::lease::Lease;
use crate::port_clients::is_private_ipv6;
use crate::request::PortMapping;
use pannier_helper::Process;
use pannier_util::errors::OrLog as _;
use pannier_util::task::OwnedTask;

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
    /// The current proxy of each allocation, and the task that reports its end.
    children: HashMap<String, (Process, OwnedTask)>,
    shared: Arc<SharedState>,
}

impl Proxies {
    pub fn new(program: PathBuf, state_dir: PathBuf, scope: Scope, shared: Arc<SharedState>) -> Self {
        Self { program, state_dir, scope, children: HashMap::new(), shared }
    }

    /// Makes sure that a proxy publishes the ports of `lease` that are in its scope. Returns whether it had to be started.
    pub fn publish(&mut self, alloc: &str, lease: &Lease) -> Result<bool, ProxyError> {
        let lease = self.scope.select(lease);
        // A new guest changes the lease, but must not end the proxy's connections.
        let is_same = |published: &Lease| (published.address, &published.ports) == (lease.address, &lease.ports);
        match connect(&self.state_dir, &format!("{alloc}.sock")) {
            Some((proxy, Some(description))) if is_same(&description.state) => {
                if self.children.get(alloc).is_some_and(|(known, _)| known.pid == PROXY.peer(&proxy).pid) {
                    return Ok(false);
                }
                self.follow(alloc, PROXY.peer(&proxy));
                PROXY.collect_log(&self.state_dir);
                drop(proxy);
                if description.needs_replacement()
                    && let Err(error) = self.start(alloc)
                {
                    tracing::warn!(alloc, %error, "the proxy of the earlier program stays");
                }
                return Ok(false);
            }
            // A proxy serves one connection at a time.
            other => drop(other),
        }
        self.withdraw(alloc)?;
        let addresses = lease.ports.iter().filter(|mapping| !mapping.is_for_cluster).filter_map(PortMapping::single_address);
        let public: BTreeSet<IpAddr> = addresses.filter(|address| !address.is_loopback() && !is_private_ipv6(*address)).collect();
        if self.scope == Scope::Ipv6 && !public.is_empty() {
            tracing::warn!(alloc, addresses = ?public, "ports at IPv6 addresses are closed to the outside; set `bridge_network_subnet_ipv6`");
        }
        if lease.ports.is_empty() { Ok(false) } else { self.start(alloc).map(|()| true) }
    }

    fn start(&mut self, alloc: &str) -> Result<(), ProxyError> {
        let scope = self.scope.argument();
        let started = fs::create_dir_all(self.state_dir.join(DIRECTORY))
            .and_then(|()| std::path::absolute(&self.state_dir))
            .and_then(|state_dir| PROXY.start(&self.program, &state_dir, |command| command.arg(&state_dir).arg(alloc).args(scope)));
        let process = started.map_err(|source| match source.raw_os_error() {
            Some(_) => ProxyError::Start { program: self.program.clone(), source },
            None => ProxyError::Refused(source.to_string()),
        })?;
        self.follow(alloc, process);
        Ok(())
    }

    fn follow(&mut self, alloc: &str, process: Process) {
        let shared = Arc::clone(&self.shared);
        let watching = OwnedTask::spawn(process.watch(move || shared.proxy_ended.notify_one()));
        if let Some((replaced, _)) = self.children.insert(alloc.to_owned(), (process, watching)) {
            replaced.reap_later();
        }
    }

    /// Stops the proxy of `alloc` and waits until its ports are free. Does nothing if there is no proxy.
    pub fn withdraw(&mut self, alloc: &str) -> Result<(), ProxyError> {
        let (mut current, sockets) = (
            self.children.remove(alloc).map(|(process, _)| process),
            fs::read_dir(self.state_dir.join(DIRECTORY)).into_iter().flatten().flatten(),
        );
        for socket in sockets.filter(|socket| socket.path().file_stem() == Some(alloc.as_ref())) {
            if let Some((mut proxy, _)) = connect(&self.state_dir, &socket.file_name().to_string_lossy()) {
                // Other errors of these two calls mean that the proxy has just ended.
                let _ = proxy.write_all(b"\n");
                if let Err(source) = proxy.read_to_end(&mut Vec::new())
                    && source.kind() == io::ErrorKind::WouldBlock
                {
                    return Err(ProxyError::Stuck { alloc: alloc.to_owned(), source });
                }
                let ended = PROXY.peer(&proxy);
                ended.reap();
                current.take_if(|current| current.pid == ended.pid);
            }
            fs::remove_file(socket.path()).or_log();
        }
        if let Some(crashed) = current {
            crashed.reap_later();
        }
        Ok(())
    }
}

//! Accepts connections on the sockets that the agent has passed.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;

use socket2::SockRef;
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::{Instant, sleep};

use super::{EVICTION_PAUSE, Proxy, connection, page, udp};
use crate::messages::{Port, Role};
use crate::sockets::BACKLOG;
use pannier_util::errors::OrLog as _;
use pannier_util::task::OwnedTask;

/// A socket without a task refuses connections.
#[derive(Default)]
pub struct Ports(BTreeMap<Port, (OwnedFd, Option<OwnedTask>)>);

impl Ports {
    /// Serves these sockets and closes all others.
    pub async fn replace(&mut self, proxy: &Arc<Proxy>, ports: &[Port], sockets: Vec<OwnedFd>) -> io::Result<()> {
        let mut former = Self(std::mem::take(&mut self.0));
        let mut result = Ok(());
        for (port, socket) in ports.iter().zip(sockets) {
            match former.0.remove(port).map_or_else(|| start(proxy, port, socket), Ok) {
                Ok(entry) => drop(self.0.insert(port.clone(), entry)),
                Err(error) => result = Err(error),
            }
        }
        former.close().await;
        result
    }

    /// Returns when the sockets are closed.
    pub async fn close(&mut self) {
        while let Some((_, (_, task))) = self.0.pop_first() {
            if let Some(task) = task {
                task.abort();
                let _ = task.await;
            }
        }
    }

    /// Makes the HTTP and HTTPS ports of a listener refuse connections. The sockets stay bound, because the proxy may not bind them
    /// again. Ports that the kernel has chosen stay open: they would lose their numbers.
    pub async fn refuse(&mut self, listener: &str) {
        for (port, (socket, task)) in &mut self.0 {
            if port.listener == listener
                && matches!(port.role, Role::Http | Role::Https)
                && port.address.port() != 0
                && let Some(task) = task.take()
            {
                task.abort();
                let _ = task.await;
                SockRef::from(&*socket).shutdown(Shutdown::Read).or_log();
                tracing::warn!(address = %port.address, "the ingress refuses connections: it has no agent, and either reaches no instance or has lost its disk");
            }
        }
    }

    /// Undoes [`Self::refuse`] for the selected ports. A port that another program has taken meanwhile is given up.
    pub fn reopen(&mut self, proxy: &Arc<Proxy>, is_selected: impl Fn(&Port) -> bool) {
        let refusing: Vec<Port> =
            self.0.iter().filter(|(port, (_, task))| task.is_none() && is_selected(port)).map(|(port, _)| port.clone()).collect();
        for port in refusing {
            let Some((socket, _)) = self.0.remove(&port) else { continue };
            let listening = SockRef::from(&socket).listen(BACKLOG);
            match listening.and_then(|()| start(proxy, &port, socket)) {
                Ok(entry) => drop(self.0.insert(port, entry)),
                Err(error) => tracing::warn!(address = %port.address, %error, "the ingress cannot open its port again"),
            }
        }
    }

    pub fn list(&self) -> (Vec<Port>, Vec<BorrowedFd<'_>>) {
        self.0.iter().map(|(port, (socket, _))| (port.clone(), socket.as_fd())).unzip()
    }
}

fn start(proxy: &Arc<Proxy>, port: &Port, socket: OwnedFd) -> io::Result<(OwnedFd, Option<OwnedTask>)> {
    let (proxy, port, copy) = (Arc::clone(proxy), Arc::new(port.clone()), socket.try_clone()?);
    let task = match port.role {
        Role::Udp => OwnedTask::spawn(udp::serve(proxy, port, udp::prepare(UdpSocket::from_std(copy.into())?)?)),
        _ => OwnedTask::spawn(accept(proxy, port, TcpListener::from_std(copy.into())?)),
    };
    Ok((socket, Some(task)))
}

async fn accept(proxy: Arc<Proxy>, port: Arc<Port>, listener: TcpListener) {
    let mut full_since = None;
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(connection) => connection,
            Err(error) if is_shortage(&error) => {
                make_room(&proxy).await;
                continue;
            }
            Err(_) => continue,
        };
        // The worker registers it with its own runtime.
        let Ok(mut stream) = stream.into_std() else { continue };
        let mut slot = proxy.take_slot();
        // New connections wait while idle ones close. If none is idle, they are refused.
        while slot.is_none() && full_since.get_or_insert_with(Instant::now).elapsed() < proxy.limits.short_keep_alive * 2 {
            make_room(&proxy).await;
            slot = proxy.take_slot();
        }
        if let Some(slot) = slot {
            full_since = None;
            proxy.workers.spawn(connection::serve(slot, Arc::clone(&port), stream, peer));
            continue;
        }
        proxy.evict_idle_connections();
        if port.role == Role::Http {
            // Unread bytes would turn the close into a reset.
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write(page::TOO_MANY_CONNECTIONS.as_bytes());
        }
    }
}

async fn make_room(proxy: &Proxy) {
    proxy.evict_idle_connections();
    sleep(EVICTION_PAUSE).await;
}

/// Whether this machine lacks file descriptors or memory.
pub fn is_shortage(error: &io::Error) -> bool {
    use nix::libc::{EMFILE, ENFILE, ENOBUFS, ENOMEM};
    matches!(error.raw_os_error(), Some(EMFILE | ENFILE | ENOBUFS | ENOMEM))
}

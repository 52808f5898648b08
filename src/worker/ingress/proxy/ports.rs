//! Accepts connections on the sockets that the agent has passed.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;

use tokio::net::{TcpListener, UdpSocket};
use tokio::time::{Instant, sleep};

use super::{EVICTION_PAUSE, Proxy, connection, page, udp};
use crate::messages::{Port, Role};
use pannier_util::task::OwnedTask;

#[derive(Default)]
pub struct Ports(BTreeMap<Port, (OwnedFd, OwnedTask)>);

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
            task.abort();
            let _ = task.await;
        }
    }

    pub fn list(&self) -> (Vec<Port>, Vec<BorrowedFd<'_>>) {
        self.0.iter().map(|(port, (socket, _))| (port.clone(), socket.as_fd())).unzip()
    }
}

fn start(proxy: &Arc<Proxy>, port: &Port, socket: OwnedFd) -> io::Result<(OwnedFd, OwnedTask)> {
    let (proxy, port, copy) = (Arc::clone(proxy), Arc::new(port.clone()), socket.try_clone()?);
    let task = match port.role {
        Role::Udp => OwnedTask::spawn(udp::serve(proxy, port, udp::prepare(UdpSocket::from_std(copy.into())?)?)),
        _ => OwnedTask::spawn(accept(proxy, port, TcpListener::from_std(copy.into())?)),
    };
    Ok((socket, task))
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

//! Finds out who is at the other end of a connection over loopback: a user of this machine, or a task on the node's network.
//!
//! The kernel knows the socket at that end, with its user and the cgroup in which it was created. The cgroup tells a task,
//! whatever the task's user. Where it does not, the process that has the socket open decides. A connection whose owner is not found counts
//! as a task's, unless the agent lacks root.

mod accounts;
mod cgroups;
mod processes;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use nix::unistd::{Uid, geteuid};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

pub(crate) use self::accounts::{LocalCaller, local_caller};
use self::cgroups::{Cgroups, Place};
use pannier_api::{Caller, Guard, Stream};
use pannier_network::TcpSocket;

/// Limit of concurrent searches. Each occupies a thread.
const SEARCHES: usize = 4;

/// As a [`Guard`], this accepts every connection.
#[derive(Clone)]
pub struct Callers {
    cgroups: Arc<Cgroups>,
    /// Whether this agent gives each task a cgroup.
    tasks_have_cgroups: bool,
    searches: Arc<Semaphore>,
}

impl Callers {
    pub fn new(tasks_have_cgroups: bool) -> Self {
        Self { cgroups: Arc::new(Cgroups::detect()), tasks_have_cgroups, searches: Arc::new(Semaphore::new(SEARCHES)) }
    }

    /// A caller whose socket is not found has the rights of a task. `is_unsupported`: the kernel does not look up single sockets.
    async fn search(self, remote: SocketAddr, local: SocketAddr, socket: Option<TcpSocket>, is_unsupported: bool) -> Caller {
        let permit = Arc::clone(&self.searches).acquire_owned().await;
        let search = move || {
            let _permit = permit;
            let find = if is_unsupported { processes::listed_socket } else { TcpSocket::find };
            let socket = if is_unsupported { find(remote, local) } else { socket };
            socket.map(|socket| self.owner(socket, || find(remote, local) == Some(socket)))
        };
        tokio::task::spawn_blocking(search).await.ok().flatten().unwrap_or(Caller::Task)
    }

    /// Blocks.
    fn owner(&self, socket: TcpSocket, is_still_open: impl FnOnce() -> bool) -> Caller {
        let place = socket.cgroup.map_or(Place::Unknown, |id| self.cgroups.place(id));
        let is_task = match place {
            Place::Task => true,
            Place::Outside if self.tasks_have_cgroups => false,
            Place::Outside | Place::Unknown => {
                processes::is_held_by_task(socket.inode, &self.cgroups).unwrap_or_else(|| hidden_is_task(geteuid(), is_still_open))
            }
        };
        match socket.user {
            _ if is_task => Caller::Task,
            0 => Caller::Operator,
            user => Caller::User(user),
        }
    }
}

/// Decides if no process was found with the socket. An agent without root cannot look into the processes of other users, nor into the
/// `sshd` that forwards a port for its own user. Its tasks gain nothing by hiding like that: they can open `api.sock`.
fn hidden_is_task(agent: Uid, is_still_open: impl FnOnce() -> bool) -> bool {
    agent.is_root() || !is_still_open()
}

impl Guard for Callers {
    fn admit(&self, stream: TcpStream, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        ready(Ok(Box::new(stream) as Box<dyn Stream>)).boxed()
    }

    fn caller(&self, stream: &TcpStream, remote: SocketAddr) -> BoxFuture<'static, Caller> {
        let Some(local) = stream.local_addr().ok().filter(|local| is_loopback(*local) || is_loopback(remote)) else {
            return ready(Caller::Task).boxed();
        };
        let socket = TcpSocket::find(remote, local);
        let is_unsupported = socket.is_none() && TcpSocket::find(local, remote).is_none();
        // After a reset, another socket may have the same addresses.
        if stream.peer_addr().is_err() {
            return ready(Caller::Task).boxed();
        }
        Box::pin(self.clone().search(remote, local, socket, is_unsupported))
    }
}

/// On a socket for both address families, `127.0.0.1` appears as `::ffff:127.0.0.1`.
pub fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_agent_without_root_trusts_an_open_connection_of_a_hidden_process() {
        assert!(!hidden_is_task(Uid::from_raw(1000), || true));
        assert!(hidden_is_task(Uid::from_raw(1000), || false));
        assert!(hidden_is_task(Uid::from_raw(0), || true));
    }

    #[tokio::test]
    async fn a_caller_whose_socket_is_not_found_has_the_rights_of_a_task() {
        let unconnected = SocketAddr::from(([127, 0, 0, 1], 0));
        for is_unsupported in [false, true] {
            assert!(matches!(Callers::new(true).search(unconnected, unconnected, None, is_unsupported).await, Caller::Task));
        }
    }

    #[test]
    fn only_loopback_addresses_of_either_family_count_as_local() {
        for (address, expected) in [
            ("127.0.0.1:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("192.0.2.1:1", false),
            ("[::ffff:192.0.2.1]:1", false),
        ] {
            assert_eq!(is_loopback(address.parse().unwrap()), expected, "{address}");
        }
    }
}

//! Finds the process that has a socket open, and tells whether it belongs to a task.

use std::collections::BTreeSet;
use std::fs;
use std::iter::{once_with, successors};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicI32, Ordering};

use super::cgroups::Cgroups;
use pannier_network::TcpSocket;
use pannier_runtime::shim::{ShimArgs, identity};

/// Limit of a process's ancestors. Reused pids could make a loop.
const MAX_DEPTH: usize = 1_000;

/// The process that the last search found.
static LAST_HOLDER: AtomicI32 = AtomicI32::new(0);

/// `None` if no process that this one may look into has the socket. Blocks.
pub(super) fn is_held_by_task(inode: u32, cgroups: &Cgroups) -> Option<bool> {
    let socket = format!("socket:[{inode}]");
    let has_socket = |pid: i32| {
        let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.filter_map(|file| fs::read_link(file.path()).ok()).any(|target| target.as_os_str() == socket.as_str())
    };
    let newest_first = once_with(|| {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect::<Vec<i32>>().into_iter().rev()
    });
    // Most callers have called before, or have just started.
    let holders = [LAST_HOLDER.load(Ordering::Relaxed)].into_iter().chain(newest_first.flatten()).filter(|pid| has_socket(*pid));
    // A process that ends meanwhile shows neither its parent nor its cgroups.
    let (pid, is_task) = holders.map(|pid| (pid, is_task(pid, cgroups))).find(|(pid, _)| has_socket(*pid))?;
    LAST_HOLDER.store(pid, Ordering::Relaxed);
    Some(is_task)
}

fn is_task(pid: i32, cgroups: &Cgroups) -> bool {
    let own = std::process::id().cast_signed();
    let above_agent: BTreeSet<i32> = lineage(own).skip(1).collect();
    let line: Vec<i32> = lineage(pid).take_while(|pid| !above_agent.contains(pid)).collect();
    // The agent and its helpers connect for jobs: for checks, artifacts and upstreams. As the first process, it inherits all orphans.
    let is_agent = pid == own || (own != 1 && line.contains(&own));
    // A shim inherits the orphans of its task.
    let is_below_shim = line.len() == MAX_DEPTH || line.iter().any(|pid| is_shim(*pid));
    let is_in_group = cgroups.has_task(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cgroup")).unwrap_or_default()));
    is_agent || is_below_shim || is_in_group
}

/// The process and its ancestors.
fn lineage(pid: i32) -> impl Iterator<Item = i32> {
    successors(Some(pid), |pid| identity::parent(*pid).filter(|parent| *parent > 0)).take(MAX_DEPTH)
}

fn is_shim(pid: i32) -> bool {
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    ShimArgs::parse(String::from_utf8_lossy(&arguments).split_terminator('\0').map(str::to_owned)).is_some()
}

/// Like [`TcpSocket::find`], for kernels without `sock_diag`. Blocks, because the kernel lists all its sockets.
pub(super) fn listed_socket(from: SocketAddr, to: SocketAddr) -> Option<TcpSocket> {
    let canonical = |address: SocketAddr| Some(SocketAddr::new(address.ip().to_canonical(), address.port()));
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, _, _, _, _, user, _, inode, ..] if address(local) == canonical(from) && address(remote) == canonical(to) => {
            Some(TcpSocket { user: user.parse().ok()?, inode: inode.parse().ok().filter(|inode| *inode != 0)?, cgroup: None })
        }
        _ => None,
    };
    ["/proc/net/tcp", "/proc/net/tcp6"].iter().find_map(|list| fs::read_to_string(list).ok()?.lines().find_map(parse))
}

/// Parses `0100007F:1226`. The address is printed as words of 32 bits in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..words.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let address = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_agents_own_connection_counts_as_a_tasks() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let client = TcpStream::connect(to).unwrap();
        let socket = listed_socket(client.local_addr().unwrap(), to).unwrap();
        assert_eq!(u64::from(socket.inode), nix::sys::stat::fstat(&client).unwrap().st_ino);
        assert_eq!(is_held_by_task(socket.inode, &Cgroups::detect()), Some(true));
        assert_eq!(is_held_by_task(0, &Cgroups::detect()), None);
    }
}

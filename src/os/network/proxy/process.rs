//! The proxy process.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net;
use std::path::Path;
use std::sync::Arc;

use nix::sys::signal::{SigSet, Signal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket, UnixListener, UnixStream};
use tokio::sync::watch;

use super::{DIRECTORY, HAND_OVER, ONLY_IPV6, ONLY_UNTRANSLATABLE, PROXY, Scope, connect, routes, tcp, udp};
use crate::lease::{Lease, Leases};
use crate::netlink::Protocol;
use crate::port_clients::{Admission, PortClients};
use pannier_helper::{Described, message};
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;
use pannier_util::task::TaskSet;
use pannier_util::{accept, unix_socket};

/// The targets with their UDP clients. The sockets are a TCP and a UDP listener for each target, and then one for each client.
type Ports = (Vec<(SocketAddr, Vec<udp::Peer>)>, Vec<OwnedFd>);

/// Runs a proxy until the agent stops it. The arguments are `<state directory> <allocation> [scope]`. Returns the exit code.
/// It has one thread, and may run before `main`.
pub fn proxy_main(arguments: &[String]) -> u8 {
    // Rust ignores this signal only from `main` on. A write to an agent that has died would end the proxy.
    SigSet::from(Signal::SIGPIPE).thread_block().or_log();
    PROXY.main(|| match arguments {
        [state_dir, alloc] => run(Path::new(state_dir), alloc, Scope::All),
        [state_dir, alloc, scope] if scope == ONLY_IPV6 => run(Path::new(state_dir), alloc, Scope::Ipv6),
        [state_dir, alloc, scope] if scope == ONLY_UNTRANSLATABLE => run(Path::new(state_dir), alloc, Scope::Untranslatable),
        _ => Err(io::Error::other("the arguments must be a state directory and an allocation")),
    })
}

fn run(state_dir: &Path, alloc: &str, scope: Scope) -> io::Result<()> {
    let lease = scope.select(&Leases::read(state_dir, alloc)?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (directory, name) = (state_dir.join(DIRECTORY), format!("{alloc}.sock"));
    let mut former = connect(state_dir, &name).map(|(former, _)| former);
    let ports = match &mut former {
        Some(former) => {
            let kept = directory.join(format!("{alloc}.{}", PROXY.peer(former).pid));
            // An earlier attempt may have left it.
            fs::remove_file(&kept).or_log();
            fs::hard_link(directory.join(&name), kept)?;
            former.write_all(&[HAND_OVER]).and_then(|()| message::receive_blocking(former))?
        }
        None => bind(&lease)?,
    };
    let control = unix_socket::bind(&directory, File::open(&directory)?, &name, 0o600)?;
    let cluster = Arc::new(PortClients::open(state_dir)?);
    PROXY.ready()?;
    former.map_or(Ok(()), |mut former| former.write_all(&[HAND_OVER]))?;
    let agent = runtime.block_on(serve(control, ports, &lease, scope, cluster))?;
    // The agent waits until this connection is closed, and may then reuse the ports. The listening sockets are therefore closed first.
    drop(runtime);
    drop(agent);
    Ok(())
}

fn bind(lease: &Lease) -> io::Result<Ports> {
    let (mut targets, mut sockets) = Ports::default();
    for (mapping, listen, target) in routes(lease) {
        // A handover passes on pairs of sockets, so a protocol that is not published gets a free port on loopback.
        let address = |protocol| if mapping.has(protocol) { listen } else { (std::net::Ipv4Addr::LOCALHOST, 0).into() };
        match tcp::bind(address(Protocol::Tcp)).and_then(|tcp| Ok([tcp, udp::bind(address(Protocol::Udp))?])) {
            Ok(pair) => {
                targets.push((target, Vec::new()));
                sockets.extend(pair.map(OwnedFd::from));
            }
            // On a node without IPv6, listening on IPv4 is enough.
            Err(error)
                if matches!(error.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL)) && listen.ip().is_unspecified() => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("cannot listen at {listen}: {error}"))),
        }
    }
    Ok((targets, sockets))
}

/// Returns the connection on which the agent asked the proxy to end.
async fn serve(
    control: net::UnixListener,
    (targets, mut sockets): Ports,
    lease: &Lease,
    scope: Scope,
    cluster: Arc<PortClients>,
) -> io::Result<Option<UnixStream>> {
    let admission_at = |listen: SocketAddr| {
        let is_for_cluster = lease.ports.iter().any(|mapping| mapping.is_for_cluster && mapping.host_port == listen.port());
        match scope {
            _ if is_for_cluster => Admission::Cluster(Arc::clone(&cluster)),
            // Without nftables, the ports would otherwise be of no use.
            Scope::All => Admission::Everybody,
            Scope::Ipv6 | Scope::Untranslatable => Admission::Insiders(Arc::clone(&cluster)),
        }
    };
    let (control, listeners, replaced) = (UnixListener::from_std(control)?, TaskSet::default(), watch::Sender::new(()));
    let (mut of_clients, mut served) = (sockets.split_off(sockets.len().min(2 * targets.len())).into_iter(), Vec::new());
    for ((target, clients), [tcp, udp]) in targets.iter().zip(sockets.as_chunks().0) {
        let sessions = udp::Sessions::default();
        for (client, socket) in clients.iter().zip(&mut of_clients) {
            lock(&sessions).insert(*client, UdpSocket::from_std(socket.into())?.into());
        }
        served.push((*target, Arc::clone(&sessions)));
        let listener = TcpListener::from_std(tcp.try_clone()?.into())?;
        let tcp_admission = admission_at(listener.local_addr()?);
        listeners.spawn(tcp::serve(listener, *target, tcp_admission, replaced.subscribe()));
        let socket = UdpSocket::from_std(udp.try_clone()?.into())?;
        let udp_admission = admission_at(socket.local_addr()?);
        listeners.spawn(udp::serve(socket.into(), *target, udp_admission, sessions, replaced.subscribe()));
    }
    let description = serde_json::to_string(&Described::new(lease))? + "\n";
    loop {
        let mut caller = tokio::select! {
            (caller, _) = accept::retrying(|| control.accept()) => caller,
            () = replaced.closed(), if !targets.is_empty() => return Ok(None),
        };
        let Ok(()) = caller.write_all(description.as_bytes()).await else { continue };
        let Ok(request) = caller.read_u8().await else { continue };
        if request != HAND_OVER {
            return Ok(Some(caller));
        }
        let (mut list, mut open) = (Vec::new(), Vec::new());
        for (target, sessions) in &served {
            let (clients, sockets): (Vec<_>, Vec<_>) = lock(sessions).clone().into_iter().unzip();
            list.push((target, clients));
            open.extend(sockets);
        }
        let descriptors: Vec<_> = sockets.iter().map(AsFd::as_fd).chain(open.iter().map(AsFd::as_fd)).collect();
        let sent = message::send(&mut caller, &list, &descriptors).await;
        if sent.is_ok() && caller.read_u8().await.is_ok() {
            sockets.clear();
            replaced.send_replace(());
        }
    }
}

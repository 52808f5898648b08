//! The proxy process.

use std::fs;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

use super::{ONLY_IPV6, Scope, by_short_path, routes, socket_path, tcp, udp};
use crate::lease::{Lease, Leases};
use pannier_util::accept;
use pannier_util::task::TaskSet;

/// Runs a proxy until the agent stops it. The arguments are `<state directory> <allocation> [ipv6]`. When it listens, it prints an empty
/// line to standard output; otherwise it prints the reason. Returns the exit code.
pub fn proxy_main(arguments: &[String]) -> u8 {
    let result = match arguments {
        [state_dir, alloc] => run(Path::new(state_dir), alloc, Scope::All),
        [state_dir, alloc, scope] if scope == ONLY_IPV6 => run(Path::new(state_dir), alloc, Scope::Ipv6),
        _ => Err(io::Error::other("the arguments must be a state directory and an allocation")),
    };
    let Err(error) = result else { return 0 };
    let _ = writeln!(io::stdout(), "{error}");
    1
}

fn run(state_dir: &Path, alloc: &str, scope: Scope) -> io::Result<()> {
    // Each connection needs two file descriptors.
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
    let lease = scope.select(&Leases::read(state_dir, alloc)?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let agent = runtime.block_on(serve(state_dir, alloc, &lease))?;
    // The agent waits until this connection is closed, and may then reuse the ports. The listening sockets are therefore closed first.
    drop(runtime);
    drop(agent);
    Ok(())
}

/// Returns the connection on which the agent asked the proxy to end.
async fn serve(state_dir: &Path, alloc: &str, lease: &Lease) -> io::Result<UnixStream> {
    let listeners = TaskSet::default();
    for (listen, target) in routes(lease) {
        if let Err(error) = start(listen, target, &listeners) {
            // On a node without IPv6, listening on IPv4 is enough.
            let no_such_family =
                matches!(error.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL)) && listen.ip().is_unspecified();
            if !no_such_family {
                return Err(io::Error::new(error.kind(), format!("cannot listen at {listen}: {error}")));
            }
        }
    }
    let path = socket_path(state_dir, alloc);
    let _ = fs::remove_file(&path);
    let control = by_short_path(&path, |short| UnixListener::bind(short))?;
    writeln!(io::stdout())?;
    let description = serde_json::to_string(lease)? + "\n";
    loop {
        let (mut agent, _) = accept::retrying(|| control.accept()).await;
        let written = agent.write_all(description.as_bytes()).await;
        if written.is_ok() && agent.read(&mut [0]).await.is_ok_and(|length| length > 0) {
            let _ = fs::remove_file(&path);
            return Ok(agent);
        }
    }
}

fn start(listen: SocketAddr, target: SocketAddr, tasks: &TaskSet) -> io::Result<()> {
    tcp::start(listen, target, tasks)?;
    udp::start(listen, target, tasks)
}

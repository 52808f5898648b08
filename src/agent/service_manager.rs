//! Reports the agent's status to systemd: `systemctl start` waits until the agent is ready, and `systemctl status` shows the status. Also
//! asks systemd or OpenRC whether the machine is shutting down.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

/// After this time the agent counts as started, so that services that depend on it can start. Without servers it still runs its tasks.
const TIMEOUT: Duration = Duration::from_secs(30);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports when the agent is ready. Never returns, like the agent's other tasks.
pub async fn announce(ready: impl Future<Output = ()>) {
    let mut ready = std::pin::pin!(ready);
    if tokio::time::timeout(TIMEOUT, &mut ready).await.is_err() {
        notify("READY=1\nSTATUS=no server answers yet");
        ready.await;
    }
    notify("READY=1\nSTATUS=ready");
    std::future::pending::<()>().await;
}

/// Does nothing if no service manager set `NOTIFY_SOCKET`.
pub fn notify(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&name),
    };
    let sent = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot report the agent's status to systemd");
    }
}

/// Whether the agent stops because the machine does.
pub async fn is_system_stopping() -> bool {
    let asked: [(&str, &str, &[&str], &[&str]); 2] = [
        ("/run/systemd/system", "systemctl", &["is-system-running"], &["stopping"]),
        ("/run/openrc", "rc-status", &["--runlevel"], &["shutdown", "reboot"]),
    ];
    for (runs, program, arguments, expected) in asked {
        if Path::new(runs).exists()
            && let Ok(Ok(response)) = tokio::time::timeout(RESPONSE_TIMEOUT, Command::new(program).args(arguments).output()).await
        {
            return expected.contains(&String::from_utf8_lossy(&response.stdout).trim());
        }
    }
    false
}

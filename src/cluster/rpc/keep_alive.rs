//! TCP keep-alive detects peers that disappear without closing the connection (a cut cable, a dead machine). The kernels exchange these
//! probes at almost no cost. HTTP/2 pings would wake both programs each time, and thousands of idle nodes would keep a server busy. A peer
//! that is reachable but does not answer is detected by the time-out of each call.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// The kernel probes an idle connection after `IDLE_TIME`, and then every `PROBE_INTERVAL` until [`ACKNOWLEDGE_TIMEOUT`] is over.
const IDLE_TIME: Duration = Duration::from_secs(15);

const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// The peer's kernel must acknowledge data and probes within this time. Linux includes the idle time in it, so it is `IDLE_TIME` plus three
/// probes: with fewer probes, a single lost packet could break a connection.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(24);

/// Turns off Nagle's algorithm, so that messages are sent at once, and turns on keep-alive.
pub fn set_up(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE_TIME).with_interval(PROBE_INTERVAL).with_retries(3))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(ACKNOWLEDGE_TIMEOUT))?;
    Ok(())
}

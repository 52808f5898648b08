//! The tunnel's process: opens the tun device and the socket, gives up its privileges, and moves packets in one thread.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};

use super::engine::{Engine, Output};
use super::handover::{self, Predecessor};
use super::offload::{Joiner, split};
use super::udp::Udp;
use super::{PORT_VARIABLE, REPLACE_VARIABLE, SOCKET, TUNNEL};
use crate::{INTERFACE, sys};
use pannier_helper::Described;
use pannier_network::wireguard::DeviceState;
use pannier_util::unix_socket;

/// The first argument that starts the agent's program in this mode.
pub const TUNNEL_MODE: &str = "network-tunnel";

const NEXT_SOCKET: &str = "next.sock";

/// The period of WireGuard's timers, in milliseconds.
const TICK: u16 = 250;

/// One direction handles about this many packets before the other one gets its turn.
const BATCH: usize = 128;

/// No packets are moved while a reply waits for the agent.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

struct EventLoop {
    port: u16,
    tun: File,
    udp: Udp,
    listener: UnixListener,
    directory: File,
    /// The connection of the agent, and the start of its next request.
    agent: Option<(UnixStream, Vec<u8>)>,
    engine: Engine,
    output: Output,
    joiner: Joiner,
    predecessor: Option<Predecessor>,
}

/// Returns the exit code.
pub fn tunnel_main() -> u8 {
    let Some(port) = std::env::var(PORT_VARIABLE).ok().and_then(|port| port.parse().ok()) else {
        eprintln!("{TUNNEL_MODE}: this mode is only for the agent, see `pannier network -help`");
        return 1;
    };
    TUNNEL.main(|| EventLoop::open(port)?.run())
}

impl EventLoop {
    fn open(port: u16) -> io::Result<Self> {
        // This may fail on a full disk, so it is done while the former process still works.
        let directory = File::open(".")?;
        let listener = unix_socket::bind(Path::new("."), &directory, NEXT_SOCKET, 0o600)?;
        let (mut engine, mut output) = (Engine::default(), Output::default());
        let no_tun = |error| io::Error::other(format!("the kernel has no WireGuard, and /dev/net/tun cannot create {INTERFACE}: {error}"));
        let (udp, tun, predecessor) = match std::env::var_os(REPLACE_VARIABLE) {
            Some(_) => Predecessor::replace(&mut engine, &mut output).map(|(udp, tun, predecessor)| (udp, tun, Some(predecessor)))?,
            None => (Udp::bind(port)?, sys::open_tun(INTERFACE).map_err(no_tun)?, None),
        };
        std::fs::rename(NEXT_SOCKET, SOCKET)?;
        TUNNEL.ready()?;
        Ok(Self { port, tun, udp, listener, directory, agent: None, engine, output, joiner: Joiner::default(), predecessor })
    }

    fn run(mut self) -> io::Result<()> {
        let (mut buffer, mut tick_at) = (vec![0; 1 << 17], Instant::now());
        loop {
            let [has_packets, has_datagrams, has_caller, has_request] = self.wait();
            if has_request && let Some(successor) = self.serve(&mut buffer)? {
                drop(self.listener);
                return handover::give(&successor, self.udp, &self.tun, self.engine, &mut buffer);
            }
            if has_caller && let Ok((stream, _)) = self.listener.accept() {
                stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
                self.agent = Some((stream, Vec::new()));
            }
            if has_packets {
                self.read_tun(&mut buffer)?;
            }
            if has_datagrams {
                self.read_socket(&mut buffer);
            }
            if Instant::now() >= tick_at {
                tick_at = Instant::now() + Duration::from_millis(TICK.into());
                self.engine.tick(&mut self.output);
                self.predecessor.take_if(|predecessor| predecessor.until < tick_at);
                // No agent can reach a process whose directory was removed.
                if self.agent.is_none() && self.directory.metadata().is_ok_and(|metadata| metadata.nlink() == 0) {
                    return sys::set_persistent(&self.tun, false);
                }
            }
            self.udp.send(&self.output.datagrams);
            self.output.datagrams.clear();
        }
    }

    fn wait(&self) -> [bool; 4] {
        let agent = self.agent.as_ref().map_or(self.listener.as_fd(), |(stream, _)| stream.as_fd());
        let mut waiting = [self.tun.as_fd(), self.udp.as_fd(), self.listener.as_fd(), agent].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let _ = poll(&mut waiting, TICK);
        waiting.map(|fd| fd.any() == Some(true))
    }

    /// Fails if the interface was deleted.
    fn read_tun(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        for _ in 0..BATCH {
            let length = match self.tun.read(buffer) {
                Ok(length) => length,
                Err(error) if error.raw_os_error() == Some(libc::EBADFD) => return Err(error),
                Err(_) => break,
            };
            split(&buffer[..length], &mut |packet| self.engine.send(packet, &mut self.output));
            if self.output.datagrams.len() >= BATCH {
                break;
            }
        }
        Ok(())
    }

    fn read_socket(&mut self, buffer: &mut [u8]) {
        let mut write = |frame: &[u8]| drop((&self.tun).write(frame));
        let mut count = 0;
        while count < BATCH {
            let Some((from, datagrams)) = self.udp.receive(buffer) else { break };
            count += datagrams.len().max(1);
            for datagram in datagrams {
                self.engine.receive(from, datagram, &mut self.output);
                if let Some(predecessor) = self.predecessor.as_ref().filter(|_| self.output.packets.is_empty()) {
                    predecessor.offer(datagram);
                }
                for packet in self.output.packets.drain(..) {
                    self.joiner.push(&packet, &mut write);
                }
            }
        }
        self.joiner.flush(&mut write);
    }

    /// Returns the connection of a process that replaces this one.
    ///
    /// Fails for a request that this program does not understand. The agent then starts its own.
    fn serve(&mut self, buffer: &mut [u8]) -> io::Result<Option<UnixStream>> {
        let Some((mut stream, mut request)) = self.agent.take() else { return Ok(None) };
        let Ok(length @ 1..) = stream.read(buffer) else { return Ok(None) };
        request.extend_from_slice(&buffer[..length]);
        if request == handover::REQUEST {
            return Ok(Some(stream));
        }
        if request.ends_with(b"\n") {
            self.engine.apply(&serde_json::from_slice(&std::mem::take(&mut request)).map_err(|_| io::ErrorKind::InvalidData)?);
            let mut reply = serde_json::to_vec(&Described::new(DeviceState { port: self.port, peers: self.engine.peers() }))?;
            reply.push(b'\n');
            if stream.write_all(&reply).is_err() {
                return Ok(None);
            }
        }
        self.agent = Some((stream, request));
        Ok(None)
    }
}

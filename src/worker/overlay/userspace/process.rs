//! The tunnel's process, as the agent sees it.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::poll::{PollFd, PollFlags, poll};

use super::{PORT_VARIABLE, REPLACE_VARIABLE, SOCKET, TIMEOUT, TUNNEL};
use pannier_helper::{Described, OWN_PROGRAM};
use pannier_network::wireguard::{DeviceChange, DeviceState};
use pannier_util::unix_socket;

/// Dropping it leaves the process running.
pub struct Process {
    stream: UnixStream,
}

impl Process {
    /// A process that has another port or program, or does not reply is replaced.
    pub fn adopt_or_spawn(directory: &Path, port: u16, on_spawn: &dyn Fn(u32)) -> io::Result<Self> {
        let (mut variables, mut replaced) = (vec![(PORT_VARIABLE, port.to_string())], None);
        if let Ok(mut process) = Self::connect(directory) {
            TUNNEL.collect_log(directory);
            match process.exchange(&DeviceChange::default()) {
                Ok(reply) if reply.state.port != port => process.kill(),
                Ok(reply) if reply.needs_replacement() => {
                    variables.push((REPLACE_VARIABLE, String::new()));
                    replaced = Some(TUNNEL.peer(&process));
                }
                Ok(_) => return Ok(process),
                Err(error) => tracing::debug!(%error, "the tunnel's process is not adopted"),
            }
        }
        on_spawn(TUNNEL.start(OWN_PROGRAM, directory, |command| command.envs(variables))?.pid);
        if let Some(replaced) = replaced {
            replaced.reap_later();
        }
        Self::connect(directory)
    }

    /// Takes over from any earlier connection.
    pub fn connect(directory: &Path) -> io::Result<Self> {
        Ok(Self { stream: unix_socket::connect(directory, SOCKET, TIMEOUT)? })
    }

    /// After an error the connection is closed.
    pub fn exchange(&mut self, change: &DeviceChange) -> io::Result<Described<DeviceState>> {
        let mut line = serde_json::to_vec(change)?;
        line.push(b'\n');
        let replied = self.stream.write_all(&line).and_then(|()| {
            line.clear();
            BufReader::new(&self.stream).read_until(b'\n', &mut line)?;
            Ok(serde_json::from_slice(&line)?)
        });
        replied.map_err(|_: io::Error| {
            self.kill();
            io::Error::other("its process has ended, or does not reply")
        })
    }

    pub fn kill(&mut self) {
        let process = TUNNEL.peer(&self.stream);
        if self.closes_within(0) {
            // The process may have dropped only the connection.
            return process.reap_later();
        }
        process.kill();
        process.reap();
        self.closes_within(1000);
    }

    fn closes_within(&self, milliseconds: u16) -> bool {
        poll(&mut [PollFd::new(self.stream.as_fd(), PollFlags::empty())], milliseconds) == Ok(1)
    }
}

impl AsFd for Process {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

//! Keeps one name server process running while there are networks on the bridge.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::DNS_PORT;
use super::name_server::{AGENT_SOCKET, Command, DIRECTORY, END_SOCKET, NAME_SERVER_MODE, Start};
use crate::dns::Recursors;
use pannier_dns::{Resolver, serve_relays};
use pannier_network::NetworkConfig;
use pannier_runtime::cgroup;
use pannier_util::{crash, unix_socket};

/// Time-out for the process's reply. It normally takes microseconds, but the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before a process is started again. It doubles after each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Sends requests to the [`Supervisor`].
pub struct NameServer(mpsc::UnboundedSender<(Request, oneshot::Sender<io::Result<()>>)>);

enum Request {
    Listen(Vec<(String, SocketAddr)>),
    Close(String),
}

impl NameServer {
    /// Answers DNS in these networks, each at its address. After an error, the others are still served.
    pub(super) async fn listen(&self, networks: Vec<(String, SocketAddr)>) -> io::Result<()> {
        self.send(Request::Listen(networks)).await
    }

    pub(super) async fn close(&self, network: &str) {
        // A process that fails is killed, which closes its sockets as well.
        let _ = self.send(Request::Close(network.to_owned())).await;
    }

    async fn send(&self, request: Request) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        let _ = self.0.send((request, done));
        result.await.map_err(|_| io::Error::other("the agent is shutting down"))?
    }
}

pub struct Supervisor {
    state_dir: PathBuf,
    start: Start,
    resolver: Arc<Resolver>,
    /// The process leaves the agent's cgroup for this one, so that it survives when that is killed.
    cgroup: Option<PathBuf>,
    requests: mpsc::UnboundedReceiver<(Request, oneshot::Sender<io::Result<()>>)>,
    networks: BTreeMap<String, SocketAddr>,
    process: Option<Process>,
}

/// Dropping this leaves the process running.
struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    /// Answers the process's queries for the cluster's names.
    _answering: JoinSet<()>,
}

impl Supervisor {
    pub fn new(config: &NetworkConfig, recursors: Recursors, resolver: Arc<Resolver>, cgroup: Option<PathBuf>) -> (Self, NameServer) {
        let (sender, requests) = mpsc::unbounded_channel();
        let (state_dir, start) = (config.state_dir.clone(), Start { recursors, bridge: (config.gateway(), DNS_PORT).into() });
        (Self { state_dir, start, resolver, cgroup, requests, networks: BTreeMap::new(), process: None }, NameServer(sender))
    }

    /// Runs until the future is dropped.
    pub async fn run(mut self) {
        let mut pause = FIRST_PAUSE;
        loop {
            let is_missing = self.process.is_none() && !self.networks.is_empty();
            tokio::select! {
                Some((request, done)) = self.requests.recv() => drop(done.send(self.execute(request).await)),
                status = ended(&mut self.process) => {
                    warn!(?status, "the name server of the allocations has ended; starting another one");
                    if let Some(mut process) = self.process.take() {
                        end(&mut process.child).await;
                    }
                }
                () = sleep(pause), if is_missing => match self.listen(Vec::new()).await {
                    Ok(()) => pause = FIRST_PAUSE,
                    Err(error) => {
                        warn!(%error, "allocations on the bridge resolve no names");
                        pause = LONGEST_PAUSE.min(pause * 2);
                    }
                },
            }
        }
    }

    async fn execute(&mut self, request: Request) -> io::Result<()> {
        match request {
            Request::Listen(networks) => self.listen(networks).await,
            Request::Close(network) => {
                self.networks.remove(&network);
                let closed = self.tell(&Command::Close { network }).await;
                if let Some(Process { mut child, input, .. }) = self.process.take_if(|_| self.networks.is_empty()) {
                    drop(input);
                    let _ = timeout(TIMEOUT, child.wait()).await;
                    end(&mut child).await;
                }
                closed
            }
        }
    }

    /// Starts a process if there is none. Returns the last error.
    async fn listen(&mut self, added: Vec<(String, SocketAddr)>) -> io::Result<()> {
        self.networks.extend(added.iter().cloned());
        let is_new = self.process.is_none();
        if is_new {
            self.process = Some(self.spawn()?);
            self.tell(&self.start.clone()).await?;
        }
        let mut result = Ok(());
        for (network, address) in if is_new { self.networks.clone().into_iter().collect() } else { added.clone() } {
            match self.tell(&Command::Listen { network: network.clone(), address }).await {
                Err(error) if self.process.is_none() => return Err(error),
                Err(error) if added.iter().any(|(name, _)| *name == network) => result = Err(error),
                Err(error) => warn!(network, %error, "an allocation resolves no names"),
                Ok(()) => {}
            }
        }
        if is_new {
            end_former(&self.state_dir).await;
            self.tell(&Command::TakeOver).await?;
        }
        result
    }

    fn spawn(&self) -> io::Result<Process> {
        let directory = self.state_dir.join(DIRECTORY);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let listener = UnixListener::from_std(unix_socket::bind(&directory, File::open(&directory)?, AGENT_SOCKET, 0o600)?)?;
        // This path works even after an upgrade has replaced the program.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("pannier").arg(NAME_SERVER_MODE).arg(&self.state_dir).env_clear();
        // In its own process group, a signal from the terminal that ends the agent does not reach it.
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0).spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        if let Some((group, pid)) = self.cgroup.clone().zip(child.id()) {
            // If the move fails, the process works in the agent's cgroup as well.
            tokio::task::spawn_blocking(move || cgroup::enter(&group, pid));
        }
        let mut answering = JoinSet::new();
        answering.spawn(serve_relays(listener, Arc::clone(&self.resolver)));
        Ok(Process { child, input, output: BufReader::new(output).lines(), _answering: answering })
    }

    /// Sends a message and returns its result. A process that does not reply is killed.
    async fn tell(&mut self, message: &(impl Serialize + Sync)) -> io::Result<()> {
        let process = self.process.as_mut().ok_or_else(|| io::Error::other("the name server does not run"))?;
        let exchange = async {
            process.input.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await?;
            let line = process.output.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            io::Result::Ok(serde_json::from_str::<Result<(), String>>(&line)?)
        };
        match timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(result) => result.map_err(io::Error::other),
            Err(error) => {
                end(&mut process.child).await;
                self.process = None;
                Err(io::Error::other(format!("the name server does not reply: {error}")))
            }
        }
    }
}

/// Kills the process unless it has ended, and reaps it.
async fn end(child: &mut Child) {
    let _ = child.start_kill();
    if let Ok(status) = child.wait().await {
        crash::report("name server of the allocations", status);
    }
}

async fn ended(process: &mut Option<Process>) -> io::Result<ExitStatus> {
    match process {
        Some(process) => process.child.wait().await,
        None => std::future::pending().await,
    }
}

/// Tells the process of an earlier agent to end, if there is one.
pub(super) async fn end_former(state_dir: &Path) {
    // The path of a socket has 107 bytes at most.
    let Ok(directory) = File::open(state_dir.join(DIRECTORY)) else { return };
    let Ok(former) = UnixStream::connect(format!("/proc/self/fd/{}/{END_SOCKET}", directory.as_raw_fd())).await else { return };
    // After an upgrade in place, it is a child of this process, and has to be reaped.
    if let Some(pid) = former.peer_cred().ok().and_then(|peer| peer.pid()).filter(|pid| *pid > 0) {
        tokio::task::spawn_blocking(move || waitpid(Pid::from_raw(pid), None));
    }
}

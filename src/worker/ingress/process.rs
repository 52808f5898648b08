//! The proxy process: gives up its privileges, and executes the agent's requests.

mod disk;
mod unattended;

use std::fs::{self, File};
use std::io;
use std::num::NonZero;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, interval, sleep};

use self::disk::DiskProbe;
use self::unattended::Alternatives;
use crate::api_socket;
use crate::change::Changed;
use crate::error::Problem;
use crate::messages::{Configuration, Description, Request};
use crate::proxy::{Limits, Ports, Proxy, Workers};
use pannier_helper::{Helper, message};
use pannier_util::accept;
use pannier_util::errors::OrLog as _;
use pannier_util::task::TaskSet;

/// The first argument that starts the agent's program in this mode.
pub const INGRESS_MODE: &str = "ingress-proxy";

/// How long requests in flight may take after [`Request::Stop`].
pub const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub const INGRESS: Helper = Helper { mode: INGRESS_MODE, name: c"pannier-ingress", user: 65_529 };

/// How often unused connections and counters are freed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// A process that has got no table by then was left by an agent that crashed.
const FIRST_TABLE_TIMEOUT: Duration = Duration::from_secs(60);

struct Process {
    proxy: Arc<Proxy>,
    state: Mutex<State>,
    watching_agents: watch::Sender<usize>,
    end: Notify,
}

#[derive(Default)]
struct State {
    ports: Ports,
    /// Its `program` is empty before the first table.
    configuration: Configuration,
    alternatives: Alternatives,
}

/// Returns the exit code.
pub fn ingress_main() -> u8 {
    INGRESS.main(start)
}

fn start() -> io::Result<()> {
    let control = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    control.local_addr().map_err(|_| io::Error::other("this mode is only for the agent, see `pannier ingress -help`"))?;
    let directory = Arc::new(File::open(".")?);
    std::env::set_current_dir(api_socket::DIRECTORY)?;
    drop_oom_protection();
    INGRESS.ready()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(run(control, directory));
    // A name lookup may still be running.
    runtime.shutdown_background();
    result
}

/// The agent's score protects it from the OOM killer. Clients decide how much memory the proxy uses, so it must not inherit that.
fn drop_oom_protection() {
    const SCORE: &str = "/proc/self/oom_score_adj";
    if fs::read_to_string(SCORE).is_ok_and(|score| score.starts_with('-')) {
        // The proxy also works with the inherited score.
        fs::write(SCORE, "0").or_log();
    }
}

async fn run(control: std::os::unix::net::UnixListener, directory: Arc<File>) -> io::Result<()> {
    let control = UnixListener::from_std(control)?;
    let limits = Limits::for_descriptors(getrlimit(Resource::RLIMIT_NOFILE)?.0);
    let proxy = Proxy::new(limits, Workers::start(std::thread::available_parallelism().map_or(1, NonZero::get))?)?;
    let process = Arc::new(Process { proxy, state: Mutex::default(), watching_agents: watch::Sender::new(0), end: Notify::new() });
    let (requests, started, mut sweeps) = (TaskSet::default(), Instant::now(), interval(SWEEP_INTERVAL));
    requests.spawn(Arc::clone(&process).step_aside_when_useless(DiskProbe::new(Arc::clone(&directory))));
    loop {
        tokio::select! {
            (stream, _) = accept::retrying(|| control.accept()) => {
                let process = Arc::clone(&process);
                // After an error the agent sees that the connection closes.
                requests.spawn(async move { drop(process.execute(stream).await) });
            }
            _ = sweeps.tick() => {
                process.proxy.sweep();
                let is_unused = started.elapsed() > FIRST_TABLE_TIMEOUT && process.state.lock().await.configuration.program.is_empty();
                // No agent can reach a process whose directory was removed.
                let is_lost = directory.metadata().is_ok_and(|metadata| metadata.nlink() == 0);
                if (is_unused || is_lost) && !process.has_agent() {
                    break;
                }
            }
            () = process.end.notified() => break,
        }
    }
    process.proxy.set_access_log(None)
}

impl Process {
    fn has_agent(&self) -> bool {
        *self.watching_agents.borrow() > 0
    }

    async fn execute(&self, mut stream: UnixStream) -> io::Result<()> {
        let (request, mut descriptors): (Request, Vec<OwnedFd>) = message::receive(&mut stream).await?;
        // An agent of any release expects sockets that listen.
        self.state.lock().await.ports.reopen(&self.proxy, |_| true);
        match request {
            Request::Describe => {
                let state = self.state.lock().await;
                let (ports, sockets) = state.ports.list();
                let description =
                    Description { program: state.configuration.program.clone(), is_draining: self.proxy.is_draining(), ports };
                message::send(&mut stream, &description, &sockets).await
            }
            Request::Watch => {
                self.watching_agents.send_modify(|count| *count += 1);
                let _ = stream.read_u8().await;
                self.watching_agents.send_modify(|count| *count -= 1);
                Ok(())
            }
            Request::WaitUntilIdle(instance) => tokio::select! {
                () = self.proxy.wait_until_idle(&instance) => message::send(&mut stream, &(), &[]).await,
                _ = stream.read_u8() => Ok(()),
            },
            Request::Drain | Request::Stop => {
                self.state.lock().await.ports.close().await;
                self.proxy.drain();
                let _ = message::send(&mut stream, &(), &[]).await;
                tokio::select! {
                    () = self.proxy.drained() => {}
                    () = sleep(STOP_TIMEOUT), if matches!(request, Request::Stop) => {}
                }
                self.end.notify_one();
                Ok(())
            }
            Request::Apply(configuration) => {
                let mut state = self.state.lock().await;
                let all = Changed::all_of(&configuration.table);
                state.configuration = *configuration;
                let problems = self.apply(&mut state, all, descriptors).await?;
                message::send(&mut stream, &problems, &[]).await
            }
            Request::Change { ports, peers, table: change } => {
                let mut state = self.state.lock().await;
                let Configuration { table, revision, .. } = &mut state.configuration;
                let mut problems = None;
                if let Some(changed) = change.apply(table, revision) {
                    state.configuration.ports = ports;
                    state.configuration.peers = peers;
                    problems = Some(self.apply(&mut state, changed, descriptors).await?);
                }
                message::send(&mut stream, &problems, &[]).await
            }
            Request::SetAccessLog => {
                self.proxy.set_access_log(descriptors.pop().map(File::from))?;
                message::send(&mut stream, &(), &[]).await
            }
            Request::Loads => message::send(&mut stream, &self.proxy.loads().await, &[]).await,
            Request::Statistics => message::send(&mut stream, &self.proxy.statistics(), &[]).await,
        }
    }

    async fn apply(&self, state: &mut State, changed: Changed, sockets: Vec<OwnedFd>) -> io::Result<Vec<Problem>> {
        if let Some(peers) = state.configuration.peers.take() {
            state.alternatives = Alternatives::new(peers);
        }
        // After a panic, the revision matches no change, so the agent sends its whole table.
        let revision = std::mem::take(&mut state.configuration.revision);
        let problems = self.proxy.apply(&state.configuration, changed);
        state.configuration.revision = revision;
        state.ports.replace(&self.proxy, &state.configuration.ports, sockets).await?;
        Ok(problems)
    }
}

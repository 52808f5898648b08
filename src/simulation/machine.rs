//! A simulated machine. Its agent has a runtime and clocks of its own. A crash removes that runtime with all of its tasks, whatever they
//! were doing.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

use crate::agent::{Agent, ServerSetup};
use crate::fakes::host::FakeHost;
use crate::network::{Address, Call, Content, Message};
use crate::os::{self, Kernel};
use pannier_rpc::RpcError;
use pannier_server::Server;

pub struct Machine {
    pub host: Arc<FakeHost>,
    pub server_setup: Option<ServerSetup>,
    /// How far its wall clock is off, in nanoseconds.
    pub clock_error: i64,
    pub is_disk_full: bool,
    pub is_stalled: bool,
    has_power: bool,
    running: Option<Running>,
}

struct Running {
    executor: Executor,
    agent: Arc<Agent>,
    /// The calls that are being answered, with their senders and receivers.
    answering: BTreeMap<u64, (AbortHandle, Address, Address)>,
    shutdown: Option<(Shutdown, JoinHandle<()>)>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Shutdown {
    Agent,
    Machine,
}

/// A runtime whose clock only advances when all of its tasks wait.
pub struct Executor {
    pub runtime: Runtime,
    /// What its clock would have shown at the start of the simulation.
    origin: Instant,
    ran_until: Duration,
    was_stalled: bool,
}

impl Executor {
    pub fn new(now: Duration) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.thread_name_fn(|| panic!("a second thread would make the course random: use `blocking::run`"));
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime without any I/O");
        let origin = runtime.block_on(async { Instant::now() }) - now;
        Self { runtime, origin, ran_until: now, was_stalled: false }
    }

    pub fn run_until(&mut self, time: Duration) {
        if time <= self.ran_until {
            return;
        }
        let deadline = self.origin + time;
        if std::mem::take(&mut self.was_stalled) {
            self.runtime.block_on(async { tokio::time::advance(deadline - Instant::now()).await });
        }
        self.runtime.block_on(async { tokio::time::sleep_until(deadline).await });
        self.ran_until = time;
    }
}

impl Machine {
    pub fn new(host: Arc<FakeHost>, server_setup: Option<ServerSetup>) -> Self {
        Self { host, server_setup, clock_error: 0, is_disk_full: false, is_stalled: false, has_power: false, running: None }
    }

    /// The server, if it has started.
    pub fn server(&self) -> Option<&Arc<Server>> {
        self.running.as_ref()?.agent.server.get()
    }

    pub fn is_shutting_down(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.shutdown.is_some())
    }

    /// Boots the machine and starts its agent, unless they run.
    pub fn start(&mut self, now: Duration) {
        if self.running.is_some() {
            return;
        }
        let number = self.host.machine;
        let mut world = self.host.context.world();
        if !std::mem::replace(&mut self.has_power, true) {
            world.machines[number].booted_at = now;
        }
        let executor = Executor::new(now);
        let agent = Arc::new(Agent { host: Arc::clone(&self.host), server: OnceLock::new(), node: OnceLock::new() });
        if let Some(setup) = self.server_setup.clone() {
            executor.runtime.spawn(Arc::clone(&agent).run_server(setup));
        }
        executor.runtime.spawn(Arc::clone(&agent).start_node());
        self.running = Some(Running { executor, agent, answering: BTreeMap::new(), shutdown: None });
    }

    /// Asks the agent to end.
    pub fn shut_down(&mut self, shutdown: Shutdown) {
        let Some(running) = self.running.as_mut().filter(|running| running.shutdown.is_none()) else { return };
        let node = running.agent.node.get().cloned();
        let ending = running.executor.runtime.spawn(async move {
            match (node, shutdown) {
                (Some(node), Shutdown::Machine) => node.halt().await,
                (Some(node), Shutdown::Agent) => node.shutdown(false).await,
                (None, _) => {}
            }
        });
        running.shutdown = Some((shutdown, ending));
    }

    /// Kills the agent. The kernel keeps what was written, and closes the connections.
    pub fn kill(&mut self) {
        let Some(running) = self.running.take() else { return };
        for (number, (_, from, to)) in running.answering {
            self.host.context.network.respond(number, to, from, Err(RpcError::Unreachable(format!("{to}: connection reset"))));
        }
    }

    /// Cuts the power. `choice` decides which writes of the log are lost that were not synced. Nobody is informed.
    pub fn lose_power(&mut self, choice: usize) {
        for (number, (_, from, _)) in self.running.take().into_iter().flat_map(|running| running.answering) {
            self.host.context.network.leave_unanswered(number, from);
        }
        if let Some(setup) = &self.server_setup {
            setup.disk.crash(choice);
        }
        self.host.power_off();
        self.has_power = false;
    }

    /// Lets the agent work until this time.
    pub fn run_until(&mut self, time: Duration) {
        let Some(running) = &mut self.running else { return };
        if self.is_stalled {
            running.executor.was_stalled = true;
            return;
        }
        let world = self.host.context.world();
        let now = world.now;
        os::enter(Kernel {
            machine: Some(self.host.machine),
            elapsed: now,
            uptime: world.uptime(self.host.machine),
            clock_error: self.clock_error,
            is_disk_full: self.is_disk_full,
        });
        drop(world);
        running.executor.run_until(time);
        running.answering.retain(|_, (task, ..)| !task.is_finished());
        os::enter(Kernel::at(now));
        if let Some((shutdown, _)) = running.shutdown.take_if(|(_, ending)| ending.is_finished()) {
            self.kill();
            if shutdown == Shutdown::Machine {
                self.lose_power(0);
            }
        }
    }

    pub fn receive(&mut self, Message { from, to, number, content }: Message) {
        match content {
            Content::Call(call) => self.answer(number, from, to, call),
            Content::CallResult(response) => self.host.context.network.complete(number, response),
            Content::Datagram(bytes) => self.host.receive_datagram(from.machine().expect("a node"), bytes),
            // HTTP/2 ends the work on a request for which nobody waits.
            Content::Withdrawal => {
                if let Some((task, ..)) = self.running.as_mut().and_then(|running| running.answering.remove(&number)) {
                    task.abort();
                }
            }
        }
    }

    fn answer(&mut self, number: u64, from: Address, to: Address, call: Call) {
        let network = self.host.context.network.clone();
        let Some(running) = &mut self.running else {
            return network.respond(number, to, from, Err(RpcError::Unreachable(format!("{to}: no route to host"))));
        };
        let agent = Arc::clone(&running.agent);
        let task = running.executor.runtime.spawn(async move { network.respond(number, to, from, agent.respond(from, call).await) });
        running.answering.insert(number, (task.abort_handle(), from, to));
    }
}

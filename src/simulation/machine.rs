//! A simulated machine, with its agent and its keeper.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::agent::{Agent, ServerSetup};
use crate::executor::Executor;
use crate::fakes::disk;
use crate::fakes::host::FakeHost;
use crate::fakes::keeper::{self, KeeperProcess, Order};
use crate::network::{Address, Call, Content, Message};
use crate::os::{self, Kernel};
use pannier_rpc::RpcError;
use pannier_server::Server;

/// So many calls of the agent to its keeper can follow each other before time passes.
const LOCAL_ROUNDS: usize = 8;

pub struct Machine {
    pub host: Arc<FakeHost>,
    pub server_setup: Option<ServerSetup>,
    /// How far its wall clock is off, in nanoseconds.
    pub clock_error: i64,
    pub is_disk_full: bool,
    pub is_stalled: bool,
    running: Option<Running>,
    keeper: Option<KeeperProcess>,
}

struct Running {
    executor: Executor,
    agent: Arc<Agent>,
    shutdown: Option<(Shutdown, JoinHandle<()>)>,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Shutdown {
    Agent,
    Machine,
}

impl Machine {
    pub fn new(host: Arc<FakeHost>, server_setup: Option<ServerSetup>) -> Self {
        Self { host, server_setup, clock_error: 0, is_disk_full: false, is_stalled: false, running: None, keeper: None }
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
        if !std::mem::replace(&mut world.machines[number].has_power, true) {
            world.machines[number].booted_at = now;
        }
        let executor = Executor::new(now);
        let agent = Arc::new(Agent { host: Arc::clone(&self.host), server: OnceLock::new(), node: OnceLock::new() });
        if let Some(setup) = self.server_setup.clone() {
            executor.runtime.spawn(Arc::clone(&agent).run_server(setup));
        }
        executor.runtime.spawn(Arc::clone(&agent).start_node());
        self.running = Some(Running { executor, agent, shutdown: None });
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

    /// Kills the agent. The kernel keeps what was written, and the keeper goes on.
    pub fn kill(&mut self) {
        if let Some(running) = self.running.take() {
            running.executor.kill(&self.host.context.network);
        }
    }

    /// Cuts the power. `choice` decides which writes of the log are lost that were not synced.
    pub fn lose_power(&mut self, choice: usize) {
        let network = &self.host.context.network;
        if let Some(running) = self.running.take() {
            running.executor.lose_power(network);
        }
        if let Some(keeper) = self.keeper.take() {
            keeper.executor.lose_power(network);
        }
        if let Some(setup) = &self.server_setup {
            setup.disk.crash(choice);
        }
        self.host.power_off();
        self.host.context.world().machines[self.host.machine].has_power = false;
    }

    /// Lets the keeper and the agent work until this time.
    pub fn run_until(&mut self, time: Duration) {
        let world = self.host.context.world();
        let now = world.now;
        os::enter(Kernel {
            machine: Some(self.host.machine),
            elapsed: now,
            uptime: world.uptime(self.host.machine),
            clock_error: self.clock_error,
            is_disk_full: self.is_disk_full,
            free_disk: world.machines[self.host.machine].small_disk.map_or(disk::USUAL_FREE, |disk| disk.free),
        });
        drop(world);
        if let Some(keeper) = &mut self.keeper {
            keeper.executor.run_until(time);
        }
        match &mut self.running {
            Some(running) if self.is_stalled => running.executor.was_stalled = true,
            Some(running) => {
                running.executor.run_until(time);
                self.pass_orders(now);
            }
            None => {}
        }
        os::enter(Kernel::at(now));
        self.finish_shutdown();
    }

    /// Gives the agent's orders to the keeper, and the replies to the agent.
    fn pass_orders(&mut self, now: Duration) {
        for _ in 0..LOCAL_ROUNDS {
            let orders = self.host.take_orders();
            if orders.is_empty() {
                return;
            }
            for order in orders {
                self.carry_out(order, now);
            }
            for executor in self.executors() {
                executor.run_ready();
            }
        }
    }

    fn carry_out(&mut self, order: Order, now: Duration) {
        match order {
            Order::Start(settings) => {
                self.keeper.get_or_insert_with(|| KeeperProcess::start(Arc::clone(&self.host), *settings, now));
            }
            Order::Stop => {
                if let Some(keeper) = self.keeper.take() {
                    keeper.executor.kill(&self.host.context.network);
                }
            }
            Order::Call(request, caller) => {
                if let Some(keeper) = &self.keeper {
                    keeper.answer_agent(*request, caller);
                }
            }
        }
    }

    /// That of the keeper comes first.
    fn executors(&mut self) -> impl Iterator<Item = &mut Executor> {
        let of_keeper = self.keeper.iter_mut().map(|keeper| &mut keeper.executor);
        of_keeper.chain(self.running.iter_mut().map(|running| &mut running.executor))
    }

    fn finish_shutdown(&mut self) {
        let Some(running) = &mut self.running else { return };
        let Some((shutdown, _)) = running.shutdown.take_if(|(_, ending)| ending.is_finished()) else { return };
        self.kill();
        if shutdown == Shutdown::Machine {
            self.lose_power(0);
        }
    }

    pub fn receive(&mut self, Message { from, to, number, content }: Message) {
        match content {
            Content::Call(call) => self.answer(number, from, to, call),
            Content::CallResult(response) => self.host.context.network.complete(number, response),
            Content::Datagram(bytes) => self.host.receive_datagram(from.machine().expect("a node"), bytes),
            Content::Withdrawal => self.executors().for_each(|executor| executor.withdraw(number)),
        }
    }

    fn answer(&mut self, number: u64, from: Address, to: Address, call: Call) {
        let network = self.host.context.network.clone();
        let is_for_keeper = call.path == keeper::PATH;
        if is_for_keeper && let Some(process) = &mut self.keeper {
            let response = keeper::respond(Arc::clone(&self.host), Arc::clone(&process.keeper), call);
            process.executor.answer(network, number, from, to, response);
        } else if !is_for_keeper && let Some(running) = &mut self.running {
            let agent = Arc::clone(&running.agent);
            running.executor.answer(network, number, from, to, async move { agent.respond(from, call).await });
        } else {
            network.respond(number, to, from, Err(RpcError::Unreachable(format!("{to}: no route to host"))));
        }
    }
}

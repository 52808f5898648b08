//! A simulated process has a runtime and clocks of its own. A crash removes that runtime with all of its tasks, whatever they were doing.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::network::{Address, CallResult, Network};
use pannier_rpc::RpcError;

/// A runtime whose clock only advances when all of its tasks wait.
pub struct Executor {
    pub runtime: Runtime,
    /// What its clock would have shown at the start of the simulation.
    origin: Instant,
    ran_until: Duration,
    pub was_stalled: bool,
    /// The calls that are being answered, with their senders and receivers.
    answering: BTreeMap<u64, (AbortHandle, Address, Address)>,
}

impl Executor {
    pub fn new(now: Duration) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.thread_name_fn(|| {
            // After a panic, the work would stay queued, and keep the clock from advancing for ever.
            eprintln!("a second thread would make the course random: use `blocking::run`");
            std::process::abort()
        });
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime without any I/O");
        let origin = runtime.block_on(async { Instant::now() }) - now;
        Self { runtime, origin, ran_until: now, was_stalled: false, answering: BTreeMap::new() }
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
        self.answering.retain(|_, (task, ..)| !task.is_finished());
    }

    /// Runs the tasks that another process has woken. No time passes.
    pub fn run_ready(&self) {
        self.runtime.block_on(tokio::task::yield_now());
    }

    pub fn answer(
        &mut self,
        network: Network,
        number: u64,
        from: Address,
        to: Address,
        response: impl Future<Output = CallResult> + Send + 'static,
    ) {
        let task = self.runtime.spawn(async move { network.respond(number, to, from, response.await) });
        self.answering.insert(number, (task.abort_handle(), from, to));
    }

    /// Ends the work on a call for which nobody waits.
    pub fn withdraw(&mut self, number: u64) {
        if let Some((task, ..)) = self.answering.remove(&number) {
            task.abort();
        }
    }

    /// The kernel closes the connections.
    pub fn kill(self, network: &Network) {
        for (number, (_, from, to)) in self.answering {
            network.respond(number, to, from, Err(RpcError::Unreachable(format!("{to}: connection reset"))));
        }
    }

    /// Nobody is informed.
    pub fn lose_power(self, network: &Network) {
        drop(self.runtime);
        for (number, (_, from, _)) in self.answering {
            network.leave_unanswered(number, from);
        }
    }
}

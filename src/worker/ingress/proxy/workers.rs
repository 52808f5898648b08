//! The threads of the proxy. Each has its own runtime and its own connections to instances, so a request never changes its thread. That
//! takes less processor time than a runtime whose threads steal work.

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::runtime::{Builder, Handle};

use pannier_util::random::{random_u128, split_mix};

const MAX_WORKERS: usize = 8;

thread_local! {
    static INDEX: Cell<usize> = const { Cell::new(0) };
    static RANDOM: Cell<u64> = Cell::new(random_u128() as u64);
}

pub struct Workers {
    handles: Vec<Handle>,
    next: AtomicUsize,
}

impl Workers {
    /// The current runtime is the first worker. The others run until the process ends.
    pub fn start(count: usize) -> io::Result<Self> {
        let mut handles = vec![Handle::current()];
        for index in 1..count.min(MAX_WORKERS) {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            handles.push(runtime.handle().clone());
            std::thread::Builder::new().name("ingress-worker".to_owned()).spawn(move || {
                INDEX.set(index);
                runtime.block_on(pending::<()>());
            })?;
        }
        Ok(Self { handles, next: AtomicUsize::new(0) })
    }

    /// Runs a connection on the next worker. It belongs to the process, so that it outlives its listening socket.
    pub fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        self.handles[self.next.fetch_add(1, Relaxed) % self.handles.len()].spawn(connection);
    }
}

/// A value for each worker.
#[derive(Default)]
pub struct PerWorker<T>([T; MAX_WORKERS]);

impl<T> PerWorker<T> {
    pub fn own(&self) -> &T {
        &self.0[INDEX.get()]
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter()
    }
}

/// For balancing; it is predictable.
pub fn random() -> u64 {
    let number = split_mix(RANDOM.get());
    RANDOM.set(number);
    number
}

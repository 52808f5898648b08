//! Runs work that blocks its thread: file access and long computations.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` outside of the threads that serve async tasks. A single-threaded runtime runs it in place. The order of events then
/// depends only on that runtime and not on the kernel, so a simulation can be repeated.
///
/// # Errors
/// If `work` panicked.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if is_one_thread() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Runs long `work` on this thread. The other tasks of the thread move to another one, if there is one.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    if is_one_thread() { work() } else { tokio::task::block_in_place(work) }
}

/// Whether the current runtime is single-threaded. Work that it runs in place must not wait for one of its tasks.
pub fn is_one_thread() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
}

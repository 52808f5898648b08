//! The memory allocator of the program: how much is in use, and when free memory goes back to the system.
//!
//! Allocators return memory only while they are used. An agent that becomes idle would keep everything that it freed last.

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::Notify;

/// Memory is released when no work has ended for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// A thread that has freed this many bytes more than it has allocated empties its cache.
const SHRINKAGE: i64 = 2 << 20;

/// The functions of an allocator.
pub struct Allocator {
    /// See [`allocated_bytes`].
    pub allocated_bytes: fn() -> Option<usize>,
    /// Returns free pages to the system.
    pub release: fn(),
}

/// The functions of an allocator that keeps freed blocks in a cache for each thread. They act on the calling thread.
pub struct ThreadCache {
    /// The bytes that the thread has allocated, less those that it has freed.
    pub balance: fn() -> i64,
    pub flush: fn(),
}

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();
static THREAD_CACHE: OnceLock<ThreadCache> = OnceLock::new();
static FREED: Notify = Notify::const_new();

/// Called once, at the start of the program.
pub fn set_allocator(allocator: Allocator) {
    let _ = ALLOCATOR.set(allocator);
}

/// Called once, at the start of the program.
pub fn set_thread_cache(cache: ThreadCache) {
    let _ = THREAD_CACHE.set(cache);
}

/// For a thread that is about to wait. After a garbage collection, its cache holds blocks from all over the heap, and each one keeps its
/// pages in use. Only the thread itself can empty the cache.
pub fn trim_thread_cache() {
    thread_local!(static HIGHEST_BALANCE: Cell<i64> = const { Cell::new(0) });
    let Some(cache) = THREAD_CACHE.get() else { return };
    let balance = (cache.balance)();
    let highest = HIGHEST_BALANCE.get().max(balance);
    let has_shrunk = highest - balance >= SHRINKAGE;
    if has_shrunk {
        (cache.flush)();
    }
    HIGHEST_BALANCE.set(if has_shrunk { balance } else { highest });
}

/// The bytes that Rust code has allocated and not freed. `None` if the program has not set an allocator.
pub fn allocated_bytes() -> Option<usize> {
    (ALLOCATOR.get()?.allocated_bytes)()
}

/// Notes that work has ended which may have freed much memory.
pub fn note_freed() {
    FREED.notify_one();
}

/// Releases memory once after each period of work. Has no timer while the agent is idle. Never returns.
pub async fn release_when_quiet() {
    loop {
        FREED.notified().await;
        while tokio::time::timeout(QUIET_TIME, FREED.notified()).await.is_ok() {}
        if let Some(allocator) = ALLOCATOR.get() {
            (allocator.release)();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static BALANCE: Cell<i64> = const { Cell::new(0) };
        static IS_FLUSHED: Cell<bool> = const { Cell::new(false) };
    }

    #[test]
    fn a_thread_empties_its_cache_once_after_it_has_freed_much() {
        set_thread_cache(ThreadCache { balance: || BALANCE.get(), flush: || IS_FLUSHED.set(true) });
        let flushes = [50, 49, 51, 10, 10, 9, 8, -40].map(|megabytes: i64| {
            BALANCE.set(megabytes << 20);
            trim_thread_cache();
            IS_FLUSHED.take()
        });
        assert_eq!(flushes, [false, false, false, true, false, false, true, true]);
    }
}

//! Replaces the functions of the C library for random numbers and time, which everything here uses, even the standard library and tokio.
//! On the thread of the simulation both come from the simulation, on all other threads from the kernel.
#![allow(unsafe_code, reason = "functions of the C library are replaced")]

use std::cell::Cell;
use std::ffi::{c_int, c_uint, c_void};
use std::sync::OnceLock;
use std::time::Duration;

use pannier_util::clock::Timestamp;
use pannier_util::random::split_mix;

static PANIC: OnceLock<String> = OnceLock::new();

thread_local! {
    // These are plain cells because they must also exist while a thread starts and ends.
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static WALL_CLOCK: Cell<i64> = const { Cell::new(0) };
}

/// From now on this thread gets random numbers and time from the simulation.
pub fn simulate(seed: u64) {
    RANDOM.set(seed);
    SIMULATES.set(true);
    // Runtimes catch the panics of their tasks and continue.
    std::panic::set_hook(Box::new(|panic| drop(PANIC.set(panic.to_string()))));
}

/// The message of the first panic of a task, if there was one.
pub fn panicked() -> Option<&'static str> {
    PANIC.get().map(String::as_str)
}

/// Sets the time since the simulation began, and the wall clock of the machine that runs next.
pub fn set_clocks(elapsed: Duration, wall_clock: Timestamp) {
    ELAPSED.set(elapsed);
    WALL_CLOCK.set(wall_clock.0);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if !SIMULATES.get() {
        // SAFETY: the arguments are those of this call.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    }
    for offset in 0..length {
        let next = RANDOM.get().wrapping_add(0x9E37_79B9_7F4A_7C15);
        RANDOM.set(next);
        // SAFETY: the caller's buffer has `length` bytes.
        unsafe { buffer.cast::<u8>().add(offset).write(split_mix(next) as u8) };
    }
    length as isize
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if !SIMULATES.get() {
        // SAFETY: the arguments are those of this call.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    let nanoseconds = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => WALL_CLOCK.get(),
        // Not 0, so that instants before the start of the simulation can be computed.
        _ => (ELAPSED.get() + Duration::from_secs(1_000_000)).as_nanos() as i64,
    };
    // SAFETY: the caller's pointer is to a `timespec`.
    unsafe { time.write(libc::timespec { tv_sec: nanoseconds.div_euclid(1_000_000_000), tv_nsec: nanoseconds.rem_euclid(1_000_000_000) }) };
    0
}

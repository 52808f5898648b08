//! Replaces the functions of the C library for random numbers, time and disk space. Even the standard library and tokio use them. On the
//! thread of the simulation the results come from the simulation, on all other threads from the kernel.
#![allow(unsafe_code, reason = "functions of the C library are replaced")]

use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_uint, c_void};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::OnceLock;
use std::time::Duration;

use crate::fakes::disk;
use pannier_util::clock::Timestamp;
use pannier_util::random::split_mix;

/// The name of a node's data directory. A full disk affects only the files below it.
pub const NODE_DIRECTORY: &str = "node-data";

/// The time of the wall clocks at the start: 08:00 UTC. It lies in the past, so the real times of files are always later.
pub const START_TIME: Timestamp = Timestamp(1_739_520_000 * 1_000_000_000);

static PANIC: OnceLock<String> = OnceLock::new();

thread_local! {
    // These are plain cells because they must also exist while a thread starts and ends.
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
    static KERNEL: Cell<Kernel> = const { Cell::new(Kernel::at(Duration::ZERO)) };
}

/// What the kernel of one machine says.
#[derive(Clone, Copy)]
pub struct Kernel {
    pub machine: Option<usize>,
    /// The time since the simulation began.
    pub elapsed: Duration,
    pub uptime: Duration,
    /// How far the wall clock is off, in nanoseconds.
    pub clock_error: i64,
    pub is_disk_full: bool,
    /// In GiB, unless the disk is full.
    pub free_disk: u64,
}

impl Kernel {
    /// A machine without faults.
    pub const fn at(elapsed: Duration) -> Self {
        Self { machine: None, elapsed, uptime: elapsed, clock_error: 0, is_disk_full: false, free_disk: disk::USUAL_FREE }
    }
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

pub fn current() -> Kernel {
    KERNEL.get()
}

/// Selects the machine that runs next.
pub fn enter(kernel: Kernel) {
    KERNEL.set(kernel);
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
    let kernel = KERNEL.get();
    let nanoseconds = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => (START_TIME + kernel.elapsed).0 + kernel.clock_error,
        libc::CLOCK_BOOTTIME => kernel.uptime.as_nanos() as i64,
        // Not 0, so that instants before the start of the simulation can be computed.
        _ => (kernel.elapsed + Duration::from_secs(1_000_000)).as_nanos() as i64,
    };
    // SAFETY: the caller's pointer is to a `timespec`.
    unsafe { time.write(libc::timespec { tv_sec: nanoseconds.div_euclid(1_000_000_000), tv_nsec: nanoseconds.rem_euclid(1_000_000_000) }) };
    0
}

/// The data directory of each node is a file system of its own.
#[unsafe(no_mangle)]
unsafe extern "C" fn statvfs(path: *const c_char, result: *mut libc::statvfs) -> c_int {
    // SAFETY: the path is that of this call.
    if unsafe { libc::access(path, libc::F_OK) } != 0 {
        return -1;
    }
    // SAFETY: the structure consists of integers.
    let mut disk: libc::statvfs = unsafe { std::mem::zeroed() };
    disk.f_frsize = 1 << 30;
    disk.f_blocks = disk::SIZE;
    // SAFETY: the path is that of this call.
    let path = unsafe { CStr::from_ptr(path) }.to_string_lossy();
    let machine = path.split_once(NODE_DIRECTORY).map(|(machine, _)| machine);
    disk.f_fsid = BuildHasherDefault::<DefaultHasher>::new().hash_one(machine);
    disk.f_bavail = match machine {
        None => disk::USUAL_FREE,
        Some(_) if KERNEL.get().is_disk_full => 0,
        Some(_) => KERNEL.get().free_disk,
    };
    disk.f_bfree = disk.f_bavail;
    // SAFETY: the caller's pointer is to such a structure.
    unsafe { result.write(disk) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn write(file: c_int, buffer: *const c_void, length: usize) -> isize {
    let is_of_node =
        || std::fs::read_link(format!("/proc/self/fd/{file}")).is_ok_and(|path| path.iter().any(|part| part == NODE_DIRECTORY));
    if KERNEL.get().is_disk_full && is_of_node() {
        nix::errno::Errno::ENOSPC.set();
        return -1;
    }
    // SAFETY: the arguments are those of this call.
    unsafe { libc::syscall(libc::SYS_write, file, buffer, length) as isize }
}

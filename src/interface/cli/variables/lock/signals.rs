//! Catches the signals that would otherwise end `var lock` while its command runs.

#![allow(unsafe_code, reason = "only a signal handler learns who sent a signal")]

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// Whether the last SIGINT came from the kernel, which sends it for Ctrl-C.
static IS_FROM_TERMINAL: AtomicBool = AtomicBool::new(false);

pub enum Request {
    /// Ctrl-C. The terminal has sent SIGINT to the command as well.
    Interrupt,
    /// Only this process is known to have got the signal.
    End(Signal),
}

pub struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    /// `None` under `nohup`. A handler would make the command lose its protection, too.
    hang_up: Option<unix::Signal>,
}

impl Signals {
    pub fn install() -> io::Result<Self> {
        // Handlers run in the order of their registration, so this one is done when tokio reports the signal.
        // SAFETY: the handler only stores to an atomic, which is async-signal-safe.
        unsafe {
            signal_hook_registry::register_sigaction(Signal::INT.as_raw(), |info| {
                IS_FROM_TERMINAL.store(info.si_code > 0, Ordering::SeqCst);
            })
        }?;
        Ok(Self {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hang_up: (!is_ignored(Signal::HUP)).then(|| unix::signal(SignalKind::hangup())).transpose()?,
        })
    }

    pub async fn next(&mut self) -> Request {
        tokio::select! {
            _ = self.interrupt.recv() => if IS_FROM_TERMINAL.load(Ordering::SeqCst) { Request::Interrupt } else { Request::End(Signal::INT) },
            _ = self.terminate.recv() => Request::End(Signal::TERM),
            Some(()) = async { self.hang_up.as_mut()?.recv().await } => Request::End(Signal::HUP),
        }
    }
}

fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}

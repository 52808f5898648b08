//! The shim: a small process for each task. It is the task's parent, writes its logs and records its exit.
//!
//! The shim is the agent's own binary. It starts through [`main`] before anything else is initialised, with a single thread and without
//! async runtime or database. The agent connects to it over a unix socket ([`protocol`]) and may restart at any time: shims and tasks
//! continue, and the next agent finds them by their run directories ([`record`]). When a shim dies, its task continues, too: the output
//! waits in FIFOs until another shim adopts the task.
//!
//! Each start of a task has its own run directory, which contains
//!
//! | file | content |
//! |---|---|
//! | `plan.json` | what to start, see [`plan::ShimPlan`] |
//! | `lock` | locked by the running shim |
//! | `stdout.fifo`, `stderr.fifo` | the task's output on its way to the log files |
//! | `state.json` | identifies the task's process; written before its first instruction |
//! | `shim.sock` | the socket for the agent |
//! | `attach.sock` | the socket of a container that waits for its client |
//! | `exit.json` | how the task ended |
//! | `shim.log` | errors of the shim itself |

mod builtin;
mod child;
pub mod exec;
mod exit_file;
mod fence;
mod fifo;
mod fork;
pub mod identity;
mod inherited;
mod isolation;
pub mod log_files;
mod missing_program;
pub mod oci;
pub mod pidfd;
pub mod plan;
pub mod protocol;
pub mod record;
pub mod sealed;
mod server;
mod spawn;
mod start;
mod supervisor;
mod task;
pub(crate) mod terminal;

use std::fmt;
use std::io::{self, Write as _};
use std::path::PathBuf;

/// The name that selects the shim mode, as `argv[0]` or as the first argument.
pub const MODE: &str = "task-shim";

/// The argument that makes a shim take over a task whose shim died.
pub const ADOPT: &str = "--adopt";

/// The argument that makes a shim run another command beside a task; see [`exec`].
pub const EXEC: &str = "--exec";

/// The argument that makes a shim wait for run directories on its standard output, which is a socket. They are at or below the directory
/// of the command line.
pub const WAIT: &str = "--wait";

/// The parsed command line of a shim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimArgs {
    pub run_dir: PathBuf,
    pub work: Work,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Start the task.
    Start,
    /// Take over a task whose shim died.
    Adopt,
    /// Run a command beside the task.
    Exec,
    /// Start the tasks that the agent sends, one at a time.
    Wait,
}

impl ShimArgs {
    /// Parses `task-shim [--adopt | --exec | --wait] <run_dir>`; `args` includes `argv[0]`. `None`: the command line is not for a shim.
    pub fn parse<I: IntoIterator<Item = String>>(args: I) -> Option<Self> {
        let mut args = args.into_iter();
        if args.next()?.as_str() != MODE && args.next()?.as_str() != MODE {
            return None;
        }
        let rest: Vec<String> = args.collect();
        let (work, run_dir) = match rest.as_slice() {
            [run_dir] => (Work::Start, run_dir),
            [flag, run_dir] if flag == ADOPT => (Work::Adopt, run_dir),
            [flag, run_dir] if flag == EXEC => (Work::Exec, run_dir),
            [flag, run_dir] if flag == WAIT => (Work::Wait, run_dir),
            _ => return None,
        };
        Some(Self { run_dir: PathBuf::from(run_dir), work })
    }
}

/// Runs a shim until the agent releases it. To be called before any thread is started. The shim writes one line of JSON
/// ([`protocol::Readiness`]) to its standard output for each task. Returns the exit code: 0, or 1 if a task was not started.
pub fn main(args: &ShimArgs) -> u8 {
    let done = if args.work == Work::Exec { exec::run(&args.run_dir) } else { start::run(args) };
    match done {
        Ok(()) => 0,
        Err(error) => {
            complain(format_args!("{error}"));
            1
        }
    }
}

/// Writes to `shim.log`. Unlike this function, `eprintln!` panics when the disk is full, which would end the shim.
fn complain(what: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{what}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<ShimArgs> {
        ShimArgs::parse(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn the_mode_is_known_by_name_or_first_argument() {
        let plain = Some(ShimArgs { run_dir: "/r".into(), work: Work::Start });
        assert_eq!(parse("task-shim /r"), plain);
        assert_eq!(parse("/usr/bin/pannier task-shim /r"), plain);
        assert_eq!(parse("pannier task-shim --adopt /r").map(|args| args.work), Some(Work::Adopt));
        assert_eq!(parse("task-shim --exec /r").map(|args| args.work), Some(Work::Exec));
        assert_eq!(parse("task-shim --wait /r").map(|args| args.work), Some(Work::Wait));
        assert_eq!(parse("pannier agent -dev"), None);
        assert_eq!(parse("pannier"), None);
        assert_eq!(parse("task-shim"), None);
    }
}

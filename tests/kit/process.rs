//! Finds, runs and signals processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The path of a program in `PATH`.
pub fn find_program(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Runs a command that must succeed. Returns its output.
pub fn must(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a script that must succeed. Returns its output.
pub fn shell(script: &str) -> String {
    must(Command::new("sh").args(["-ec", script]))
}

pub fn last_lines(log: &str, count: usize) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// Sends a signal to a process that this test started.
pub fn signal(pid: u32, name: &str) {
    let signal: Signal = format!("SIG{name}").parse().expect("a signal's name");
    // Errors are ignored: the process may have ended.
    let _ = kill(Pid::from_raw(pid.try_into().expect("a process id")), signal);
    if signal == Signal::SIGSTOP {
        // The threads go on until one of them has taken the signal, which can be late on a busy machine.
        let threads = || fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let is_stopped = || threads().all(|thread| matches!(state(&thread.path()), None | Some('T' | 'Z')));
        assert!(crate::comes_true(is_stopped), "process {pid} does not stop");
    }
}

pub fn is_alive(pid: u32) -> bool {
    state(Path::new(&format!("/proc/{pid}"))).is_some_and(|state| state != 'Z')
}

/// The state of the process or thread with this directory in `/proc`.
fn state(directory: &Path) -> Option<char> {
    fs::read_to_string(directory.join("stat")).ok()?.rsplit(')').next()?.trim_start().chars().next()
}

pub fn parent_of(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit(')').next()?.split_whitespace().nth(1)?.parse().ok()
}

pub fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|meta| std::os::unix::fs::MetadataExt::uid(&meta) == 0)
}

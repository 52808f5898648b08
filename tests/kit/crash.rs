//! Fails a test in which a process of pannier aborted or panicked, even if everything else went well.

use std::process::{Command, ExitStatus, Output};

use pannier_util::crash::{MESSAGE, is_crash};

/// Checks an agent's log. It has the agent's own panics, and a message for each helper process that crashed.
pub fn check_log(log: &str) {
    let mut lines = log.lines().skip_while(|line| !line.contains(MESSAGE) && !line.contains(" panicked at ")).peekable();
    // A second panic would abort the test program.
    if lines.peek().is_some() && !std::thread::panicking() {
        panic!("the agent's log shows a crash:\n{}", lines.take(10).collect::<Vec<_>>().join("\n"));
    }
}

/// Checks how an agent or a command ended. `output` is shown after a crash.
pub fn check_status(status: ExitStatus, output: impl FnOnce() -> String) {
    assert!(!is_crash(status) || std::thread::panicking(), "pannier crashed ({status}):\n{}", output());
}

/// Runs a command of pannier. It may fail, but it must not crash.
pub fn output(command: &mut Command) -> Output {
    let output = command.output().expect("the command runs");
    check_status(output.status, || String::from_utf8_lossy(&output.stderr).into_owned());
    output
}

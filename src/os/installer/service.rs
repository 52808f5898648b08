//! Controls the service by systemd or OpenRC.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::InstallError;
use crate::machine::Manager;
use pannier_util::clock::Timestamp;

const SERVICE: &str = "pannier";
/// The number of log lines in the error of an agent that does not start.
const LINES: usize = 12;
/// The prefix of the line in which the agent reports a fatal error. The installer looks for it in the log, so it never changes.
pub const FATAL_PREFIX: &str = "pannier agent: ";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The agent's log under OpenRC.
const LOG: &str = "/var/log/pannier.log";

/// The paths that are needed to query the agent's health.
pub struct Agent {
    pub program: PathBuf,
    pub data_dir: PathBuf,
}

/// Starts or restarts the agent, and waits until it is ready.
pub async fn start(manager: Manager, agent: &Agent, timeout: Duration) -> Result<(), InstallError> {
    let before = end_of_log(manager);
    reload_units(manager)?;
    match manager {
        Manager::Systemd => run("systemctl", &["restart", "--no-block", SERVICE])?,
        Manager::OpenRc => run("rc-service", &[SERVICE, "restart"])?,
    };
    let deadline = Instant::now() + timeout;
    loop {
        let state = match manager {
            Manager::Systemd => {
                Readiness::from_unit(&run("systemctl", &["show", SERVICE, "-p", "ActiveState,SubState,StatusText,NRestarts"])?)
            }
            Manager::OpenRc => Readiness::from_log(&log(manager, before)).unwrap_or_else(|| Readiness::from_health(agent)),
        };
        match state {
            Readiness::Ready => return Ok(()),
            Readiness::Ended => return Err(InstallError::Refused { reason: reason(&log(manager, before)) }),
            Readiness::Starting(text) if Instant::now() > deadline => {
                let state = if text.is_empty() { text } else { format!(": {text}") };
                return Err(InstallError::NotReady { seconds: timeout.as_secs(), state, log: last_lines(&log(manager, before)) });
            }
            Readiness::Starting(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Readiness {
    Ready,
    /// Contains the status text of the agent.
    Starting(String),
    /// The agent ended by itself; the manager may start it again.
    Ended,
}

impl Readiness {
    fn from_unit(shown: &str) -> Self {
        let value = |name: &str| shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();
        let status = value("StatusText");
        match (value("ActiveState"), value("SubState")) {
            ("failed", _) | (_, "auto-restart") => Self::Ended,
            _ if !matches!(value("NRestarts"), "" | "0") => Self::Ended,
            ("active", _) if status == "ready" => Self::Ready,
            _ => Self::Starting(status.to_owned()),
        }
    }

    /// Detects a fatal error in the log. OpenRC does not report restarts.
    fn from_log(log: &str) -> Option<Self> {
        log.lines().any(|line| line.starts_with(FATAL_PREFIX)).then_some(Self::Ended)
    }

    /// Queries the health of the agent. OpenRC has no notification of readiness.
    fn from_health(agent: &Agent) -> Self {
        let address = format!("unix://{}", agent.data_dir.join("api.sock").display());
        let asked = Command::new(&agent.program).args(["operator", "api", "-address", &address, "/v1/agent/health"]).output();
        if asked.is_ok_and(|output| output.status.success()) { Self::Ready } else { Self::Starting(String::new()) }
    }
}

/// Stops the agent, but not its tasks. Must be called before a rollback removes the service.
pub fn stop(manager: Manager) {
    let _ = match manager {
        Manager::Systemd => run("systemctl", &["stop", SERVICE]),
        Manager::OpenRc => run("rc-service", &[SERVICE, "stop"]),
    };
}

/// After a rollback, starts the earlier agent if it was running.
pub fn restore(manager: Manager, was_active: bool) {
    let _ = reload_units(manager);
    if was_active {
        let _ = match manager {
            Manager::Systemd => run("systemctl", &["start", "--no-block", SERVICE]),
            Manager::OpenRc => run("rc-service", &[SERVICE, "start"]),
        };
    }
}

/// The status of the service, as its manager reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Active,
    /// The agent is starting, stopping, or waiting for a restart.
    Changing,
    Inactive,
}

impl Status {
    pub fn query(manager: Manager) -> Result<Self, InstallError> {
        if manager == Manager::OpenRc {
            return Ok(match output("rc-service", &[SERVICE, "status"])?.status.code() {
                Some(0) => Self::Active,
                // There is no such service, or it is stopped.
                Some(1 | 3) => Self::Inactive,
                _ => Self::Changing,
            });
        }
        // The exit code does not tell a starting service from a stopped one.
        let response = output("systemctl", &["is-active", SERVICE])?;
        Ok(match String::from_utf8_lossy(&response.stdout).trim() {
            "active" | "reloading" => Self::Active,
            "activating" | "deactivating" => Self::Changing,
            _ => Self::Inactive,
        })
    }
}

/// Stops the agent and its tasks. SIGUSR2 makes the agent stop its tasks when it stops.
pub fn stop_with_tasks(manager: Manager) -> Result<(), InstallError> {
    match manager {
        Manager::Systemd => {
            // The exit code is ignored: the command fails while the agent waits for a restart.
            output("systemctl", &["kill", "--kill-who=main", "--signal=SIGUSR2", SERVICE])?;
            run("systemctl", &["stop", SERVICE])?;
        }
        Manager::OpenRc => {
            // `supervise-daemon` needs this variable, which OpenRC only sets for the service's own commands.
            output("env", &["RC_SVCNAME=pannier", "supervise-daemon", SERVICE, "--signal", "USR2"])?;
            run("rc-service", &[SERVICE, "stop"])?;
        }
    }
    Ok(())
}

/// Restarts systemd-resolved, so that it reads its settings.
pub fn restart_resolver() -> Result<(), InstallError> {
    run("systemctl", &["try-restart", "systemd-resolved"]).map(drop)
}

/// Makes the manager read changed services.
pub fn reload_units(manager: Manager) -> Result<(), InstallError> {
    if manager == Manager::Systemd {
        run("systemctl", &["daemon-reload"])?;
    }
    Ok(())
}

/// The current position in the log, for [`log`]: a time in seconds for systemd, a length in bytes for OpenRC.
fn end_of_log(manager: Manager) -> i64 {
    match manager {
        Manager::Systemd => Timestamp::now().seconds(),
        Manager::OpenRc => std::fs::metadata(LOG).map_or(0, |file| file.len().cast_signed()),
    }
}

/// The agent's log from a position of [`end_of_log`].
fn log(manager: Manager, since: i64) -> String {
    let output = match manager {
        Manager::Systemd => output("journalctl", &["--unit", SERVICE, "--since", &format!("@{since}"), "--output", "cat", "--no-pager"]),
        Manager::OpenRc => output("tail", &["-c", &format!("+{}", since + 1), LOG]),
    };
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The agent's fatal error if the log has one, else the last lines.
fn reason(log: &str) -> String {
    match log.rfind(FATAL_PREFIX) {
        Some(at) => log[at + FATAL_PREFIX.len()..].lines().take_while(|line| !line.starts_with(SERVICE)).collect::<Vec<_>>().join("\n"),
        None => last_lines(log),
    }
}

fn last_lines(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    if lines.is_empty() {
        return "(its log is empty; `pannier agent -config /etc/pannier.d` shows what it does)".to_owned();
    }
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

/// Runs a command that must succeed, and returns its standard output.
pub fn run(program: &str, arguments: &[&str]) -> Result<String, InstallError> {
    let output = output(program, arguments)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(problem(program, arguments, if message.is_empty() { output.status.to_string() } else { message }))
}

fn output(program: &str, arguments: &[&str]) -> Result<Output, InstallError> {
    Command::new(program).args(arguments).output().map_err(|error| problem(program, arguments, error.to_string()))
}

fn problem(program: &str, arguments: &[&str], problem: String) -> InstallError {
    InstallError::Command { command: format!("{program} {}", arguments.join(" ")), problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_ready_when_its_agent_says_so() {
        let unit = |active: &str, sub: &str, status: &str, restarts: u32| {
            Readiness::from_unit(&format!("NRestarts={restarts}\nStatusText={status}\nActiveState={active}\nSubState={sub}\n"))
        };
        assert_eq!(unit("activating", "start", "", 0), Readiness::Starting(String::new()));
        assert_eq!(unit("active", "running", "no server answers yet", 0), Readiness::Starting("no server answers yet".to_owned()));
        assert_eq!(unit("active", "running", "ready", 0), Readiness::Ready);
        assert_eq!(unit("activating", "auto-restart", "", 0), Readiness::Ended);
        assert_eq!(unit("activating", "start", "", 1), Readiness::Ended);
        assert_eq!(Readiness::from_log("INFO starting\npannier agent: cannot join: no\n"), Some(Readiness::Ended));
        assert_eq!(Readiness::from_log("INFO starting: see `pannier agent: help`\n"), None);
    }

    #[test]
    fn the_reason_is_the_fatal_error_of_the_agent() {
        let log = "INFO starting\nERROR cannot join: no\npannier agent: cannot join: no\nask for a token\npannier.service: Failed\n";
        assert_eq!(reason(log), "cannot join: no\nask for a token");
        let many: String = (0..30).map(|n| format!("line {n}\n")).collect();
        assert!(reason(&many).starts_with("line 18\n"));
        assert!(reason("").contains("pannier agent -config"));
    }
}

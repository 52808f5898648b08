//! Replaces the program of this process by another one, and returns to the earlier one if that fails.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Upgrade;
use pannier_util::open_files;
use pannier_util::sync::lock;

/// Set for an unconfirmed program: the path of the backup of the earlier one.
const EARLIER_PROGRAM: &str = "PANNIER_EARLIER_PROGRAM";

/// Set for a restored program: why the new one failed.
const ROLLBACK_REASON: &str = "PANNIER_UPGRADE_TAKEN_BACK";

/// Set for a program that has started itself again.
const RESTARTED: &str = "PANNIER_RESTARTED";

/// The variables that the previous program of this process has set.
pub struct Handover {
    pub earlier: Option<PathBuf>,
    pub rollback_reason: Option<String>,
    pub is_restarted: bool,
}

/// Reads and removes the variables, so that tasks do not inherit them.
pub fn take_handover() -> Handover {
    let take = |name: &str| {
        let value = std::env::var_os(name)?;
        #[allow(unsafe_code)] // There is no safe way to remove a variable.
        // SAFETY: the process has only one thread so far.
        unsafe {
            std::env::remove_var(name);
        }
        Some(value)
    };
    Handover {
        earlier: take(EARLIER_PROGRAM).map(PathBuf::from),
        rollback_reason: take(ROLLBACK_REASON).map(|text| text.to_string_lossy().into_owned()),
        is_restarted: take(RESTARTED).is_some(),
    }
}

/// Starts the earlier program again if this one is unconfirmed and has not called [`take_handover`]. That happens if it rejects the agent's
/// arguments.
pub fn roll_back_unless_started() {
    let Some(earlier) = std::env::var_os(EARLIER_PROGRAM).map(PathBuf::from) else { return };
    let Ok(program) = std::env::current_exe() else { return };
    if fs::rename(earlier, &program).is_ok() {
        let error = start(&program, ROLLBACK_REASON, "it does not know the arguments of the agent".as_ref());
        eprintln!("pannier: the earlier program cannot be started: {error}");
    }
}

impl Upgrade {
    /// Starts the new program with the arguments of this one. Returns only if that fails.
    pub fn start_new(&self) -> io::Error {
        let earlier = lock(&self.backup).as_ref().map(|backup| backup.path().to_owned()).unwrap_or_default();
        let error = start(&self.program, EARLIER_PROGRAM, earlier.as_os_str());
        self.restore_earlier(&error.to_string()).unwrap_or(error)
    }

    /// Starts the installed program again in this process. Returns only if that fails.
    pub fn restart(&self) -> io::Error {
        // An upload may have replaced the program a moment ago.
        if lock(&self.backup).is_some() {
            return self.start_new();
        }
        start(&self.program, RESTARTED, "1".as_ref())
    }

    /// Whether the earlier program is restored if this one fails.
    pub fn is_unconfirmed(&self) -> bool {
        lock(&self.backup).is_some() && !self.is_ready()
    }

    /// Restores and starts the earlier program if this one is unconfirmed. Returns `None` if it is confirmed, or else the error.
    pub fn roll_back(&self, reason: &str) -> Option<io::Error> {
        if !self.is_unconfirmed() {
            return None;
        }
        tracing::warn!("returning to the earlier program");
        self.restore_earlier(reason)
    }

    fn restore_earlier(&self, reason: &str) -> Option<io::Error> {
        let restored = lock(&self.backup).take()?.restore(&self.program);
        Some(restored.err().unwrap_or_else(|| start(&self.program, ROLLBACK_REASON, reason.as_ref())))
    }
}

fn start(program: &Path, variable: &str, value: &std::ffi::OsStr) -> io::Error {
    if let Some(files) = open_files::before() {
        // The next program raises the limit itself, and passes the original one to tasks.
        open_files::lower(files);
    }
    pannier_runtime::umask::restore();
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    Command::new(program).arg0(name).args(without_token(arguments)).env_remove(EARLIER_PROGRAM).env(variable, value).exec()
}

/// Removes `-token`: only the first start needs it, and the token's file may be gone.
fn without_token(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut is_value = false;
    for argument in arguments {
        let text = argument.to_string_lossy();
        let name = text.trim_start_matches('-');
        let is_token = text.starts_with('-') && (name == "token" || name.starts_with("token="));
        if !is_value && !is_token {
            kept.push(argument.clone());
        }
        is_value = !is_value && is_token && name == "token";
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_is_left_out() {
        let kept = |line: &str| without_token(line.split(' ').map(OsString::from)).join(" ".as_ref()).into_string().unwrap();
        assert_eq!(kept("agent -config /etc -token @file -server"), "agent -config /etc -server");
        assert_eq!(kept("agent --token=secret -join a"), "agent -join a");
    }
}

//! The files with the credentials of the agent's user. Every job on the node could use them, so the operator has to allow that.
//!
//! `set_environment_variables` does that with `HOME`, `NETRC`, or variables such as `AWS_ACCESS_KEY_ID`.

use std::env;
use std::path::PathBuf;

/// The value of a variable of the agent, if `allowed` names it.
pub fn variable(allowed: &[String], name: &str) -> Option<String> {
    allowed.iter().any(|known| known == name).then(|| env::var(name).ok()).flatten()
}

/// The home directory, if `allowed` names `HOME`. systemd does not set that variable for services.
pub fn home(allowed: &[String]) -> Option<PathBuf> {
    allowed.iter().any(|known| known == "HOME").then(env::home_dir).flatten()
}

/// The file that the variable `name` names, or else `in_home`.
pub fn path(allowed: &[String], name: &str, in_home: &str) -> Option<PathBuf> {
    variable(allowed, name).map(PathBuf::from).or_else(|| Some(home(allowed)?.join(in_home)))
}

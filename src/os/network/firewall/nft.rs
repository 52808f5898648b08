//! Runs the program `nft`.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    #[error("cannot run {}: {source}", program.display())]
    Run { program: PathBuf, source: io::Error },
    #[error("{} failed: {reason}", program.display())]
    Refused { program: PathBuf, reason: String },
}

#[derive(Debug, Clone)]
pub struct Nft {
    program: PathBuf,
}

/// What the machine's `nft` can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NftSupport {
    Missing,
    /// Before 1.0, it cannot load maps from a port to an address and a port. Published ports and the cluster network need them.
    WithoutMaps,
    Full,
}

/// An `nft` process that is applying a change.
#[derive(Debug)]
pub struct Running {
    program: PathBuf,
    child: Child,
}

impl Nft {
    pub fn new(program: PathBuf) -> Self {
        Self { program }
    }

    /// Starts `nft` with a script, which it applies as a whole or not at all.
    pub fn start(&self, script: &str) -> Result<Running, FirewallError> {
        let spawned =
            Command::new(&self.program).args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut child = spawned.map_err(|source| run_error(&self.program, source))?;
        // Write errors are ignored: if `nft` has ended early, its standard error has the reason.
        if let Some(mut input) = child.stdin.take() {
            let _ = input.write_all(script.as_bytes());
        }
        Ok(Running { program: self.program.clone(), child })
    }

    /// A program that does not tell its version counts as a new one.
    pub fn has_maps(&self) -> bool {
        !self.read(&["--version"]).is_ok_and(|version| version.starts_with("nftables v0."))
    }

    pub fn read(&self, arguments: &[&str]) -> Result<String, FirewallError> {
        output_of(&self.program, arguments)
    }

    /// The output of `nft list`: JSON, or text if this `nft` was built without JSON, as on Gentoo.
    pub fn list(&self, what: &[&str]) -> Result<String, FirewallError> {
        match self.read(&[&["-j", "list"], what].concat()) {
            Err(FirewallError::Refused { reason, .. }) if reason.contains("JSON") => self.read(&[&["list"], what].concat()),
            result => result,
        }
    }
}

impl Running {
    /// Waits until the change is applied.
    pub fn finish(self) -> Result<(), FirewallError> {
        let output = self.child.wait_with_output().map_err(|source| run_error(&self.program, source))?;
        success(&self.program, &output)
    }
}

/// Runs `nft` or `iptables`, and returns what it prints.
pub(super) fn output_of(program: &Path, arguments: &[&str]) -> Result<String, FirewallError> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output().map_err(|source| run_error(program, source))?;
    success(program, &output)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn success(program: &Path, output: &Output) -> Result<(), FirewallError> {
    if output.status.success() {
        return Ok(());
    }
    // The first line names the problem; the others repeat the script.
    let reason = String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("no reason given").to_owned();
    Err(FirewallError::Refused { program: program.to_owned(), reason })
}

fn run_error(program: &Path, source: io::Error) -> FirewallError {
    FirewallError::Run { program: program.to_owned(), source }
}

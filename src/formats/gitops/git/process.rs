//! Starts `git` with the settings of one repository, and with nothing of the machine's.
//!
//! A password is passed in the environment, which other users cannot read. Keys and certificates are files in memory, which `git`
//! inherits: they never reach a disk.
//!
//! `git` and `ssh` run in a sandbox, and find their libraries only in the system's directories, `/opt` and `/nix`. With a password,
//! redirects are not followed, so that no other host gets it. The host has 30 seconds to answer, and a fetch has two minutes.
#![allow(unsafe_code)] // `pre_exec`.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::Output;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::process::Command;

use super::error::classify;
use super::url::Protocol;
use super::{GitError, Remote};
use pannier_artifacts::git_process;

/// Enough for the names of the most files that a repository may have.
const MAX_OUTPUT: usize = 32 << 20;

/// A small pack can describe objects of any size.
const MAX_MEMORY: u64 = 2 << 30;

/// The time limits end a transfer also if the agent has died.
const SSH: &str = "ssh -F /dev/null -o BatchMode=yes -o IdentitiesOnly=yes -o IdentityAgent=none -o PreferredAuthentications=publickey \
                   -o StrictHostKeyChecking=yes -o GlobalKnownHostsFile=/dev/null -o UpdateHostKeys=no -o CheckHostIP=no \
                   -o ConnectTimeout=60 -o ServerAliveInterval=20";

const SETTINGS: [&str; 8] = [
    "http.lowSpeedLimit=1",
    "http.lowSpeedTime=60",
    // The objects stay in one file, so the limit of a file's size is the limit of the transfer.
    "fetch.unpackLimit=1",
    "pack.threads=1",
    "core.fsync=none",
    "gc.auto=0",
    "maintenance.auto=false",
    "core.hooksPath=/dev/null",
];

impl Remote {
    /// Runs `git`, and returns what it has printed. `scratch` has the repository; without it, nothing can be written.
    pub(super) async fn git(&self, scratch: Option<&Path>, args: &[&str]) -> Result<Vec<u8>, GitError> {
        let output = self.run("git", scratch, args).await?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let port = self.url.port.map(|port| format!("-p {port} ")).unwrap_or_default();
        let printed = String::from_utf8_lossy(&output.stderr);
        Err(classify(&printed, self.message(&output), self.login().is_some(), format!("ssh-keyscan {port}{}", self.url.host)))
    }

    /// Runs `git` or `gpg`, whatever its exit code.
    pub(super) async fn run(&self, program: &'static str, scratch: Option<&Path>, args: &[&str]) -> Result<Output, GitError> {
        let limit = if scratch.is_some() { self.limits.fetch_time } else { self.limits.poll_time };
        let mut command =
            self.command(program, scratch).map_err(|error| GitError::Failed(format!("cannot prepare its process: {error}")))?;
        command.args(args);
        match tokio::time::timeout(limit, git_process::run(command, MAX_OUTPUT)).await {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Err(GitError::NotInstalled { program, package: program }),
            Ok(Err(error)) if error.kind() == io::ErrorKind::FileTooLarge => Err(self.too_large()),
            Ok(Err(error)) => Err(GitError::Failed(error.to_string())),
            Err(_) => Err(GitError::TimedOut { seconds: limit.as_secs() }),
        }
    }

    /// The host may repeat the login in an error.
    pub(super) fn message(&self, output: &Output) -> String {
        let secrets = self.login().map(|login| vec![login, self.credentials.password.clone()]);
        git_process::message(output, &secrets.unwrap_or_default())
    }

    pub(super) fn too_large(&self) -> GitError {
        GitError::TooLarge { bytes: self.limits.size }
    }

    /// The value of HTTP's basic authentication.
    fn login(&self) -> Option<String> {
        let user = if self.credentials.username.is_empty() { "git" } else { &self.credentials.username };
        (!self.credentials.password.is_empty()).then(|| STANDARD.encode(format!("{user}:{}", self.credentials.password)))
    }

    fn command(&self, program: &str, scratch: Option<&Path>) -> io::Result<Command> {
        let mut command = git_process::command(program, &git_process::environment(&self.url.host, &[]), scratch, &[])?;
        // This path is no repository, and has no settings.
        let home = scratch.unwrap_or(Path::new("/dev/null"));
        command.current_dir(scratch.unwrap_or(Path::new("/"))).env("HOME", home).env("TMPDIR", home).env("GIT_DIR", home.join("git"));
        command.env("GIT_CONFIG_NOSYSTEM", "1").env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_ATTR_NOSYSTEM", "1");
        if program == "git" {
            for setting in SETTINGS {
                command.args(["-c", setting]);
            }
        }
        let files = self.add_access(&mut command)?;
        let limits = [(Resource::Fsize, self.limits.size), (Resource::Data, MAX_MEMORY), (Resource::Core, 0)];
        // SAFETY: the closure only makes system calls on data that was prepared before the fork.
        unsafe {
            command.pre_exec(move || {
                for (resource, limit) in limits {
                    // This fails only if the agent has a lower limit already.
                    let _ = setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) });
                }
                for file in &files {
                    fcntl_setfd(file, FdFlags::empty())?;
                }
                Ok(())
            });
        }
        Ok(command)
    }

    /// Allows the protocol, and passes the credentials. Returns the files that the process has to inherit.
    fn add_access(&self, command: &mut Command) -> io::Result<Vec<File>> {
        if self.url.is_ssh() {
            let (key, hosts) = (in_memory(&self.credentials.ssh_key)?, in_memory(&self.credentials.known_hosts)?);
            // `ssh` closes what it inherits, so it opens the files of `git`, the parent of its shell.
            let [key_path, hosts_path] = [&key, &hosts].map(|file| format!("/proc/$PPID/fd/{}", file.as_raw_fd()));
            command.env("GIT_SSH_COMMAND", format!("{SSH} -i {key_path} -o UserKnownHostsFile={hosts_path}"));
            command.env("GIT_ALLOW_PROTOCOL", "ssh").env("GIT_SSH_VARIANT", "ssh");
            return Ok(vec![key, hosts]);
        }
        command.env("GIT_ALLOW_PROTOCOL", if self.url.protocol == Protocol::Https { "https" } else { "http:https" });
        if let Some(login) = self.login() {
            // After a redirect, `git` would send the header to the new host. `GIT_CONFIG_COUNT` is ignored before git 2.31.
            command.env("GIT_CONFIG_PARAMETERS", format!("'http.followRedirects=false' 'http.extraHeader=Authorization: Basic {login}'"));
        }
        if self.credentials.ca_cert.is_empty() {
            return Ok(Vec::new());
        }
        let authority = in_memory(&self.credentials.ca_cert)?;
        command.env("GIT_SSL_CAINFO", format!("/proc/self/fd/{}", authority.as_raw_fd()));
        Ok(vec![authority])
    }
}

fn in_memory(text: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("credentials", MemfdFlags::CLOEXEC)?);
    // `ssh` refuses a key that others may read, or that has no final line end.
    fchmod(&file, Mode::RUSR)?;
    writeln!(file, "{text}")?;
    Ok(file)
}

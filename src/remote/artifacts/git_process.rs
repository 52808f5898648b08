//! Runs `git` as a confined process group, for artifacts and for the repositories that the cluster follows.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use crate::confine::confine;
use pannier_download::is_loopback;
use pannier_util::system_program;

pub type Environment = BTreeMap<OsString, OsString>;

/// Variables of the agent's environment that `git` always gets.
const PASSED_ON: [&str; 3] = ["PATH", "SSL_CERT_FILE", "SSL_CERT_DIR"];

/// `git` gets them in lower case, since it ignores `HTTP_PROXY`.
const PROXIES: [&str; 4] = ["http_proxy", "https_proxy", "all_proxy", "no_proxy"];

/// Variables that name trusted certificates, and git's own names for them.
const CERTIFICATES: [(&str, &str); 2] = [("SSL_CERT_FILE", "GIT_SSL_CAINFO"), ("SSL_CERT_DIR", "GIT_SSL_CAPATH")];

/// A server decides how much `git` prints as errors.
const MAX_ERROR_OUTPUT: usize = 1 << 20;

/// Characters of the error output that a message shows.
const MAX_MESSAGE: usize = 500;

/// Whether `program` is in the `PATH` of this process.
pub fn is_installed(program: &str) -> bool {
    system_program::in_path(program).is_some()
}

/// What `git` needs of the agent's environment to reach `host`, and the `variables` with these names.
pub fn environment(host: &str, variables: &[String]) -> Environment {
    let passed_on = PASSED_ON.into_iter().chain(variables.iter().map(String::as_str));
    let mut environment: Environment = passed_on.filter_map(|name| Some((name.into(), env::var_os(name)?))).collect();
    for (general, own) in CERTIFICATES {
        if let Some(path) = env::var_os(general) {
            environment.entry(own.into()).or_insert(path);
        }
    }
    let value = |name: &str| env::var_os(name.to_ascii_uppercase()).or_else(|| env::var_os(name));
    environment.extend(PROXIES.into_iter().filter_map(|name| Some((OsString::from(name), value(name)?))));
    if is_loopback(host) {
        // A `*` counts only if it is the whole list.
        let exceptions = environment.entry("no_proxy".into()).or_default();
        if *exceptions != "*" {
            exceptions.push(format!(",{}", host.trim_matches(['[', ']'])));
        }
    }
    environment.insert("GIT_TERMINAL_PROMPT".into(), "0".into());
    environment
}

/// A command that can write only below `scratch`, and can read only programs, the system's settings and `readable`.
pub fn command(program: &str, environment: &Environment, scratch: Option<&Path>, readable: &[PathBuf]) -> io::Result<Command> {
    let mut command = Command::new(program);
    command.env_clear().envs(environment);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).kill_on_drop(true);
    let certificates = CERTIFICATES.iter().filter_map(|(_, name)| environment.get(OsStr::new(name))).map(PathBuf::from);
    let readable: Vec<PathBuf> = readable.iter().cloned().chain(certificates).collect();
    confine(&mut command, scratch, &readable)?;
    Ok(command)
}

/// Runs a [`command`] to its end. If the future is dropped, the processes that `git` has started for the transfer are killed, too.
///
/// # Errors
/// `NotFound` if the program is not installed. `FileTooLarge` if it prints more than `max_output` bytes.
pub async fn run(mut command: Command, max_output: usize) -> io::Result<Output> {
    let mut child = command.spawn()?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let (Some(mut stdout), Some(mut stderr)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    let (stdout, stderr) = tokio::try_join!(read(&mut stdout, max_output), read(&mut stderr, MAX_ERROR_OUTPUT))?;
    let status = child.wait().await?;
    group.0 = None;
    Ok(Output { status, stdout, stderr })
}

async fn read(pipe: &mut (dyn AsyncRead + Send + Unpin), limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.take(limit as u64 + 1).read_to_end(&mut bytes).await?;
    if bytes.len() > limit { Err(io::Error::new(io::ErrorKind::FileTooLarge, "it prints too much")) } else { Ok(bytes) }
}

/// The end of the error output in one line, without `secrets` and control characters.
pub fn message(output: &Output, secrets: &[String]) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let mut text = lines.join("; ").replace(char::is_control, "");
    for secret in secrets {
        text = text.replace(secret, "(hidden)");
    }
    let start = text.char_indices().nth_back(MAX_MESSAGE).map_or(0, |(index, _)| index);
    if text.is_empty() { output.status.to_string() } else { text.split_off(start) }
}

/// Kills a process group when it is dropped.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

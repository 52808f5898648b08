//! Looks up users and groups with the node's `getent`.
//!
//! A static program cannot load the modules of the name service, such as those for LDAP and SSSD. It only reads `/etc/passwd` and
//! `/etc/group`.

use std::io::{self, Read as _};
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::Account;

/// The time limit for a response, in milliseconds. A directory server may be unreachable.
const TIMEOUT_MS: u16 = 20_000;

/// Finds a user by name or number. `None`: there is no such user, or no `getent`.
pub fn account(user: &str) -> io::Result<Option<Account>> {
    Ok(parse_account(&ask("passwd", user)?))
}

/// The number of the group with this name. `None`: there is no such group, or no `getent`.
pub fn group_id(group: &str) -> io::Result<Option<u32>> {
    Ok(ask("group", group)?.split(':').nth(2).and_then(|id| id.parse().ok()))
}

/// The supplementary groups of a user.
pub fn groups(user: &str) -> io::Result<Vec<u32>> {
    Ok(parse_groups(&ask("initgroups", user)?, user))
}

/// Whether a user of `/etc/passwd` may have groups that are not in `/etc/group`. Most nodes have none, and need no process for each task.
pub fn has_remote_groups() -> bool {
    std::fs::read_to_string("/etc/nsswitch.conf").is_ok_and(|text| names_remote_groups(&text))
}

fn names_remote_groups(nsswitch: &str) -> bool {
    let lines = nsswitch.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    let lines = lines.filter(|(database, _)| matches!(database.trim(), "group" | "initgroups"));
    let mut sources = lines.flat_map(|(_, sources)| sources.split_whitespace()).filter(|word| !word.contains(['[', '=', ']']));
    sources.any(|source| !matches!(source, "files" | "systemd"))
}

/// Returns the output, which is empty if there is no entry.
fn ask(database: &str, key: &str) -> io::Result<String> {
    // Such a key would be an option, or cannot be an argument.
    if key.starts_with('-') || key.contains('\0') {
        return Ok(String::new());
    }
    let started = Command::new("getent").args([database, key]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = match started {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        started => started?,
    };
    let mut output = Vec::new();
    let read = child.stdout.take().map_or(Ok(0), |mut stdout| {
        loop {
            match poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::POLLIN)], PollTimeout::from(TIMEOUT_MS)) {
                Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
                Ok(0) => return Err(io::Error::new(io::ErrorKind::TimedOut, "getent does not answer; check the node's directory service")),
                Ok(_) => return stdout.read_to_end(&mut output),
            }
        }
    });
    if read.is_err() {
        let _ = child.kill();
    }
    child.wait()?;
    read.map(|_| String::from_utf8_lossy(&output).into_owned())
}

/// Parses a line in the format of `/etc/passwd`.
fn parse_account(text: &str) -> Option<Account> {
    let fields: Vec<&str> = text.lines().next()?.split(':').collect();
    let [name, _, uid, gid, _, home, ..] = fields[..] else { return None };
    Some(Account { name: name.to_owned(), uid: uid.parse().ok()?, gid: gid.parse().ok()?, home: home.into() })
}

/// Parses the user's name followed by numbers. The name may contain spaces and digits.
fn parse_groups(text: &str, user: &str) -> Vec<u32> {
    text.strip_prefix(user).unwrap_or_default().split_whitespace().filter_map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_output_of_getent() {
        let expected = Account { name: "ada@corp".into(), uid: 70_001, gid: 70_000, home: "/home/ada".into() };
        assert_eq!(parse_account("ada@corp:*:70001:70000:Ada L.:/home/ada:/bin/sh\n"), Some(expected));
        assert_eq!((parse_account(""), parse_account("ada:*:x:1:::")), (None, None));
        assert_eq!(parse_groups("build 7               27 70002\n", "build 7"), [27, 70_002]);
    }

    #[test]
    fn only_directory_services_have_remote_groups() {
        assert!(!names_remote_groups("passwd: files sss\ngroup:  files [SUCCESS=merge] systemd # ldap\n"));
        assert!(names_remote_groups("group: files sss\n"));
    }
}

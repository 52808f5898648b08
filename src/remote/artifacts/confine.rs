//! Restricts what `git` and its helpers can do: the content of a repository may exploit a vulnerability in them, and the agent runs as
//! root.
//!
//! They can read programs, libraries and git's settings, can write to the scratch directory of the download, and have no capabilities. They
//! have no access to files of allocations or of the server. On kernels without Landlock (before 5.13), only the capabilities are removed.
#![allow(unsafe_code)] // `pre_exec`.

use std::env;
use std::io;
use std::path::{Path, PathBuf};

use landlock::{ABI, Access as _, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, path_beneath_rules};
use rustix::fs::Mode;
use rustix::process::umask;
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use tokio::process::Command;

const PROGRAMS_AND_SETTINGS: [&str; 17] = [
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib32",
    "/lib64",
    "/libexec",
    "/etc",
    "/opt",
    "/nix",
    "/gnu",
    "/snap",
    "/var/lib/ca-certificates",
    "/var/lib/sss/pubconf",
    "/run/systemd/resolve",
    "/proc",
    "/dev",
];

/// Files that are often links to other directories, such as `/run/NetworkManager`. A rule for a link applies to its target.
const OFTEN_LINKED: [&str; 10] = [
    "/etc/resolv.conf",
    "/etc/hosts",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/gitconfig",
    "/etc/ssh/ssh_config",
    "/etc/ssh/ssh_known_hosts",
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/cert.pem",
];

const WRITABLE: [&str; 2] = ["/dev/null", "/dev/tty"];

/// Restricts the program that `command` starts. `readable`: paths that it may read in addition to those that every `git` needs.
pub fn confine(command: &mut Command, scratch: Option<&Path>, readable: &[PathBuf]) -> io::Result<()> {
    let abi = ABI::V3;
    let path = env::var_os("PATH").unwrap_or_default();
    let read = PROGRAMS_AND_SETTINGS
        .map(PathBuf::from)
        .into_iter()
        .chain(OFTEN_LINKED.map(PathBuf::from))
        .chain(env::split_paths(&path))
        .chain(readable.iter().cloned());
    let written = WRITABLE.map(Path::new).into_iter().chain(scratch);
    let rules = || {
        Ruleset::default()
            .handle_access(AccessFs::from_all(abi))?
            .create()?
            .add_rules(path_beneath_rules(read, AccessFs::from_read(abi)))?
            .add_rules(path_beneath_rules(written, AccessFs::from_all(abi)))
    };
    let mut rules = Some(rules().map_err(io::Error::other)?);
    // SAFETY: the closure only makes system calls on data that was prepared before the fork.
    unsafe {
        command.pre_exec(move || {
            // The files keep their modes in the task's directory, where other users need them.
            umask(Mode::from_raw_mode(0o022));
            // Errors are ignored: this needs CAP_SETPCAP, which an agent that does not run as root usually lacks.
            for capability in CapabilitySet::all() {
                let _ = remove_capability_from_bounding_set(capability);
            }
            rules.take().map_or(Ok(()), |rules| rules.restrict_self().map(drop).map_err(|_| io::Error::last_os_error()))
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use landlock::{CompatLevel, Compatible as _};

    use super::*;
    use pannier_util::skipped::skipped;

    #[tokio::test]
    async fn a_confined_program_reaches_its_scratch_directory_alone() {
        let dir = tempfile::tempdir().unwrap();
        let [scratch, outside] = ["scratch", "outside"].map(|name| dir.path().join(name));
        fs::create_dir(&scratch).unwrap();
        fs::write(&outside, "secret").unwrap();
        let script = "cat ../outside; echo x > ../outside; echo written > inside; mkdir ../new; grep CapEff: /proc/self/status";
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(&scratch);
        confine(&mut command, Some(&scratch), &[]).unwrap();
        let output = command.output().await.unwrap();
        let found = String::from_utf8_lossy(&output.stdout);
        assert_eq!(fs::read_to_string(scratch.join("inside")).unwrap(), "written\n", "{output:?}");
        assert!(found.contains("CapEff:\t0000000000000000"), "{found}");
        let needed = Ruleset::default().set_compatibility(CompatLevel::HardRequirement).handle_access(AccessFs::from_all(ABI::V1));
        if needed.and_then(Ruleset::create).is_err() {
            return skipped(format_args!("files that git must not reach: this kernel has no Landlock"));
        }
        assert!(!found.contains("secret") && !dir.path().join("new").exists(), "{output:?}");
        assert_eq!(fs::read_to_string(&outside).unwrap(), "secret");
    }
}

use std::io;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;

/// Why an installation or a removal failed. Each message names a remedy.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("this needs root: put `sudo` before the command, or look at what it would do with -dry-run")]
    NotRoot,
    #[error(
        "neither systemd nor OpenRC runs this machine: start `pannier agent` in the way other services are started here, or prepare the \
         directory of another machine with -root"
    )]
    NoServiceManager,
    #[error("{}: neither systemd nor OpenRC is installed there: -root takes the root directory of a machine, such as its mounted image", .0.display())]
    NoMachine(PathBuf),
    #[error(
        "say what this machine is to be:\n  pannier install -server -bootstrap              the first server of a cluster\n  \
         pannier install -join ADDRESS -token TOKEN      a further member; `pannier token join create` on a server prints the token\n  \
         pannier install -server -client                 a machine alone"
    )]
    NoRole,
    #[error("to join a cluster, a token is needed: run `pannier token join create` on one of its servers, and pass it here with -token")]
    NoToken,
    #[error(
        "{}: `pannier install` did not write this service, and does not overwrite it: move the file away, and pass the agent's \
         configuration file with -config",
        .0.display()
    )]
    ForeignService(PathBuf),
    #[error(
        "{}: this is another program, and -as-nomad does not overwrite it: move it away, or choose another directory with -bin-dir",
        .0.display()
    )]
    ForeignNomad(PathBuf),
    #[error("-bin-dir {0:?}: choose a path with only letters, digits and the characters / . _ - +")]
    BinDirName(PathBuf),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("{}: a configuration file's name ends in .hcl or .json, and `install.json` is kept for `pannier install`", .0.display())]
    ConfigName(PathBuf),
    #[error("pannier was installed as a package: remove it with the system's tool, such as `apt remove pannier` or `dnf remove pannier`")]
    Packaged,
    #[error("{command}: {problem}")]
    Command { command: String, problem: String },
    /// The agent ended during its start.
    #[error("the agent does not start, so program, service and configuration are as they were before:\n{reason}")]
    Refused { reason: String },
    #[error("the agent is not ready; its service goes on trying:\n{reason}")]
    NotRestarted { reason: String },
    #[error(
        "nothing was removed: tasks are running, and the agent that must stop them does not start. Correct this, or restart the \
         machine:\n{reason}"
    )]
    TasksLeft { reason: String },
    #[error("nothing was removed: the agent has stopped, but its tasks still run. Its log says why. Try again, or restart the machine")]
    TasksNotStopped,
    #[error(
        "the agent runs, but it is not ready after {seconds} seconds; it goes on trying{state}\nIts last lines:\n{log}\nIf it waits for a server: is \
         the address right, and can its port 4647 be reached from here? `pannier uninstall` removes everything again."
    )]
    NotReady { seconds: u64, state: String, log: String },
}

impl InstallError {
    /// Converts the error of a file operation, and adds advice for common causes.
    pub fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |error| {
            let problem = match error.kind() {
                io::ErrorKind::ReadOnlyFilesystem => {
                    "this part of the disk is read-only: make it writable, or choose another directory for the program with -bin-dir (/opt/bin) and \
                     for the data with -data-dir"
                        .to_owned()
                }
                io::ErrorKind::PermissionDenied if !Uid::effective().is_root() => {
                    "permission denied: put `sudo` before the command, or choose a directory of your own with -bin-dir".to_owned()
                }
                io::ErrorKind::StorageFull => "the disk is full: free some space, and run the command again".to_owned(),
                _ => error.to_string(),
            };
            Self::File { path, problem }
        }
    }
}

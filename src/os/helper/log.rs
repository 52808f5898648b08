//! Brings a helper's standard error into the agent's log, including the text of a panic.
//!
//! It is a named pipe, so the next agent can open it again. The helper never blocks on it: while no agent reads, the pipe keeps what fits.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

use crate::Helper;
use pannier_util::sync::lock;

/// A longer line is split.
const MAX_LINE: u64 = 4096;

/// The device and the inode of each pipe that a thread reads.
static COLLECTED: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

impl Helper {
    pub fn log_pipe(&self, directory: &Path) -> PathBuf {
        directory.join(self.mode).with_extension("pipe")
    }

    /// Logs for all helpers of this kind in the directory, also adopted ones. Returns the end that they write to.
    pub fn collect_log(&self, directory: &Path) -> Option<File> {
        let opened = collect(&self.log_pipe(directory), self.mode);
        opened.inspect_err(|error| tracing::warn!(helper = self.mode, %error, "the messages of a helper are not logged")).ok()
    }
}

fn collect(path: &Path, mode: &str) -> io::Result<File> {
    nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR).or_else(|error| if error == Errno::EEXIST { Ok(()) } else { Err(error) })?;
    // With both directions open, neither side notices when the other one ends.
    let open = |flags: OFlag| File::options().read(true).write(true).custom_flags(flags.bits()).open(path);
    let pipe = open(OFlag::empty())?;
    let found = pipe.metadata()?;
    if lock(&COLLECTED).insert((found.dev(), found.ino())) {
        forward(pipe, mode)?;
    }
    open(OFlag::O_NONBLOCK)
}

pub(crate) fn forward(pipe: impl Read + Send + 'static, mode: &str) -> io::Result<()> {
    let (helper, mut pipe, mut line) = (mode.to_owned(), BufReader::new(pipe), Vec::new());
    let copy = move || {
        while let Ok(1..) = pipe.by_ref().take(MAX_LINE).read_until(b'\n', &mut line) {
            let text = String::from_utf8_lossy(&std::mem::take(&mut line)).replace(char::is_control, " ");
            match text.trim().strip_prefix("WARN ") {
                Some(warning) => tracing::warn!(helper, "{warning}"),
                None if text.trim().is_empty() => {}
                None => tracing::error!(helper, "{}", text.trim().trim_start_matches("ERROR ")),
            }
        }
    };
    std::thread::Builder::new().name("helper-log".to_owned()).spawn(copy).map(drop)
}

/// Writes the warnings and errors of this process to standard error.
pub(crate) fn to_parent() {
    let lines = tracing_subscriber::fmt().without_time().with_ansi(false).with_target(false).log_internal_errors(false);
    // A program that has a subscriber keeps it.
    let _ = lines.with_max_level(tracing::Level::WARN).with_writer(io::stderr).try_init();
}

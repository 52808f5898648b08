//! Transfers the task's output to the log files.
//!
//! The output goes through a FIFO in the run directory, not through a pipe: a shim that adopts the task can open the FIFO again and reads
//! what was written in the meantime. Both sides open it for reading *and* writing. So the task gets no SIGPIPE while there is no shim (it
//! blocks when 64 KiB are waiting), and the shim sees no end of file while a writer may still come.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc::O_NONBLOCK;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use super::complain;
use super::log_files::LogFiles;
use super::spawn::Terminal;
use crate::launch::LogPlan;

/// The maximum number of buffers that are copied from a stream at a time, so that a task with much output does not keep the shim from
/// serving its socket.
const BURST: usize = 16;

/// An output stream: the reading end of its FIFO, and its log files.
pub struct LogStream {
    fifo: File,
    /// `None`: the data is read and dropped, so that the task does not block.
    files: Option<LogFiles>,
    /// The task's end of its terminal, if it has one.
    _terminal: Option<File>,
    /// Whether the last write failed. Only the first failure in a row is reported.
    dropping: bool,
}

impl LogStream {
    /// Opens the FIFO. Creates it if it does not exist.
    pub fn open(run_dir: &Path, plan: &LogPlan, stream: &str) -> io::Result<Self> {
        let path = run_dir.join(format!("{stream}.fifo"));
        match mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(nix::errno::Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        let fifo = OpenOptions::new().read(true).write(true).custom_flags(O_NONBLOCK).open(&path)?;
        Ok(Self { fifo, files: Some(LogFiles::open(plan, stream)?), _terminal: None, dropping: false })
    }

    /// Reads the output of a task's terminal and writes it to the files of `stdout`. The terminal ends with this process: a shim that
    /// adopts the task cannot open it again.
    pub fn of_terminal(terminal: Terminal, stdout: Option<Self>) -> io::Result<Self> {
        fcntl(&terminal.ours, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let files = stdout.and_then(|stream| stream.files);
        Ok(Self { fifo: terminal.ours, files, _terminal: Some(terminal.theirs), dropping: false })
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.fifo.as_fd()
    }

    /// Copies the available data, up to `BURST` buffers. Returns whether there may be more. Data that cannot be written is dropped: a
    /// full disk must not stop the task.
    pub fn copy(&mut self, buffer: &mut [u8]) -> bool {
        for _ in 0..BURST {
            match self.fifo.read(buffer) {
                Ok(0) => return false,
                Ok(count) => {
                    let written = self.files.as_mut().map_or(Ok(()), |files| files.write(&buffer[..count]));
                    if let (Err(error), false) = (&written, self.dropping) {
                        complain(format_args!("output is dropped from here on: {error}"));
                    }
                    self.dropping = written.is_err();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        true
    }
}

/// Opens the task's end.
pub fn open_for_task(run_dir: &Path, stream: &str) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(run_dir.join(format!("{stream}.fifo")))
}

/// Opens a standard input that never returns data and never ends.
pub fn open_silent_input(run_dir: &Path) -> io::Result<File> {
    mkfifo(&run_dir.join("stdin.fifo"), Mode::S_IRUSR | Mode::S_IWUSR)?;
    open_for_task(run_dir, "stdin")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    fn plan(dir: &Path) -> LogPlan {
        LogPlan { dir: dir.join("logs"), task: "web".into(), max_files: 2, max_file_size: 4, disabled: false }
    }

    #[test]
    fn what_was_written_while_nobody_read_is_found_by_the_next_reader() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("logs")).unwrap();
        drop(LogStream::open(dir.path(), &plan(dir.path()), "stdout").unwrap());
        let mut task = open_for_task(dir.path(), "stdout").unwrap();
        task.write_all(b"one").unwrap();
        let mut stream = LogStream::open(dir.path(), &plan(dir.path()), "stdout").unwrap();
        assert!(!stream.copy(&mut [0; 64]));
        assert_eq!(std::fs::read_to_string(dir.path().join("logs/web.stdout.0")).unwrap(), "one");
    }

    #[test]
    fn a_disk_that_takes_nothing_does_not_stop_the_stream() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("logs")).unwrap();
        let mut stream = LogStream::open(dir.path(), &plan(dir.path()), "stdout").unwrap();
        std::fs::remove_dir_all(dir.path().join("logs")).unwrap();
        let mut task = open_for_task(dir.path(), "stdout").unwrap();
        task.write_all(b"longer than a file may be").unwrap();
        assert!(!stream.copy(&mut [0; 64]));
        assert!(stream.dropping);
        assert!(!stream.copy(&mut [0; 64]), "it was taken out of the FIFO all the same");
    }
}

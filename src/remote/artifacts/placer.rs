//! Runs the child process of [`crate::place`].

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::process::Stdio;

use tokio::process::Command;

use crate::error::Problem;
use crate::place::Placement;

pub enum Input {
    File(File),
    /// An open directory, so that it cannot be replaced.
    Directory(File),
}

/// Runs the child process. `program`: the program that runs [`crate::place::main`], with its first arguments.
pub async fn place(program: &[OsString], placement: &Placement, input: Input) -> Result<(), Problem> {
    let failed = |reason: String| Problem::Place(reason);
    let (program, args) = program.split_first().ok_or_else(|| failed("no program is configured for it".to_owned()))?;
    let placement = serde_json::to_string(placement).map_err(|error| failed(error.to_string()))?;
    let mut command = Command::new(program);
    command.args(args).arg(placement).env_clear().stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let directory = match input {
        Input::File(file) => {
            command.stdin(file);
            None
        }
        Input::Directory(directory) => {
            command.stdin(Stdio::piped());
            Some(directory)
        }
    };
    let mut child = command.spawn().map_err(|error| failed(format!("cannot start {}: {error}", program.display())))?;
    let pipe = child.stdin.take().map(tokio::process::ChildStdin::into_owned_fd).transpose().map_err(|error| failed(error.to_string()))?;
    let sending = directory.zip(pipe).map(|(directory, pipe)| tokio::task::spawn_blocking(move || send(&directory, File::from(pipe))));
    let output = child.wait_with_output().await.map_err(|error| failed(error.to_string()))?;
    pannier_util::crash::report("unpacker of an artifact", output.status);
    if !output.status.success() {
        let message = if output.stdout.is_empty() { &output.stderr } else { &output.stdout };
        let message: String = String::from_utf8_lossy(message).trim().chars().take(500).collect();
        return Err(failed(if message.is_empty() { output.status.to_string() } else { message }));
    }
    match sending {
        Some(sending) => sending.await.map_err(io::Error::other).flatten().map_err(|error| failed(error.to_string())),
        None => Ok(()),
    }
}

fn send(directory: &File, pipe: File) -> io::Result<()> {
    let mut archive = tar::Builder::new(io::BufWriter::new(pipe));
    archive.follow_symlinks(false);
    archive.append_dir_all("", format!("/proc/self/fd/{}", directory.as_raw_fd()))?;
    archive.into_inner()?.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
}

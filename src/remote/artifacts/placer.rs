//! Runs the child process of [`crate::place`].

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use crate::error::Problem;
use crate::place::{Content, Placement, Size};
use pannier_files::room::Need;
use pannier_files::space;
use pannier_util::blocking;

pub enum Input {
    File(File),
    /// An open directory, so that it cannot be replaced.
    Directory(File),
}

impl Input {
    /// A duplicate of the descriptor would share its offset.
    pub fn reopen(&self) -> io::Result<Self> {
        match self {
            Self::File(file) => File::open(path_of(file)).map(Self::File),
            Self::Directory(directory) => File::open(path_of(directory)).map(Self::Directory),
        }
    }
}

fn path_of(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Asks the owner of the disk for the room that [`place`] will take. `path` is on that disk, outside of the allocation's directory: there,
/// the kernel would report its quota as the disk.
pub async fn make_room(program: &[OsString], placement: &Placement, input: &Input, path: &Path) -> Result<(), Problem> {
    let failed = |error: io::Error| Problem::Place(error.to_string());
    let size = match placement.content {
        Content::File | Content::Tree => {
            let (Input::File(stored) | Input::Directory(stored)) = input;
            let stored = path_of(stored);
            let bytes = blocking::run(move || space::used_bytes([stored.as_path()])).await.map_err(failed)?;
            Size { bytes, entries: 0 }
        }
        Content::Compressed | Content::Tar | Content::Zip => {
            let measuring = Placement { only_measures: true, ..placement.clone() };
            let output = run(program, &measuring, input.reopen().map_err(failed)?).await?;
            serde_json::from_slice(&output).map_err(|error| failed(error.into()))?
        }
    };
    Ok(Need { path, bytes: size.bytes, inodes: size.entries }.make()?)
}

/// Writes the content. `program`: the program that runs [`crate::place::main`], with its first arguments.
pub async fn place(program: &[OsString], placement: &Placement, input: Input) -> Result<(), Problem> {
    run(program, placement, input).await.map(drop)
}

/// Runs the child process, and returns its output.
async fn run(program: &[OsString], placement: &Placement, input: Input) -> Result<Vec<u8>, Problem> {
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
    if let Some(sending) = sending {
        sending.await.map_err(io::Error::other).flatten().map_err(|error| failed(error.to_string()))?;
    }
    Ok(output.stdout)
}

fn send(directory: &File, pipe: File) -> io::Result<()> {
    let mut archive = tar::Builder::new(io::BufWriter::new(pipe));
    archive.follow_symlinks(false);
    archive.append_dir_all("", path_of(directory))?;
    archive.into_inner()?.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
}

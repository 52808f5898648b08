//! Stores a received program, checks whether it runs on this machine, and replaces the installed file with it.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::StreamExt as _;
use nix::fcntl::{Flock, FlockArg};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::backup::Backup;
use pannier_api::handles::{ProgramContent, ProgramRefused};
use pannier_util::errors::OrLog as _;
use pannier_util::executable::{Checksum, HEAD, processor};

/// How long the new program may take to print its help.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Stores a program beside the installed one, and checks it. A refused or incomplete upload leaves no file.
pub async fn receive(program: &Path, checksum: &str, mut content: ProgramContent) -> Result<UploadedFile, ProgramRefused> {
    let outcome = store(program, checksum, &mut content).await;
    if outcome.is_err() {
        // Clients only read the response after they have sent the whole body.
        while let Some(Ok(_)) = content.next().await {}
    }
    outcome
}

async fn store(program: &Path, checksum: &str, content: &mut ProgramContent) -> Result<UploadedFile, ProgramRefused> {
    let (uploaded, file) = UploadedFile::create(program).map_err(failed("cannot be written"))?;
    let mut file = tokio::fs::File::from_std(file);
    let (mut sum, mut head) = (Checksum::default(), Vec::with_capacity(HEAD));
    while let Some(piece) = content.next().await {
        let piece = piece.map_err(|error| ProgramRefused(format!("the transfer was interrupted, and nothing has changed: {error}")))?;
        if head.len() < HEAD {
            head.extend(piece.iter().copied().take(HEAD - head.len()));
            check_processor(&head)?;
        }
        sum.add(&piece);
        file.write_all(&piece).await.map_err(failed("cannot be written"))?;
    }
    file.flush().await.map_err(failed("cannot be written"))?;
    if sum.text() != checksum {
        return Err(ProgramRefused("the program did not arrive as it was sent, and nothing has changed: try again".to_owned()));
    }
    file.sync_all().await.map_err(failed("cannot be written"))?;
    // The kernel starts no file that is open for writing.
    drop(file);
    check_that_it_works(&uploaded.path).await?;
    Ok(uploaded)
}

fn check_processor(head: &[u8]) -> Result<(), ProgramRefused> {
    if head.len() < HEAD {
        return Ok(());
    }
    match processor(head) {
        Ok(std::env::consts::ARCH) => Ok(()),
        Ok(other) => Err(ProgramRefused(format!("the program is for {other}, this machine is {}", std::env::consts::ARCH))),
        Err(problem) => Err(ProgramRefused(problem.to_owned())),
    }
}

/// Runs `operator upgrade -help`. This proves that the program starts here, and that it can be upgraded again.
async fn check_that_it_works(path: &Path) -> Result<(), ProgramRefused> {
    let ask = || Command::new(path).args(["operator", "upgrade", "-help"]).stdin(Stdio::null()).kill_on_drop(true).output();
    let answering = async {
        loop {
            match ask().await {
                // A child process that is being started has this agent's open files for a moment, including the upload.
                Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => tokio::time::sleep(Duration::from_millis(100)).await,
                response => return response,
            }
        }
    };
    let problem = match tokio::time::timeout(RESPONSE_TIMEOUT, answering).await {
        Ok(Ok(output)) if output.status.success() && String::from_utf8_lossy(&output.stdout).contains("pannier") => return Ok(()),
        Ok(Ok(output)) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            let first = errors.lines().find(|line| !line.is_empty()).unwrap_or("it says nothing").to_owned();
            format!("it is no pannier that knows `operator upgrade` ({}: {first})", output.status)
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it does not answer".to_owned(),
    };
    Err(ProgramRefused(format!("the program does not work on this machine, and nothing has changed: {problem}")))
}

fn failed(what: &'static str) -> impl Fn(io::Error) -> ProgramRefused {
    move |error| {
        let advice = match error.kind() {
            io::ErrorKind::StorageFull => "; the disk of the installed program needs space for the new one and for a copy of the old one",
            _ => "",
        };
        ProgramRefused(format!("the program {what}, and nothing has changed: {error}{advice}"))
    }
}

/// Removes the file of an upload during which an agent was killed.
pub fn remove_partial_upload(program: &Path) {
    if upload_path(program).exists() {
        // This fails while another agent with the same program receives an upload.
        drop(UploadedFile::create(program));
    }
}

/// An upload is stored beside the program, so that it can be renamed atomically.
fn upload_path(program: &Path) -> PathBuf {
    program.with_file_name(format!(".{}.arriving", program.file_name().unwrap_or_default().to_string_lossy()))
}

/// A temporary file. It is removed unless it is installed.
pub struct UploadedFile {
    path: PathBuf,
    /// Locks the directory, so that agents that share a program do not overwrite each other's uploads.
    _lock: Flock<File>,
}

impl UploadedFile {
    fn create(program: &Path) -> io::Result<(Self, File)> {
        let directory = File::open(program.parent().unwrap_or(Path::new("/")))?;
        let lock = Flock::lock(directory, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| error)?;
        let path = upload_path(program);
        fs::remove_file(&path).or_log();
        let file = File::options().create_new(true).write(true).mode(0o700).open(&path)?;
        Ok((Self { path, _lock: lock }, file))
    }

    /// Replaces `program` by this file, which has `checksum`. Returns a backup of the running program. Blocks.
    pub fn install(self, program: &Path, checksum: &str) -> Result<Backup, ProgramRefused> {
        let refused = failed("cannot replace the installed one");
        let backup = Backup::create(program, checksum).map_err(&refused)?;
        if let Err(error) = fs::set_permissions(&self.path, Permissions::from_mode(0o755)).and_then(|()| fs::rename(&self.path, program)) {
            backup.discard();
            return Err(refused(error));
        }
        Ok(backup)
    }
}

impl Drop for UploadedFile {
    fn drop(&mut self) {
        // This has no effect after the file was renamed.
        fs::remove_file(&self.path).or_log();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::stream;

    use super::*;

    async fn rejection(program: &Path, content: Vec<Result<&'static [u8], &'static str>>, checksum: &str) -> String {
        let pieces = content.into_iter().map(|piece| piece.map(Bytes::from_static).map_err(Into::into));
        receive(program, checksum, stream::iter(pieces.collect::<Vec<_>>()).boxed()).await.err().unwrap().to_string()
    }

    #[tokio::test]
    async fn a_refused_upload_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("pannier");
        fs::write(&program, "installed").unwrap();
        const ARM: &[u8] = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\xb7\0 and more";
        const OWN: &[u8] = if cfg!(target_arch = "x86_64") { b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x3e\0 and more" } else { ARM };
        let mut sum = Checksum::default();
        sum.add(OWN);
        let sum = sum.text();
        if cfg!(target_arch = "x86_64") {
            assert_eq!(
                rejection(&program, vec![Ok(&ARM[..5]), Ok(&ARM[5..])], "").await,
                "the program is for aarch64, this machine is x86_64"
            );
        }
        for (content, checksum, expected) in [
            (vec![Ok(&b"#!/bin/sh\nexit 0 # and more"[..])], "", "it is not a Linux program"),
            (vec![Ok(OWN), Err("the cable was pulled")], "", "interrupted, and nothing has changed: the cable was pulled"),
            (vec![Ok(&OWN[..24])], &sum, "did not arrive as it was sent"),
            (vec![Ok(OWN)], &sum, "does not work on this machine"),
        ] {
            let rejection = rejection(&program, content, checksum).await;
            assert!(rejection.contains(expected), "{rejection}");
        }
        assert_eq!(fs::read_to_string(&program).unwrap(), "installed");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left beside it");
    }
}

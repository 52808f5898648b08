//! A partially downloaded file and the digest of its content.

use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};

use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _, BufWriter};

use crate::digest::{Digest, Hasher};

pub struct Part {
    path: PathBuf,
    file: BufWriter<File>,
    hasher: Hasher,
    length: u64,
}

impl Part {
    /// Opens the file. `keep`: continue after the existing content.
    pub async fn open(path: &Path, keep: bool) -> io::Result<Self> {
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(!keep).mode(0o600).open(path).await?;
        let mut hasher = Hasher::default();
        let mut length = 0;
        let mut buffer = vec![0; 256 * 1024];
        loop {
            let count = file.read(&mut buffer).await?;
            if count == 0 {
                break;
            }
            hasher.update(&buffer[..count]);
            length += count as u64;
        }
        Ok(Self { path: path.to_owned(), file: BufWriter::with_capacity(buffer.len(), file), hasher, length })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    pub async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes).await?;
        self.hasher.update(bytes);
        self.length += bytes.len() as u64;
        Ok(())
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        self.file.flush().await
    }

    /// Discards all content.
    pub async fn restart(&mut self) -> io::Result<()> {
        self.file.flush().await?;
        self.file.get_mut().set_len(0).await?;
        self.file.seek(SeekFrom::Start(0)).await?;
        self.hasher = Hasher::default();
        self.length = 0;
        Ok(())
    }

    pub async fn finish(&mut self) -> io::Result<Digest> {
        self.file.flush().await?;
        Ok(self.hasher.clone().finish())
    }
}

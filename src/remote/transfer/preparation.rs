//! Makes one delta or packed file. It verifies what it reads, so a damaged original never becomes an offer.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::content::{Content, FileContent, Hashing, Original, Storage};
use crate::outbox::Originals;
use crate::{delta, expiry};
use pannier_files::room;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::file_id::FileId;

/// How long an original may take to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// A larger base is not unpacked, and gives no delta.
const MAX_BASE_BYTES: u64 = 16 << 30;

/// The most preparations that have open originals, or download them.
const MAX_OPEN: usize = 4;

const PACKED_LEVEL: i32 = 19;

/// The receiver of a packed file needs this window in memory: 32 MiB.
const PACKED_WINDOW_LOG: u32 = 25;

/// Bytes that are written at once.
const BUFFER_BYTES: usize = 1 << 20;

pub(crate) const UNFINISHED: &str = "unfinished";

/// What to make: a delta against the base, or else a packed file.
#[derive(Clone, Copy)]
pub(crate) struct Recipe {
    pub content: FileId,
    pub base: Option<FileId>,
}

/// What the preparations of one outbox share.
pub(crate) struct Limits {
    open: Semaphore,
    /// The work needs a processor and up to about 150 MB of memory, so one runs at a time.
    working: Semaphore,
}

impl Limits {
    pub fn new() -> Self {
        Self { open: Semaphore::new(MAX_OPEN), working: Semaphore::new(1) }
    }
}

/// Fails unless a preparation may write `bytes`. It deletes nothing for them.
pub fn check_room_for_preparation(directory: &Path, bytes: u64) -> io::Result<()> {
    if room::fits_cache(directory, bytes) {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no space for files that only save work"))
}

/// Writes the result to `target`. The file is empty if the result is no smaller than the stored original.
pub(crate) async fn prepare(recipe: Recipe, originals: &dyn Originals, target: PathBuf, limits: &Limits) -> io::Result<()> {
    let _open = limits.open.acquire().await;
    let base = match recipe.base {
        Some(id) => Some((id, timeout(OPEN_TIMEOUT, originals.open(id)).await??)),
        None => None,
    };
    let original = timeout(OPEN_TIMEOUT, originals.open(recipe.content)).await??;
    let _working = limits.working.acquire().await;
    // The work can take minutes, and must not delay the end of the process.
    let interest = Arc::new(());
    let work = Work { directory: target.parent().unwrap_or(&target).to_owned(), interest: Arc::downgrade(&interest) };
    let run = move || {
        expiry::create_directory(&work.directory)?;
        let unfinished = target.with_extension(UNFINISHED);
        let result = work.write(recipe.content, &original, base, &unfinished).and_then(|()| fs::rename(&unfinished, &target));
        result.inspect_err(|_| fs::remove_file(&unfinished).or_log())
    };
    blocking::run(run).await?
}

/// Removes what an earlier process has left.
pub(crate) fn remove_unfinished(directory: &Path) {
    for path in expiry::files(directory).filter(|path| path.extension().is_some_and(|extension| extension == UNFINISHED)) {
        fs::remove_file(path).or_log();
    }
}

#[derive(Clone)]
struct Work {
    directory: PathBuf,
    /// The work ends when nobody holds this.
    interest: Weak<()>,
}

impl Work {
    fn write(&self, id: FileId, original: &Original, base: Option<(FileId, Original)>, path: &Path) -> io::Result<()> {
        let base = base.map(|(id, base)| self.uncompressed(id, &base)).transpose()?;
        let file = File::create(path)?;
        let mut input = self.read(original)?;
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, &file);
        match base {
            Some(base) => delta::encode(&mut input, &base, &mut output)?,
            None => pack(&mut input, &mut output)?,
        }
        output.flush()?;
        input.verify(id)?;
        if file.metadata()?.len() >= original.content.size() {
            file.set_len(0)?;
        }
        file.sync_all()
    }

    /// Returns the verified base in a form that can be read at any position.
    fn uncompressed(&self, id: FileId, base: &Original) -> io::Result<Arc<dyn Content>> {
        let mut input = self.read(base)?;
        if base.storage == Storage::Plain {
            input.verify(id)?;
            return Ok(Arc::clone(&base.content));
        }
        let path = self.directory.join(id.to_string()).with_extension(UNFINISHED);
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        fs::remove_file(&path)?;
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, file);
        if io::copy(&mut input.by_ref().take(MAX_BASE_BYTES), &mut output)? == MAX_BASE_BYTES {
            return Err(io::Error::other("the base is too large"));
        }
        input.verify(id)?;
        Ok(Arc::new(FileContent::new(output.into_inner()?)?))
    }

    fn read(&self, original: &Original) -> io::Result<Hashing> {
        Ok(Hashing::new(Box::new(Guarded { inner: original.reader()?, work: self.clone() })))
    }
}

/// Ends the work when it is cancelled, or before it fills the disk.
struct Guarded {
    inner: Box<dyn Read + Send>,
    work: Work,
}

impl Read for Guarded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.work.interest.strong_count() == 0 {
            return Err(io::Error::other("the work was cancelled"));
        }
        check_room_for_preparation(&self.work.directory, 0)?;
        self.inner.read(buffer)
    }
}

fn pack(input: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    let mut encoder = zstd::Encoder::new(output, PACKED_LEVEL)?;
    encoder.window_log(PACKED_WINDOW_LOG)?;
    io::copy(&mut io::BufReader::with_capacity(BUFFER_BYTES, input), &mut encoder)?;
    encoder.finish()?;
    Ok(())
}

//! The part of an offer that has arrived.
//!
//! After a power cut, the end of a file may hold other bytes than were written. So a second file has the length that is known to be
//! on the disk, and the transfer continues there. That file is not synced: an older length only repeats some bytes.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::content::Storage;
use crate::error::TransferError;
use crate::expiry;
use crate::protocol::{Form, Offer};
use pannier_files::room;
use pannier_util::errors::OrLog as _;
use pannier_util::file_id::FileId;

/// The file is synced after this many bytes, but at most once in [`MIN_SYNC_INTERVAL`].
const SYNC_BYTES: u64 = 256 << 10;
const MIN_SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// On a very slow link, it is synced after this time.
const MAX_SYNC_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) struct Partial {
    path: PathBuf,
    file: File,
    length: u64,
    synced_length: u64,
    synced_at: Instant,
}

impl Partial {
    /// Continues what an earlier attempt has received of this offer. Blocks.
    pub fn open(directory: &Path, content: FileId, offer: Offer, now: Instant) -> Result<Self, TransferError> {
        expiry::create_directory(directory)?;
        let path = directory.join(file_name(content, offer));
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        let recorded = fs::read(record_path(&path)).ok().and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes);
        let length = recorded.min(file.metadata()?.len()).min(offer.bytes);
        file.set_len(length)?;
        room::make(directory, offer.bytes - length).map_err(io::Error::from)?;
        Ok(Self { path, file, length, synced_length: length, synced_at: now })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    /// Blocks.
    pub fn append(&mut self, bytes: &[u8], now: Instant) -> Result<(), TransferError> {
        room::make(&self.path, bytes.len() as u64).map_err(io::Error::from)?;
        self.file.write_all_at(bytes, self.length)?;
        self.length += bytes.len() as u64;
        let interval = if self.length - self.synced_length >= SYNC_BYTES { MIN_SYNC_INTERVAL } else { MAX_SYNC_INTERVAL };
        if now.duration_since(self.synced_at) >= interval {
            self.synced_at = now;
            self.sync()?;
        }
        Ok(())
    }

    /// Makes all that has arrived count for the next attempt. Blocks.
    pub fn sync(&mut self) -> io::Result<()> {
        if self.synced_length == self.length {
            return Ok(());
        }
        self.file.sync_data()?;
        // Truncating the record would leave it empty after a power cut.
        let record = OpenOptions::new().write(true).create(true).truncate(false).open(record_path(&self.path))?;
        record.write_all_at(&self.length.to_le_bytes(), 0)?;
        self.synced_length = self.length;
        Ok(())
    }
}

/// Removes all that has arrived of this content, in whatever form.
pub(crate) fn remove_all(directory: &Path, content: FileId) {
    for path in files_of(directory, content) {
        fs::remove_file(path).or_log();
    }
}

pub(crate) fn files_of(directory: &Path, content: FileId) -> impl Iterator<Item = PathBuf> + use<> {
    let prefix = content.to_string();
    expiry::files(directory).filter(move |path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes())))
}

/// The content to which a file of the directory belongs.
pub(crate) fn content_of(path: &Path) -> Option<FileId> {
    FileId::parse(path.file_name()?.to_str()?.split('-').next()?)
}

/// The bytes of an offer that have not arrived.
pub(crate) fn rest(directory: &Path, content: FileId, offer: Offer) -> u64 {
    let arrived = fs::metadata(directory.join(file_name(content, offer))).map_or(0, |file| file.len());
    offer.bytes.saturating_sub(arrived)
}

/// The form of a begun transfer of the whole content whose rest is no larger than that of `offer`.
pub(crate) fn nearer_whole(directory: &Path, content: FileId, offer: Offer) -> Option<Form> {
    const FORMS: [Form; 4] = [Form::Stored(Storage::Plain), Form::Stored(Storage::Gzip), Form::Stored(Storage::Zstd), Form::Packed];
    let offer_in = |path: PathBuf| {
        let name = path.file_name()?.to_str()?;
        let bytes: u64 = name.rsplit_once('-')?.1.parse().ok()?;
        FORMS.into_iter().map(|form| Offer { form, bytes }).find(|begun| file_name(content, *begun) == name)
    };
    let nearest = files_of(directory, content).filter_map(offer_in).min_by_key(|begun| rest(directory, content, *begun))?;
    let is_nearer = nearest.form != offer.form && rest(directory, content, nearest) <= rest(directory, content, offer);
    is_nearer.then_some(nearest.form)
}

fn file_name(content: FileId, offer: Offer) -> String {
    let form = match offer.form {
        Form::Stored(Storage::Plain) => "plain".to_owned(),
        Form::Stored(Storage::Gzip) => "gzip".to_owned(),
        Form::Stored(Storage::Zstd) => "zstd".to_owned(),
        Form::Packed => "packed".to_owned(),
        Form::Delta(base) => base.to_string(),
    };
    format!("{content}-{form}-{}", offer.bytes)
}

fn record_path(path: &Path) -> PathBuf {
    path.with_extension("synced")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_strict_disk::StrictDisk;

    const CONTENT: FileId = FileId([1; 32]);
    const PLAIN: Offer = Offer { form: Form::Stored(Storage::Plain), bytes: 1 << 20 };

    fn receive(directory: &Path, content: FileId, offer: Offer, bytes: usize) {
        let mut partial = Partial::open(directory, content, offer, Instant::now()).unwrap();
        partial.append(&vec![1; bytes], Instant::now()).unwrap();
        partial.sync().unwrap();
    }

    #[test]
    fn a_killed_transfer_continues_after_its_last_sync() {
        const LARGE: u64 = 300_000;
        // Each piece has its size, and the second at which it arrives.
        for (pieces, expected) in [
            (&[(LARGE, 0)][..], 0),
            (&[(LARGE, 1)], LARGE),
            (&[(100_000, 14)], 0),
            (&[(10, 15)], 10),
            (&[(LARGE, 1), (10, 15)], LARGE),
            (&[(10, 15), (LARGE, 16)], LARGE + 10),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let start = Instant::now();
            let mut partial = Partial::open(directory.path(), CONTENT, PLAIN, start).unwrap();
            for &(bytes, second) in pieces {
                partial.append(&vec![1; bytes as usize], start + Duration::from_secs(second)).unwrap();
            }
            assert_eq!(Partial::open(directory.path(), CONTENT, PLAIN, start).unwrap().length(), expected, "{pieces:?}");
        }
    }

    #[test]
    fn the_recorded_length_is_on_the_disk_before_its_record() {
        let directory = tempfile::tempdir().unwrap();
        let Some(disk) = StrictDisk::watch(directory.path()) else { return };
        receive(directory.path(), CONTENT, PLAIN, 100);
        // The kernel may store the record at any time.
        File::open(record_path(&directory.path().join(file_name(CONTENT, PLAIN)))).unwrap().sync_all().unwrap();
        disk.cut_power();
        assert_eq!(Partial::open(directory.path(), CONTENT, PLAIN, Instant::now()).unwrap().length(), 100);
    }

    #[test]
    fn an_offer_that_does_not_fit_the_disk_is_refused_before_it_arrives() {
        let directory = tempfile::tempdir().unwrap();
        let huge = Offer { bytes: u64::MAX, ..PLAIN };
        fs::write(directory.path().join(file_name(CONTENT, huge)), [1; 10]).unwrap();
        fs::write(record_path(&directory.path().join(file_name(CONTENT, huge))), 10_u64.to_le_bytes()).unwrap();
        assert!(Partial::open(directory.path(), CONTENT, huge, Instant::now()).is_err());
    }

    #[test]
    fn the_files_of_other_content_stay() {
        let directory = tempfile::tempdir().unwrap();
        let other = FileId([2; 32]);
        receive(directory.path(), CONTENT, PLAIN, 10);
        receive(directory.path(), other, PLAIN, 10);
        remove_all(directory.path(), CONTENT);
        assert_eq!(expiry::files(directory.path()).map(|path| content_of(&path)).collect::<Vec<_>>(), [Some(other); 2]);
        assert_eq!([CONTENT, other].map(|content| rest(directory.path(), content, PLAIN)), [PLAIN.bytes, PLAIN.bytes - 10]);
    }

    #[test]
    fn a_begun_transfer_is_preferred_to_another_form_that_has_no_fewer_bytes_left() {
        let directory = tempfile::tempdir().unwrap();
        let begun = Offer { form: Form::Packed, bytes: 100 };
        receive(directory.path(), CONTENT, begun, 60);
        for (offer, expected) in [(Offer { bytes: 40, ..PLAIN }, Some(Form::Packed)), (Offer { bytes: 39, ..PLAIN }, None), (begun, None)] {
            assert_eq!(nearer_whole(directory.path(), CONTENT, offer), expected, "{offer:?}");
        }
    }
}

//! Writes, checks and enlarges images in the format qcow2, so that nodes need no `qemu-img`.
//!
//! An image consists of clusters. Its header points to the first-level table, whose entries point to second-level tables. Their entries
//! point to the data. A similar pair of tables has the reference count of each cluster. All numbers are big-endian.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use tokio_util::sync::CancellationToken;

use super::disk::DiskError;
use super::sparse;

pub const FORMAT: &str = "qcow2";

/// The cluster size of new images.
const CLUSTER: u64 = sparse::BLOCK;

const SIGNATURE: u64 = 0x5146_49fb;
const HEADER_LENGTH: usize = 104;

// The fields of the header. Those from `INCOMPATIBLE_FEATURES` on exist only in version 3.
const MAGIC: Range<usize> = 0..4;
const VERSION: Range<usize> = 4..8;
const BACKING_OFFSET: Range<usize> = 8..16;
const BACKING_LENGTH: Range<usize> = 16..20;
const CLUSTER_BITS: Range<usize> = 20..24;
const SIZE: Range<usize> = 24..32;
const TABLE_ENTRIES: Range<usize> = 36..40;
const TABLE_OFFSET: Range<usize> = 40..48;
const COUNTS_OFFSET: Range<usize> = 48..56;
const COUNTS_CLUSTERS: Range<usize> = 56..60;
const SNAPSHOTS: Range<usize> = 60..64;
const INCOMPATIBLE_FEATURES: Range<usize> = 72..80;
const AUTOCLEAR_FEATURES: Range<usize> = 88..96;
const COUNT_ORDER: Range<usize> = 96..100;
const OWN_LENGTH: Range<usize> = 100..104;

// Incompatible features.
const DIRTY: u64 = 1;
const CORRUPT: u64 = 1 << 1;
const EXTENDED_ENTRIES: u64 = 1 << 4;

// The parts of a table's entry.
const UNSHARED: u64 = 1 << 63;
const COMPRESSED: u64 = 1 << 62;
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const ZEROS: u64 = 1;

// Limits of QEMU.
const MAX_TABLE_ENTRIES: u64 = 4 << 20;
const MAX_BACKING_LENGTH: u64 = 1023;

struct Header([u8; HEADER_LENGTH]);

impl Header {
    fn read(file: &File) -> Result<Self, DiskError> {
        let mut header = Self([0; HEADER_LENGTH]);
        read_part(file, &mut header.0, 0)?;
        let is_known = header.get(MAGIC) == SIGNATURE && matches!(header.get(VERSION), 2 | 3);
        if !is_known || !(9..=21).contains(&header.get(CLUSTER_BITS)) || header.get(TABLE_ENTRIES) > MAX_TABLE_ENTRIES {
            return Err(DiskError::Damaged("it has no valid qcow2 header"));
        }
        if header.get(VERSION) == 2 {
            header.0[INCOMPATIBLE_FEATURES.start..].fill(0);
        }
        Ok(header)
    }

    fn get(&self, field: Range<usize>) -> u64 {
        number(&self.0[field])
    }

    fn set(&mut self, field: Range<usize>, value: u64) {
        let unused = 8 - field.len();
        self.0[field].copy_from_slice(&value.to_be_bytes()[unused..]);
    }

    fn has(&self, feature: u64) -> bool {
        self.get(INCOMPATIBLE_FEATURES) & feature != 0
    }

    fn cluster(&self) -> u64 {
        1 << self.get(CLUSTER_BITS)
    }

    /// The length of an entry of a second-level table.
    fn entry_length(&self) -> u64 {
        if self.has(EXTENDED_ENTRIES) { 16 } else { 8 }
    }

    /// The number of first-level entries for a disk of `size` bytes.
    fn entries_for(&self, size: u64) -> u64 {
        size.div_ceil(self.cluster() / self.entry_length() * self.cluster())
    }

    /// The position in the file of the data of a second-level entry. Zero: the entry has none.
    fn data_offset(&self, entry: u64) -> u64 {
        if entry & COMPRESSED != 0 {
            // The higher bits have the length of the data.
            let bits = 70 - self.get(CLUSTER_BITS);
            return entry & ((1 << bits) - 1);
        }
        if entry & ZEROS == 0 { entry & OFFSET } else { 0 }
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn read_part(file: &File, buffer: &mut [u8], offset: u64) -> Result<(), DiskError> {
    if offset.saturating_add(buffer.len() as u64) > file.metadata()?.len() {
        return Err(DiskError::truncated());
    }
    Ok(file.read_exact_at(buffer, offset)?)
}

/// The name of the image on which this one builds. `None`: there is none, or the file has another format.
pub fn backing_file(file: &File) -> Option<PathBuf> {
    let header = Header::read(file).ok()?;
    if header.get(BACKING_OFFSET) == 0 {
        return None;
    }
    let mut name = vec![0; header.get(BACKING_LENGTH).min(MAX_BACKING_LENGTH) as usize];
    read_part(file, &mut name, header.get(BACKING_OFFSET)).ok()?;
    String::from_utf8(name).ok().map(PathBuf::from)
}

/// Checks the header, and that the tables point into the file. QEMU would read zeros in place of a missing end.
pub fn check(file: &File, cancellation: &CancellationToken) -> Result<(), DiskError> {
    let header = Header::read(file)?;
    if header.has(CORRUPT) {
        return Err(DiskError::Damaged("QEMU has marked it as corrupt"));
    }
    if header.get(TABLE_OFFSET) == 0 || header.get(TABLE_ENTRIES) < header.entries_for(header.get(SIZE)) {
        return Err(DiskError::Damaged("its tables do not cover the disk"));
    }
    let length = file.metadata()?.len();
    let mut counts = [0; 8];
    read_part(file, &mut counts, header.get(COUNTS_OFFSET))?;
    if number(&counts) >= length {
        return Err(DiskError::truncated());
    }
    let mut first_level = vec![0; header.get(TABLE_ENTRIES) as usize * 8];
    read_part(file, &mut first_level, header.get(TABLE_OFFSET))?;
    // QEMU repairs such an image when it opens it.
    if header.has(DIRTY) {
        return Ok(());
    }
    let mut table = vec![0; header.cluster() as usize];
    for offset in first_level.chunks(8).map(|entry| number(entry) & OFFSET).filter(|offset| *offset != 0) {
        if cancellation.is_cancelled() {
            return Err(io::Error::other("the start was cancelled").into());
        }
        read_part(file, &mut table, offset)?;
        if table.chunks(header.entry_length() as usize).any(|entry| header.data_offset(number(&entry[..8])) >= length) {
            return Err(DiskError::truncated());
        }
    }
    Ok(())
}

/// Enlarges a checked image that is not in use. After a power cut, it has the old size or the new one.
pub fn grow(file: &File, size: u64) -> Result<(), DiskError> {
    let mut header = Header::read(file)?;
    let refuse = |reason: &str| DiskError::Unusable(format!("it cannot grow, because {reason}; use `qemu-img resize`"));
    if header.get(SNAPSHOTS) != 0 || header.get(AUTOCLEAR_FEATURES) != 0 {
        return Err(refuse("it has snapshots or bitmaps"));
    }
    let old_length = header.get(TABLE_ENTRIES) * 8;
    let new_length = old_length.max(header.entries_for(size) * 8);
    // The rest of the table's last cluster is free. With the usual clusters, that suffices for 4 TiB.
    if new_length > old_length.next_multiple_of(header.cluster()) {
        return Err(refuse("its first-level table is full"));
    }
    file.write_all_at(&vec![0; (new_length - old_length) as usize], header.get(TABLE_OFFSET) + old_length)?;
    file.sync_all()?;
    header.set(SIZE, size);
    header.set(TABLE_ENTRIES, new_length / 8);
    file.write_all_at(&header.0[..TABLE_ENTRIES.end], 0)?;
    Ok(file.sync_all()?)
}

/// Writes an image for a disk of `size` bytes into an empty file. The disk begins with the content of `raw`.
pub fn write(target: &File, raw: Option<&File>, size: u64, cancellation: &CancellationToken) -> io::Result<()> {
    let mut header = Header([0; HEADER_LENGTH]);
    header.set(MAGIC, SIGNATURE);
    header.set(VERSION, 3);
    header.set(OWN_LENGTH, HEADER_LENGTH as u64);
    header.set(CLUSTER_BITS, u64::from(CLUSTER.ilog2()));
    header.set(SIZE, size);
    let entries = header.entries_for(size).max(1);
    if entries > MAX_TABLE_ENTRIES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    header.set(TABLE_ENTRIES, entries);
    header.set(TABLE_OFFSET, CLUSTER);

    let mut end = CLUSTER + (entries * 8).next_multiple_of(CLUSTER);
    if let Some(raw) = raw {
        let per_table = CLUSTER / 8;
        let mut table_index = None;
        let mut table_offset = 0;
        sparse::for_each_block(raw, cancellation, |offset, block| {
            if offset >= size {
                return Err(io::Error::other("the image has changed while it was copied"));
            }
            let cluster = offset / CLUSTER;
            let index = cluster / per_table;
            if table_index != Some(index) {
                table_index = Some(index);
                table_offset = end;
                end += CLUSTER;
                write_entry(target, CLUSTER, index, table_offset | UNSHARED)?;
            }
            write_entry(target, table_offset, cluster % per_table, end | UNSHARED)?;
            target.write_all_at(block, end)?;
            end += CLUSTER;
            Ok(())
        })?;
    }
    append_counts(target, &mut header, end)?;
    target.write_all_at(&header.0, 0)
}

fn write_entry(target: &File, table: u64, index: u64, entry: u64) -> io::Result<()> {
    target.write_all_at(&entry.to_be_bytes(), table + index * 8)
}

/// Appends reference counts of 16 bits to an image in which each cluster before `end` is used once.
fn append_counts(target: &File, header: &mut Header, end: u64) -> io::Result<()> {
    // The counts also cover their own clusters: each block leaves room for itself and for one cluster of the table.
    let blocks = (end / CLUSTER).div_ceil(CLUSTER / 2 - 2);
    let table_clusters = (blocks * 8).div_ceil(CLUSTER);
    let first_block = end + table_clusters * CLUSTER;
    let length = first_block + blocks * CLUSTER;
    for index in 0..blocks {
        write_entry(target, end, index, first_block + index * CLUSTER)?;
    }
    target.write_all_at(&1_u16.to_be_bytes().repeat((length / CLUSTER) as usize), first_block)?;
    header.set(COUNT_ORDER, 4);
    header.set(COUNTS_OFFSET, end);
    header.set(COUNTS_CLUSTERS, table_clusters);
    target.set_len(length)
}

//! Logs that are built byte by byte, for damage at exact places.

use super::*;

const LAST_FRAGMENT: u8 = 4;

fn fragment(kind: u8, bytes: &[u8]) -> Vec<u8> {
    let checked = [&[kind], bytes].concat();
    let checksum = crc32c::crc32c(&checked).rotate_right(15).wrapping_add(CHECKSUM_MASK);
    let length = u16::try_from(bytes.len()).unwrap();
    [&checksum.to_le_bytes()[..], &length.to_le_bytes(), &checked].concat()
}

/// A record of `length` bytes with its header. It was written when so many bytes before it were not synced.
fn record(length: usize, unsynced: u64) -> Vec<u8> {
    let mut bytes = Unsynced(unsynced).batch().data().to_vec();
    bytes.resize(length - HEADER, 0xaa);
    fragment(WHOLE_RECORD, &bytes)
}

fn directory_with(files: &[Vec<u8>]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (number, bytes) in files.iter().enumerate() {
        fs::write(directory.path().join(format!("{number}.log")), bytes).unwrap();
    }
    directory
}

/// The lengths of the files after the removal of a torn write. `None` if nothing is removed.
fn lengths_after_removal(files: &[Vec<u8>]) -> Option<Vec<usize>> {
    let directory = directory_with(files);
    let is_removed = remove(directory.path()).unwrap();
    let after: Vec<Vec<u8>> = read_files(directory.path()).unwrap().into_iter().map(|file| file.bytes).collect();
    assert!(is_removed || after == files, "a refused log stays as it is");
    is_removed.then(|| after.iter().map(Vec::len).collect())
}

#[test]
fn a_write_is_cut_off_unless_a_later_file_says_that_its_first_byte_was_synced() {
    for (unsynced, expected) in [(1000, Some(vec![300, 200, 100, 0])), (999, None)] {
        let torn = [record(100, 0), vec![0; 1000]].concat();
        let files = [record(300, 0), record(200, 0), torn, record(100, unsynced)];
        assert_eq!(lengths_after_removal(&files), expected, "{unsynced}");
    }
}

#[test]
fn a_file_is_damaged_only_if_a_later_record_says_that_the_broken_one_was_synced() {
    for (unsynced, is_damaged) in [(1000, false), (999, true)] {
        let broken = [record(100, 0), vec![0; 1000], record(100, unsynced)].concat();
        let directory = directory_with(&[record(300, 0), broken]);
        assert_eq!(damaged_file(directory.path()).unwrap(), is_damaged.then(|| directory.path().join("1.log")), "{unsynced}");
    }
}

#[test]
fn a_missing_log_has_no_damage_but_an_unreadable_one_is_an_error() {
    let directory = directory_with(&[record(100, 0)]);
    assert_eq!(damaged_file(&directory.path().join("missing")).unwrap(), None);
    assert!(damaged_file(&directory.path().join("0.log")).is_err());
}

#[test]
fn a_record_without_a_marker_says_that_all_before_it_was_synced() {
    let log = [record(100, 0), vec![0; 1000], fragment(WHOLE_RECORD, &[0xaa; 50])].concat();
    assert_eq!(lengths_after_removal(&[log]), None);
}

#[test]
fn padding_at_the_end_of_a_block_is_no_damage() {
    for padding in [0, 1, HEADER - 1] {
        let intact = [record(BLOCK, 0), record(BLOCK - padding, 0), vec![0; padding], record(100, 0)].concat();
        assert_eq!(lengths_after_removal(std::slice::from_ref(&intact)), None, "{padding}");
        let torn = [intact, vec![0; 100]].concat();
        assert_eq!(lengths_after_removal(&[torn]), Some(vec![2 * BLOCK + 100]), "{padding}");
    }
}

#[test]
fn a_record_whose_empty_first_fragment_is_missing_is_cut_off() {
    let log = [record(BLOCK - HEADER, 0), vec![0; HEADER], fragment(LAST_FRAGMENT, &[0xaa; 50])].concat();
    assert_eq!(lengths_after_removal(&[log]), Some(vec![BLOCK - HEADER]));
}

#[test]
fn a_fragment_that_crosses_the_end_of_its_block_is_broken() {
    let log = [record(BLOCK - 50, 0), record(100, 0), record(100, 0)].concat();
    assert!(damaged_file(directory_with(&[log]).path()).unwrap().is_some());
}

#[test]
fn only_zeros_that_a_power_failure_can_leave_are_cut_off() {
    // The second record has the bytes 1100..3000.
    for (zeros, is_cut) in [
        (1100..3 * SECTOR, true),
        (3 * SECTOR..4 * SECTOR, true),
        (5 * SECTOR..3100, true),
        (2999..3100, true),
        (1200..3 * SECTOR, false),
        (3 * SECTOR + 1..4 * SECTOR, false),
        (3 * SECTOR..4 * SECTOR - 1, false),
        (2999..3000, false),
    ] {
        let mut log = [record(1100, 0), record(1900, 0), record(100, 1900)].concat();
        log[zeros.clone()].fill(0);
        assert_eq!(lengths_after_removal(&[log]), is_cut.then(|| vec![1100]), "{zeros:?}");
    }
}

#[test]
fn zeros_outside_a_changed_record_do_not_make_it_a_torn_write() {
    let earlier = fragment(WHOLE_RECORD, &[0; 2 * SECTOR - HEADER]);
    for zeros_after in [0, SECTOR] {
        let mut changed = record(2 * SECTOR, 0);
        changed[100] ^= 0x55;
        let log = [earlier.clone(), changed, vec![0; zeros_after]].concat();
        assert_eq!(lengths_after_removal(&[log]), None, "{zeros_after}");
    }
}

#[test]
fn unsynced_writes_count_with_their_headers_and_padding_until_the_next_sync() {
    for (bytes, headers) in [(100, 2), (BLOCK - 1, 3), (10 * BLOCK, 12)] {
        let mut unsynced = Unsynced::default();
        unsynced.note_write(bytes, false);
        unsynced.note_write(bytes, false);
        assert_eq!(unsynced.0, 2 * (bytes + headers * HEADER) as u64, "{bytes}");
        unsynced.note_write(bytes, true);
        assert_eq!(unsynced.0, 0);
    }
}

#[test]
fn a_complete_write_does_not_end_with_a_zero() {
    let mut batch = Unsynced::default().batch();
    batch.put([1], [0]);
    mark_end(&mut batch);
    assert_ne!(batch.data().last(), Some(&0));
}

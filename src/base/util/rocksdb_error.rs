//! Classifies the errors of RocksDB, which reports those of the operating system only as text.

use std::io::ErrorKind;

/// `ResourceBusy` means that another process has opened the database, `InvalidData` that the database is damaged.
pub fn kind(text: &str) -> ErrorKind {
    let kinds = [
        ("lock hold by current process", ErrorKind::ResourceBusy),
        ("While lock file", ErrorKind::ResourceBusy),
        ("No space left on device", ErrorKind::StorageFull),
        ("Disk quota exceeded", ErrorKind::QuotaExceeded),
        ("Read-only file system", ErrorKind::ReadOnlyFilesystem),
        ("Permission denied", ErrorKind::PermissionDenied),
        ("Corruption", ErrorKind::InvalidData),
    ];
    kinds.into_iter().find(|(phrase, _)| text.contains(phrase)).map_or(ErrorKind::Other, |(_, kind)| kind)
}

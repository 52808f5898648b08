//! The stream with which another node sends a volume. Two passes follow each other, so that the second meets the links of the first.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use pannier_volumes::copy::{MAGIC, Rules, receive};

/// Any change of an entry changes this.
fn change_time(path: &Path) -> (i64, i64) {
    let found = fs::symlink_metadata(path).expect("the entry exists");
    (found.ctime(), found.ctime_nsec())
}

pub fn run(bytes: &[u8]) {
    let dir = tempfile::tempdir().expect("a directory");
    let (root, outside) = (dir.path().join("root"), dir.path().join("outside"));
    fs::create_dir(&root).and_then(|()| fs::write(&outside, "x")).expect("the entries are made");
    let before = [change_time(dir.path()), change_time(&outside)];
    let second = bytes.windows(MAGIC.len()).rposition(|window| window == MAGIC).unwrap_or(0);
    for mut pass in [&bytes[..second], &bytes[second..]] {
        let _ = receive(&mut pass, &root, Rules::EVERYTHING, &mut |_| {});
    }
    assert_eq!([change_time(dir.path()), change_time(&outside)], before);
}

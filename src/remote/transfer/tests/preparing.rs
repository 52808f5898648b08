use std::fs;
use std::io::{self, ErrorKind};

use super::link::{Shelf, gzip, id_of, noise, plain};
use crate::preparation::{Limits, Recipe, check_room_for_preparation, prepare, remove_unfinished};
use crate::{Original, expiry};
use pannier_util::file_id::FileId;

/// Returns the prepared file. No other file may be left, and none after a failure.
async fn prepared(content: (FileId, Original), base: Option<(FileId, Original)>) -> io::Result<Vec<u8>> {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("prepared");
    let recipe = Recipe { content: content.0, base: base.as_ref().map(|(id, _)| *id) };
    let shelf = Shelf::new("team", base.into_iter().chain([content]));
    let result = prepare(recipe, &*shelf, target.clone(), &Limits::new()).await;
    assert_eq!(expiry::files(directory.path()).count(), usize::from(result.is_ok()));
    result.and_then(|()| fs::read(target))
}

#[tokio::test]
async fn a_damaged_original_or_base_gives_no_prepared_file() {
    let old = noise(1, 50_000);
    let new = [&old[..], b"more"].concat();
    for store in [plain, gzip] {
        let damaged = |content: &[u8]| (id_of(content), store(b"something else").1);
        for (content, base) in [(damaged(&new), Some(store(&old))), (store(&new), Some(damaged(&old)))] {
            assert_eq!(prepared(content, base).await.unwrap_err().kind(), ErrorKind::InvalidData);
        }
        let delta = prepared(store(&new), Some(store(&old))).await.unwrap();
        assert!((1..10_000).contains(&delta.len()), "{}", delta.len());
    }
}

#[tokio::test]
async fn a_prepared_file_is_empty_if_it_saves_nothing() {
    let delta = prepared(plain(&noise(1, 1000)), Some(plain(&noise(2, 1000)))).await.unwrap();
    assert!(delta.is_empty());
}

#[test]
fn a_preparation_is_refused_if_the_disk_has_no_room_for_it() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(check_room_for_preparation(directory.path(), u64::MAX).unwrap_err().kind(), ErrorKind::StorageFull);
    check_room_for_preparation(directory.path(), 1).unwrap();
}

#[test]
fn only_unfinished_files_of_an_earlier_process_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let paths = ["a", "a.other", "a.unfinished"].map(|name| directory.path().join(name));
    for path in &paths {
        fs::write(path, "").unwrap();
    }
    remove_unfinished(directory.path());
    assert_eq!(paths.map(|path| path.exists()), [true, true, false]);
}

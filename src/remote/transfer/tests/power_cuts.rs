use std::fs;

use super::link::{Link, gzip, id_of, noise, plain, read, with_base};
use crate::Wanted;
use pannier_strict_disk::StrictDisk;

async fn check_saved_content(link: &Link, wanted: &Wanted, content: &[u8]) {
    let Some(disk) = StrictDisk::watch(&link.path("")) else { return };
    link.receive(wanted).await.unwrap().save(&link.path("saved")).unwrap();
    disk.cut_power();
    assert!(fs::read(link.path("saved")).unwrap() == content);
}

#[tokio::test(start_paused = true)]
async fn content_that_was_moved_to_its_place_is_kept() {
    let content = noise(1, 100_000);
    check_saved_content(&Link::new([plain(&content)]), &Wanted::new(id_of(&content)), &content).await;
}

#[tokio::test(start_paused = true)]
async fn content_that_was_decompressed_to_its_place_is_kept() {
    let content = noise(1, 100_000);
    check_saved_content(&Link::new([gzip(&content)]), &Wanted::new(id_of(&content)), &content).await;
}

#[tokio::test(start_paused = true)]
async fn content_that_was_made_from_a_delta_is_kept() {
    let old = noise(1, 500_000);
    let new = [&old[..], b"more"].concat();
    check_saved_content(&Link::new([plain(&old), plain(&new)]), &with_base(&new, &old), &new).await;
}

#[tokio::test(start_paused = true)]
async fn a_prepared_delta_is_whole_or_missing() {
    let old = noise(1, 500_000);
    let new = [&old[..], b"more"].concat();
    let link = Link::new([plain(&old), plain(&new)]);
    let Some(disk) = StrictDisk::watch(&link.path("")) else { return };
    link.receive(&with_base(&new, &old)).await.unwrap().discard();
    // Any later sync may store the names of the files.
    for directory in ["outbox", ""] {
        fs::File::open(link.path(directory)).unwrap().sync_all().unwrap();
    }
    disk.cut_power();
    assert!(read(&link.receive(&with_base(&new, &old)).await.unwrap()) == new);
    assert!(link.carried() < 50_000, "{}", link.carried());
}

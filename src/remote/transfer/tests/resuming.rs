use std::fs;
use std::io::Write as _;

use super::link::{Link, Shelf, gzip, id_of, noise, plain, read};
use crate::{Storage, TransferError, Wanted};

const MB: u64 = 1_000_000;

/// Receives half of the content, and then repairs the link.
async fn interrupt(link: &Link, content: &[u8]) {
    link.break_after(content.len() as u64 / 2);
    assert!(matches!(link.receive(&Wanted::new(id_of(content))).await, Err(TransferError::Unreachable(_))));
    link.break_after(u64::MAX);
}

fn partial_file(link: &Link) -> std::path::PathBuf {
    link.inbox_files().into_iter().find(|path| path.extension().is_none()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_transfer_continues_after_a_drop_and_a_restart_and_repeats_at_most_a_megabyte() {
    let content = noise(1, 8_000_000);
    let link = Link::new([gzip(&content)]);
    interrupt(&link, &content).await;
    let received = link.receive(&Wanted::new(id_of(&content))).await.unwrap();
    assert!(link.carried() <= 9 * MB, "{}", link.carried());

    received.save(&link.path("saved")).unwrap();
    assert!(fs::read(link.path("saved")).unwrap() == content);
    assert!(link.inbox_files().is_empty());
}

#[tokio::test(start_paused = true)]
async fn bytes_that_a_power_cut_leaves_beyond_the_synced_part_are_not_used() {
    let content = noise(2, 8_000_000);
    let link = Link::new([plain(&content)]);
    interrupt(&link, &content).await;
    fs::File::options().append(true).open(partial_file(&link)).unwrap().write_all(&[0; 300_000]).unwrap();
    assert!(read(&link.receive(&Wanted::new(id_of(&content))).await.unwrap()) == content);
    assert!(link.carried() <= 9 * MB, "{}", link.carried());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_partial_file_is_replaced_and_a_damaged_original_is_refused() {
    let content = noise(3, 1_000_000);
    let wanted = Wanted::new(id_of(&content));
    let link = Link::new([plain(&content)]);
    interrupt(&link, &content).await;
    fs::File::options().write(true).open(partial_file(&link)).unwrap().write_all(b"damage").unwrap();
    assert!(read(&link.receive(&wanted).await.unwrap()) == content);

    let wrong = Link::new([(wanted.content, plain(b"something else").1)]);
    assert!(matches!(wrong.receive(&wanted).await, Err(TransferError::Damaged(_))));
    assert!(wrong.inbox_files().is_empty());
}

#[tokio::test(start_paused = true)]
async fn plain_content_crosses_the_link_compressed_and_may_be_empty() {
    let text = "a line of a log\n".repeat(100_000).into_bytes();
    let link = Link::new([plain(&text), plain(b"")]);
    assert!(read(&link.receive(&Wanted::new(id_of(&text))).await.unwrap()) == text);
    assert!(link.carried() < 10_000, "{}", link.carried());
    assert_eq!(link.receive(&Wanted::new(id_of(b""))).await.unwrap().size(), 0);
}

#[tokio::test(start_paused = true)]
async fn content_in_the_inbox_is_not_given_to_an_asker_whom_the_sender_refuses() {
    let wanted = Wanted::new(id_of(b"a secret"));
    let mut link = Link::new([plain(b"a secret")]);
    drop(link.receive(&wanted).await.unwrap());
    link.shelf = Shelf::new("another team", []);
    assert!(matches!(link.receive(&wanted).await, Err(TransferError::Missing)));
}

#[tokio::test(start_paused = true)]
async fn received_content_tells_its_size_and_its_compressed_file() {
    let content = noise(4, 1000);
    let (id, original) = gzip(&content);
    let stored_size = original.content.size();
    let link = Link::new([(id, original)]);
    let received = link.receive(&Wanted::new(id)).await.unwrap();
    assert_eq!((received.size(), received.transferred()), (1000, stored_size));
    assert_eq!(received.file(), Some((partial_file(&link).as_path(), Storage::Gzip)));
}

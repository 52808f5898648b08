//! Compares ways to send a file to a machine that has an earlier version of it. See `scripts/bench deltas`.

use std::collections::HashSet;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fastcdc::v2020::FastCDC;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use pannier_download::digest::Digest;
use pannier_transfer::{Base, Inbox, Original, Originals, Outbox, Preference, Reply, Request, Source, SourceError, Storage, Wanted};
use pannier_util::file_id::FileId;

const LEVEL: i32 = 19;

/// The average sizes of chunks: a small one, and that of casync.
const CHUNK_SIZES: [usize; 2] = [8 << 10, 64 << 10];

/// What the list of chunks needs for each: a hash of 16 bytes, and a length.
const BYTES_PER_CHUNK: usize = 20;

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let paths: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let [old, new] = &paths[..] else {
        println!("usage: scripts/bench deltas OLD NEW");
        return Ok(());
    };
    let old = Bytes::from(std::fs::read(old)?);
    let new = Bytes::from(std::fs::read(new)?);
    println!("{:<44} {:>12}", "uncompressed", new.len());

    let start = Instant::now();
    let whole = zstd::bulk::compress(&new, LEVEL)?.len();
    let print = |name: &str, bytes: usize, start: Instant| {
        println!("{name:<44} {bytes:>12} {:>7.3} {:>6.1} s", bytes as f64 / whole as f64, start.elapsed().as_secs_f64());
    };
    print("zstd -19", whole, start);
    for size in CHUNK_SIZES {
        let start = Instant::now();
        print(&format!("content-defined chunks of {} KiB", size >> 10), missing_chunks(&old, &new, size)?, start);
    }
    let start = Instant::now();
    print("one patch of zstd, with both files in memory", patch(&old, &new)?, start);

    let directory = tempfile::tempdir()?;
    let start = Instant::now();
    print("pannier without a base", transfer(directory.path(), None, &new).await?, start);
    let start = Instant::now();
    print("pannier with a base", transfer(directory.path(), Some(&old), &new).await?, start);
    Ok(())
}

/// The list of chunks, and the missing ones. Each is compressed by itself, so that a sender can store it once for all receivers.
fn missing_chunks(old: &[u8], new: &[u8], size: usize) -> io::Result<usize> {
    let mut known: HashSet<&[u8]> = chunks(old, size).collect();
    let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
    let mut bytes = 0;
    for chunk in chunks(new, size) {
        bytes += BYTES_PER_CHUNK;
        if known.insert(chunk) {
            bytes += compressor.compress(chunk)?.len();
        }
    }
    Ok(bytes)
}

fn chunks(content: &[u8], size: usize) -> impl Iterator<Item = &[u8]> {
    FastCDC::new(content, size / 4, size, size * 4).map(|chunk| &content[chunk.offset..][..chunk.length])
}

fn patch(old: &[u8], new: &[u8]) -> io::Result<usize> {
    let mut encoder = zstd::Encoder::with_ref_prefix(Vec::new(), LEVEL, old)?;
    encoder.window_log((old.len() + new.len()).next_power_of_two().ilog2().clamp(10, 30))?;
    encoder.long_distance_matching(true)?;
    encoder.set_pledged_src_size(Some(new.len() as u64))?;
    encoder.write_all(new)?;
    Ok(encoder.finish()?.len())
}

async fn transfer(directory: &Path, old: Option<&Bytes>, new: &Bytes) -> Result<usize, Failure> {
    let describe = |content: &Bytes| Base { id: FileId(*Digest::of(content).bytes()), content: Arc::new(content.clone()) };
    let new = describe(new);
    let bases: Vec<Base> = old.map(describe).into_iter().collect();
    let wanted = Wanted { preference: Preference::Smallest, bases: bases.clone(), ..Wanted::new(new.id) };
    let files = Arc::new(Files(bases.into_iter().chain([new]).collect()));
    let sender = Sender { outbox: Outbox::new(directory.join("outbox")), files };
    let received = Inbox::new(directory.join("inbox")).receive(&wanted, &sender, &|_| {}).await?;
    let bytes = received.transferred();
    received.discard();
    Ok(bytes as usize)
}

struct Files(Vec<Base>);

impl Originals for Files {
    fn owner(&self) -> String {
        "benchmark".to_owned()
    }

    fn has(&self, id: FileId) -> bool {
        self.0.iter().any(|file| file.id == id)
    }

    fn open(&self, id: FileId) -> BoxFuture<'_, io::Result<Original>> {
        let file = self.0.iter().find(|file| file.id == id).ok_or_else(|| io::ErrorKind::NotFound.into());
        std::future::ready(file.map(|file| Original { content: Arc::clone(&file.content), storage: Storage::Plain })).boxed()
    }
}

struct Sender {
    outbox: Arc<Outbox>,
    files: Arc<Files>,
}

impl Source for Sender {
    fn ask(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>> {
        self.outbox.answer(request, self.files.clone()).map(Ok).boxed()
    }
}

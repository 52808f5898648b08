//! The receiver's side: asks for an offer, collects its pieces, and verifies the result.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::content::{Base, Hashing, Storage, sequential};
use crate::error::{SourceError, TransferError};
use crate::expiry;
use crate::pace::Pace;
use crate::partial::{self, Partial};
use crate::protocol::{Answer, Form, MAX_BASES, Offer, Piece, Preference, Reply, Request, Step};
use crate::received::{Encoding, Received};
use pannier_download::rate;
use pannier_files::room::{self, ABANDONED_AFTER, Kind, Need, Registration};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::file_id::FileId;
use pannier_util::turns::Turns;

/// The link carries one piece while the request for the next one travels.
const PIECES_UNDER_WAY: usize = 2;

const DEFAULT_PATIENCE: Duration = Duration::from_secs(60);

/// The pauses before a request is repeated.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// The way to a sender.
pub trait Source: Send + Sync {
    /// The inbox limits the time of the request.
    fn ask(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>>;
}

#[derive(Clone)]
pub struct Wanted {
    pub content: FileId,
    pub preference: Preference,
    /// The best base is the first.
    pub bases: Vec<Base>,
    /// Whether the transfer counts for the limit on the rate of downloads.
    pub is_rate_limited: bool,
    /// How long a reply may take.
    pub patience: Duration,
    /// The bytes that the receiver still needs of the whole from another source. An offer with no smaller rest counts as missing.
    pub rest_elsewhere: Option<u64>,
}

impl Wanted {
    pub fn new(content: FileId) -> Self {
        Self {
            content,
            preference: Preference::AsStored,
            bases: Vec::new(),
            is_rate_limited: false,
            patience: DEFAULT_PATIENCE,
            rest_elsewhere: None,
        }
    }
}

/// The bytes of the offered form, including those of earlier attempts. Both are 0 while the sender prepares its offer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub bytes: u64,
    pub total: u64,
}

type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

/// A directory with unfinished transfers. It creates no file until it is used.
pub struct Inbox {
    directory: PathBuf,
    turns: Turns<FileId>,
    /// Decoding a delta needs up to 33 MiB, so one [`Received`] with a delta exists at a time.
    decoder: Arc<Semaphore>,
    _registration: Registration,
}

/// The right to use the files of one content.
pub(crate) struct Turn {
    pub content: FileId,
    _guard: OwnedMutexGuard<()>,
    _decoder: Option<OwnedSemaphorePermit>,
}

/// A transfer's files. Blocking work owns them, so the turn lasts until that work ends, even if the transfer is cancelled.
struct Files {
    turn: Turn,
    partial: Partial,
}

impl Inbox {
    pub fn new(directory: PathBuf) -> Arc<Self> {
        Arc::new_cyclic(|inbox: &Weak<Self>| {
            let listed = directory.clone();
            let inbox = Weak::clone(inbox);
            let shrink = move |need: &Need<'_>| {
                if let Some(inbox) = inbox.upgrade() {
                    inbox.shrink(need);
                }
                Ok(())
            };
            let registration = room::register_parts(Kind::UnfinishedDownloads, directory.clone(), move || abandoned_files(&listed), shrink);
            Self { directory, turns: Turns::default(), decoder: Arc::new(Semaphore::new(1)), _registration: registration }
        })
    }

    fn shrink(&self, need: &Need<'_>) {
        for path in abandoned_files(&self.directory).iter().take_while(|_| !need.is_met()) {
            if let Some(content) = partial::content_of(path) {
                self.discard(content);
            }
        }
    }

    /// Receives content, or its rest. A broken link ends the call, and the next one continues.
    ///
    /// The source is asked even if the inbox has all bytes, because only the source knows who may have them.
    pub async fn receive(&self, wanted: &Wanted, source: &dyn Source, progress: OnProgress<'_>) -> Result<Received, TransferError> {
        match Box::pin(self.attempt(wanted, source, progress)).await {
            // The damage may come from an earlier sender, or from this disk. The second attempt relies on neither.
            Err(TransferError::Damaged(reason)) => {
                tracing::warn!(content = %wanted.content, reason, "a transfer is damaged, and begins again");
                let whole = Wanted { bases: Vec::new(), ..wanted.clone() };
                Box::pin(self.attempt(&whole, source, progress)).await
            }
            result => result,
        }
    }

    /// Like [`Self::receive`], but waits for the link for as long as the caller does.
    pub async fn receive_patiently(
        &self,
        wanted: &Wanted,
        source: &dyn Source,
        progress: OnProgress<'_>,
    ) -> Result<Received, TransferError> {
        let mut pauses = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            match self.receive(wanted, source, progress).await {
                Err(TransferError::Unreachable(reason)) => tracing::debug!(content = %wanted.content, reason, "a transfer waits"),
                result => return result,
            }
            sleep(pauses.next_delay()).await;
        }
    }

    /// Whether an earlier attempt has left a file for this content. Blocks.
    pub fn has_begun(&self, content: FileId) -> bool {
        partial::files_of(&self.directory, content).next().is_some()
    }

    /// Blocks.
    pub fn is_empty(&self) -> bool {
        expiry::files(&self.directory).next().is_none()
    }

    /// Removes the files of this content, unless a transfer or a [`Received`] uses them. Blocks.
    pub fn discard(&self, content: FileId) {
        if let Some(_turn) = self.turns.try_take(content) {
            partial::remove_all(&self.directory, content);
        }
    }

    /// Removes the transfers that have made no progress for a week. Blocks.
    pub fn sweep(&self) {
        expiry::trim(&self.directory, u64::MAX);
    }

    /// Removes all unfinished transfers. Blocks.
    pub fn clear(&self) {
        expiry::clear(&self.directory);
    }

    async fn attempt(&self, wanted: &Wanted, source: &dyn Source, progress: OnProgress<'_>) -> Result<Received, TransferError> {
        let turn = self.turn(wanted.content).await;
        let (offer, encoding) = self.shortest_offer(wanted, source, progress).await?;
        let directory = self.directory.clone();
        let now = Instant::now();
        let open = move || {
            let partial = Partial::open(&directory, turn.content, offer, now)?;
            expiry::trim(&directory, u64::MAX);
            Ok::<_, TransferError>(Files { turn, partial })
        };
        let files = blocking::run(open).await??;
        let Files { turn, partial } = collect(files, offer, wanted, source, progress).await?;
        let decoder = match encoding {
            Encoding::Delta(_) => Arc::clone(&self.decoder).acquire_owned().await.ok(),
            Encoding::Whole(_) => None,
        };
        let turn = Turn { _decoder: decoder, ..turn };
        let verified = blocking::run(move || Received::verify(turn, partial.path().to_owned(), encoding)).await?;
        verified.map_err(|error| TransferError::Damaged(error.to_string()))
    }

    /// A transfer of the whole that has begun goes on, unless the sender's offer is smaller than its rest.
    async fn shortest_offer(
        &self,
        wanted: &Wanted,
        source: &dyn Source,
        progress: OnProgress<'_>,
    ) -> Result<(Offer, Encoding), TransferError> {
        let (offer, encoding) = negotiate(wanted, source, progress).await?;
        if wanted.rest_elsewhere.is_some_and(|rest| rest <= partial::rest(&self.directory, wanted.content, offer)) {
            return Err(TransferError::Missing);
        }
        if wanted.preference != Preference::Smallest {
            return Ok((offer, encoding));
        }
        let preference = match partial::nearer_whole(&self.directory, wanted.content, offer) {
            None => return Ok((offer, encoding)),
            Some(Form::Packed) => Preference::Smallest,
            Some(_) => Preference::AsStored,
        };
        negotiate(&Wanted { preference, bases: Vec::new(), ..wanted.clone() }, source, progress).await
    }

    async fn turn(&self, content: FileId) -> Turn {
        Turn { content, _guard: self.turns.take(content).await, _decoder: None }
    }
}

/// Asks until the sender has an offer that this side can decode.
async fn negotiate(wanted: &Wanted, source: &dyn Source, progress: OnProgress<'_>) -> Result<(Offer, Encoding), TransferError> {
    let mut bases: Vec<&Base> = wanted.bases.iter().take(MAX_BASES).collect();
    let mut pauses = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    loop {
        let step = Step::Offer { preference: wanted.preference, bases: bases.iter().map(|base| base.id).collect() };
        let offer = match ask(wanted, source, step).await? {
            Answer::Offer(offer) => offer,
            Answer::Preparing => {
                progress(Progress::default());
                sleep(pauses.next_delay()).await;
                continue;
            }
            _ => return Err(unexpected_reply()),
        };
        let base = match offer.form {
            Form::Stored(storage) => return Ok((offer, Encoding::Whole(storage))),
            Form::Packed => return Ok((offer, Encoding::Whole(Storage::Zstd))),
            Form::Delta(id) => *bases.iter().find(|base| base.id == id).ok_or_else(unexpected_reply)?,
        };
        let Base { id, content } = base.clone();
        match blocking::run(move || Hashing::new(Box::new(sequential(content))).verify(id)).await? {
            Ok(_) => return Ok((offer, Encoding::Delta(Arc::clone(&base.content)))),
            Err(error) => tracing::warn!(base = %id, %error, "the base of a delta is damaged, and is not used"),
        }
        bases.retain(|base| base.id != id);
    }
}

/// Appends the missing pieces, and syncs what has arrived, also after a failure.
async fn collect(
    mut files: Files,
    offer: Offer,
    wanted: &Wanted,
    source: &dyn Source,
    progress: OnProgress<'_>,
) -> Result<Files, TransferError> {
    let mut pace = Pace::new();
    let mut requested = files.partial.length();
    let mut under_way = FuturesOrdered::new();
    let outcome = loop {
        progress(Progress { bytes: files.partial.length(), total: offer.bytes });
        while under_way.len() < PIECES_UNDER_WAY && requested < offer.bytes {
            let bytes = (offer.bytes - requested).min(pace.piece_bytes().into());
            under_way.push_back(fetch_piece(wanted, source, Piece { offer, offset: requested, bytes: bytes as u32 }));
            requested += bytes;
        }
        let (piece, time) = match under_way.next().await {
            Some(Ok(arrived)) => arrived,
            Some(Err(error)) => break Err(error),
            None => break Ok(()),
        };
        pace.note(piece.len() as u32, time);
        let now = Instant::now();
        files = blocking::run(move || files.partial.append(&piece, now).map(|()| files)).await??;
    };
    drop(under_way);
    let files = blocking::run(move || files.partial.sync().map(|()| files)).await??;
    outcome.map(|()| files)
}

fn abandoned_files(directory: &Path) -> Vec<PathBuf> {
    expiry::files(directory).filter(|path| expiry::is_idle(path, ABANDONED_AFTER)).collect()
}

/// The first `bytes` of content as the source stores it. `None` if it has no more than `min_size`.
pub async fn beginning(wanted: &Wanted, source: &dyn Source, bytes: u32, min_size: u64) -> Result<Option<Bytes>, TransferError> {
    let step = Step::Offer { preference: Preference::AsStored, bases: Vec::new() };
    let Answer::Offer(offer) = ask(wanted, source, step).await? else { return Err(unexpected_reply()) };
    if offer.bytes <= min_size.max(bytes.into()) {
        return Ok(None);
    }
    let (piece, _) = fetch_piece(wanted, source, Piece { offer, offset: 0, bytes }).await?;
    Ok(Some(piece))
}

/// Returns the uncompressed piece, and the time that it took.
async fn fetch_piece(wanted: &Wanted, source: &dyn Source, piece: Piece) -> Result<(Bytes, Duration), TransferError> {
    let start = Instant::now();
    let length = piece.bytes as usize;
    let (sent, bytes) = match ask(wanted, source, Step::Piece(piece)).await? {
        Answer::Piece(bytes) => (bytes.len(), bytes),
        Answer::CompressedPiece(compressed) => {
            let bytes = zstd::bulk::decompress(&compressed, length).map_err(|error| TransferError::Damaged(error.to_string()))?;
            (compressed.len(), bytes.into())
        }
        _ => return Err(unexpected_reply()),
    };
    if bytes.len() != length {
        return Err(TransferError::Damaged(format!("a piece has {} bytes instead of {length}", bytes.len())));
    }
    if wanted.is_rate_limited {
        rate::admit(sent).await;
    }
    Ok((bytes, start.elapsed()))
}

async fn ask(wanted: &Wanted, source: &dyn Source, step: Step) -> Result<Answer, TransferError> {
    let reply = timeout(wanted.patience, source.ask(Request { content: wanted.content, step })).await;
    let Reply(answer) = reply.map_err(|_| TransferError::Unreachable("the sender does not answer".to_owned()))??;
    match answer {
        Answer::Missing => Err(TransferError::Missing),
        // That is usual after a change to another server. The next attempt asks for its offer.
        Answer::Withdrawn => Err(TransferError::Unreachable("the sender has changed its offer".to_owned())),
        answer => Ok(answer),
    }
}

fn unexpected_reply() -> TransferError {
    TransferError::Refused("the sender's reply does not fit the request".to_owned())
}

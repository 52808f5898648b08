//! Transfers of the files that servers keep outside of the replicated state.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use pannier_model::{AllocId, Text};
use pannier_transfer::{Content, Original, Reply, Request, Storage, answer_as_stored};

/// The size of the pieces that members of 0.17 send and expect.
pub const PLAIN_PIECE_BYTES: u64 = 512 << 10;

/// Asks for a piece of an input file of an allocation on the calling node.
#[derive(Serialize, Deserialize)]
pub struct InputTransfer {
    pub allocation: AllocId,
    /// The name of the file in the run.
    pub name: Text,
    pub request: Request,
}

/// The same as members of 0.17 ask. The response has the plain bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputRequest {
    pub allocation: AllocId,
    /// The name of the file in the run.
    pub name: Text,
    pub offset: u64,
}

/// Answers the requests of a transfer from the plain pieces of a server of 0.17.
pub struct PlainPieces {
    /// A transfer over a slow link asks for less than such a piece at a time.
    latest: Mutex<Window>,
}

/// The part of a file that begins at `start`.
#[derive(Clone)]
struct Window {
    file_bytes: u64,
    start: u64,
    content: Bytes,
}

impl PlainPieces {
    pub fn new(file_bytes: u64) -> Self {
        Self { latest: Mutex::new(Window { file_bytes, start: 0, content: Bytes::new() }) }
    }

    /// `piece_at` asks the server for the piece at an offset.
    pub async fn answer<E, F>(&self, request: Request, piece_at: impl FnOnce(u64) -> F) -> Result<Reply, E>
    where
        F: Future<Output = Result<Bytes, E>>,
    {
        let mut window = self.latest.lock().await;
        let end = window.start + window.content.len() as u64;
        match request.range() {
            // The piece at the end is empty, but the server checks the permission.
            None => _ = piece_at(window.file_bytes).await?,
            Some(range) if !(window.start..=end).contains(&range.start) => {
                window.content = piece_at(range.start).await?;
                window.start = range.start;
            }
            Some(range) if range.end > end => {
                let next = piece_at(end).await?;
                let kept = window.content.slice((range.start - window.start) as usize..);
                window.content = [kept, next].concat().into();
                window.start = range.start;
            }
            Some(_) => {}
        }
        let original = Original { content: Arc::new(Window::clone(&window)), storage: Storage::Plain };
        drop(window);
        Ok(answer_as_stored(request, original).await)
    }
}

impl Content for Window {
    fn size(&self) -> u64 {
        self.file_bytes
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.content.read_at(offset.checked_sub(self.start).ok_or(io::ErrorKind::InvalidInput)?, buffer)
    }
}

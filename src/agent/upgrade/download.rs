//! Downloads the program of an upgrade from the servers, on a node without a server.

use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use super::{OwnChecksum, sender};
use pannier_api::handles::ProgramContent;
use pannier_helper::OWN_PROGRAM;
use pannier_model::NodeId;
use pannier_node::NodeHandle;
use pannier_rpc::{Channel, NodeLink as _, RemoteLink, RpcError};
use pannier_transfer::{
    Base, FileContent, Inbox, Preference, Progress, Received, Reply, Request, Source, SourceError, TransferError, Wanted,
};
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::file_id::FileId;
use pannier_util::sync::lock;
use pannier_util::task::OwnedTask;
use pannier_wire::types::program::ProgramDownload;

/// Below the data directory.
const INBOX: &str = "upgrade/inbox";

/// Bytes that are read at once for the installation.
const PIECE_BYTES: u64 = 256 << 10;

/// The inbox gives up earlier.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The time between two checks whether the files of a download have expired.
const SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 3600);

pub struct Downloader {
    inbox: Arc<Inbox>,
    servers: Servers,
    node: Weak<NodeHandle>,
    last: Arc<Mutex<Option<Download>>>,
    /// It runs only while there is a download or a file of one.
    sweeper: Mutex<Option<OwnedTask>>,
    was_offline: AtomicBool,
}

struct Download {
    program: FileId,
    order: i64,
    state: Arc<Mutex<State>>,
    _task: OwnedTask,
}

enum State {
    Running(Progress),
    Complete(Box<Received>),
    Failed(String),
}

#[derive(Clone)]
struct Servers {
    link: Arc<RemoteLink>,
    node: NodeId,
}

impl Downloader {
    pub fn new(data_dir: &Path, link: Arc<RemoteLink>, id: NodeId, node: Option<&Arc<NodeHandle>>) -> Self {
        let inbox = Inbox::new(data_dir.join(INBOX));
        inbox.sweep();
        let node = node.map(Arc::downgrade).unwrap_or_default();
        let last = Arc::default();
        let sweeper = (!inbox.is_empty()).then(|| OwnedTask::spawn(sweep_until_empty(Arc::clone(&inbox), Arc::clone(&last))));
        Self { inbox, servers: Servers { link, node: id }, node, last, sweeper: Mutex::new(sweeper), was_offline: AtomicBool::new(false) }
    }

    pub(super) fn start(&self, program: FileId, order: i64, own: OwnChecksum) {
        let mut last = lock(&self.last);
        if last.as_ref().is_some_and(|download| download.program == program && download.order == order) {
            return;
        }
        let node = self.node.upgrade().map(|handle| handle.node());
        let has_thin_link = node.is_some_and(|node| node.site().is_some() || node.is_metered);
        let preference = if has_thin_link { Preference::Smallest } else { Preference::AsStored };
        let state = Arc::new(Mutex::new(State::Running(Progress::default())));
        let shared = Arc::clone(&state);
        let inbox = Arc::clone(&self.inbox);
        let servers = self.servers.clone();
        let task = OwnedTask::spawn(async move {
            let bases = own.id().await.and_then(running_program).into_iter().collect();
            let wanted = Wanted { preference, bases, is_rate_limited: true, ..Wanted::new(program) };
            let note = |progress: Progress| *lock(&shared) = State::Running(progress);
            let result = inbox.receive_patiently(&wanted, &servers, &note).await;
            if matches!(result, Err(TransferError::Disk(_))) {
                // Tasks need the space more than a later upgrade does.
                blocking::run(move || inbox.clear()).await.or_log();
            }
            *lock(&shared) = match result {
                Ok(received) => State::Complete(Box::new(received)),
                Err(error) => State::Failed(format!("the program cannot be downloaded: {error}")),
            };
        });
        *last = Some(Download { program, order, state, _task: task });
        *lock(&self.sweeper) = Some(OwnedTask::spawn(sweep_until_empty(Arc::clone(&self.inbox), Arc::clone(&self.last))));
    }

    pub(super) fn last(&self) -> Option<ProgramDownload> {
        let last = lock(&self.last);
        let download = last.as_ref()?;
        let ordered = ProgramDownload { sha256: download.program.to_string(), order: download.order, ..ProgramDownload::default() };
        let state = lock(&download.state);
        Some(match &*state {
            State::Running(progress) => ProgramDownload { bytes: progress.bytes, total: progress.total, ..ordered },
            State::Complete(file) => ProgramDownload { bytes: file.transferred(), total: file.transferred(), complete: true, ..ordered },
            State::Failed(error) => ProgramDownload { error: error.clone(), ..ordered },
        })
    }

    /// `None` unless the download of this program is complete.
    pub(super) fn content(&self, program: FileId) -> Option<io::Result<ProgramContent>> {
        let last = lock(&self.last);
        let download = last.as_ref().filter(|download| download.program == program)?;
        let state = lock(&download.state);
        let State::Complete(received) = &*state else { return None };
        Some(received.reader().map(pieces))
    }

    /// Removes the files of all downloads.
    pub(super) async fn clear(&self) {
        *lock(&self.last) = None;
        let inbox = Arc::clone(&self.inbox);
        blocking::run(move || inbox.clear()).await.or_log();
    }

    /// Notes whether no server can be reached now.
    pub(super) async fn check_link(&self) {
        let servers = self.servers.link.relay_servers();
        let responses = join_all(servers.iter().map(Channel::level)).await;
        self.was_offline.store(responses.iter().all(Result::is_err), Ordering::Relaxed);
    }

    pub(super) fn was_offline(&self) -> bool {
        self.was_offline.load(Ordering::Relaxed)
    }
}

/// Removes the download of a cancelled upgrade when it has expired.
async fn sweep_until_empty(inbox: Arc<Inbox>, last: Arc<Mutex<Option<Download>>>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let swept = Arc::clone(&inbox);
        blocking::run(move || swept.sweep()).await.or_log();
        let mut last = lock(&last);
        let is_running = last.as_ref().is_some_and(|download| matches!(*lock(&download.state), State::Running(_)));
        if !is_running && inbox.is_empty() {
            // Its open file would keep the space.
            last.take_if(|download| matches!(*lock(&download.state), State::Complete(_)));
            return;
        }
    }
}

fn running_program(id: FileId) -> Option<Base> {
    let content = FileContent::open(Path::new(OWN_PROGRAM)).ok()?;
    Some(Base { id, content: Arc::new(content) })
}

type Reader = Box<dyn Read + Send>;

fn pieces(reader: Reader) -> ProgramContent {
    futures_util::stream::try_unfold(reader, next_piece).map_err(Into::into).boxed()
}

async fn next_piece(mut reader: Reader) -> io::Result<Option<(Bytes, Reader)>> {
    let read = move || -> io::Result<Option<(Bytes, Reader)>> {
        let mut piece = Vec::new();
        let length = (&mut reader).take(PIECE_BYTES).read_to_end(&mut piece)?;
        Ok((length > 0).then_some((Bytes::from(piece), reader)))
    };
    blocking::run(read).await?
}

impl Source for Servers {
    fn ask(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>> {
        async move {
            let channel = self.link.channel();
            tokio::select! {
                response = channel.call(sender::PATH, (self.node, request), CALL_TIMEOUT) => reply_of(response),
                () = self.link.left(&channel) => Err(SourceError::Unreachable(format!("{} does not answer any more", channel.address()))),
            }
        }
        .boxed()
    }
}

fn reply_of(response: Result<Option<Reply>, RpcError>) -> Result<Reply, SourceError> {
    match response {
        Ok(Some(reply)) => Ok(reply),
        Ok(None) => Err(SourceError::Refused("no running upgrade gives it to this node".to_owned())),
        Err(error @ (RpcError::Forbidden(_) | RpcError::Unknown(_))) => Err(SourceError::Refused(error.to_string())),
        Err(error) => Err(SourceError::Unreachable(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_waits_for_a_leader_and_ends_with_its_upgrade() {
        assert!(matches!(reply_of(Err(RpcError::NoLeader)), Err(SourceError::Unreachable(_))));
        assert!(matches!(reply_of(Ok(None)), Err(SourceError::Refused(_))));
    }

    #[tokio::test]
    async fn a_program_is_read_in_pieces() {
        let program = vec![7; PIECE_BYTES as usize + 1];
        let read: Vec<Bytes> = pieces(Box::new(io::Cursor::new(program.clone()))).try_collect().await.unwrap();
        assert_eq!(read.len(), 2);
        assert_eq!(read.concat(), program);
    }
}

//! Lets the nodes of a site agree on the one that downloads a layer. The others wait for it, and copy the layer.
//!
//! A node announces that it wants the layer, and then asks all its neighbours. It downloads only if none of them wants, downloads or has
//! the layer. So of two nodes, at least one sees the other. If both only want it, the one without priority withdraws for a moment.
//!
//! A node asks up to 16 neighbours, and uses the registry if it has no neighbour or no server. A node that is alone in its site keeps no
//! layers. A node without a site asks up to three such nodes of its datacenter, through the servers, and its simultaneous pulls each use
//! the registry.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

use super::sender::{OnProgress, Part, Sender, silent};
use super::{Blobs, original};
use crate::error::Cause;
use crate::pull::Progress;
use pannier_download::digest::Digest;
use pannier_transfer::{Received, Reply, Request, SourceError, TransferError};
use pannier_util::sync::lock;

/// Fewer bytes of a neighbour's download do not count as progress.
const MIN_PROGRESS: u64 = 32 << 10;

/// How long a neighbour may take to tell the state of a layer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

/// How long a neighbour's download may stand still. By default, the neighbour repeats a request after 60 seconds.
const STALL_LIMIT: Duration = Duration::from_secs(75);

/// The pauses between the questions of a node that waits for a download, and of one that waits for others to withdraw.
const WAITING_PAUSE: Duration = Duration::from_millis(500);
const DECIDING_PAUSE: Duration = Duration::from_millis(30);

/// What a node tells its neighbours about a layer. The names are part of the protocol between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayerState {
    Missing,
    Wanted,
    /// With the bytes so far.
    Downloading(u64),
    Present,
}

/// A direct connection to another node of the site, for one repository. Errors are texts for users.
pub trait Neighbour: Send + Sync {
    fn node(&self) -> &str;

    /// Whether it downloads if both nodes want a layer. Exactly one of two nodes has priority.
    fn has_priority(&self) -> bool;

    fn state(&self, digest: Digest) -> BoxFuture<'_, Result<LayerState, String>>;

    /// Sends a request of a transfer.
    fn piece(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>>;
}

/// While this exists, neighbours see that this node wants or downloads a layer.
pub struct Turn<'a> {
    blobs: &'a Blobs,
    key: (String, Digest),
}

impl Turn<'_> {
    /// While the sender prepares, the announced bytes alternate, because neighbours take any such change for progress.
    pub fn note(&self, progress: Progress) {
        let is_preparing = progress == Progress::default();
        let has_announced_nothing = lock(&self.blobs.turns).get(&self.key) == Some(&LayerState::Downloading(0));
        self.announce_bytes(if is_preparing && has_announced_nothing { MIN_PROGRESS } else { progress.downloaded });
    }

    fn announce_bytes(&self, bytes: u64) {
        lock(&self.blobs.turns).insert(self.key.clone(), LayerState::Downloading(bytes));
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        lock(&self.blobs.turns).remove(&self.key);
    }
}

impl Blobs {
    /// `pushed_to`: the namespace, if the repository is that of a pushed image.
    pub fn layer_state(&self, repository: &str, pushed_to: Option<&str>, digest: Digest) -> LayerState {
        // In this order, a download that ends meanwhile is not taken for a missing layer.
        let announced = lock(&self.turns).get(&(repository.to_owned(), digest)).copied();
        if self.open(repository, pushed_to, digest).is_some() { LayerState::Present } else { announced.unwrap_or(LayerState::Missing) }
    }

    /// `None`: another pull of this node has the turn.
    fn announce(&self, repository: &str, digest: Digest) -> Option<Turn<'_>> {
        let key = (repository.to_owned(), digest);
        let mut turns = lock(&self.turns);
        let Entry::Vacant(entry) = turns.entry(key.clone()) else { return None };
        entry.insert(LayerState::Wanted);
        Some(Turn { blobs: self, key })
    }
}

pub enum Found<'a> {
    Copy(Received),
    /// This node downloads the layer, and adds it to the cache before it drops the turn.
    Nothing(Turn<'a>),
}

/// The neighbours during one pull. One that fails is not asked again.
pub struct Site<'a> {
    blobs: &'a Blobs,
    repository: String,
    neighbours: OnceCell<Vec<Arc<dyn Neighbour>>>,
    failed: Mutex<Vec<String>>,
}

type Answer = (Arc<dyn Neighbour>, LayerState);

impl<'a> Site<'a> {
    pub fn new(blobs: &'a Blobs, repository: String) -> Self {
        Self { blobs, repository, neighbours: OnceCell::new(), failed: Mutex::default() }
    }

    /// Known after the first [`Self::find`].
    pub fn has_neighbours(&self) -> bool {
        self.neighbours.get().is_some_and(|neighbours| !neighbours.is_empty())
    }

    /// `progress` also gets the bytes of a neighbour's download.
    pub async fn find(&self, part: &Part, progress: OnProgress<'_>) -> Result<Found<'a>, Cause> {
        let digest = part.digest;
        let blobs: &'a Blobs = self.blobs;
        let neighbours = self.neighbours.get_or_init(|| self.connect()).await;
        let (mut watched, mut has_read_own, mut kept) = (Watched::default(), false, None);
        loop {
            let Some(turn) = kept.take().or_else(|| blobs.announce(&self.repository, digest)) else {
                sleep(WAITING_PAUSE).await;
                continue;
            };
            if !has_read_own && let Some(file) = blobs.open_cached(&self.repository, digest) {
                has_read_own = true;
                let own = Sender::File(original(file, part.kind.storage())?);
                if let Ok(copy) = Box::pin(blobs.receive(part, &own, progress)).await {
                    return Ok(Found::Copy(copy));
                }
                // Neighbours would get the damaged file, too, and it would keep the next download out of the cache.
                blobs.remove_from_cache(&self.repository, digest);
            }
            let mut answers = self.ask(neighbours, digest).await;
            answers.retain(|(neighbour, state)| {
                let is_stalled = watched.is_stalled(neighbour.node(), *state, progress);
                if is_stalled {
                    self.pass_over(neighbour.node(), &Cause::Unavailable("its download makes no progress".to_owned()));
                }
                !is_stalled
            });
            match next_step(&answers) {
                Step::Download => {
                    turn.announce_bytes(0);
                    return Ok(Found::Nothing(turn));
                }
                Step::Copy(neighbour) => {
                    drop(turn);
                    match self.copy(&*neighbour, part, progress).await {
                        Err(cause @ (Cause::Unavailable(_) | Cause::Unreachable(_))) => self.pass_over(neighbour.node(), &cause),
                        copied => return copied.map(Found::Copy),
                    }
                }
                Step::Withdraw => {
                    drop(turn);
                    sleep(WAITING_PAUSE).await;
                }
                Step::Insist => {
                    kept = Some(turn);
                    sleep(DECIDING_PAUSE).await;
                }
            }
        }
    }

    async fn connect(&self) -> Vec<Arc<dyn Neighbour>> {
        let Some(peers) = self.blobs.peers.get() else { return Vec::new() };
        peers.neighbours(&self.repository).await
    }

    async fn ask(&self, neighbours: &[Arc<dyn Neighbour>], digest: Digest) -> Vec<Answer> {
        let mut questions = Vec::new();
        for neighbour in neighbours {
            if !lock(&self.failed).iter().any(|node| node == neighbour.node()) {
                questions.push(self.ask_one(Arc::clone(neighbour), digest));
            }
        }
        let answers = join_all(questions).await;
        answers.into_iter().flatten().collect()
    }

    async fn ask_one(&self, neighbour: Arc<dyn Neighbour>, digest: Digest) -> Option<Answer> {
        let answer = timeout(ANSWER_TIMEOUT, neighbour.state(digest)).await;
        match answer.map_or_else(|_| Err(silent().into()), |state| state.map_err(Cause::Unavailable)) {
            Ok(state) => Some((neighbour, state)),
            Err(cause) => {
                self.pass_over(neighbour.node(), &cause);
                None
            }
        }
    }

    async fn copy(&self, neighbour: &dyn Neighbour, part: &Part, progress: OnProgress<'_>) -> Result<Received, Cause> {
        let sender = Sender::Neighbour(neighbour);
        let copied = match Box::pin(self.blobs.receive(part, &sender, progress)).await {
            // A neighbour changes its offer once, when it has unpacked the image.
            Err(TransferError::Unreachable(_)) => Box::pin(self.blobs.receive(part, &sender, progress)).await,
            copied => copied,
        };
        Ok(copied?)
    }

    fn pass_over(&self, node: &str, cause: &Cause) {
        tracing::warn!(node, %cause, "cannot take a part of an image from another node of the site");
        lock(&self.failed).push(node.to_owned());
    }
}

enum Step {
    Copy(Arc<dyn Neighbour>),
    Withdraw,
    Insist,
    Download,
}

fn next_step(answers: &[Answer]) -> Step {
    let mut step = Step::Download;
    for (neighbour, state) in answers {
        match state {
            LayerState::Present => return Step::Copy(Arc::clone(neighbour)),
            LayerState::Missing => {}
            LayerState::Wanted if !neighbour.has_priority() && !matches!(step, Step::Withdraw) => step = Step::Insist,
            LayerState::Wanted | LayerState::Downloading(_) => step = Step::Withdraw,
        }
    }
    step
}

/// The last progress of each neighbour for which this node waits: its bytes and its time.
#[derive(Default)]
struct Watched(BTreeMap<String, (u64, Instant)>);

impl Watched {
    fn is_stalled(&mut self, node: &str, state: LayerState, progress: OnProgress<'_>) -> bool {
        let bytes = match state {
            LayerState::Wanted => 0,
            LayerState::Downloading(bytes) => bytes,
            LayerState::Missing | LayerState::Present => {
                self.0.remove(node);
                return false;
            }
        };
        let last = self.0.entry(node.to_owned()).or_insert_with(|| (0, Instant::now()));
        if bytes.abs_diff(last.0) >= MIN_PROGRESS {
            *last = (bytes, Instant::now());
            progress(Progress { downloaded: bytes, total: 0 });
        }
        last.1.elapsed() >= STALL_LIMIT
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use bytes::Bytes;
    use futures_util::FutureExt as _;

    use super::*;
    use crate::blobs::sender::Kind;
    use pannier_transfer::{Original, Storage, answer_as_stored};

    /// Its state is a function of the seconds since its creation.
    struct Scripted {
        name: &'static str,
        state: fn(u64) -> Result<LayerState, String>,
        content: &'static [u8],
        start: Instant,
    }

    impl Neighbour for Scripted {
        fn node(&self) -> &str {
            self.name
        }

        fn has_priority(&self) -> bool {
            true
        }

        fn state(&self, _: Digest) -> BoxFuture<'_, Result<LayerState, String>> {
            ready((self.state)(self.start.elapsed().as_secs())).boxed()
        }

        fn piece(&self, request: Request) -> BoxFuture<'_, Result<Reply, SourceError>> {
            let original = Original { content: Arc::new(Bytes::from_static(self.content)), storage: Storage::Plain };
            answer_as_stored(request, original).map(Ok).boxed()
        }
    }

    fn scripted(name: &'static str, content: &'static [u8], state: fn(u64) -> Result<LayerState, String>) -> Arc<dyn Neighbour> {
        Arc::new(Scripted { name, state, content, start: Instant::now() })
    }

    async fn gets_copy(neighbours: Vec<Arc<dyn Neighbour>>) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(directory.path().to_owned(), 100);
        let site = Site { neighbours: OnceCell::from(neighbours), ..Site::new(&blobs, "lab/a".to_owned()) };
        let part = Part { digest: Digest::of(b"layer"), kind: Kind::OfRegistry, base: None };
        let found = Box::pin(site.find(&part, &|_| {})).await.unwrap();
        matches!(found, Found::Copy(_))
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_whose_sender_prepares_is_not_stalled() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Blobs::new(directory.path().to_owned(), 100);
        let digest = Digest::of(b"layer");
        let turn = blobs.announce("lab/a", digest).unwrap();
        let mut watched = Watched::default();
        for _ in 0..30 {
            turn.note(Progress::default());
            assert!(!watched.is_stalled("other", blobs.layer_state("lab/a", None, digest), &|_| {}));
            sleep(Duration::from_secs(10)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_waits_for_a_slow_neighbour_and_passes_over_a_wrong_a_stalled_and_a_dead_one() {
        let failing = || {
            vec![
                scripted("wrong", b"wrong", |_| Ok(LayerState::Present)),
                scripted("stalled", b"", |_| Ok(LayerState::Downloading(1 << 20))),
                scripted("dead", b"", |seconds| if seconds < 5 { Ok(LayerState::Wanted) } else { Err("refused".to_owned()) }),
            ]
        };
        assert!(!gets_copy(failing()).await);

        let mut neighbours = failing();
        neighbours.push(scripted("slow", b"layer", |seconds| {
            Ok(if seconds < 600 { LayerState::Downloading(seconds * 4000) } else { LayerState::Present })
        }));
        assert!(gets_copy(neighbours).await);
    }
}

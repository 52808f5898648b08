//! The controller that keeps the copies of pushed images.
//!
//! The state says which node should hold which image. The leader sends each holder its whole list, and records the response.

mod decision;
mod nodes;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

pub use self::nodes::{CopyProgress, CopyReport, ImageStores};
use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed, while_leading};
use crate::image_placement::ImagePlacement;
use pannier_model::NodeId;
use pannier_model::pushed_image::{CopyStatus, PushedImage};
use pannier_raft::Consistency;
use pannier_state::objects::{Object as _, Write};
use pannier_state::requests::{Request as _, Responder};
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;

/// The time between rounds while there are images. A round finds lost nodes, and images that no job names any more.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(10);

/// How often a node whose copies are complete is asked whether it still has them.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// The repositories that a node was last sent, and when it is due again.
type Sent = BTreeMap<NodeId, (Vec<String>, Instant)>;

/// Runs for as long as the server does. Without pushed images, it only waits.
pub fn keep(server: Arc<Server>, stores: Arc<dyn ImageStores>) -> BoxFuture<'static, ()> {
    let context = Context { server, stores };
    Box::pin(async move { while_leading::<ImageCopies, _>(&context.server, &context).await })
}

struct Context {
    server: Arc<Server>,
    stores: Arc<dyn ImageStores>,
}

struct ImageCopies {
    stores: Arc<dyn ImageStores>,
    images: watch::Receiver<u64>,
    sent: Sent,
    /// `None` without images.
    pause: Option<Duration>,
}

impl Controller<Context> for ImageCopies {
    const NAME: &'static str = "image_copies";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(Context { server, stores }: &Context) -> Self {
        Self { stores: Arc::clone(stores), images: server.store().watch_table(Table::PushedImages), sent: Sent::new(), pause: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.images.mark_unchanged();
        self.pause = server.store().load().objects::<PushedImage>().next().map(|_| ROUND_INTERVAL);
        // A leader with an old state must not make nodes remove images.
        if self.pause.is_some()
            && Box::pin(server.raft().read_barrier(Consistency::Lease)).await.is_ok()
            && Box::pin(round(&*self.stores, server, &mut self.sent)).await
        {
            self.pause = Some(MIN_ROUND_INTERVAL);
        }
        Ok(())
    }

    async fn wait(&mut self, _server: &Server) {
        tokio::select! {
            () = changed(&mut self.images) => {}
            () = sleep(self.pause.unwrap_or_default()), if self.pause.is_some() => {}
        }
    }
}

/// Returns whether a node is copying.
async fn round(stores: &dyn ImageStores, server: &Server, sent: &mut Sent) -> bool {
    let earlier = server.store().load();
    let placement = ImagePlacement::for_new_copies(server, &earlier);
    for (before, after) in decide(server, &earlier, &placement, server.deletion_time()) {
        store(server, &before, after).await;
    }
    let state = server.store().load();
    let machines = server.image_holders(&state);
    let mut lists: BTreeMap<NodeId, (Vec<String>, bool)> = BTreeMap::new();
    for image in state.objects::<PushedImage>() {
        for holder in image.holders.iter().filter(|holder| machines.is_ready(holder.node)) {
            let (repositories, is_urgent) = lists.entry(holder.node).or_default();
            repositories.extend((holder.status != CopyStatus::Removing).then(|| image.repository()));
            *is_urgent |= matches!(holder.status, CopyStatus::Copying | CopyStatus::Removing);
        }
    }
    sent.retain(|node, _| lists.contains_key(node));
    lists.retain(|node, (list, is_urgent)| *is_urgent || sent.get(node).is_none_or(|(last, due)| last != list || *due <= Instant::now()));
    let responses = join_all(lists.iter().map(|(node, (list, _))| send(stores, *node, list))).await;
    let mut reports = BTreeMap::new();
    for ((node, (list, _)), copies) in lists.into_iter().zip(responses) {
        let is_complete = copies.as_ref().is_some_and(|copies| copies.iter().all(|copy| copy.progress == CopyProgress::Complete));
        reports.insert(node, copies.map(|copies| list.iter().cloned().zip(copies).collect::<BTreeMap<_, _>>()));
        sent.insert(node, (list, Instant::now() + if is_complete { CHECK_INTERVAL } else { ROUND_INTERVAL }));
    }
    for image in state.objects::<PushedImage>() {
        if !store(server, image, with_reports(image, &reports)).await {
            sent.clear();
        }
    }
    reports.values().flatten().flat_map(BTreeMap::values).any(|copy| copy.progress == CopyProgress::Copying)
}

fn decide(server: &Server, state: &State, placement: &ImagePlacement<'_>, now: Timestamp) -> Vec<(Arc<PushedImage>, PushedImage)> {
    let has_name = |image: &PushedImage| !image.names.is_empty() && state.has_namespace(&image.namespace);
    // The sample has nearly every image that is in use. So a round reads all runs only before it removes an image.
    let sampled = LazyCell::new(|| state.pushed_images_of_sampled_jobs());
    let users = LazyCell::new(|| state.users_of_pushed_images());
    let is_wanted = |image: &PushedImage| {
        let key = (&*image.namespace, &*image.id);
        has_name(image) || image.kept_until > now || LazyCell::force(&sampled).contains(&key) || LazyCell::force(&users).contains_key(&key)
    };
    let machines = server.image_holders(state);
    let decided = |image: &PushedImage| decision::with_holders(&machines, image, &placement.targets(image), is_wanted(image));
    state.objects::<PushedImage>().map(|image| (Arc::clone(image), decided(image))).collect()
}

/// `reports`: for each node that was asked, its copies by repository, or `None` if it has not answered.
fn with_reports(image: &PushedImage, reports: &BTreeMap<NodeId, Option<BTreeMap<String, CopyReport>>>) -> PushedImage {
    let (repository, mut image) = (image.repository(), image.clone());
    image.holders.retain_mut(|holder| {
        let copies = match reports.get(&holder.node) {
            Some(Some(copies)) => copies,
            Some(None) if holder.status == CopyStatus::Copying => {
                holder.status = CopyStatus::Failed("the node does not answer".into());
                return true;
            }
            _ => return true,
        };
        let Some(copy) = copies.get(&repository) else { return holder.status != CopyStatus::Removing };
        match &copy.progress {
            CopyProgress::Complete => holder.status = CopyStatus::Complete,
            CopyProgress::Failed(error) => holder.status = CopyStatus::Failed(error.as_str().into()),
            // A failed copy stays failed while the node tries again.
            _ if holder.status == CopyStatus::Complete => holder.status = CopyStatus::Copying,
            _ => {}
        }
        if image.size == 0 {
            image.size = copy.size.unwrap_or(0);
        }
        true
    });
    image
}

/// Returns false if the write has failed. The next round repeats it.
async fn store(server: &Server, before: &PushedImage, after: PushedImage) -> bool {
    // An image that has lost all its nodes can still return from a backup.
    let is_in_use = || server.store().load().pushed_images_in_use().iter().any(|used| used.repository() == before.repository());
    let write = match after {
        _ if after.holders.is_empty() && after.names.is_empty() && !is_in_use() => Write::<PushedImage>::delete(before.key()),
        _ if after == *before => return true,
        _ => Write::put(after),
    };
    let mut index = None;
    let written = server.execute(write.if_index(Some(before.modify_index)).into_operation(Responder::new(&mut index))).await;
    written.inspect_err(|error| tracing::debug!(%error, "cannot record the holders of a pushed image")).is_ok()
}

async fn send(stores: &dyn ImageStores, node: NodeId, repositories: &[String]) -> Option<Vec<CopyReport>> {
    timeout(NODE_TIMEOUT, stores.hold(node, repositories)).await.ok()?.filter(|copies| copies.len() == repositories.len())
}

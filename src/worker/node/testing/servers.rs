//! The servers of a node in a test.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::watch;

use pannier_model::cluster_network::NetworkReport;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::volume::Volume;
use pannier_model::{AllocId, AllocationUpdate, Node, NodeId};
use pannier_rpc::cluster_network::{FeedVersion, NetworkUpdate};
use pannier_rpc::ingress::{IngressReport, TableVersion};
use pannier_rpc::node_data::{Data, DataBatch, Followed, Subject};
use pannier_rpc::restart_turn::{TurnRequest, TurnStep};
use pannier_rpc::volumes::{VolumeReport, VolumeWork};
use pannier_rpc::{Assignment, AssignmentBatch, HeartbeatReply, LinkError, NodeLink, TokenRequest, WorkloadToken};
use pannier_util::sync::lock;

/// Servers whose responses the test determines.
pub struct FakeServers {
    slice: watch::Sender<AssignmentBatch>,
    stale: Mutex<Option<Vec<Assignment>>>,
    pub updates: watch::Sender<BTreeMap<AllocId, AllocationUpdate>>,
    pub registrations: watch::Sender<u32>,
    pub known: Mutex<bool>,
    pub reachable: watch::Sender<bool>,
    /// The data that nodes can follow.
    pub data: watch::Sender<BTreeMap<Subject, (u64, Data)>>,
    /// Whether turns to restart are granted; `None`: the servers are of a release without them.
    pub grants_turns: watch::Sender<Option<bool>>,
    /// The latest request for a turn.
    pub turn_step: watch::Sender<Option<TurnStep>>,
    /// Number of calls that failed because the servers were unreachable.
    pub refused: watch::Sender<u32>,
    /// Number of signed tokens.
    tokens: std::sync::atomic::AtomicU32,
    signing_key: Mutex<String>,
}

impl FakeServers {
    pub fn new() -> Arc<Self> {
        let empty = AssignmentBatch { index: 1, complete: true, ..AssignmentBatch::default() };
        Arc::new(Self {
            slice: watch::Sender::new(empty),
            stale: Mutex::default(),
            updates: watch::Sender::default(),
            registrations: watch::Sender::new(0),
            known: Mutex::new(false),
            reachable: watch::Sender::new(true),
            data: watch::Sender::default(),
            grants_turns: watch::Sender::new(Some(true)),
            turn_step: watch::Sender::new(None),
            refused: watch::Sender::new(0),
            tokens: Default::default(),
            signing_key: Default::default(),
        })
    }

    /// Tokens begin with this text from now on.
    pub fn sign_with(&self, key: &str) {
        key.clone_into(&mut lock(&self.signing_key));
    }

    /// Replaces all assignments of the node.
    pub fn assign(&self, assignments: &[Assignment]) {
        self.slice.send_modify(|slice| {
            slice.index += 1;
            slice.assignments = assignments.to_vec();
        });
    }

    /// Replaces the volumes of the node by this one.
    pub fn assign_volume(&self, volume: Volume) {
        self.slice.send_modify(|slice| {
            slice.index += 1;
            slice.volumes = Some(VolumeWork { volumes: vec![Arc::new(volume)], ..VolumeWork::default() });
        });
    }

    /// Like [`Self::assign`], but a node that waits gets `stale` first, as from a server that lags behind.
    pub fn assign_after_stale(&self, stale: &[Assignment], current: &[Assignment]) {
        *self.stale.lock().unwrap() = Some(stale.to_vec());
        self.assign(current);
    }

    /// Forgets the node and its assignments. The index stays the same, so a waiting node is not notified.
    pub fn purge_node(&self) {
        self.slice.send_modify(|slice| slice.assignments.clear());
        *self.known.lock().unwrap() = false;
    }

    /// The update of an allocation, once it satisfies `condition`.
    pub async fn update(&self, id: AllocId, condition: impl Fn(&AllocationUpdate) -> bool) -> AllocationUpdate {
        let mut updates = self.updates.subscribe();
        let found = updates.wait_for(|updates| updates.get(&id).is_some_and(&condition));
        let found = tokio::time::timeout(Duration::from_secs(20), found).await.expect("the update comes").unwrap();
        found[&id].clone()
    }

    fn reach(&self) -> Result<(), LinkError> {
        if *self.reachable.borrow() {
            return Ok(());
        }
        self.refused.send_modify(|count| *count += 1);
        Err(LinkError::Unreachable("cut off".to_owned()))
    }
}

impl NodeLink for FakeServers {
    fn register(&self, _node: Node) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        async {
            self.reach()?;
            *self.known.lock().unwrap() = true;
            self.registrations.send_modify(|count| *count += 1);
            Ok(HeartbeatReply {
                ttl: Duration::from_millis(200),
                complete: true,
                interval: None,
                boot: None,
                level_in_use: pannier_codec::LEVEL,
            })
        }
        .boxed()
    }

    fn heartbeat(&self, _node: NodeId) -> BoxFuture<'_, Result<HeartbeatReply, LinkError>> {
        async {
            self.reach()?;
            if !*self.known.lock().unwrap() {
                return Err(LinkError::UnknownNode);
            }
            Ok(HeartbeatReply {
                ttl: Duration::from_millis(200),
                complete: true,
                interval: None,
                boot: None,
                level_in_use: pannier_codec::LEVEL,
            })
        }
        .boxed()
    }

    fn assignments(&self, _node: NodeId, after: u64) -> BoxFuture<'_, Result<AssignmentBatch, LinkError>> {
        async move {
            self.reach()?;
            let mut slice = self.slice.subscribe();
            let batch = slice.wait_for(|slice| slice.index > after).await.unwrap().clone();
            let stale = self.stale.lock().unwrap().take();
            Ok(AssignmentBatch { assignments: stale.unwrap_or(batch.assignments), ..batch })
        }
        .boxed()
    }

    fn follow(&self, _node: NodeId, followed: Followed) -> BoxFuture<'_, Result<DataBatch, LinkError>> {
        async move {
            self.reach()?;
            let mut data = self.data.subscribe();
            loop {
                let news = |data: &BTreeMap<Subject, (u64, Data)>| -> DataBatch {
                    let known = followed.iter().filter_map(|(subject, version)| Some((subject, version, data.get(subject)?)));
                    let news = known.filter(|(_, version, (now, _))| **version != Some(*now));
                    news.map(|(subject, _, (now, data))| (subject.clone(), *now, data.clone())).collect()
                };
                let batch = news(&data.borrow_and_update());
                if !batch.is_empty() {
                    return Ok(batch);
                }
                data.changed().await.unwrap();
            }
        }
        .boxed()
    }

    fn token(&self, _node: NodeId, request: TokenRequest) -> BoxFuture<'_, Result<WorkloadToken, LinkError>> {
        async move {
            self.reach()?;
            let number = self.tokens.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let key = lock(&self.signing_key).clone();
            Ok(WorkloadToken { token: format!("{key}.{:?} {number}", request.name), ttl: Some(Duration::from_secs(3600)) })
        }
        .boxed()
    }

    fn restart_turn(&self, _node: NodeId, request: TurnRequest) -> BoxFuture<'_, Result<bool, LinkError>> {
        async move {
            self.reach()?;
            self.grants_turns.borrow().ok_or_else(|| LinkError::Refused("unknown path".to_owned()))?;
            self.turn_step.send_replace(Some(request.step));
            let mut grants = self.grants_turns.subscribe();
            let granted = grants.wait_for(|grants| *grants == Some(true) || request.step != TurnStep::Wait);
            Ok(tokio::time::timeout(Duration::from_secs(1), granted).await.is_ok())
        }
        .boxed()
    }

    fn route_change(
        &self,
        _node: NodeId,
        _known: TableVersion,
    ) -> BoxFuture<'_, Result<Option<pannier_rpc::route_change::RouteChange>, LinkError>> {
        std::future::pending().boxed()
    }

    fn report_ingress(&self, _node: NodeId, _report: IngressReport) -> BoxFuture<'_, Result<(), LinkError>> {
        async { self.reach() }.boxed()
    }

    fn is_drained(&self, _node: NodeId, _allocation: AllocId) -> BoxFuture<'_, Result<bool, LinkError>> {
        async { self.reach().map(|()| true) }.boxed()
    }

    fn report_download(&self, _key: DownloadKey, _status: DownloadStatus) -> BoxFuture<'_, Result<(), LinkError>> {
        async { self.reach() }.boxed()
    }

    fn report_volumes(&self, _node: NodeId, _report: VolumeReport) -> BoxFuture<'_, Result<(), LinkError>> {
        async { self.reach() }.boxed()
    }

    fn network_update(&self, _node: NodeId, _known: FeedVersion) -> BoxFuture<'_, Result<NetworkUpdate, LinkError>> {
        std::future::pending().boxed()
    }

    fn report_network(&self, _node: NodeId, _report: NetworkReport) -> BoxFuture<'_, Result<(), LinkError>> {
        async { self.reach() }.boxed()
    }

    fn update_allocations(&self, _node: NodeId, updates: Vec<AllocationUpdate>) -> BoxFuture<'_, Result<(), LinkError>> {
        async move {
            self.reach()?;
            self.updates.send_modify(|all| all.extend(updates.into_iter().map(|update| (update.id, update))));
            Ok(())
        }
        .boxed()
    }
}

//! The deadlines of node heartbeats. They use the monotonic clock, so that a wall clock that jumps never marks a node as down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use pannier_model::{Node, NodeId, metered_link};

/// Heartbeat settings. The names are Nomad's.
///
/// With the defaults, a node sends a heartbeat every second, and is down after 20 s; with 1,000 nodes after 30 s. After an election, nodes
/// have 13 s before they are suspect, and a minute before they are down.
#[derive(Clone, Debug)]
pub struct HeartbeatConfig {
    pub min_heartbeat_ttl: Duration,
    pub max_heartbeats_per_second: f64,
    pub heartbeat_grace: Duration,
    /// How long a new leader waits for every node to contact it. `None`: computed from the ttl that nodes may have been given, and long
    /// enough for any healthy node. With Nomad's fixed 5 minutes, the tasks of a node that dies during a change of leaders would not be
    /// replaced for that long.
    pub failover_heartbeat_ttl: Option<Duration>,
}

impl Default for HeartbeatConfig {
    fn default() -> Self {
        Self {
            min_heartbeat_ttl: Duration::from_secs(10),
            max_heartbeats_per_second: 50.0,
            heartbeat_grace: Duration::from_secs(10),
            failover_heartbeat_ttl: None,
        }
    }
}

impl HeartbeatConfig {
    /// The times for this number of nodes. They grow with it, so that the load on the leader is bounded.
    pub(crate) fn pace(&self, nodes: usize) -> Pace {
        let rate_limited = Duration::from_secs_f64(nodes as f64 / self.max_heartbeats_per_second.max(0.001));
        let ttl = self.min_heartbeat_ttl.max(rate_limited);
        let interval = (self.min_heartbeat_ttl / 10).max(MIN_INTERVAL).max(rate_limited / 2).min(ttl / 2);
        Pace { ttl, interval }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pace {
    /// A node is down after this time plus the grace without a heartbeat. Jitter at most doubles it.
    pub ttl: Duration,
    /// The time between two heartbeats of a node that can become suspect.
    pub interval: Duration,
}

impl Pace {
    /// The times for one node. They are never shorter than those of the cluster.
    pub(crate) fn of(self, node: &Node) -> Self {
        if !node.is_metered {
            return self;
        }
        let interval = self.interval.max(metered_link::HEARTBEAT_INTERVAL);
        Self { ttl: self.ttl.max(interval * metered_link::INTERVALS_PER_TTL), interval }
    }
}

/// More frequent heartbeats would not find a dead node sooner: a few seconds of silence are normal on a busy machine.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Time for an election, and for a node to give up on stopped servers and find the leader.
const FIND_LEADER: Duration = Duration::from_secs(30);

/// How long the nodes of a lost cluster have to join the cluster that its snapshot was restored to. An operator has to give each node a
/// token. Their tasks keep running until then.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Deadlines of all nodes. Only the leader has them, in memory: a new leader gives every node a new deadline.
#[derive(Debug)]
pub struct Heartbeats {
    config: HeartbeatConfig,
    deadlines: BTreeMap<NodeId, Instant>,
    /// Nodes that have sent a heartbeat to this leader, with the time of the last one.
    heard: BTreeMap<NodeId, Instant>,
    /// The same for the nodes whose deadline has passed since.
    heard_before_expiry: BTreeMap<NodeId, Instant>,
    /// Nodes that came with a restored snapshot and never contacted this leader. They belong to a cluster whose servers were lost.
    orphans: BTreeSet<NodeId>,
    /// Nodes that have not contacted the only surviving server since its recovery. They go down in the usual time, and still count here.
    absent: BTreeSet<NodeId>,
    /// The time of the last call of [`Self::lead`].
    leads_since: Option<Instant>,
}

impl Heartbeats {
    pub fn new(config: HeartbeatConfig) -> Self {
        Self {
            config,
            deadlines: BTreeMap::new(),
            heard: BTreeMap::new(),
            heard_before_expiry: BTreeMap::new(),
            orphans: BTreeSet::new(),
            absent: BTreeSet::new(),
            leads_since: None,
        }
    }

    /// Records a heartbeat and returns the ttl: the node must send the next one within that time. The ttl grows with the number of nodes,
    /// so that the leader receives at most `max_heartbeats_per_second`. `jitter` (0..=1) spreads the heartbeats over time.
    pub fn record_heartbeat(&mut self, node: NodeId, now: Instant, jitter: f64) -> Duration {
        let base = self.pace().ttl;
        let ttl = base + base.mul_f64(jitter.clamp(0.0, 1.0));
        self.deadlines.insert(node, now + ttl + self.config.heartbeat_grace);
        self.heard.insert(node, now);
        self.heard_before_expiry.remove(&node);
        self.orphans.remove(&node);
        self.absent.remove(&node);
        ttl
    }

    pub(crate) fn pace(&self) -> Pace {
        self.config.pace(self.deadlines.len())
    }

    /// Gives these nodes time to find this leader, which is new or was itself suspended.
    pub fn lead(&mut self, nodes: impl Iterator<Item = NodeId>, now: Instant) {
        self.heard.clear();
        self.heard_before_expiry.clear();
        self.leads_since = Some(now);
        // The deadline depends on the number of nodes, so all of them are inserted first.
        self.deadlines = nodes.map(|node| (node, now)).collect();
        let deadline = now + self.failover_ttl();
        self.deadlines.values_mut().for_each(|at| *at = deadline);
        for node in &self.orphans {
            self.deadlines.entry(*node).and_modify(|at| *at = now + REJOIN_TIMEOUT);
        }
    }

    /// Gives a node only the usual time since [`Self::lead`], because it is known to be silent, not to be looking for the leader. A
    /// configured `failover_heartbeat_ttl` still applies.
    pub fn end_failover_grace(&mut self, node: NodeId) {
        if let Some(since) = self.leads_since
            && self.config.failover_heartbeat_ttl.is_none()
            && !self.has_heard(node)
            && !self.is_orphan(node)
        {
            let deadline = since + self.pace().ttl + self.config.heartbeat_grace;
            self.deadlines.entry(node).and_modify(|at| *at = deadline.min(*at));
        }
    }

    /// Records that the state was replaced by a restored one with these live nodes. Call this before [`Self::lead`].
    pub fn restored(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.orphans = nodes.filter(|node| !self.heard.contains_key(node)).collect();
    }

    /// Forgets the orphans: another server may lead now and receive their heartbeats.
    pub fn step_down(&mut self) {
        self.orphans.clear();
        self.absent.clear();
    }

    pub fn is_orphan(&self, node: NodeId) -> bool {
        self.orphans.contains(&node)
    }

    pub(crate) fn recovered(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.absent = nodes.filter(|node| !self.heard.contains_key(node)).collect();
    }

    pub(crate) fn is_absent(&self, node: NodeId) -> bool {
        self.absent.contains(&node)
    }

    /// Stops waiting for the node if it is an orphan.
    pub fn expire_orphan(&mut self, node: NodeId, now: Instant) {
        if self.is_orphan(node) {
            self.deadlines.entry(node).and_modify(|at| *at = now);
        }
    }

    /// How long a new leader waits for nodes to contact it.
    pub fn failover_ttl(&self) -> Duration {
        let computed = || self.pace().ttl * 2 + self.config.heartbeat_grace + FIND_LEADER;
        self.config.failover_heartbeat_ttl.unwrap_or_else(computed)
    }

    pub fn has_heard(&self, node: NodeId) -> bool {
        self.heard.contains_key(&node)
    }

    /// The time of the node's last heartbeat. Without one, the time since which this leader has waited for it.
    pub(crate) fn silent_since(&self, node: NodeId) -> Option<Instant> {
        self.heard.get(&node).copied().or(self.leads_since)
    }

    /// The time of the node's last heartbeat to this leader, also if the node is down.
    pub(crate) fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.heard.get(&node).or_else(|| self.heard_before_expiry.get(&node)).copied()
    }

    /// Whether the node's deadline has not passed yet.
    pub fn expects(&self, node: NodeId) -> bool {
        self.deadlines.contains_key(&node)
    }

    /// Sets a deadline for a node that has none.
    pub fn expect_by(&mut self, node: NodeId, deadline: Instant) {
        self.deadlines.entry(node).or_insert(deadline);
    }

    /// Extends the deadline of a node to at least `deadline`.
    pub fn wait_until(&mut self, node: NodeId, deadline: Instant) {
        self.deadlines.entry(node).and_modify(|at| *at = deadline.max(*at));
    }

    /// Gives a node with a metered link its whole ttl from `now`, and returns its times. A configured `failover_heartbeat_ttl` does not
    /// shorten this: the leases of the node's tasks last as long.
    pub(crate) fn allow_own_pace(&mut self, node: &Node, now: Instant) -> Pace {
        let pace = self.pace().of(node);
        if node.is_metered {
            self.wait_until(node.id, now + pace.ttl + self.config.heartbeat_grace);
        }
        pace
    }

    /// Removes and returns the nodes whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<NodeId> {
        let expired: Vec<NodeId> = self.deadlines.iter().filter(|(_, deadline)| **deadline <= now).map(|(node, _)| *node).collect();
        for node in &expired {
            self.deadlines.remove(node);
            self.heard_before_expiry.extend(self.heard.remove_entry(node));
            self.orphans.remove(node);
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use crate::heartbeats::*;

    #[test]
    fn a_node_expires_only_when_it_stays_silent() {
        let mut heartbeats = Heartbeats::new(HeartbeatConfig::default());
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let (a, b) = (NodeId(1), NodeId(2));
        assert_eq!(heartbeats.record_heartbeat(a, start, 0.0), Duration::from_secs(10));
        heartbeats.record_heartbeat(b, start, 0.5);
        assert_eq!(heartbeats.expired(after(19)), vec![]);
        heartbeats.record_heartbeat(b, after(19), 0.0);
        assert_eq!(heartbeats.expired(after(20)), vec![a]);
        assert_eq!(heartbeats.expired(after(20)), vec![], "an expiry is told once");
        assert_eq!(heartbeats.last_heard(a), Some(start));
        assert_eq!((heartbeats.expired(after(38)), heartbeats.expired(after(39))), (vec![], vec![b]), "from when it was heard last");
    }

    #[test]
    fn nodes_of_a_lost_cluster_have_time_to_join() {
        let mut heartbeats = Heartbeats::new(HeartbeatConfig::default());
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let (own, lost, late) = (NodeId(1), NodeId(2), NodeId(3));
        heartbeats.record_heartbeat(own, start, 0.0);
        heartbeats.restored([own, lost, late].into_iter());
        heartbeats.lead([own, lost, late].into_iter(), start);
        assert_eq!([own, lost, late].map(|node| heartbeats.is_orphan(node)), [false, true, true]);
        assert_eq!(heartbeats.expired(after(599)), [own], "it belongs to this cluster and is silent");
        heartbeats.record_heartbeat(lost, after(599), 0.0);
        assert_eq!(heartbeats.expired(after(600)), [late]);
        assert!(!heartbeats.is_orphan(lost) && !heartbeats.is_orphan(late));
    }

    #[test]
    fn a_new_leader_gives_nodes_the_time_they_need_and_no_more() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let expiry = |config: HeartbeatConfig, nodes: u128| {
            let mut heartbeats = Heartbeats::new(config);
            heartbeats.lead((0..nodes).map(NodeId), start);
            (0..1_000).find(|seconds| !heartbeats.expired(after(*seconds)).is_empty()).unwrap()
        };
        assert_eq!(expiry(HeartbeatConfig::default(), 3), 60);
        // With 10,000 nodes, the ttl was up to 400 s.
        assert_eq!(expiry(HeartbeatConfig::default(), 10_000), 440);
        let quick = HeartbeatConfig { min_heartbeat_ttl: Duration::from_secs(2), ..HeartbeatConfig::default() };
        assert_eq!(expiry(quick.clone(), 3), 44);
        assert_eq!(expiry(HeartbeatConfig { failover_heartbeat_ttl: Some(Duration::from_secs(300)), ..quick }, 3), 300);
    }

    #[test]
    fn a_node_that_is_known_to_be_silent_gets_no_failover_grace() {
        let start = Instant::now();
        let expiry = |failover_heartbeat_ttl| {
            let mut heartbeats = Heartbeats::new(HeartbeatConfig { failover_heartbeat_ttl, ..HeartbeatConfig::default() });
            heartbeats.lead((0..3).map(NodeId), start);
            heartbeats.end_failover_grace(NodeId(1));
            let expired = (0..1_000).map(|seconds| (seconds, heartbeats.expired(start + Duration::from_secs(seconds)).len()));
            expired.filter(|(_, count)| *count > 0).collect::<Vec<_>>()
        };
        assert_eq!(expiry(None), [(20, 1), (60, 2)]);
        assert_eq!(expiry(Some(Duration::from_secs(300))), [(300, 3)]);
    }

    #[test]
    fn the_interval_follows_the_ttl_and_the_number_of_nodes() {
        for (min_ttl, nodes, milliseconds) in [(10, 3, 1_000), (10, 100, 1_000), (10, 5_000, 50_000), (60, 3, 6_000), (1, 3, 500)] {
            let config = HeartbeatConfig { min_heartbeat_ttl: Duration::from_secs(min_ttl), ..HeartbeatConfig::default() };
            assert_eq!(config.pace(nodes).interval, Duration::from_millis(milliseconds), "{min_ttl} s, {nodes} nodes");
        }
    }

    #[test]
    fn a_metered_node_has_its_own_ttl_under_every_leader() {
        let start = Instant::now();
        let nodes = [false, true].map(|is_metered| Node { is_metered, ..pannier_model::fixtures::node(is_metered.into()) });
        for is_heard in [false, true] {
            let failover_heartbeat_ttl = Some(Duration::from_secs(20));
            let mut heartbeats = Heartbeats::new(HeartbeatConfig { failover_heartbeat_ttl, ..HeartbeatConfig::default() });
            heartbeats.lead(nodes.iter().map(|node| node.id), start);
            for node in &nodes {
                if is_heard {
                    heartbeats.record_heartbeat(node.id, start, 0.0);
                }
                heartbeats.allow_own_pace(node, start);
            }
            let expired = [20, 249, 250].map(|seconds| heartbeats.expired(start + Duration::from_secs(seconds)));
            assert_eq!(expired, [vec![nodes[0].id], vec![], vec![nodes[1].id]]);
        }
    }

    #[test]
    fn many_nodes_beat_less_often() {
        let mut heartbeats = Heartbeats::new(HeartbeatConfig::default());
        let now = Instant::now();
        let ttls: Vec<Duration> = (0..2_000).map(|id| heartbeats.record_heartbeat(NodeId(id), now, 0.0)).collect();
        assert_eq!(ttls[0], Duration::from_secs(10));
        assert!(ttls[1_999] > Duration::from_secs(39), "{:?}", ttls[1_999]);
    }
}

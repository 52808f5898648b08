//! Creates faults and ends them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::Cluster;
use super::machine::Machine;
use super::network::{Address, Conditions};

/// Seeds that are a multiple of this begin with a blackout. It shows best whether the disks have kept what the servers have promised, and
/// is rare among the random faults.
pub const BLACKOUT_PERIOD: u64 = 10;

/// Faults start one after the other. Each ends by itself or with [`FaultInjector::end_all`].
#[derive(Default)]
pub struct FaultInjector {
    next: Duration,
    recoveries: BTreeMap<(Duration, usize), Recovery>,
    planned: usize,
    pub faults: usize,
}

#[derive(Clone, Copy, Debug)]
enum Recovery {
    Server(usize),
    /// A follower restarts, and its connection to the leader is cut.
    Restart {
        follower: usize,
        leader: usize,
    },
    Node(usize),
    Links,
    Conditions,
    Disk(usize),
}

impl FaultInjector {
    /// Ends the faults whose time is over, and starts a new one when it is due.
    pub fn advance(&mut self, cluster: &mut Cluster) {
        while let Some(entry) = self.recoveries.first_entry()
            && entry.key().0 <= cluster.now
        {
            let recovery = entry.remove();
            recover(cluster, recovery);
            if let Recovery::Restart { .. } = recovery {
                self.plan(cluster, 500..20_000, Recovery::Links);
            }
        }
        if cluster.now >= self.next {
            self.inject(cluster);
            self.next = cluster.now + cluster.rng.milliseconds(100..6_000);
        }
    }

    /// Cuts the power of all servers for a moment. They lose every write that was not synced.
    pub fn black_out(&mut self, cluster: &mut Cluster) {
        self.faults += 1;
        for server in 0..cluster.machines.len() {
            cluster.machines[server].lose_power(0);
            self.plan(cluster, 50..200, Recovery::Server(server));
        }
        self.next = cluster.now + Duration::from_millis(200);
    }

    /// Ends all faults.
    pub fn end_all(&mut self, cluster: &mut Cluster) {
        // One node may stay off for good.
        let mut may_stay_off = cluster.fleet.len() > 3 && cluster.rng.per_mille(300);
        for recovery in std::mem::take(&mut self.recoveries).into_values() {
            if !matches!(recovery, Recovery::Node(_)) || !std::mem::take(&mut may_stay_off) {
                recover(cluster, recovery);
            }
        }
        cluster.network.restore_links();
        cluster.machines.iter_mut().for_each(|machine| machine.clock_error = 0);
        cluster.fleet.set_failing(0);
        cluster.network.note(format_args!("all faults are over"));
    }

    fn inject(&mut self, cluster: &mut Cluster) {
        self.faults += 1;
        let server = cluster.rng.index(cluster.machines.len());
        let node = cluster.rng.index(cluster.fleet.len());
        match cluster.rng.of(0..100) {
            0..12 => self.kill(cluster, server),
            12..26 => self.cut_power(cluster, server),
            26..29 => (0..cluster.machines.len()).for_each(|server| self.cut_power(cluster, server)),
            29..44 => self.isolate(cluster, server),
            44..54 => {
                let other = (server + 1 + cluster.rng.index(cluster.machines.len() - 1)) % cluster.machines.len();
                self.cut(cluster, Address::Server(server), Address::Server(other));
            }
            54..64 => self.cut_off(cluster, node),
            64..74 => {
                cluster.fleet.crash(node);
                self.plan(cluster, 500..40_000, Recovery::Node(node));
            }
            74..80 => {
                let error = cluster.rng.of(0..120_000) as i64 - 60_000;
                cluster.network.note(format_args!("the clock of server-{server} is off by {error} ms"));
                cluster.machines[server].clock_error = error * 1_000_000;
            }
            80..84 => self.disconnect_followers(cluster),
            84..91 => {
                let latency = 1..cluster.rng.of(2..80);
                let conditions = Conditions { latency, lost: cluster.rng.of(0..60), late: cluster.rng.of(0..20) };
                cluster.network.note(format_args!("{conditions:?}"));
                cluster.network.set_conditions(conditions);
                self.plan(cluster, 500..15_000, Recovery::Conditions);
            }
            _ => {
                let time = cluster.rng.milliseconds(5..500);
                cluster.network.note(format_args!("the disk of server-{server} takes {time:?}"));
                cluster.machines[server].disk.set_sync_time(time);
                self.plan(cluster, 500..10_000, Recovery::Disk(server));
            }
        }
    }

    fn kill(&mut self, cluster: &mut Cluster, server: usize) {
        cluster.machines[server].kill();
        self.plan(cluster, 50..15_000, Recovery::Server(server));
    }

    fn cut_power(&mut self, cluster: &mut Cluster, server: usize) {
        let choice = cluster.rng.next() as usize;
        cluster.machines[server].lose_power(choice);
        self.plan(cluster, 50..15_000, Recovery::Server(server));
    }

    /// The leader loses the connection to one follower, and soon after that to another one, which restarts at that moment. A candidate
    /// must not win an election then before the leader's lease has expired.
    fn disconnect_followers(&mut self, cluster: &mut Cluster) {
        let is_leader = |machine: &Machine| machine.server().is_some_and(|server| server.raft().is_leader());
        let Some(leader) = cluster.machines.iter().position(is_leader) else { return };
        let servers = cluster.machines.len();
        let (first, follower) = ((leader + 1) % servers, (leader + 2) % servers);
        self.cut(cluster, Address::Server(leader), Address::Server(first));
        self.cut(cluster, Address::Server(first), Address::Server(leader));
        self.plan(cluster, 500..3_000, Recovery::Restart { follower, leader });
    }

    /// Cuts a server off from all others, in one direction or both.
    fn isolate(&mut self, cluster: &mut Cluster, server: usize) {
        let ways = cluster.rng.of(0..4);
        for other in (0..cluster.machines.len()).filter(|other| *other != server) {
            if ways != 0 {
                self.cut(cluster, Address::Server(server), Address::Server(other));
            }
            if ways != 1 {
                self.cut(cluster, Address::Server(other), Address::Server(server));
            }
        }
    }

    /// Cuts a node off from all servers.
    fn cut_off(&mut self, cluster: &mut Cluster, node: usize) {
        for server in 0..cluster.machines.len() {
            self.cut(cluster, Address::Node(node), Address::Server(server));
            self.cut(cluster, Address::Server(server), Address::Node(node));
        }
    }

    fn cut(&mut self, cluster: &mut Cluster, from: Address, to: Address) {
        cluster.network.note(format_args!("{from} does not reach {to}"));
        cluster.network.cut(from, to);
        self.plan(cluster, 500..20_000, Recovery::Links);
    }

    fn plan(&mut self, cluster: &mut Cluster, milliseconds: std::ops::Range<u64>, recovery: Recovery) {
        let at = cluster.now + cluster.rng.milliseconds(milliseconds);
        self.planned += 1;
        self.recoveries.insert((at, self.planned), recovery);
    }
}

fn recover(cluster: &mut Cluster, recovery: Recovery) {
    cluster.network.note(format_args!("over: {recovery:?}"));
    match recovery {
        Recovery::Server(server) => cluster.start_server(server),
        Recovery::Restart { follower, leader } => {
            cluster.machines[follower].kill();
            cluster.start_server(follower);
            cluster.network.cut(Address::Server(leader), Address::Server(follower));
            cluster.network.cut(Address::Server(follower), Address::Server(leader));
        }
        Recovery::Node(node) => cluster.start_node(node),
        Recovery::Links => cluster.network.restore_links(),
        Recovery::Conditions => cluster.network.set_conditions(Conditions::NORMAL),
        Recovery::Disk(server) => cluster.machines[server].disk.set_sync_time(Duration::from_millis(1)),
    }
}

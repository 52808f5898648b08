//! Faults for a cluster: power cuts, lost and delayed packets, wrong clocks and slow disks.

use super::Cluster;
use crate::find_program;

/// Whether packets can be dropped. Reports if not.
pub fn can_filter() -> bool {
    let found = find_program("nft").is_some();
    if !found {
        pannier_util::skipped::skipped("one-way partitions and packet loss need nft (scripts/setup-tests)");
    }
    found
}

/// Whether packets can be delayed. Reports if not.
pub fn can_delay() -> bool {
    let both = ["vde_switch", "wirefilter"].iter().all(|program| find_program(program).is_some());
    if !both {
        pannier_util::skipped::skipped("packet delay needs vde_switch and wirefilter (scripts/setup-tests)");
    }
    both
}

impl Cluster {
    /// See [`crate::machine::Machine::cut_power`]. [`Cluster::start`] boots it again.
    pub fn cut_power(&mut self, name: &str) {
        self.machine(name).cut_power();
    }

    /// Shuts a machine down in order, and starts it with its agent.
    pub fn reboot(&mut self, name: &str) {
        self.machine(name).shut_down();
        self.start(name);
    }

    /// Changes the address of a machine. Its agent binds to it at its next start.
    pub fn readdress(&mut self, name: &str, address: &str) {
        self.machine(name).readdress(address);
    }

    /// Pulls a machine's cable.
    pub fn cut_off(&self, name: &str) {
        self.lab.set_cable(name, false);
    }

    /// Plugs a machine's cable in.
    pub fn heal(&self, name: &str) {
        self.lab.set_cable(name, true);
    }

    /// Drops packets from `from` to `to`. The other direction still works.
    pub fn block(&self, from: &str, to: &str) {
        let source = self.agent(from);
        // The hardware address outlasts a change of the IP address. A router hides it.
        self.agent(to).drop_packets(&format!("ether saddr {}", source.mac()));
        if self.agent(to).gateway.is_some() {
            self.agent(to).drop_packets(&format!("ip saddr {}", source.ip));
        }
    }

    /// Drops packets in both directions.
    pub fn part(&self, one: &str, other: &str) {
        self.block(one, other);
        self.block(other, one);
    }

    /// Drops new connections to `name`, as behind NAT. Outgoing connections still work.
    pub fn only_dials_out(&self, name: &str) {
        self.agent(name).drop_packets("iifname eth0 tcp flags & (syn | ack) == syn");
    }

    /// Drops this percentage of the packets to `name`.
    pub fn lose(&self, name: &str, percent: u32) {
        self.agent(name).drop_packets(&format!("iifname eth0 numgen random mod 100 < {percent}"));
    }

    /// See [`crate::lab::Lab::delay`].
    pub fn delay(&mut self, name: &str, milliseconds: u32, jitter: u32) {
        self.lab.delay(name, milliseconds, jitter);
    }

    /// Changes an agent's wall clock by an offset in seconds. See [`Cluster::preload`].
    pub fn set_clock(&self, name: &str, offset: i64) {
        self.preload.as_ref().expect("the agents were started with it").set_clock(name, offset);
    }

    /// The environment that gives a command the clock of an agent. See [`Cluster::preload`].
    pub fn preload_env(&self, name: &str) -> Vec<(String, String)> {
        self.preload.as_ref().expect("the agents were started with it").env(name)
    }

    /// Delays every sync of an agent's files. See [`Cluster::preload`].
    pub fn delay_syncs(&self, name: &str, milliseconds: i64) {
        self.preload.as_ref().expect("the agents were started with it").delay_syncs(name, milliseconds);
    }

    /// Removes all packet filters.
    pub fn unblock(&self) {
        self.agents.values().for_each(|agent| agent.accept_packets());
    }
}

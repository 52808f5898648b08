//! Puts machines of a cluster behind routers with NAT.

use super::Cluster;

/// What a router does with the source ports of its machine.
#[derive(Clone, Copy)]
pub enum Ports {
    Kept,
    Random,
}

impl Cluster {
    /// Moves a machine that does not run yet to a private network behind the router `nat-NAME`, which drops unsolicited packets.
    pub fn put_behind_nat(&mut self, name: &str, ports: Ports) {
        let router = format!("nat-{name}");
        self.add(&router);
        let network = format!("192.168.{}", self.agents.len());
        let (outer, inner) = (self.agent(&router).network(), self.agent(name).network());
        inner.ip("link delete eth0");
        outer.connect("lan", &inner, "eth0");
        outer.ip(&format!("address add {network}.1/24 dev lan"));
        self.machine(name).gateway = Some(format!("{network}.1"));
        self.readdress(name, &format!("{network}.2"));
        let flags = match ports {
            Ports::Kept => "",
            Ports::Random => "fully-random",
        };
        let rules = format!(
            "add table ip nat; add chain ip nat out {{ type nat hook postrouting priority 100; }}; \
             add rule ip nat out oifname eth0 masquerade {flags}; add chain ip nat own {{ type filter hook input priority 0; policy drop; }}"
        );
        let script = "echo 1 > /proc/sys/net/ipv4/ip_forward && nft \"$0\"";
        assert!(self.agent(&router).within("sh").args(["-c", script, &rules]).status().expect("a shell").success());
    }

    /// Gives a machine's router another public address, as a provider does.
    pub fn renumber_nat(&self, name: &str, address: &str) {
        let router = self.agent(&format!("nat-{name}")).network();
        router.ip("-4 address flush dev eth0");
        router.ip(&format!("address add {address}/24 dev eth0"));
    }
}

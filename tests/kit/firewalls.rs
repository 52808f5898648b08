//! The rules that common firewalls have after their installation, as far as they concern IPv4, TCP and UDP. See [`crate::hosts`].

/// The back end of iptables.
#[derive(Clone, Copy, Debug)]
pub enum Iptables {
    Nft,
    Legacy,
}

#[derive(Clone, Copy, Debug)]
pub enum Firewall {
    /// Docker 28 with its default bridge. It turns on forwarding, and sets the policy of `FORWARD` to drop.
    Docker(Iptables),
    /// After `ufw enable`: incoming and routed packets are denied.
    Ufw(Iptables),
    /// firewalld 1 with its nftables back end, and the uplink in the default zone `public`.
    Firewalld {
        /// Whether packets are forwarded within the zone. This is the default since version 1.0.
        forward: bool,
    },
    /// Rules of the operator that end with `REJECT`, as in the images of some clouds.
    Iptables(Iptables),
    /// An `/etc/nftables.conf` for a server. Loading it removes all other rules.
    Nftables,
}

impl Firewall {
    /// A shell script that loads the rules.
    pub(crate) fn script(self) -> String {
        let restore = |backend, rules: &str| {
            let program = match backend {
                Iptables::Nft => "iptables-nft",
                Iptables::Legacy => "iptables-legacy",
            };
            format!("{program}-restore <<END\n*filter{rules}COMMIT\nEND\n")
        };
        match self {
            Self::Docker(backend) => format!("echo 1 >/proc/sys/net/ipv4/ip_forward\n{}", restore(backend, DOCKER)),
            Self::Ufw(backend) => restore(backend, UFW),
            Self::Iptables(backend) => restore(backend, IPTABLES),
            Self::Firewalld { forward } => {
                let within_zone = if forward { "add rule inet firewalld filter_FWD_public_allow oifname eth0 accept\n" } else { "" };
                format!("nft -f - <<END{FIREWALLD}{within_zone}END")
            }
            Self::Nftables => format!("nft -f - <<END{NFTABLES}END"),
        }
    }
}

/// Shell functions for the forms of `ufw route allow` and `firewall-cmd` that name only an interface or a subnet. They refuse all others.
pub(crate) const COMMANDS: &str = r#"
ufw() {
    case "$# $*" in
    "5 route allow in on "*) side="-i $5" ;;
    "5 route allow out on "*) side="-o $5" ;;
    "4 route allow from "*) side="-s $4" ;;
    "4 route allow to "*) side="-d $4" ;;
    *) return 1 ;;
    esac
    iptables-nft -A ufw-user-forward $side -j ACCEPT || iptables-legacy -A ufw-user-forward $side -j ACCEPT
}
firewall_cmd() {
    case "$*" in
    "--permanent --zone=trusted --add-interface="*) trusted="iifname \"${3#*=}\"" ;;
    "--permanent --zone=trusted --add-source="*) trusted="ip saddr ${3#*=}" ;;
    --reload)
        nft "insert rule inet firewalld filter_INPUT_ZONES $trusted goto filter_IN_trusted"
        nft "insert rule inet firewalld filter_FORWARD_ZONES $trusted goto filter_FWD_trusted" ;;
    *) return 1 ;;
    esac
}
alias firewall-cmd=firewall_cmd
"#;

const DOCKER: &str = "
:FORWARD DROP
:DOCKER -
:DOCKER-BRIDGE -
:DOCKER-CT -
:DOCKER-FORWARD -
:DOCKER-USER -
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER ! -i docker0 -o docker0 -j DROP
-A DOCKER-BRIDGE -o docker0 -j DOCKER
-A DOCKER-CT -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -j DOCKER-CT
-A DOCKER-FORWARD -j DOCKER-BRIDGE
-A DOCKER-FORWARD -i docker0 -j ACCEPT
";

const UFW: &str = r#"
:INPUT DROP
:FORWARD DROP
:ufw-before-input -
:ufw-user-input -
:ufw-before-forward -
:ufw-user-forward -
:ufw-after-logging-forward -
:ufw-reject-forward -
-A INPUT -j ufw-before-input
-A FORWARD -j ufw-before-forward
-A FORWARD -j ufw-after-logging-forward
-A FORWARD -j ufw-reject-forward
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -j ufw-user-input
-A ufw-before-forward -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-forward -p icmp -m icmp --icmp-type 3 -j ACCEPT
-A ufw-before-forward -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A ufw-before-forward -j ufw-user-forward
-A ufw-after-logging-forward -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "
"#;

const IPTABLES: &str = "
-A FORWARD -j REJECT --reject-with icmp-host-prohibited
";

const FIREWALLD: &str = r#"
table inet firewalld
delete table inet firewalld
table inet firewalld {
    chain filter_IN_public {
        tcp dport 22 accept
        reject with icmpx type admin-prohibited
    }
    chain filter_FWD_public_allow {
    }
    chain filter_FWD_public {
        jump filter_FWD_public_allow
        reject with icmpx type admin-prohibited
    }
    chain filter_IN_trusted {
        accept
    }
    chain filter_FWD_trusted {
        accept
    }
    chain filter_INPUT_ZONES {
        iifname "eth0" goto filter_IN_public
        goto filter_IN_public
    }
    chain filter_FORWARD_ZONES {
        iifname "eth0" goto filter_FWD_public
        goto filter_FWD_public
    }
    chain filter_INPUT {
        type filter hook input priority 10; policy accept;
        ct state { established, related } accept
        ct status dnat accept
        iifname "lo" accept
        ct state invalid drop
        jump filter_INPUT_ZONES
        reject with icmpx type admin-prohibited
    }
    chain filter_FORWARD {
        type filter hook forward priority 10; policy accept;
        ct state { established, related } accept
        ct status dnat accept
        iifname "lo" accept
        ct state invalid drop
        jump filter_FORWARD_ZONES
        reject with icmpx type admin-prohibited
    }
}
"#;

const NFTABLES: &str = "
flush ruleset
table inet filter {
    chain input {
        type filter hook input priority 0; policy drop;
        ct state vmap { established : accept, related : accept, invalid : drop }
        iifname lo accept
    }
    chain forward {
        type filter hook forward priority 0; policy drop;
    }
}
";

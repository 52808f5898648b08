//! Machines as users have them: with a firewall, a VPN, a small MTU, a strict umask, and one of the usual forms of `resolv.conf`.
//!
//! The test's thread and the processes that it starts get network and mount namespaces of their own, so the real machine does not change. A
//! second network namespace is the neighbour: the host's gateway, with a web server and a name server.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use nix::sys::stat::{Mode, umask};

use crate::containers::can_run;
use crate::firewalls::{COMMANDS, Firewall};
use crate::namespace::{Namespace, enter_own_mounts};
use crate::shell;

/// The addresses of the host and of its neighbour.
pub const HOST: &str = "198.51.100.1";
pub const HOST_V6: &str = "2001:db8::1";
pub const NEIGHBOUR: &str = "198.51.100.2";

/// The neighbour's address beyond the local network. Its name server gives this address for every name.
const REMOTE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

/// The size of the web server's response, which needs many packets of the full size.
pub const DOWNLOAD_SIZE: usize = 200_000;

/// How long a connection may be silent before it counts as dropped.
const SILENCE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub enum ResolvConf {
    File,
    /// A relative link into `/run`, as resolvconf and NetworkManager make it.
    Link,
    /// A link to the file of systemd-resolved, which names its stub resolver on loopback.
    SystemdStub,
}

pub struct Host {
    pub neighbour: Namespace,
}

impl Namespace {
    /// The body of the page at `address`, such as `192.0.2.1:80`. `None`: there is no complete response.
    pub fn fetch(&self, address: &str) -> Option<String> {
        let address: SocketAddr = address.parse().expect("an address with a port");
        let mut stream = self.run(|| TcpStream::connect_timeout(&address, SILENCE)).ok()?;
        stream.set_read_timeout(Some(SILENCE)).ok()?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        Some(response.split_once("\r\n\r\n")?.1.to_owned())
    }
}

impl Host {
    /// Moves the test's thread to a host without a firewall that does not forward packets. `None`: this machine does not support it, which
    /// is reported.
    pub fn enter() -> Option<Self> {
        if !can_run(&["busybox", "ip", "nft", "iptables-nft", "iptables-legacy"]) {
            return None;
        }
        Namespace::create().expect("root makes network namespaces").enter();
        enter_own_mounts();
        shell(
            "mount -t tmpfs -o mode=755 tmpfs /run
             mkdir /run/etc /run/work
             mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work overlay /etc
             echo 0 >/proc/sys/net/ipv4/ip_forward",
        );
        let neighbour = Namespace::current().add_neighbour("eth0", "eth0");
        shell(&format!(
            "ip address add {HOST}/24 dev eth0; ip address add {HOST_V6}/64 dev eth0 nodad; ip route add default via {NEIGHBOUR}"
        ));
        neighbour.run(|| {
            shell(&format!(
                "ip address add {NEIGHBOUR}/24 dev eth0; ip address add 2001:db8::2/64 dev eth0 nodad; ip address add {REMOTE} dev lo"
            ));
            serve_download();
            serve_names(NEIGHBOUR);
        });
        let host = Self { neighbour };
        host.set_resolv_conf(ResolvConf::File);
        Some(host)
    }

    pub fn set_resolv_conf(&self, form: ResolvConf) {
        shell("rm -f /etc/resolv.conf; mkdir -p /run/resolvconf /run/systemd/resolve");
        let write = |path: &str, text: &str| fs::write(path, text).expect("resolv.conf is written");
        let direct = format!("nameserver {NEIGHBOUR}\n");
        match form {
            ResolvConf::File => write("/etc/resolv.conf", &direct),
            ResolvConf::Link => {
                write("/run/resolvconf/resolv.conf", &direct);
                shell("ln -s ../run/resolvconf/resolv.conf /etc/resolv.conf");
            }
            ResolvConf::SystemdStub => {
                serve_names("127.0.0.53");
                write("/run/systemd/resolve/resolv.conf", &direct);
                write("/run/systemd/resolve/stub-resolv.conf", "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n");
                shell("ln -s ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf");
            }
        }
    }

    /// Starts a firewall, or reloads it.
    pub fn load(&self, firewall: Firewall) {
        shell(&firewall.script());
    }

    /// Runs a command as the operator would. `ufw` and `firewall-cmd` change the rules of [`Self::load`].
    pub fn operate(&self, command: &str) {
        shell(&format!("{COMMANDS}\n{command}"));
    }

    /// Adds the routes of OpenVPN's `redirect-gateway def1`, and one to a company's network.
    pub fn connect_vpn(&self) {
        for network in ["0.0.0.0/1", "128.0.0.0/1", "172.16.0.0/12"] {
            shell(&format!("ip route add {network} via {NEIGHBOUR}"));
        }
    }

    /// Adds the bridge that Nomad leaves behind.
    pub fn add_bridge_of_nomad(&self) {
        shell("ip link add nomad type bridge; ip address add 172.26.64.1/20 dev nomad; ip link set nomad up");
    }

    /// The neighbour does not know of it, and its larger packets are dropped silently.
    pub fn set_mtu(&self, mtu: u32) {
        shell(&format!("ip link set eth0 mtu {mtu}"));
        self.neighbour.run(|| shell("ip link set eth0 gso_max_segs 1"));
    }

    /// For the processes that the test starts from now on.
    pub fn set_umask(&self, mask: u32) {
        umask(Mode::from_bits_truncate(mask));
    }
}

fn serve_download() {
    let listener = TcpListener::bind((REMOTE, 80)).expect("port 80 is free");
    let respond = |mut stream: TcpStream| {
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
        // Errors are ignored: the client may have given up.
        let _ = write!(stream, "HTTP/1.0 200 OK\r\nContent-Length: {DOWNLOAD_SIZE}\r\n\r\n{}", "x".repeat(DOWNLOAD_SIZE));
    };
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(thread::spawn(move || respond(stream)))));
}

/// Answers every query for an A record with [`REMOTE`], and all others with no records (RFC 1035, section 4.1).
fn serve_names(address: &str) {
    const HEADER: usize = 12;
    let socket = UdpSocket::bind((address, 53)).expect("port 53 is free");
    let respond = |query: &[u8]| {
        let name_length = query.get(HEADER..)?.iter().position(|byte| *byte == 0)? + 1;
        let question = query.get(HEADER..HEADER + name_length + 4)?;
        let wants_address = question[name_length..].starts_with(&[0, 1]);
        let mut respond = [&query[..2], &[0x81, 0x80, 0, 1, 0, wants_address.into(), 0, 0, 0, 0], question].concat();
        if wants_address {
            respond.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4].into_iter().chain(REMOTE.octets()));
        }
        Some(respond)
    };
    thread::spawn(move || {
        let mut query = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            let _ = respond(&query[..length]).map(|respond| socket.send_to(&respond, client));
        }
    });
}

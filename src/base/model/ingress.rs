//! The block `ingress` of a service: which requests from outside reach its instances.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::route_tags::{ANY_HOST, Disabled, Tagged};
use super::service::Service;
use super::{Job, Node, Task, TaskGroup, Text};

/// The listener of blocks that name none.
pub const PUBLIC_LISTENER: &str = "public";

/// The start of the names of listeners that no node has. A source parks a job's routes there while another job still has their hosts.
pub const PARKING_PREFIX: &str = "handover-";

/// The attribute with the names of a node's listeners, separated by commas. Only nodes with the ingress on have it.
pub const LISTENERS_ATTRIBUTE: &str = "ingress.listeners";

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ingress {
    /// In lower case. `*.example.org` matches one label. Empty for TCP and UDP.
    pub hosts: Vec<Text>,
    /// A prefix of whole segments, without a slash at its end. Empty: every path.
    pub path: Text,
    pub strip_path: bool,
    pub protocol: Protocol,
    /// The port of the ingress for TCP and UDP; otherwise 0.
    pub listen: u16,
    pub tls: TlsMode,
    pub listener: Text,
    pub response_timeout: Duration,
    pub idle_timeout: Duration,
    pub drain_timeout: Duration,
    pub sticky: Option<Sticky>,
    pub rate_limit: Option<RateLimit>,
    /// See [`parse_network`]. Empty: every client.
    pub allow_from: Vec<Text>,
    /// In bytes.
    pub max_body: Option<u64>,
    /// An empty value removes the header.
    pub request_headers: BTreeMap<Text, Text>,
    pub response_headers: BTreeMap<Text, Text>,
    /// The hash of each user's password, as `htpasswd` writes it.
    pub basic_auth: BTreeMap<Text, Text>,
    pub forward_auth: Option<ForwardAuth>,
    pub redirect: Option<Redirect>,
    pub proxy_protocol: bool,
    /// Blocks with a weight may have the same host and path. They share the requests.
    pub weight: Option<u32>,
    pub canary: Option<Canary>,
    /// `Some`: a server has made the route from the service's tags.
    pub tagged: Option<Tagged>,
    #[serde(default)]
    pub compress: Option<Compression>,
}

/// Which responses the ingress compresses. A type may be a pattern such as `text/*`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Compression {
    /// In bytes.
    pub min_size: u32,
    /// Empty: the usual types of text.
    pub types: Vec<Text>,
    pub excluded_types: Vec<Text>,
}

impl Default for Compression {
    fn default() -> Self {
        Self { min_size: 1024, types: Vec::new(), excluded_types: Vec::new() }
    }
}

/// What the ingress speaks to the instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Protocol {
    Http,
    Https,
    H2c,
    Tcp,
    Udp,
    /// TLS connections are passed on unopened, by the name in their handshake.
    Passthrough,
}

/// The settings of a block that describe how to talk to an instance. Each instance needs those of its own version of the job.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delivery {
    pub protocol: Protocol,
    pub proxy_protocol: bool,
    /// The hosts of the block, for the handshake. Empty without TLS.
    pub server_names: Vec<Text>,
    pub strip_path: bool,
    /// As in [`Tagged`].
    pub strip: Vec<Text>,
    pub replace: Option<(Text, Text)>,
    pub request_headers: BTreeMap<Text, Text>,
}

/// Where the certificate of a host comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TlsMode {
    /// From a public authority; for a private name, from the cluster's private root.
    #[default]
    Auto,
    Private,
    Off,
    /// The path of a variable in the job's namespace.
    Variable(Text),
}

/// What keeps a client with one instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Sticky {
    Cookie(Text),
    Header(Text),
    Address,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RateLimit {
    pub requests: u32,
    pub period: Duration,
    pub burst: u32,
}

/// A service of the same namespace that admits or refuses each request. It is not a URL, so that a job cannot make the ingress send
/// requests to other addresses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ForwardAuth {
    pub service: Text,
    pub path: Text,
    pub copy_headers: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Redirect {
    pub url: Text,
    pub status: u16,
    pub keep_path: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Canary {
    /// The percentage of requests for the canaries.
    pub weight: u8,
    /// Requests with this header go to the canaries. Empty: none.
    pub header: Text,
    /// The deployment fails if more than this percentage of the canaries' responses has a status of 5xx.
    pub max_error_percent: Option<u8>,
    /// The limit applies from this number of responses on.
    pub min_requests: u32,
}

impl Default for Canary {
    fn default() -> Self {
        Self { weight: 0, header: "".into(), max_error_percent: None, min_requests: 20 }
    }
}

/// An `ingress` block with its place in the job.
#[derive(Clone, Copy, Debug)]
pub struct RoutedService<'a> {
    pub group: &'a TaskGroup,
    /// `None`: a service of the group.
    pub task: Option<&'a Task>,
    /// The index of the service in the list of its group or task.
    pub position: usize,
    pub service: &'a Service,
    pub ingress: &'a Ingress,
}

/// What a block takes for itself on all ingress nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// The first label comes last, so that the hosts that a wildcard matches are neighbours in a sorted set.
    Host {
        domain: Text,
        label: Text,
    },
    Tcp(u16),
    Udp(u16),
}

impl Default for Ingress {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            path: "".into(),
            strip_path: false,
            protocol: Protocol::Http,
            listen: 0,
            tls: TlsMode::Auto,
            listener: PUBLIC_LISTENER.into(),
            response_timeout: Duration::from_secs(300),
            idle_timeout: Duration::from_secs(300),
            drain_timeout: Duration::from_secs(30),
            sticky: None,
            rate_limit: None,
            allow_from: Vec::new(),
            max_body: None,
            request_headers: BTreeMap::new(),
            response_headers: BTreeMap::new(),
            basic_auth: BTreeMap::new(),
            forward_auth: None,
            redirect: None,
            proxy_protocol: false,
            weight: None,
            canary: None,
            tagged: None,
            compress: None,
        }
    }
}

impl Ingress {
    /// Whether the ingress needs certificates for the hosts.
    pub fn ends_tls(&self) -> bool {
        self.protocol.is_http() && self.tls != TlsMode::Off
    }

    /// Whether it admits only some clients.
    pub fn restricts(&self) -> bool {
        !self.allow_from.is_empty() || !self.basic_auth.is_empty() || self.forward_auth.is_some()
    }

    pub fn disabled(&self) -> Option<&Disabled> {
        self.tagged.as_ref()?.disabled.as_ref()
    }

    /// The hosts that need a certificate.
    pub fn certified_hosts(&self) -> impl Iterator<Item = &Text> {
        self.hosts.iter().filter(|host| self.ends_tls() && &***host != ANY_HOST)
    }

    pub fn is_parked(&self) -> bool {
        self.listener.starts_with(PARKING_PREFIX)
    }

    pub fn claims(&self) -> Vec<Claim> {
        match self.protocol {
            Protocol::Tcp => vec![Claim::Tcp(self.listen)],
            Protocol::Udp => vec![Claim::Udp(self.listen)],
            _ => self.hosts.iter().map(|host| Claim::host(host)).collect(),
        }
    }

    /// Whether this block and `other` want the same requests if they have a common claim, and have no weights to share them.
    pub fn competes_with(&self, other: &Self) -> bool {
        if self.listener != other.listener {
            return false;
        }
        if let (Some(one), Some(two)) = (&self.tagged, &other.tagged)
            && self.protocol.is_http()
            && other.protocol.is_http()
            && (one.is_exact, one.priority, self.ends_tls()) != (two.is_exact, two.priority, other.ends_tls())
        {
            return false;
        }
        let shares = self.weight.is_some() && other.weight.is_some();
        match (self.protocol.is_http(), other.protocol.is_http()) {
            (true, true) => self.path == other.path && !(shares && self.ends_tls() == other.ends_tls()),
            (false, false) => !shares,
            // A passthrough takes the host on the HTTPS port.
            _ => self.ends_tls() || other.ends_tls(),
        }
    }
}

impl Protocol {
    pub const NAMES: [(&str, Self); 6] = [
        ("http", Self::Http),
        ("https", Self::Https),
        ("h2c", Self::H2c),
        ("tcp", Self::Tcp),
        ("udp", Self::Udp),
        ("passthrough", Self::Passthrough),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, protocol)| *protocol == self).map_or("", |(name, _)| name)
    }

    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https | Self::H2c)
    }
}

impl TlsMode {
    pub fn parse(text: &str) -> Self {
        match text {
            "" | "auto" => Self::Auto,
            "private" => Self::Private,
            "off" => Self::Off,
            path => Self::Variable(path.into()),
        }
    }

    /// As a job file writes it.
    pub fn text(&self) -> &str {
        match self {
            Self::Auto => "auto",
            Self::Private => "private",
            Self::Off => "off",
            Self::Variable(path) => path,
        }
    }
}

impl Claim {
    pub fn host(host: &str) -> Self {
        // A rule without a host has a domain of its own, so that it overlaps with no name.
        let (label, domain) = host.split_once('.').unwrap_or((host, if host == ANY_HOST { ANY_HOST } else { "" }));
        Self::Host { domain: domain.into(), label: label.into() }
    }

    /// Whether it stands for a rule without a host.
    pub fn is_any_host(&self) -> bool {
        matches!(self, Self::Host { domain, .. } if &**domain == ANY_HOST)
    }

    /// The wildcard that matches this host.
    pub fn wildcard(&self) -> Option<Self> {
        let Self::Host { domain, .. } = self else { return None };
        Some(Self::Host { domain: domain.clone(), label: "*".into() })
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host { domain, .. } if &**domain == ANY_HOST => write!(f, "the host * (a rule without a host)"),
            Self::Host { domain, label } if domain.is_empty() => write!(f, "the host {label}"),
            Self::Host { domain, label } => write!(f, "the host {label}.{domain}"),
            Self::Tcp(port) => write!(f, "the TCP port {port}"),
            Self::Udp(port) => write!(f, "the UDP port {port}"),
        }
    }
}

impl TaskGroup {
    /// The blocks of the group's services, then those of its tasks' services.
    pub fn ingresses(&self) -> impl Iterator<Item = RoutedService<'_>> {
        self.ingresses_with_disabled().filter(|routed| routed.ingress.disabled().is_none())
    }

    fn ingresses_with_disabled(&self) -> impl Iterator<Item = RoutedService<'_>> {
        let of_tasks = self.tasks.iter().map(|task| (Some(task), &task.services));
        std::iter::once((None, &self.services)).chain(of_tasks).flat_map(move |(task, services)| {
            services.iter().enumerate().flat_map(move |(position, service)| {
                service.ingress.iter().map(move |ingress| RoutedService { group: self, task, position, service, ingress })
            })
        })
    }
}

impl Job {
    pub fn ingresses(&self) -> impl Iterator<Item = RoutedService<'_>> {
        self.groups.iter().flat_map(TaskGroup::ingresses)
    }

    /// The routes from tags that are not understood.
    pub fn disabled_routes(&self) -> impl Iterator<Item = (&Service, &Disabled)> {
        let all = self.groups.iter().flat_map(TaskGroup::ingresses_with_disabled);
        all.filter_map(|routed| Some((routed.service, routed.ingress.disabled()?)))
    }

    /// Whether the job has routes now. Disabled ones count.
    pub fn is_routed(&self) -> bool {
        !self.stop && self.groups.iter().any(|group| group.ingresses_with_disabled().next().is_some())
    }

    /// Each block with the ID of its route: `namespace/job/service`, and a number from the second block of a service name on.
    pub fn routes(&self) -> Vec<(String, RoutedService<'_>)> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut routes = Vec::new();
        for routed in self.ingresses() {
            let count = counts.entry(&routed.service.name).or_default();
            *count += 1;
            let number = if *count > 1 { format!("#{count}") } else { String::new() };
            routes.push((format!("{}/{}/{}{number}", self.key.namespace, self.key.id, routed.service.name), routed));
        }
        routes
    }
}

impl Node {
    pub fn has_ingress(&self) -> bool {
        self.attributes.contains_key(LISTENERS_ATTRIBUTE)
    }

    pub fn has_listener(&self, name: &str) -> bool {
        self.attributes.get(LISTENERS_ATTRIBUTE).is_some_and(|names| names.split(',').any(|other| other == name))
    }

    /// Where a listener of the node's ingress is bound.
    pub fn listener_address(&self, name: &str, is_tls: bool) -> Option<SocketAddr> {
        self.attributes.get(address_attribute(name, is_tls).as_str())?.parse().ok()
    }
}

/// The attribute with the address of a listener's port for HTTPS or HTTP.
pub fn address_attribute(listener: &str, is_tls: bool) -> String {
    format!("unique.ingress.{listener}.{}", if is_tls { "https" } else { "http" })
}

/// Parses `10.0.0.0/8` or a single address. Returns the address and the length of the prefix.
pub fn parse_network(text: &str) -> Option<(IpAddr, u8)> {
    let (address, length) = text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
    let address: IpAddr = address.parse().ok()?;
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let length = length.map_or(Some(longest), |length| length.parse().ok())?;
    (length <= longest).then_some((address, length))
}

//! What a proxy serves, as plain data. The agent sends tables and their changes as JSON, and keeps the last table on disk.
//!
//! After an upgrade or its rollback, an agent reads the file of a neighbouring release. So a new field has an empty default, and a
//! released field keeps its meaning. An unknown field is an error: it may restrict access, and must not be skipped. The former proxy then
//! keeps running until the agent has a table of its own.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The name of the listener that routes use by default.
pub const PUBLIC_LISTENER: &str = "public";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Table {
    /// The oldest first. Precedence: exact host, wildcard host, no host; then the longest path; then this order.
    pub routes: Vec<Route>,
    pub certificates: Vec<Certificate>,
    pub challenges: Vec<Challenge>,
}

/// A [`Table`] that shares its unchanged parts with the former one. They are compared by their addresses. It has the same JSON.
#[derive(Debug, Default, Serialize)]
pub struct SharedTable {
    pub routes: Vec<Arc<Route>>,
    pub certificates: Arc<Vec<Certificate>>,
    pub challenges: Vec<Challenge>,
}

impl SharedTable {
    pub(crate) fn to_table(&self) -> Table {
        let routes = self.routes.iter().map(|route| Route::clone(route)).collect();
        Table { routes, certificates: self.certificates.to_vec(), challenges: self.challenges.clone() }
    }
}

impl From<Table> for SharedTable {
    fn from(table: Table) -> Self {
        let Table { routes, certificates, challenges } = table;
        Self { routes: routes.into_iter().map(Arc::new).collect(), certificates: Arc::new(certificates), challenges }
    }
}

/// One `ingress` block of a service, with the instances that may get requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Route {
    /// Unique in the table, and the same in the next one. It names the route in statistics, problems and the access log.
    pub id: String,
    /// A node without a listener of this name skips the route.
    pub listener: String,
    /// In lower case. `*.example.org` matches one label. Empty: every host.
    pub hosts: Vec<String>,
    /// A prefix of whole segments. Empty or `/`: every path.
    pub path: String,
    pub strip_path: bool,
    pub protocol: Protocol,
    /// True: served by HTTPS, and HTTP redirects there. False: HTTP serves it. Only for the HTTP protocols.
    pub tls: bool,
    /// Routes with a weight and the same listener, host and path share the requests. One without instances gets none.
    pub weight: Option<u32>,
    /// `None`: canaries get a share by their number.
    pub canary: Option<Canary>,
    pub instances: Vec<Instance>,
    /// Requests and connections that no instance takes wait up to 60 s for one. Not for UDP.
    pub expects_instance: bool,
    /// Requests start instances: each waits up to 60 s if `expects_instance` is set, and `Ingress::loads` counts them.
    pub scales: bool,
    /// From the end of the request to the head of the response.
    pub response_timeout: Duration,
    /// The longest silence in a body.
    pub idle_timeout: Duration,
    /// Empty: every client. The checks apply in the order of the fields, from here to `redirect`.
    pub allow_from: Vec<IpNet>,
    pub rate_limit: Option<RateLimit>,
    /// In bytes.
    pub max_body: Option<u64>,
    /// Empty: no password is needed.
    pub basic_auth: Vec<User>,
    pub forward_auth: Option<ForwardAuth>,
    pub redirect: Option<Redirect>,
    /// Names and values of headers to set. An empty value removes the header.
    pub request_headers: Vec<(String, String)>,
    pub response_headers: Vec<(String, String)>,
    pub sticky: Option<Sticky>,
    /// Each connection to an instance starts with a header of the PROXY protocol, version 2. Not for UDP.
    pub proxy_protocol: bool,
    /// The namespace. A route for every host gets no requests for the hosts of other owners.
    pub owner: String,
    pub tagged: Option<Tagged>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub maintenance: Vec<Maintenance>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compress: Option<Compression>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deliveries: Vec<Delivery>,
}

/// How the proxy talks to some instances of a route. The fields replace those of [`Route`] and [`Tagged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delivery {
    /// Their IDs.
    pub instances: Vec<String>,
    pub protocol: Protocol,
    pub proxy_protocol: bool,
    /// The first valid one is tried if the instance refuses the host of the request.
    pub server_names: Vec<String>,
    pub strip_path: bool,
    pub strip: Vec<String>,
    pub replace: Option<(String, String)>,
    pub request_headers: Vec<(String, String)>,
}

/// Which responses are compressed. A type may be a pattern such as `text/*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Compression {
    /// In bytes. It applies to responses that state their length.
    pub min_size: u32,
    /// Empty: the usual types of text.
    pub types: Vec<String>,
    pub excluded_types: Vec<String>,
}

/// The requests for one of the route's hosts get the status 503.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Maintenance {
    pub host: String,
    pub message: String,
    pub exempt: Vec<IpNet>,
}

impl Default for Route {
    fn default() -> Self {
        Self {
            id: String::new(),
            listener: PUBLIC_LISTENER.to_owned(),
            hosts: Vec::new(),
            path: String::new(),
            strip_path: false,
            protocol: Protocol::Http,
            tls: false,
            weight: None,
            canary: None,
            instances: Vec::new(),
            expects_instance: false,
            scales: false,
            response_timeout: Duration::from_secs(300),
            idle_timeout: Duration::from_secs(300),
            allow_from: Vec::new(),
            rate_limit: None,
            max_body: None,
            basic_auth: Vec::new(),
            forward_auth: None,
            redirect: None,
            request_headers: Vec::new(),
            response_headers: Vec::new(),
            sticky: None,
            proxy_protocol: false,
            owner: String::new(),
            tagged: None,
            maintenance: Vec::new(),
            compress: None,
            deliveries: Vec::new(),
        }
    }
}

/// For a route from the tags of Traefik or fabio. Its path is a plain prefix. Of two such routes with one path, the one with `tls` gets the
/// requests by HTTPS and the other one those by HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tagged {
    /// The path must be equal to the request's.
    pub is_exact: bool,
    /// The highest one wins among the routes of a host. 0: the length of Traefik's rule for the host and path, as for other routes.
    pub priority: u32,
    /// The first of these prefixes that the request's path has is removed.
    pub strip: Vec<String>,
    /// A regular expression for the path, and its replacement. It applies after `strip`.
    pub replace: Option<(String, String)>,
}

/// How the proxy talks to the instances. Without HTTP, only `allow_from`, `rate_limit` (of connections), `Sticky::Address`, the weights
/// and `proxy_protocol` apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Protocol {
    Http,
    /// HTTP/2 or HTTP/1.1, as the instance chooses. Its certificate is not verified: it is reached by its address.
    Https,
    /// HTTP/2 without TLS, as for gRPC.
    H2c,
    /// HTTP/1.1 to the socket of [`crate::bind_api`]. The address of the instance is not used.
    Agent,
    /// Connections to the HTTPS port are passed on unopened, by the name in their handshake.
    Passthrough,
    /// `listen` is a port on the address of the listener.
    Tcp {
        listen: u16,
    },
    Udp {
        listen: u16,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    /// The name for `Ingress::wait_until_idle`, such as the allocation's ID. It is the same on all nodes: sticky clients depend on it.
    pub id: String,
    pub address: SocketAddr,
    pub is_canary: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Canary {
    /// The percentage of requests for the canaries.
    pub weight: u8,
    /// Requests with this header go to the canaries.
    pub header: Option<String>,
}

/// Counted for each client address on each node. IPv6 clients count by their /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    pub requests: u32,
    pub period: Duration,
    /// How many requests may come at once. At least 1.
    pub burst: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    pub name: String,
    /// As `htpasswd` writes it, also with MD5 or SHA-1. Stored tables have this name.
    pub bcrypt_hash: Confidential,
}

/// Each request's headers are first sent to `url` by GET. A status of 2xx admits the request; any other response goes to the client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ForwardAuth {
    /// `http://` or `https://`. The certificate is verified with the roots of the machine.
    pub url: String,
    /// The addresses of the URL's host, if it is a service of the cluster. Requests wait up to 60 s for one that works.
    /// `None`: the proxy resolves the host.
    pub addresses: Option<Vec<SocketAddr>>,
    /// Headers of the admitting response that the instance gets. The client cannot set them.
    pub copy_headers: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Redirect {
    pub url: String,
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
    /// Appends the request's path, after `strip_path`, and its query.
    pub keeps_path: bool,
}

/// What keeps a client with one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sticky {
    /// The name of a cookie. The proxy sets it if the request has none.
    Cookie(String),
    Header(String),
    Address,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The hosts for which it is presented, written as in routes. An exact host precedes a wildcard. A client that names no host in its
    /// handshake gets the certificate of the IP address that it connected to.
    pub hosts: Vec<String>,
    /// In PEM, the leaf first.
    pub chain: String,
    /// In PEM.
    pub key: Confidential,
}

/// A pending challenge of an ACME server. Every listener answers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Challenge {
    /// `/.well-known/acme-challenge/TOKEN` returns the key authorization.
    Http01 { token: String, key_authorization: String },
    /// A handshake with the protocol `acme-tls/1` gets this certificate, which has the extension of RFC 8737.
    TlsAlpn01(Certificate),
}

/// Text that `Debug` does not show.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confidential(pub String);

impl fmt::Debug for Confidential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("<hidden>")
    }
}

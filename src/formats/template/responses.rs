//! The interface to the caller: the queries of templates and their responses.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use pannier_util::clock::Timestamp;

/// Data that a template uses and that may change later.
///
/// The text form is for events, such as `Missing: kv.block(app/level)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Query {
    /// All instances of a service in the form of Consul's catalogue, healthy or not. The response is `Instances`.
    Service { name: String, place: Scope },
    /// The names of all services. The response is `Services`.
    Services { place: Scope },
    /// All instances of a service in the job's namespace. The response is `Instances`.
    NomadService { name: String, region: Option<String> },
    /// The names of the services in the job's namespace. The response is `Services`.
    NomadServices { region: Option<String> },
    /// A variable; without a namespace, in the job's. The response is `Variable`.
    Variable { path: String, namespace: Option<String>, region: Option<String> },
    /// The variables below a prefix. The response is `Variables`.
    Variables { prefix: String, namespace: Option<String>, region: Option<String> },
    /// The value of a key. The response is `Text`.
    Key { path: String, place: Scope },
    /// All keys below a prefix. The response is `Keys`.
    Keys { prefix: String, place: Scope },
    /// A secret. With parameters this is a write, for example to issue a certificate. The response is `Secret`.
    Secret { path: String, parameters: Parameters },
    /// The names of the secrets below a path. The response is `Names`.
    Secrets { path: String },
    /// A certificate. A new one is issued only when the current one expires. The response is `Secret`.
    Certificate { path: String, parameters: Parameters },
    /// A node by its name, or this one. The response is `Nodes`.
    Node { name: Option<String>, place: Scope },
    /// All nodes. The response is `Nodes`.
    Nodes { place: Scope },
    /// All datacenters. The response is `Names`.
    Datacenters,
    /// A file that the task may read. The response is `Text`.
    File { path: String },
    /// An expression of `go-sockaddr`, such as `GetInterfaceIP "eth0"`. The response is `Text`.
    SocketAddress { expression: String },
}

/// The namespace and datacenter of a query. `None` means the job's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scope {
    pub namespace: Option<String>,
    pub datacenter: Option<String>,
}

/// Parameters of a query. `Debug` hides them because they may contain passwords.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Parameters(pub BTreeMap<String, String>);

impl fmt::Debug for Parameters {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} parameters", self.0.len())
    }
}

/// The response to a query. It is cheap to clone, and `Debug` shows no data.
#[derive(Clone)]
pub enum QueryResponse {
    /// The key, variable, secret or file does not exist.
    Nothing,
    Text(Arc<[u8]>),
    Names(Arc<[String]>),
    Instances(Arc<[ServiceInstance]>),
    Services(Arc<[ServiceName]>),
    Variable(Arc<Variable>),
    Variables(Arc<[Arc<Variable>]>),
    Keys(Arc<[Key]>),
    Secret(Arc<Secret>),
    Nodes(Arc<[Node]>),
    /// The query cannot be answered, for this reason. The template fails.
    Refused(String),
}

impl QueryResponse {
    /// Approximate number of bytes that are read to use the response.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Nothing | Self::Refused(_) => 0,
            Self::Text(text) => text.len(),
            Self::Names(names) => names.len() * 32,
            Self::Instances(instances) => instances.len() * 256,
            Self::Services(services) => services.len() * 64,
            Self::Variable(variable) => variable.items.len() * 64,
            Self::Variables(variables) => variables.len() * 64,
            Self::Keys(keys) => keys.len() * 64,
            Self::Secret(secret) => secret.data.len() * 64,
            Self::Nodes(nodes) => nodes.len() * 128,
        }
    }
}

impl fmt::Debug for QueryResponse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Nothing => "Nothing",
            Self::Text(_) => "Text",
            Self::Names(_) => "Names",
            Self::Instances(_) => "Instances",
            Self::Services(_) => "Services",
            Self::Variable(_) => "Variable",
            Self::Variables(_) => "Variables",
            Self::Keys(_) => "Keys",
            Self::Secret(_) => "Secret",
            Self::Nodes(_) => "Nodes",
            Self::Refused(_) => "Refused",
        })
    }
}

/// An instance of a service, with the fields of both Consul's and Nomad's format.
#[derive(Clone, Debug, Default)]
pub struct ServiceInstance {
    pub id: String,
    pub name: String,
    pub tags: Vec<String>,
    pub address: String,
    pub port: u16,
    pub datacenter: String,
    /// `passing`, `warning` or `critical`.
    pub status: String,
    pub meta: BTreeMap<String, String>,
    pub node: String,
    pub node_id: String,
    pub node_address: String,
    pub node_meta: BTreeMap<String, String>,
    pub job: String,
    pub allocation: String,
}

#[derive(Clone, Debug, Default)]
pub struct ServiceName {
    pub name: String,
    pub tags: Vec<String>,
}

/// A variable. In lists it has no items.
#[derive(Default)]
pub struct Variable {
    pub namespace: String,
    pub path: String,
    pub create_index: u64,
    pub modify_index: u64,
    pub create_time: Timestamp,
    pub modify_time: Timestamp,
    pub items: BTreeMap<Arc<str>, Arc<str>>,
}

impl Variable {
    pub(crate) fn item(&self, key: &str) -> &str {
        self.items.get(key).map_or("", |value| value)
    }
}

impl fmt::Debug for Variable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "variable {}", self.path)
    }
}

#[derive(Clone, Default)]
pub struct Key {
    /// The complete path.
    pub path: String,
    pub value: Arc<str>,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Default)]
pub struct Secret {
    pub lease_id: String,
    /// In seconds.
    pub lease_duration: u64,
    pub renewable: bool,
    pub data: serde_json::Map<String, serde_json::Value>,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub id: String,
    pub name: String,
    pub address: String,
    pub datacenter: String,
    pub meta: BTreeMap<String, String>,
}

/// The data that a template can read. All methods return immediately; nothing is fetched during a run.
pub trait Responses {
    /// The currently known answer. `None` if it has not been fetched yet.
    fn response(&self, query: &Query) -> Option<QueryResponse>;

    /// A variable of the task's environment.
    fn environment(&self, name: &str) -> Option<String>;

    fn now(&self) -> Timestamp;
}

impl fmt::Display for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(namespace) = &self.namespace {
            write!(formatter, "?ns={namespace}")?;
        }
        suffix(formatter, '@', self.datacenter.as_ref())
    }
}

fn suffix(formatter: &mut fmt::Formatter<'_>, mark: char, text: Option<&String>) -> fmt::Result {
    text.map_or(Ok(()), |text| write!(formatter, "{mark}{text}"))
}

impl fmt::Display for Query {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service { name, place } => write!(formatter, "health.service({name}{place})"),
            Self::Services { place } => write!(formatter, "catalog.services({place})"),
            Self::NomadService { name, region } => {
                write!(formatter, "nomad.service({name}")?;
                suffix(formatter, '@', region.as_ref())?;
                formatter.write_str(")")
            }
            Self::NomadServices { region } => {
                formatter.write_str("nomad.services(")?;
                suffix(formatter, '@', region.as_ref())?;
                formatter.write_str(")")
            }
            Self::Variable { path: place, namespace, region } | Self::Variables { prefix: place, namespace, region } => {
                let kind = if matches!(self, Self::Variable { .. }) { "block" } else { "list" };
                write!(formatter, "nomad.var.{kind}({place}")?;
                suffix(formatter, '@', namespace.as_ref())?;
                suffix(formatter, '.', region.as_ref())?;
                formatter.write_str(")")
            }
            Self::Key { path, place } => write!(formatter, "kv.block({path}{place})"),
            Self::Keys { prefix, place } => write!(formatter, "kv.list({prefix}{place})"),
            Self::Secret { path, parameters } if parameters.0.is_empty() => write!(formatter, "vault.read({path})"),
            Self::Secret { path, .. } => write!(formatter, "vault.write({path})"),
            Self::Secrets { path } => write!(formatter, "vault.list({path})"),
            Self::Certificate { path, .. } => write!(formatter, "vault.pki({path})"),
            Self::Node { name, place } => write!(formatter, "catalog.node({}{place})", name.as_deref().unwrap_or_default()),
            Self::Nodes { place } => write!(formatter, "catalog.nodes({place})"),
            Self::Datacenters => formatter.write_str("catalog.datacenters"),
            Self::File { path } => write!(formatter, "file({path})"),
            Self::SocketAddress { expression } => write!(formatter, "sockaddr({expression})"),
        }
    }
}

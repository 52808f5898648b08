//! Answers to the queries of a task's templates.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::net::IpAddr;
use std::sync::Arc;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;

use super::BridgePlace;
use super::access::Access;
use super::places::Places;
use super::socket_address;
use crate::offline::offline_cache::{TaskCache, View};
use crate::storage::beneath;
use crate::tasks::followed_data::Follower;
use crate::tasks::vault::{self, Session};
use pannier_model::{Node, Text, attributes};
use pannier_rpc::node_data::{ALL_NODES, CatalogueEntry, Data, NodeEntry, Subject, VariableEntry};
use pannier_template::{Query, QueryResponse, Responses, ServiceInstance, ServiceName, paths};
use pannier_util::clock::Timestamp;

/// The size limit for files that the template function `file` reads, in bytes.
const MAX_FILE_SIZE: u64 = 8 << 20;

/// The data that a task's templates can access.
pub struct TaskResponses<'a> {
    pub data: &'a Follower,
    pub cache: &'a TaskCache,
    /// `None`: the template gets the newest values, because their change restarts nothing.
    pub view: Option<View>,
    pub node: &'a Node,
    pub access: &'a Access,
    pub environment: &'a BTreeMap<String, String>,
    pub places: &'a Places,
    /// The items that the site's variable must have. Only the template of `site_env` has any, and it reads nothing else.
    pub required_of_site: &'a [String],
    pub bridge: Option<BridgePlace>,
    pub vault: Option<&'a Session>,
}

/// The subjects to follow for a query.
pub fn subjects_of(query: &Query, access: &Access) -> impl Iterator<Item = Subject> + use<> {
    subject_of(query, access).into_iter().chain(granted_subject_of(query, access))
}

/// A list of variables has a second subject, for those that the task's policies add.
fn granted_subject_of(query: &Query, access: &Access) -> Option<Subject> {
    let Query::Variables { prefix, namespace, .. } = query else { return None };
    Some(access.granted_variables(&in_namespace(namespace, &access.namespace), prefix))
}

fn subject_of(query: &Query, access: &Access) -> Option<Subject> {
    let namespace = &access.namespace;
    match query {
        // Consul's catalogue has no namespaces.
        Query::Service { name, .. } => Some(Subject::Service { name: name.as_str().into(), namespace: None }),
        Query::Services { .. } => Some(Subject::ServiceNames { namespace: None }),
        Query::NomadService { name, .. } => Some(Subject::Service { name: name.as_str().into(), namespace: Some(namespace.clone()) }),
        Query::NomadServices { .. } => Some(Subject::ServiceNames { namespace: Some(namespace.clone()) }),
        Query::Variable { path, namespace: other, .. } => Some(access.variable(&in_namespace(other, namespace), path)),
        Query::Variables { prefix, namespace: other, .. } => {
            Some(Subject::Variables { namespace: in_namespace(other, namespace), prefix: prefix.as_str().into() })
        }
        Query::Key { path, .. } => Some(Subject::Keys { namespace: namespace.clone(), path: paths::variable_of_key(path).0.into() }),
        Query::Keys { prefix, .. } => {
            Some(Subject::KeysBelow { namespace: namespace.clone(), path: paths::variables_of_keys(prefix).into() })
        }
        Query::Secret { path, parameters } if parameters.0.is_empty() && !path.contains('?') => {
            Some(Subject::Secret { namespace: namespace.clone(), path: paths::variable_of_secret(path).into() })
        }
        Query::Node { name: Some(name), .. } => Some(Subject::Node { name: name.as_str().into() }),
        Query::Nodes { .. } => Some(Subject::Node { name: ALL_NODES.into() }),
        _ => None,
    }
}

fn in_namespace(other: &Option<String>, own: &Text) -> Text {
    other.as_deref().map_or_else(|| own.clone(), Into::into)
}

impl Responses for TaskResponses<'_> {
    fn response(&self, query: &Query) -> Option<QueryResponse> {
        if let Some((session, request)) = self.vault.and_then(|session| Some((session, vault::request_of(query)?))) {
            return session.answer(&request);
        }
        if let Some(subject) = subject_of(query, self.access) {
            if let Some(reason) = self.access.rejection(&subject) {
                return Some(QueryResponse::Refused(reason));
            }
            let data = self.data_of(&subject)?;
            if let (Some(granted), Data::Variables(of_node)) = (granted_subject_of(query, self.access), &*data) {
                return self.variables(of_node, &granted);
            }
            if let Some(problem) = self.missing_of_site(&data) {
                return Some(QueryResponse::Refused(problem));
            }
            return Some(response_of(&data, query, &self.access.namespace, self.bridge));
        }
        Some(match query {
            Query::File { path } => self.file(path),
            Query::Node { name: None, .. } => QueryResponse::Nodes([this_node(self.node)].into()),
            Query::Datacenters => QueryResponse::Names([self.node.datacenter.to_string()].into()),
            Query::SocketAddress { expression } => {
                let main = self.node.attributes.get("unique.network.ip-address").map_or("", |address| &**address);
                match socket_address::evaluate(expression, main) {
                    Ok(text) => QueryResponse::Text(text.into_bytes().into()),
                    Err(problem) => QueryResponse::Refused(format!("sockaddr {expression:?}: {problem}")),
                }
            }
            Query::Secret { .. } | Query::Secrets { .. } | Query::Certificate { .. } => {
                QueryResponse::Refused(format!("{query} needs a real Vault, and a `vault` block in the task; see `pannier docs variables`"))
            }
            other => QueryResponse::Refused(format!("pannier has no data for {other} yet")),
        })
    }

    fn environment(&self, name: &str) -> Option<String> {
        if let Some(value) = self.environment.get(name) {
            return Some(value.clone());
        }
        let is_fact = ["attr.", "node.", "meta."].iter().any(|prefix| name.starts_with(prefix));
        is_fact.then(|| attributes::resolve(self.node, &format!("${{{name}}}")).map(std::borrow::Cow::into_owned)).flatten()
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

impl TaskResponses<'_> {
    fn data_of(&self, subject: &Subject) -> Option<Arc<Data>> {
        let newest = self.data.get(subject)?;
        Some(match self.view {
            Some(view) => self.cache.choose(subject, newest, view),
            None => newest,
        })
    }

    /// The error that names all missing items. The template itself would stop at the first.
    fn missing_of_site(&self, data: &Data) -> Option<String> {
        let Data::Variables(found) = data else { return None };
        let entry = found.first()?;
        let missing: Vec<&str> = self.required_of_site.iter().map(String::as_str).filter(|name| !entry.items.contains_key(*name)).collect();
        (!missing.is_empty()).then(|| paths::missing_site_items(&entry.namespace, &entry.path, &missing))
    }

    /// The task's own variables among those of the node, and those that its policies add.
    fn variables(&self, of_node: &[VariableEntry], granted: &Subject) -> Option<QueryResponse> {
        let granted = self.data_of(granted);
        let granted = match granted.as_deref() {
            Some(Data::Variables(found)) => found.as_slice(),
            // The offline cache of an earlier release does not have this subject.
            None if !self.data.accepts_old() => return None,
            _ => &[],
        };
        let own = of_node.iter().filter(|entry| self.access.owns(&entry.namespace, &entry.path));
        let by_path: BTreeMap<&Text, &VariableEntry> = own.chain(granted).map(|entry| (&entry.path, entry)).collect();
        Some(QueryResponse::Variables(by_path.into_values().map(|entry| Arc::new(variable(entry))).collect()))
    }

    fn file(&self, path: &str) -> QueryResponse {
        let read = || -> std::io::Result<Vec<u8>> {
            let path = self.places.below(path).map_err(std::io::Error::other)?;
            let fd = beneath::open_beneath(self.places.alloc_dir(), &path, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty())?;
            let mut content = Vec::new();
            File::from(fd).take(MAX_FILE_SIZE + 1).read_to_end(&mut content)?;
            if content.len() as u64 > MAX_FILE_SIZE {
                return Err(std::io::Error::other(format!("it is larger than {} MiB", MAX_FILE_SIZE >> 20)));
            }
            Ok(content)
        };
        match read() {
            Ok(content) => QueryResponse::Text(content.into()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => QueryResponse::Nothing,
            Err(error) => QueryResponse::Refused(format!("file {path:?}: {error}")),
        }
    }
}

fn response_of(data: &Arc<Data>, query: &Query, asker: &str, bridge: Option<BridgePlace>) -> QueryResponse {
    let datacenter = match query {
        Query::Service { place, .. } | Query::Nodes { place } => place.datacenter.as_deref(),
        _ => None,
    };
    match &**data {
        Data::Instances(entries) => {
            let nearest = CatalogueEntry::nearest(entries, asker);
            let here = nearest.into_iter().filter(|entry| datacenter.is_none_or(|datacenter| *entry.datacenter == *datacenter));
            QueryResponse::Instances(here.map(|entry| instance(entry, bridge)).collect())
        }
        Data::Names(names) => QueryResponse::Services(
            names.iter().map(|service| ServiceName { name: service.name.to_string(), tags: strings(&service.tags) }).collect(),
        ),
        // The list of all nodes contains at least this one.
        Data::Nodes(nodes) if nodes.is_empty() && matches!(query, Query::Nodes { .. }) => {
            QueryResponse::Refused("the servers are too old to list nodes; upgrade them first".to_owned())
        }
        Data::Nodes(nodes) => {
            let here = nodes.iter().filter(|node| datacenter.is_none_or(|datacenter| *node.datacenter == *datacenter));
            QueryResponse::Nodes(here.map(other_node).collect())
        }
        Data::Variables(found) => variable_response(found, query),
        Data::Refused(reason) => QueryResponse::Refused(reason.to_string()),
    }
}

fn variable_response(found: &[VariableEntry], query: &Query) -> QueryResponse {
    let first = found.first();
    match query {
        Query::Keys { .. } => QueryResponse::Keys(found.iter().flat_map(keys).collect()),
        Query::Key { path, .. } => match first.and_then(|entry| entry.items.get(paths::variable_of_key(path).1)) {
            Some(value) => QueryResponse::Text(value.as_bytes().into()),
            None => QueryResponse::Nothing,
        },
        Query::Secret { .. } => first.map_or(QueryResponse::Nothing, |entry| QueryResponse::Secret(Arc::new(paths::secret(&entry.items)))),
        _ => first.map_or(QueryResponse::Nothing, |entry| QueryResponse::Variable(Arc::new(variable(entry)))),
    }
}

fn variable(entry: &VariableEntry) -> pannier_template::Variable {
    pannier_template::Variable {
        namespace: entry.namespace.to_string(),
        path: entry.path.to_string(),
        create_index: entry.create_index,
        modify_index: entry.modify_index,
        create_time: entry.create_time,
        modify_time: entry.modify_time,
        items: entry.items.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect(),
    }
}

fn keys(entry: &VariableEntry) -> impl Iterator<Item = pannier_template::Key> {
    let directory = entry.path.strip_prefix(paths::KEYS).unwrap_or_default().trim_start_matches('/');
    entry.items.iter().map(move |(item, value)| pannier_template::Key {
        path: if directory.is_empty() { item.clone() } else { format!("{directory}/{item}") },
        value: value.as_str().into(),
        create_index: entry.create_index,
        modify_index: entry.modify_index,
    })
}

fn strings(texts: &[Text]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// The address of a dev agent is on its loopback interface, which a task with a network of its own cannot reach under that address.
fn reachable_address(entry: &CatalogueEntry, bridge: Option<BridgePlace>) -> String {
    let is_on_loopback = entry.address == entry.node_address && entry.address.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    match bridge {
        Some(bridge) if is_on_loopback && *entry.allocation != bridge.allocation.to_string() => bridge.gateway.to_string(),
        _ => entry.address.to_string(),
    }
}

fn instance(entry: &CatalogueEntry, bridge: Option<BridgePlace>) -> ServiceInstance {
    ServiceInstance {
        id: entry.id.to_string(),
        name: entry.name.to_string(),
        tags: strings(&entry.tags),
        address: reachable_address(entry, bridge),
        port: entry.port,
        datacenter: entry.datacenter.to_string(),
        status: entry.status.to_string(),
        meta: entry.meta.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        node: entry.node.to_string(),
        node_id: entry.node_id.to_string(),
        node_address: entry.node_address.to_string(),
        node_meta: BTreeMap::new(),
        job: entry.job.to_string(),
        allocation: entry.allocation.to_string(),
    }
}

fn other_node(node: &NodeEntry) -> pannier_template::Node {
    pannier_template::Node {
        id: node.id.to_string(),
        name: node.name.to_string(),
        address: node.address.to_string(),
        datacenter: node.datacenter.to_string(),
        meta: node.meta.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }
}

fn this_node(node: &Node) -> pannier_template::Node {
    pannier_template::Node {
        id: node.id.to_string(),
        name: node.name.to_string(),
        address: node.attributes.get("unique.network.ip-address").map(ToString::to_string).unwrap_or_default(),
        datacenter: node.datacenter.to_string(),
        meta: node.meta.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }
}

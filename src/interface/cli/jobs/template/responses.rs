//! Answers the queries of templates with data from the HTTP API.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;

use pannier_client::{Client, ClientError, Rows};
use pannier_model::{Job, Task, TaskGroup, namespace};
use pannier_template::{Key, Node, Outcome, Query, QueryResponse, Responses, ServiceInstance, ServiceName, Template, paths};
use pannier_util::clock::Timestamp;
use pannier_wire::types::node::NodeListStub;
use pannier_wire::types::service::ServiceRegistration;

pub struct ClusterResponses {
    client: Client,
    nodes: Option<Vec<NodeListStub>>,
    known: BTreeMap<Query, QueryResponse>,
    /// The environment of the task whose template is rendered.
    pub environment: BTreeMap<String, String>,
}

impl Responses for ClusterResponses {
    fn response(&self, query: &Query) -> Option<QueryResponse> {
        self.known.get(query).cloned()
    }

    fn environment(&self, name: &str) -> Option<String> {
        let of_node = ["NOMAD_IP_", "NOMAD_PORT_", "NOMAD_ADDR_", "NOMAD_HOST_", "NOMAD_ALLOC_", "attr.", "node.", "meta."];
        let is_of_node = || of_node.iter().any(|prefix| name.starts_with(prefix)).then(|| format!("<{name}>"));
        self.environment.get(name).cloned().or_else(is_of_node)
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

impl ClusterResponses {
    pub fn new(client: Client) -> Self {
        Self { client, nodes: None, known: BTreeMap::new(), environment: BTreeMap::new() }
    }

    /// Renders the template repeatedly, and fetches the responses to new queries until there are none left.
    pub async fn render(&mut self, template: &Template) -> anyhow::Result<Vec<u8>> {
        loop {
            let rendered = template.render(self);
            let unknown: Vec<Query> = rendered.queries.into_iter().filter(|query| !self.known.contains_key(query)).collect();
            if unknown.is_empty() {
                match rendered.outcome {
                    Outcome::Text(text) => return Ok(text),
                    Outcome::Failed(error) => bail!("{error}"),
                    Outcome::Missing(queries) => {
                        let queries: Vec<String> = queries.iter().map(ToString::to_string).collect();
                        bail!("a task would wait for {}: there is no such data", queries.join(", "));
                    }
                }
            }
            for query in unknown {
                let response = self.fetch(&query).await?;
                self.known.insert(query, response);
            }
        }
    }

    async fn fetch(&mut self, query: &Query) -> anyhow::Result<QueryResponse> {
        let all = self.client.in_namespace("*");
        Ok(match query {
            Query::Service { name, place } => {
                let registered = all.service(name, "any").await?;
                let asker = self.client.namespace().unwrap_or(namespace::DEFAULT);
                let nearest = namespace::nearest::<ServiceRegistration>(&registered, asker, |row| row.namespace.as_str());
                let nearest: Vec<ServiceRegistration> = nearest.into_iter().cloned().collect();
                let mut found = self.instances(&nearest).await?;
                found.retain(|instance| place.datacenter.as_ref().is_none_or(|datacenter| instance.datacenter == *datacenter));
                QueryResponse::Instances(found.into())
            }
            Query::NomadService { name, .. } => {
                let found = self.client.service(name, "any").await?;
                QueryResponse::Instances(self.instances(&found).await?.into())
            }
            Query::Services { .. } => services(&all).await?,
            Query::NomadServices { .. } => services(&self.client).await?,
            Query::Variable { path, namespace, .. } => match self.variable(path, namespace.as_deref()).await? {
                Some((variable, _)) => QueryResponse::Variable(Arc::new(variable)),
                None => QueryResponse::Nothing,
            },
            Query::Variables { prefix, namespace, .. } => {
                QueryResponse::Variables(self.variables(prefix, namespace.as_deref()).await?.into())
            }
            Query::Key { path, .. } => {
                let (variable, item) = paths::variable_of_key(path);
                let found = self.variable(&variable, None).await?;
                found
                    .and_then(|(_, items)| items.get(item).cloned())
                    .map_or(QueryResponse::Nothing, |value| QueryResponse::Text(value.into_bytes().into()))
            }
            Query::Keys { prefix, .. } => QueryResponse::Keys(self.keys(&paths::variables_of_keys(prefix)).await?.into()),
            Query::Secret { path, parameters } if parameters.0.is_empty() && !path.contains('?') => {
                let found = self.variable(&paths::variable_of_secret(path), None).await?;
                found.map_or(QueryResponse::Nothing, |(_, items)| QueryResponse::Secret(Arc::new(paths::secret(&items))))
            }
            Query::Node { name: Some(name), .. } => {
                let nodes = self.nodes().await?.iter().filter(|node| node.name == *name).map(node).collect();
                QueryResponse::Nodes(nodes)
            }
            Query::Nodes { .. } => QueryResponse::Nodes(self.nodes().await?.iter().map(node).collect()),
            Query::Node { name: None, .. } => QueryResponse::Nodes([Node { name: "<node>".to_owned(), ..Node::default() }].into()),
            Query::File { .. } | Query::SocketAddress { .. } => QueryResponse::Text(format!("<{query}>").into_bytes().into()),
            other => QueryResponse::Refused(format!("pannier has no data for {other} yet")),
        })
    }

    async fn nodes(&mut self) -> Result<&[NodeListStub], ClientError> {
        if self.nodes.is_none() {
            self.nodes = Some(self.client.list_nodes("").await?);
        }
        Ok(self.nodes.as_deref().unwrap_or_default())
    }

    async fn instances(&mut self, found: &[ServiceRegistration]) -> Result<Vec<ServiceInstance>, ClientError> {
        let nodes = self.nodes().await?;
        let instance = |row: &ServiceRegistration| {
            let node = nodes.iter().find(|node| node.id == row.node_id);
            ServiceInstance {
                id: row.id.clone(),
                name: row.service_name.clone(),
                tags: row.tags.clone(),
                address: row.address.clone(),
                port: row.port,
                datacenter: row.datacenter.clone(),
                status: row.status.clone(),
                node: node.map(|node| node.name.clone()).unwrap_or_default(),
                node_id: row.node_id.clone(),
                node_address: node.map(|node| node.address.clone()).unwrap_or_default(),
                job: row.job_id.clone(),
                allocation: row.alloc_id.clone(),
                ..ServiceInstance::default()
            }
        };
        Ok(found.iter().map(instance).collect())
    }

    async fn variable(
        &self,
        path: &str,
        namespace: Option<&str>,
    ) -> Result<Option<(pannier_template::Variable, BTreeMap<String, String>)>, ClientError> {
        let client = namespace.map_or_else(|| self.client.clone(), |namespace| self.client.in_namespace(namespace));
        match client.variable(path).await {
            Ok(found) => {
                let items = found.items.clone().unwrap_or_default();
                let variable = pannier_template::Variable {
                    namespace: found.namespace,
                    path: found.path,
                    create_index: found.create_index,
                    modify_index: found.modify_index,
                    create_time: Timestamp(found.create_time),
                    modify_time: Timestamp(found.modify_time),
                    items: items.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect(),
                };
                Ok(Some((variable, items)))
            }
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn variables(&self, prefix: &str, namespace: Option<&str>) -> Result<Vec<Arc<pannier_template::Variable>>, ClientError> {
        let client = namespace.map_or_else(|| self.client.clone(), |namespace| self.client.in_namespace(namespace));
        let found = client.list_variables(Rows { prefix, ..Rows::default() }).await?.value;
        let variable = |row: pannier_wire::types::variable::VariableMetadata| pannier_template::Variable {
            namespace: row.namespace,
            path: row.path,
            create_index: row.create_index,
            modify_index: row.modify_index,
            create_time: Timestamp(row.create_time),
            modify_time: Timestamp(row.modify_time),
            items: BTreeMap::new(),
        };
        Ok(found.into_iter().map(|row| Arc::new(variable(row))).collect())
    }

    async fn keys(&self, below: &str) -> Result<Vec<Key>, ClientError> {
        let mut keys = Vec::new();
        for row in self.variables(below, None).await?.iter().filter(|row| row.path == below || row.path.starts_with(&format!("{below}/"))) {
            let Some((variable, items)) = self.variable(&row.path, None).await? else { continue };
            let directory = variable.path.strip_prefix(paths::KEYS).unwrap_or_default().trim_start_matches('/').to_owned();
            keys.extend(items.into_iter().map(|(item, value)| Key {
                path: if directory.is_empty() { item } else { format!("{directory}/{item}") },
                value: value.into(),
                create_index: variable.create_index,
                modify_index: variable.modify_index,
            }));
        }
        Ok(keys)
    }
}

async fn services(client: &Client) -> Result<QueryResponse, ClientError> {
    let found = client.list_services().await?.into_iter().flat_map(|in_namespace| in_namespace.services);
    Ok(QueryResponse::Services(found.map(|service| ServiceName { name: service.service_name, tags: service.tags }).collect()))
}

fn node(node: &NodeListStub) -> Node {
    Node {
        id: node.id.clone(),
        name: node.name.clone(),
        address: node.address.clone(),
        datacenter: node.datacenter.clone(),
        meta: BTreeMap::new(),
    }
}

/// The part of a task's environment that is known before an allocation exists.
pub fn environment(job: &Job, group: &TaskGroup, task: &Task) -> BTreeMap<String, String> {
    let names: [(&str, &str); 7] = [
        ("NOMAD_JOB_ID", &job.key.id),
        ("NOMAD_JOB_NAME", &job.name),
        ("NOMAD_GROUP_NAME", &group.name),
        ("NOMAD_TASK_NAME", &task.name),
        ("NOMAD_NAMESPACE", &job.key.namespace),
        ("NOMAD_REGION", &job.region),
        ("NOMAD_ALLOC_INDEX", "0"),
    ];
    let mut env: BTreeMap<String, String> = names.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    for (key, value) in job.meta.iter().chain(&group.meta).chain(&task.meta) {
        env.insert(format!("NOMAD_META_{key}"), value.to_string());
        env.insert(format!("NOMAD_META_{}", key.to_uppercase()), value.to_string());
    }
    for port in group.networks.iter().flat_map(|network| &network.ports) {
        env.extend(port.static_port.map(|number| (format!("NOMAD_PORT_{}", port.label), number.to_string())));
    }
    env.extend(task.env.iter().map(|(key, value)| (key.to_string(), value.to_string())));
    env
}

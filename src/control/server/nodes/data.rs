//! The server's side of the data that nodes follow (see `rpc::node_data`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::Server;
use crate::cluster_services::{self, version_of};
use crate::variables::access::{may_have, variables};
use crate::variables::site;
use pannier_model::readiness::Readiness;
use pannier_model::variable::Variable;
use pannier_model::{Node, NodeId, Text};
use pannier_raft::Consistency;
use pannier_rpc::LinkError;
use pannier_rpc::node_data::{
    ALL_ADDRESSES, ALL_NODES, CatalogueEntry, Data, DataBatch, Followed, NodeEntry, ServiceName, Subject, VariableEntry,
};
use pannier_state::{FoundInstance, State, Table};

/// How long variables are held back for the leader's confirmation that they are current.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Server {
    /// Returns when one of the subjects has another version than the node knows, or with an empty response after a while.
    pub async fn follow(self: &Arc<Self>, node: NodeId, followed: Followed) -> Result<DataBatch, LinkError> {
        let store = self.store();
        let mut services = store.watch_table(Table::Services);
        let mut nodes = store.watch_table(Table::Nodes);
        let mut variables = store.watch_table(Table::Variables);
        let mut policies = store.watch_table(Table::AclPolicies);
        let is_of_nodes = |subject: &Subject| match subject {
            Subject::Node { .. } | Subject::NodeAt { .. } => true,
            Subject::Service { name, .. } => cluster_services::is_own(name),
            _ => false,
        };
        let follows_nodes = followed.iter().any(|(subject, _)| is_of_nodes(subject) || site::is_asked_for(subject));
        let mut floating_addresses = store.watch_table(Table::FloatingAddresses);
        let mut network_members = store.watch_table(Table::NetworkMembers);
        let follows_addresses = followed.iter().any(|(subject, _)| is_all_addresses(subject));
        // The node's allocations decide which variables it may have.
        let mut allocations = store.watch_node(node);
        let follows_variables = followed.iter().any(|(subject, _)| subject.is_of_variables());
        // Boxed, so that its memory is free while the request waits.
        Box::pin(self.catch_up_on_variables(node, &followed)).await?;
        let deadline = tokio::time::Instant::now() + self.poll_time(node);
        loop {
            services.mark_unchanged();
            nodes.mark_unchanged();
            floating_addresses.mark_unchanged();
            network_members.mark_unchanged();
            variables.mark_unchanged();
            policies.mark_unchanged();
            allocations.mark_unchanged();
            let news = self.news(&store.load(), node, &followed)?;
            if !news.is_empty() {
                return Ok(news);
            }
            let changed = tokio::select! {
                changed = services.changed() => changed,
                changed = variables.changed(), if follows_variables => changed,
                changed = policies.changed(), if follows_variables => changed,
                changed = allocations.changed(), if follows_variables => changed,
                changed = nodes.changed(), if follows_nodes => changed,
                changed = floating_addresses.changed(), if follows_addresses => changed,
                changed = network_members.changed(), if follows_addresses => changed,
                () = tokio::time::sleep_until(deadline) => return Ok(DataBatch::new()),
            };
            if changed.is_err() {
                return Err(LinkError::Unreachable("the server is shutting down".to_owned()));
            }
        }
    }

    /// A variable, or the allocation that allows the access, may be newer than this server's state. Without a leader, variables are sent
    /// as this server has them, so that tasks can start. A rejection is never sent unconfirmed, because it fails a task.
    async fn catch_up_on_variables(&self, node: NodeId, followed: &Followed) -> Result<(), LinkError> {
        let state = self.store().load();
        let is_news = |subject: &Subject, known| subject.is_of_variables() && known != Some(self.version(&state, node, subject));
        let news: Vec<&Subject> = followed.iter().filter(|(subject, known)| is_news(subject, *known)).map(|(subject, _)| subject).collect();
        if news.is_empty() {
            return Ok(());
        }
        let barrier = self.raft().read_barrier(Consistency::Lease);
        if news.iter().any(|subject| !may_have(&state, node, subject)) {
            return barrier.await.map_err(|_| LinkError::NoLeader);
        }
        let _ = tokio::time::timeout(CONFIRMATION_TIMEOUT, barrier).await;
        Ok(())
    }

    fn news(&self, state: &State, node: NodeId, followed: &Followed) -> Result<DataBatch, LinkError> {
        let mut news = DataBatch::new();
        for (subject, known) in followed {
            let version = self.version(state, node, subject);
            if *known != Some(version) {
                news.push((subject.clone(), version, self.data(state, node, subject)?));
            }
        }
        Ok(news)
    }

    fn data(&self, state: &State, node: NodeId, subject: &Subject) -> Result<Data, LinkError> {
        Ok(match subject {
            Subject::Service { name, namespace } => {
                let of_jobs = entries(state, name, namespace.as_deref()).into_iter();
                Data::Instances(of_jobs.chain(self.own(state, subject)).collect())
            }
            Subject::ServiceNames { namespace: None } => {
                let of_jobs = names(state, None);
                let own = cluster_services::names().filter(|own| of_jobs.iter().all(|other| !other.name.eq_ignore_ascii_case(&own.name)));
                Data::Names(own.chain(of_jobs.iter().cloned()).collect())
            }
            Subject::ServiceNames { namespace } => Data::Names(names(state, namespace.as_deref())),
            Subject::Node { .. } | Subject::NodeAt { .. } => Data::Nodes(self.node_entries(state, subject)),
            _ if site::is_asked_for(subject) => match site::variable(state, node, subject) {
                Ok(Some(row)) => Data::Variables(vec![self.variable_entry(state, row)?]),
                Ok(None) => Data::Variables(Vec::new()),
                Err(refusal) => Data::Refused(refusal.to_string().into()),
            },
            Subject::Variable { path, .. } if !may_have(state, node, subject) => Data::Refused(
                format!(
                    "{path:?} may not be read by this task: it reads nomad/jobs and the paths of its own job, group and task in its own \
                     namespace, and what the policies that are attached to it allow"
                )
                .into(),
            ),
            Subject::Secret { path, .. } if !may_have(state, node, subject) => Data::Refused(
                format!(
                    "{path:?} may not be read by this task: a `vault` block reads the variables outside of nomad/, and at a site not \
                     those of backups"
                )
                .into(),
            ),
            _ if !may_have(state, node, subject) => Data::Refused("the task may not read this".into()),
            _ => {
                let entries = released_variables(state, node, subject).into_iter().map(|row| self.variable_entry(state, &row));
                Data::Variables(entries.collect::<Result<_, _>>()?)
            }
        })
    }

    /// The cluster's own servers and nodes under this service name. Consul's catalogue lists them, Nomad's does not.
    fn own(&self, state: &State, subject: &Subject) -> Vec<CatalogueEntry> {
        match subject {
            Subject::Service { name, namespace: None } if cluster_services::is_own(name) => self.own_instances(state, name),
            _ => Vec::new(),
        }
    }

    fn node_entries(&self, state: &State, subject: &Subject) -> Vec<NodeEntry> {
        if is_all_addresses(subject) {
            return self.address_entries(state);
        }
        let mut entries: Vec<NodeEntry> = nodes(state, subject).map(node_entry).chain(self.servers(state, subject)).collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        entries
    }

    fn servers(&self, state: &State, subject: &Subject) -> Vec<NodeEntry> {
        match subject {
            Subject::Node { name } => self.servers_named(state, |other, _| other.eq_ignore_ascii_case(name)),
            Subject::NodeAt { address } => self.servers_named(state, |_, other| other == &**address),
            _ => Vec::new(),
        }
    }

    fn version(&self, state: &State, node: NodeId, subject: &Subject) -> u64 {
        // The sum changes also when a row is removed.
        match subject {
            Subject::Service { name, namespace } => {
                let of_jobs = state.service_version(name, namespace.as_deref());
                of_jobs.wrapping_add(version_of(&self.own(state, subject)))
            }
            Subject::ServiceNames { .. } => state.services_version(),
            Subject::Node { .. } | Subject::NodeAt { .. } => version_of(&self.node_entries(state, subject)),
            // Each refusal names another command, so each has its own version.
            _ if site::is_asked_for(subject) => {
                let found = site::variable(state, node, subject);
                version_of(&[found.map(|row| row.map(|row| (&row.key.path, row.modify_index, row.modify_time.0)))])
            }
            _ if !may_have(state, node, subject) => u64::MAX,
            // Indexes alone are not enough: two sets can have the same sum, and a restored snapshot reuses indexes.
            _ => {
                let rows = released_variables(state, node, subject);
                version_of(&rows.iter().map(|row| (&row.key.path, row.modify_index, row.modify_time.0)).collect::<Vec<_>>())
            }
        }
    }

    fn variable_entry(&self, state: &State, row: &Variable) -> Result<VariableEntry, LinkError> {
        Ok(VariableEntry {
            namespace: row.key.namespace.clone(),
            path: row.key.path.clone(),
            create_index: row.create_index,
            modify_index: row.modify_index,
            create_time: row.create_time,
            modify_time: row.modify_time,
            items: self.open_items(state, row).map_err(|error| LinkError::Refused(error.to_string()))?,
        })
    }
}

/// The secrets of a release reach a site together with its containers, and not before.
fn released_variables(state: &State, node: NodeId, subject: &Subject) -> Vec<Arc<Variable>> {
    let for_node = |row: &Arc<Variable>| state.variable_of_older_release(node, row).map_or_else(|| Arc::clone(row), Arc::new);
    variables(state, node, subject).into_iter().map(for_node).collect()
}

fn is_all_addresses(subject: &Subject) -> bool {
    matches!(subject, Subject::NodeAt { address } if **address == *ALL_ADDRESSES)
}

/// The nodes that the subject names.
fn nodes<'a>(state: &'a State, subject: &'a Subject) -> impl Iterator<Item = &'a Arc<Node>> {
    state.nodes().filter(move |node| match subject {
        Subject::Node { name } => **name == *ALL_NODES || node.name.eq_ignore_ascii_case(name),
        Subject::NodeAt { address } => address_of(node) == *address,
        _ => false,
    })
}

pub(crate) fn address_of(node: &Node) -> Text {
    node.attributes.get("unique.network.ip-address").cloned().unwrap_or_else(|| "".into())
}

fn node_entry(node: &Arc<Node>) -> NodeEntry {
    NodeEntry {
        id: node.id.to_string().into(),
        name: node.name.clone(),
        datacenter: node.datacenter.clone(),
        address: address_of(node),
        meta: node.meta.clone(),
    }
}

fn names(state: &State, namespace: Option<&str>) -> Vec<ServiceName> {
    let names = state.service_names().filter(|(_, in_namespace)| namespace.is_none_or(|namespace| ***in_namespace == *namespace));
    let unique: BTreeSet<&Text> = names.map(|(name, _)| name).collect();
    let tags = |name: &Text| {
        let instances = state.service_instances(name, namespace);
        instances.flat_map(|found| found.tags().iter().cloned()).collect::<BTreeSet<Text>>().into_iter().collect()
    };
    unique.into_iter().map(|name| ServiceName { name: name.clone(), tags: tags(name) }).collect()
}

fn entries(state: &State, name: &str, namespace: Option<&str>) -> Vec<CatalogueEntry> {
    state.service_instances(name, namespace).map(|found| entry(state, found)).collect()
}

fn entry(state: &State, found: FoundInstance<'_>) -> CatalogueEntry {
    let FoundInstance { allocation, instance } = found;
    let node = state.node(allocation.node_id);
    let text = |of: fn(&Node) -> Text| node.map_or_else(|| "".into(), |node| of(node));
    let node_address = text(address_of);
    CatalogueEntry {
        id: instance.id(allocation.id, &allocation.group).into(),
        name: instance.name.clone(),
        namespace: allocation.job.key.namespace.clone(),
        tags: found.tags().to_vec(),
        address: instance.address.clone(),
        port: instance.port,
        datacenter: text(|node| node.datacenter.clone()),
        status: instance.status.name().into(),
        is_fallback: state.readiness(found) == Readiness::Fallback,
        meta: found.meta().clone(),
        node: text(|node| node.name.clone()),
        node_id: allocation.node_id.to_string().into(),
        node_address,
        job: allocation.job.key.id.clone(),
        allocation: allocation.id.to_string().into(),
    }
}

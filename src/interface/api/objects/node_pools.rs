//! Node pools: the two built-in ones, those that users create, and those that only nodes name in their configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ApiObject, handlers};
use crate::call::{Call, HandlerResult};
use crate::nodes::convert::StubFields;
use crate::routes::routes;
use crate::{ApiError, jobs, nodes};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::node_pool::{self, ALL, BUILT_IN, DEFAULT, PoolScheduler};
use pannier_model::{Job, Text};
use pannier_state::{State, Table};
use pannier_wire::convert;
use pannier_wire::convert::scheduler::{algorithm_from, algorithm_name};
use pannier_wire::types::node::{NodePool, NodePoolSchedulerConfiguration};

routes! {
    Get "/v1/node/pools" NodePoolList(Any) Server [blocking list] -> Vec<NodePool> = handlers::list::<NodePool> => "List node pools";
    Put "/v1/node/pools" NodePoolWrite(Any) Leader (NodePool) handlers::write::<NodePool> => "Create or update a node pool";
    Get "/v1/node/pool/{name}" NodePoolRead(NodePool) Server [blocking] -> NodePool = handlers::read::<NodePool> => "Read a node pool";
    Put "/v1/node/pool/{name}" NodePoolWrite(NodePool) Leader (NodePool) handlers::write::<NodePool> => "Create or update a node pool";
    Delete "/v1/node/pool/{name}" NodePoolDelete(NodePool) Leader handlers::delete::<NodePool> => "Delete a node pool without nodes and jobs";
    Get "/v1/node/pool/{name}/jobs" NodePoolRead(NodePool) Server [blocking namespace list meta] -> Vec<JobListStub> = jobs => "List the jobs of a pool";
    Get "/v1/node/pool/{name}/nodes" NodePoolRead(NodePool) Server [blocking list os resources] -> Vec<NodeListStub> = nodes => "List the nodes of a pool";
}

/// In characters.
const MAX_NAME_LENGTH: usize = 128;
const MAX_DESCRIPTION_LENGTH: usize = 256;

impl ApiObject for NodePool {
    type Stored = node_pool::NodePool;

    const LIST: Capability = Capability::NodePoolList;
    const READ: Capability = Capability::NodePoolRead;
    const WRITE: Capability = Capability::NodePoolWrite;
    const EVENTS: Option<(&str, Capability)> = Some(("NodePool", Capability::NodePoolRead));
    const HAS_CHECK_AND_SET: bool = false;
    const TABLES: &[Table] = &[Table::Nodes, Table::NodePools];

    fn resource(name: &str) -> Resource<'_> {
        Resource::NodePool(name)
    }

    fn set_name(&mut self, name: String) {
        self.name = name;
    }

    fn from_stored(pool: &node_pool::NodePool) -> Self {
        let PoolScheduler { algorithm, memory_oversubscription } = pool.scheduler;
        let scheduler = NodePoolSchedulerConfiguration {
            scheduler_algorithm: algorithm.map_or("", algorithm_name).to_owned(),
            memory_oversubscription_enabled: memory_oversubscription,
        };
        Self {
            name: pool.name.to_string(),
            description: pool.description.to_string(),
            meta: Some(pool.meta.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()),
            scheduler_configuration: (pool.scheduler != PoolScheduler::default()).then_some(scheduler),
            node_identity_ttl: convert::nanoseconds(pool.node_identity_ttl),
            create_index: pool.create_index,
            modify_index: pool.modify_index,
        }
    }

    fn into_stored(self) -> Result<node_pool::NodePool, ApiError> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if self.name.is_empty() || self.name.len() > MAX_NAME_LENGTH || !self.name.chars().all(is_name) {
            let message = format!("invalid node pool name {:?}: 1 to {MAX_NAME_LENGTH} letters, digits, '-' and '_'", self.name);
            return Err(ApiError::bad_request(message));
        }
        if self.description.chars().count() > MAX_DESCRIPTION_LENGTH {
            return Err(ApiError::bad_request(format!("the description has more than {MAX_DESCRIPTION_LENGTH} characters")));
        }
        let scheduler = self.scheduler_configuration.unwrap_or_default();
        let algorithm = algorithm_from(&scheduler.scheduler_algorithm)
            .map_err(|name| ApiError::bad_request(format!("invalid scheduler algorithm {name:?}: expected \"binpack\" or \"spread\"")))?;
        Ok(node_pool::NodePool {
            name: self.name.into(),
            description: self.description.into(),
            meta: self.meta.into_iter().flatten().map(|(key, value)| (key.into(), value.into())).collect(),
            scheduler: PoolScheduler { algorithm, memory_oversubscription: scheduler.memory_oversubscription_enabled },
            create_index: 0,
            modify_index: 0,
            node_identity_ttl: Duration::from_nanos(u64::try_from(self.node_identity_ttl).unwrap_or(0)),
        })
    }

    fn implicit(state: &State) -> Vec<Self> {
        let pool = |name: Text| {
            let description = match &*name {
                ALL => "Node pool with all nodes in the cluster.",
                DEFAULT => "Default node pool.",
                _ => "",
            };
            Self { name: name.to_string(), description: description.to_owned(), create_index: 1, modify_index: 1, ..Self::default() }
        };
        names(state).into_iter().map(pool).collect()
    }
}

/// The names of all pools, including those that only nodes name.
fn names(state: &State) -> BTreeSet<Text> {
    let named = state.nodes().map(|node| node.pool.clone()).filter(|name| !name.is_empty());
    named.chain(state.objects::<node_pool::NodePool>().map(|pool| pool.name.clone())).chain(BUILT_IN.map(Text::from)).collect()
}

/// Says so if the job's pool does not exist. That is no error: the first node of a pool may join later.
pub(crate) fn job_warning(call: &Call, state: &State, job: &Job) -> Option<String> {
    let pool = &*job.node_pool;
    if BUILT_IN.contains(&pool) || state.node_pool(pool).is_some() || state.nodes().any(|node| *node.pool == *pool) {
        return None;
    }
    let names = names(state);
    let may_list = |name: &&str| authorize(&call.principal, Capability::NodePoolList, Resource::NodePool(name));
    let listed: Vec<&str> = names.iter().map(|name| &**name).filter(may_list).collect();
    let pools = if listed.is_empty() { String::new() } else { format!("; the pools are {}", listed.join(", ")) };
    Some(format!("job.node_pool: there is no node pool {pool:?}, so the job waits until a node joins it{pools}"))
}

async fn nodes(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let name = call.parameter().to_owned();
    let fields = StubFields { resources: call.query.flag("resources", false)?, os: call.query.flag("os", false)? };
    let view = call.view_of_tables(NodePool::TABLES).await?;
    handlers::find::<NodePool>(&view.state, &name)?;
    call.rendered(&view, move |state| nodes::stubs(state, &list, fields, |node| name == ALL || *node.pool == *name)).await
}

async fn jobs(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    if !list.prefix.is_empty() {
        return Err(ApiError::bad_request("prefix is not supported here"));
    }
    let name = call.parameter().to_owned();
    let namespace = call.query.namespace();
    let with_meta = call.query.flag("meta", false)?;
    let [first, second, third, fourth] = jobs::list::TABLES;
    let view = call.view_of_tables(&[first, second, third, fourth, Table::Nodes, Table::NodePools]).await?;
    handlers::find::<NodePool>(&view.state, &name)?;
    call.rendered(&view, move |state| jobs::list::stubs(state, &namespace, &list, with_meta, |job| *job.node_pool == *name)).await
}

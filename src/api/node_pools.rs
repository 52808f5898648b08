//! Node pools: the two built-in ones, those that users create, and those that only nodes name in their configuration.

use std::collections::BTreeSet;

use serde_json::json;

use super::call::{Answer, Call};
use super::convert::node::{self, StubFields};
use super::page::{IdKey, NamedKey, Page};
use super::{ApiError, convert, job_json, jobs, nodes, page};
use crate::types::node::NodePool;
use pannier_model::node_pool::{ALL, BUILT_IN};
use pannier_model::{Job, Text};
use pannier_state::{Command, State, Table};

/// The tables with the names of pools.
const TABLES: [Table; 2] = [Table::Nodes, Table::NodePools];
/// In characters.
const MAX_NAME_LENGTH: usize = 128;
const MAX_DESCRIPTION_LENGTH: usize = 256;

/// The names of all pools, including those that only nodes name.
pub fn names(state: &State) -> BTreeSet<Text> {
    let named = state.nodes().map(|node| node.pool.clone()).filter(|name| !name.is_empty());
    named
        .chain(state.objects::<pannier_model::node_pool::NodePool>().map(|pool| pool.name.clone()))
        .chain(BUILT_IN.map(Text::from))
        .collect()
}

fn pool(state: &State, name: &str) -> NodePool {
    state.node_pool(name).map_or_else(|| convert::node_pool::unwritten(name), |pool| NodePool::from(&**pool))
}

pub async fn list(call: Call) -> Answer {
    let list = call.query.list()?;
    let view = call.view_of_tables(&TABLES).await?;
    call.rendered(&view, move |state| {
        let pools = names(state).into_iter().filter(|name| name.starts_with(&list.prefix));
        let rows = pools.map(|name| (IdKey(name.to_string()), pool(state, &name))).collect();
        page::paginate(rows, &list, |pool| list.keeps(|_| json!(pool)))
    })
    .await
}

pub async fn read(call: Call) -> Answer {
    let view = call.view_of_tables(&TABLES).await?;
    require(&view.state, call.parameter())?;
    call.found(&view, &pool(&view.state, call.parameter()))
}

/// The name is in the path or in the body.
pub async fn write(call: Call) -> Answer {
    let mut request: NodePool = call.json()?;
    if !call.parameter().is_empty() {
        if request.name.is_empty() {
            request.name = call.parameter().to_owned();
        }
        if request.name != call.parameter() {
            return Err(ApiError::bad_request("Node pool name does not match request path"));
        }
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if request.name.is_empty() || request.name.len() > MAX_NAME_LENGTH || !request.name.chars().all(is_name) {
        let message = format!("invalid node pool name {:?}: 1 to {MAX_NAME_LENGTH} letters, digits, '-' and '_'", request.name);
        return Err(ApiError::bad_request(message));
    }
    if request.description.chars().count() > MAX_DESCRIPTION_LENGTH {
        return Err(ApiError::bad_request(format!("the description has more than {MAX_DESCRIPTION_LENGTH} characters")));
    }
    let pool = convert::node_pool::from_request(&request)
        .map_err(|name| ApiError::bad_request(format!("invalid scheduler algorithm {name:?}: expected \"binpack\" or \"spread\"")))?;
    let index = call.api.server.submit(Command::UpsertNodePool { pool: Box::new(pool) }).await?;
    call.written(index, &())
}

pub async fn delete(call: Call) -> Answer {
    let index = call.api.server.submit(Command::DeleteNodePool { name: call.parameter().into() }).await?;
    call.written(index, &())
}

pub async fn nodes(call: Call) -> Answer {
    let list = call.query.list()?;
    let name = call.parameter().to_owned();
    let fields = StubFields { resources: call.query.flag("resources", false)?, os: call.query.flag("os", false)? };
    let view = call.view_of_tables(&TABLES).await?;
    require(&view.state, &name)?;
    call.rendered(&view, move |state| {
        let rows = nodes::rows(state, &list.prefix, |node| name == ALL || *node.pool == *name);
        let page = page::paginate(rows, &list, |node| list.keeps(|_| nodes::full_json(node)))?;
        Ok(Page { rows: page.rows.into_iter().map(|row| node::stub(state, row, fields)).collect(), next_token: page.next_token })
    })
    .await
}

pub async fn jobs(call: Call) -> Answer {
    let list = call.query.list()?;
    if !list.prefix.is_empty() {
        return Err(ApiError::bad_request("prefix is not supported here"));
    }
    let name = call.parameter().to_owned();
    let namespace = call.query.namespace();
    let with_meta = call.query.flag("meta", false)?;
    let [first, second, third] = jobs::list::TABLES;
    let view = call.view_of_tables(&[first, second, third, Table::Nodes, Table::NodePools]).await?;
    require(&view.state, &name)?;
    call.rendered(&view, move |state| {
        let wanted = |job: &Job| namespace.includes(&job.key.namespace) && *job.node_pool == *name;
        let rows = state.jobs().filter(|job| wanted(job)).map(|job| (NamedKey(job.key.clone()), job)).collect();
        let page = page::paginate(rows, &list, |job| list.keeps(|_| job_json::to_value(job)))?;
        Ok(Page { rows: page.rows.into_iter().map(|job| convert::job::stub(state, job, with_meta)).collect(), next_token: page.next_token })
    })
    .await
}

fn require(state: &State, name: &str) -> Result<(), ApiError> {
    if names(state).contains(name) { Ok(()) } else { Err(ApiError::not_found("node pool not found")) }
}

//! `/v1/logs`: asks every node for its page of a job's logs, and merges the pages. It reads this server's state as it is, so it works
//! without a leader.

pub(crate) mod archived_output;
mod node;
mod nodes;
mod parameters;
pub(crate) mod routes;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::Method;

use self::nodes::Absence;
use self::parameters::Token;
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::{Capability, Resource, authorize};
use pannier_logs::{ContextLine, Instance, Key, Line, Page, Query, Run};
use pannier_model::{JobKey, NodeId};
use pannier_state::State;
use pannier_state::requests::batches::DeleteResultCopies;
use pannier_util::clock::Timestamp;
use pannier_util::percent;
use pannier_wire::log_lines::plain;
use pannier_wire::types::logs::{JobLogLine, LogDeletion, LogOrigin, LogPage, LogRun, LogText};

/// A search that follows ends this long before now. Nodes whose clocks are right have all their lines up to then.
const FOLLOW_DELAY: Duration = Duration::from_millis(2100);

/// A token remembers this many nodes that are behind. Any further one skips the lines that it could not send in time.
const MAX_BEHIND: usize = 32;

fn required_job(call: &Call) -> Result<JobKey, ApiError> {
    let id = Some(parameters::text(call, "job")).filter(|id| !id.is_empty()).ok_or_else(|| ApiError::bad_request("name a `job`"))?;
    Ok(JobKey::new(call.one_namespace()?, id))
}

fn short(node: NodeId) -> String {
    node.to_string()[..8].to_owned()
}

/// The pages of the nodes that have answered, and those that have not.
async fn collect(
    call: &Call,
    asked: &BTreeSet<NodeId>,
    query_of: impl Fn(NodeId) -> Query,
) -> (Vec<(NodeId, Page)>, Vec<(NodeId, Absence)>) {
    let target = |node: &NodeId| {
        let selection = percent::encode(&serde_json::to_string(&query_of(*node)).unwrap_or_default());
        (*node, format!("/v1/client/logs?node_id={node}&selection={selection}"))
    };
    let (mut pages, mut missing) = (Vec::new(), Vec::new());
    nodes::ask(call, Method::GET, asked.iter().map(target).collect(), |node, response| {
        match response.and_then(|body| serde_json::from_slice(&body).map_err(|_| Absence::NoResponse)) {
            Ok(page) => pages.push((node, page)),
            Err(absence) => missing.push((node, absence)),
        }
    })
    .await;
    (pages, missing)
}

pub async fn search(call: Call) -> HandlerResult {
    let (state, now) = (call.api.server.store().load(), Timestamp::now());
    let (mut query, token) = parameters::query(&call, now)?;
    if !query.job.is_empty() {
        call.require(Capability::ReadLogs, Resource::Job(&required_job(&call)?))?;
    }
    query.created_after = state.end_of_earlier_namespace(&query.namespace);
    let (mut asked, mut missing) = nodes::select(&state);
    let (page, next_token, caught_up) = if query.follows {
        Box::pin(follow(&call, query, token, &asked, &mut missing, now)).await
    } else {
        // Counts and runs come from the copies of a node only if it does not answer itself, which may show only now.
        let mut pages = Vec::new();
        for _ in 0..2 {
            query.live_nodes = Some(asked.iter().copied().map(short).collect());
            let failed;
            (pages, failed) = Box::pin(collect(&call, &asked, |_| query.clone())).await;
            asked.retain(|node| failed.iter().all(|(other, _)| other != node));
            missing.extend(&failed);
            if failed.is_empty() || (query.buckets == 0 && !query.wants_runs) {
                break;
            }
        }
        let page = merged(&query, pages.into_iter().map(|(_, page)| page));
        // Without a job, the token could name an allocation that the caller may not see.
        let next = if query.lists_only_runs() && !query.job.is_empty() { page.next_runs() } else { page.next.clone() };
        let token = next.as_ref().map(ToString::to_string).unwrap_or_default();
        (page, token, false)
    };
    let missing_nodes = nodes::describe(&call, &state, &missing);
    call.plain(&LogPage { next_token, caught_up, missing_nodes, ..visible(&call, &state, page, call.query.flag("raw", false)?) })
}

fn merged(query: &Query, pages: impl Iterator<Item = Page>) -> Page {
    let mut merged = Page::default();
    pages.for_each(|page| merged.merge(query, page));
    merged.settle(query);
    merged
}

/// One page of new lines, its token, and whether it reaches up to now. A node that is away, or whose clock is behind, does not delay the
/// others: the token remembers how far it has come.
async fn follow(
    call: &Call,
    mut query: Query,
    token: Token,
    asked: &BTreeSet<NodeId>,
    missing: &mut Vec<(NodeId, Absence)>,
    now: Timestamp,
) -> (Page, String, bool) {
    let horizon = Key::of_time(now - FOLLOW_DELAY);
    let is_over = query.before.as_ref().is_some_and(|until| *until <= horizon);
    let end = query.before.take().map_or(horizon.clone(), |until| until.min(horizon));
    // A position in the future means that the clock was set back.
    let start = query.after.take().map(|after| if after.at > now + FOLLOW_DELAY && token.key.at.0 != 0 { end.clone() } else { after });
    let start_of = |node: NodeId| token.behind.get(&short(node)).or(start.as_ref()).cloned();
    let (mut pages, failed) =
        collect(call, asked, |node| Query { after: start_of(node), before: Some(end.clone()), ..query.clone() }).await;
    missing.extend(failed);
    // A page that ends at a time has all that its node can send yet.
    let ends: Vec<_> = pages.iter_mut().map(|(node, page)| (*node, page.next.take_if(|next| next.allocation.is_empty()))).collect();
    let page = merged(&query, pages.into_iter().map(|(_, page)| page));
    let caught_up = page.next.is_none();
    let reached = page.next.clone().unwrap_or(end);
    let key = reached.clone().max(start.clone().unwrap_or_default());
    let answered = ends.into_iter().map(|(node, end)| (node, end.map_or(reached.clone(), |end| end.min(reached.clone()))));
    let positions = answered.chain(missing.iter().map(|(node, _)| (*node, Key::default())));
    let positions = positions.map(|(node, position)| (short(node), position.max(start_of(node).unwrap_or_default())));
    let behind = positions.filter(|(_, position)| *position < key).take(MAX_BEHIND).collect();
    (page, if is_over && caught_up { String::new() } else { Token { key, behind }.to_string() }, caught_up)
}

/// Leaves out the jobs whose logs the caller may not read, and those of deleted namespaces whose names are in use again.
fn visible(call: &Call, state: &State, page: Page, is_raw: bool) -> LogPage {
    let may_read = |instance: &Instance| {
        state.end_of_earlier_namespace(&instance.namespace).is_none_or(|end| instance.created > end)
            && authorize(&call.principal, Capability::ReadLogs, Resource::Job(&JobKey::new(&*instance.namespace, &*instance.job)))
    };
    let origins: BTreeMap<&str, LogOrigin> =
        page.instances.iter().filter(|instance| may_read(instance)).map(|instance| (&*instance.allocation, origin(instance))).collect();
    let text = |key: &Key, data: Vec<u8>| {
        let (text, data) = if is_raw { (String::new(), data) } else { (plain(&String::from_utf8_lossy(&data)), Vec::new()) };
        LogText { id: key.to_string(), time: key.at.rfc3339(), text, data }
    };
    let line = |Line { key, bytes, before, after }: Line| {
        let origin = origins.get(&*key.allocation)?.clone();
        let context = |ContextLine { at, file, offset, bytes }| text(&Key { at, file, offset, ..key.clone() }, bytes);
        let [before, after] = [before, after].map(|lines| lines.into_iter().map(context).collect());
        Some(JobLogLine { line: text(&key, bytes), origin, stream: key.stream.name().to_owned(), task: key.task, before, after })
    };
    let run = |Run { instance, outcome }: Run| LogRun {
        origin: origin(&instance),
        client_status: outcome.status,
        create_time: instance.created.0,
        end_time: outcome.ended.map_or(0, |ended| ended.0),
        exit_codes: (outcome.tasks.into_iter())
            .map(|(task, end)| (task, end.map(|end| if end.signal > 0 { 128 + end.signal } else { end.exit_code })))
            .collect(),
    };
    LogPage {
        lines: page.lines.into_iter().filter_map(line).collect(),
        runs: page.runs.into_iter().filter(|run| may_read(&run.instance)).map(run).collect(),
        counts: page.counts,
        damaged_parts: page.damaged as u64,
        dropped_until: page.dropped_until.map(Timestamp::rfc3339).unwrap_or_default(),
        ..LogPage::default()
    }
}

fn origin(instance: &Instance) -> LogOrigin {
    let Instance { namespace, job, version, group, index, allocation, node, node_name, .. } = instance.clone();
    LogOrigin { namespace, job_id: job, job_version: version, group, index, alloc_id: allocation, node_id: node, node_name }
}

pub async fn delete(call: Call) -> HandlerResult {
    let (key, state) = (required_job(&call)?, call.api.server.store().load());
    let (asked, mut missing) = nodes::select(&state);
    let [namespace, job] = [&key.namespace, &key.id].map(|text| percent::encode(text));
    let targets = asked.into_iter().map(|node| (node, format!("/v1/client/logs?node_id={node}&namespace={namespace}&job={job}")));
    nodes::ask(&call, Method::DELETE, targets.collect(), |node, response| missing.extend(response.err().map(|absence| (node, absence))))
        .await;
    call.api.server.submit(DeleteResultCopies { job: key }).await?;
    call.plain(&LogDeletion { missing_nodes: nodes::describe(&call, &state, &missing) })
}

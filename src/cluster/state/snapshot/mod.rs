//! The whole state as bytes: a header row, then the rows of each table in key order. Each row is in an envelope of its own, preceded by
//! its length (`u32` LE), so that no value grows with the cluster. Equal states give equal bytes, which is how replicas are compared.

mod allocations;
pub(crate) mod restore;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::objects::{AnyObject, Listed as _};
use crate::requests::records::RequestRecord;
use crate::runs::RunRow;
use crate::tables::{State, Submission};
use pannier_codec::{CodecError, FIRST_LEVEL, LEVEL, Persisted};
use pannier_model::allocation::Common;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::job_result::JobResult;
use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;
use pannier_model::scaling::{ScalingEvent, ScalingEvents};
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::security::ClusterSecurity;
use pannier_model::signing_key::SigningKey;
use pannier_model::variable::{RootKey, Variable};
use pannier_model::version_tag::VersionTag;
use pannier_model::workflow::Step;
use pannier_model::{Allocation, Deployment, Evaluation, Job, JobKey, Node, NodeId, Text};
use pannier_util::clock::Timestamp;

/// Number of tables in the first release. The header has the indexes of these tables.
const HEADER_TABLES: usize = 7;

/// Number of tables at format level 3. The objects among them have their own variants of [`Row`].
const LEVEL_3_TABLES: usize = 10;

/// How many allocations are indexed together when a snapshot is read.
const INDEXED_TOGETHER: usize = 32_768;

/// The order of variants is their tag on disk: append only.
#[derive(Serialize, Deserialize)]
pub(super) enum Row {
    Header {
        index: u64,
        table_indexes: [u64; HEADER_TABLES],
        scheduler_config: SchedulerConfig,
    },
    Specification(Arc<Job>),
    /// A registered job, and the index of its current specification, which was read before.
    Current(JobKey, u64),
    Submission(JobKey, u64, Arc<Submission>),
    Node(Arc<Node>),
    /// The allocation without the part that it has in common with others, and the ordinal of that part among the `Common` rows.
    Allocation(u32, Arc<Allocation>),
    Evaluation(Arc<Evaluation>),
    Deployment(Arc<Deployment>),
    Request(u64, u128),
    Collection(NodeId, u64),
    /// A periodic job, and the time up to which its launches are settled.
    Launch(JobKey, Timestamp),
    /// Parent, idempotency token, child.
    Dispatch(JobKey, Text, JobKey),
    Security(Arc<ClusterSecurity>),
    /// The events of one group. Those of all groups of a large job could exceed the size limit of a row.
    ScalingEvents(JobKey, Arc<ScalingEvents>),
    SigningKey(u64, Arc<SigningKey>),
    /// Left out when 0.
    IndexOffset(u64),
    /// Left out if nobody has changed it.
    Autopilot(AutopilotConfig),
    /// Id, ordinal and bytes of a part of a snapshot that is being restored.
    Staged(u128, u32, Arc<Vec<u8>>),
    NodePool(Arc<NodePool>),
    /// The part that allocations have in common. They refer to it by its ordinal among these rows.
    Common(Arc<Common>),
    /// Indexes of the last change of the tables that the header does not contain. Left out if all of them are 0.
    LaterTables(Vec<u64>),
    Variable(Arc<Variable>),
    RootKey(u64, Arc<RootKey>),
    Namespace(Arc<Namespace>),
    VersionTag(JobKey, u64, Arc<VersionTag>),
    /// Only servers before 0.18 write it.
    JobResult(Arc<JobResult>),
    Object(AnyObject),
    /// With the position of its group in the job's newest version.
    Step(JobKey, u32, Arc<Step>),
    /// The parent, its limit, and the `create_index` and key of a run that waits.
    QueuedRun(JobKey, u32, u64, JobKey),
    RequestRecord(u64, Arc<RequestRecord>),
    Run(RunRow),
}

impl Persisted for Row {
    const KIND: u8 = 2;
    const VERSION: u16 = 2;
}

/// Encodes an immutable state. This is slow for a large state, so call it outside of the async workers.
pub fn encode(state: &State) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    for row in encode_rows(state) {
        bytes.extend_from_slice(&row?);
    }
    Ok(bytes)
}

/// Like [`encode`], but in pieces, so that a large state need not be in memory twice.
#[deny(unused_variables)]
pub fn encode_rows(state: &State) -> impl Iterator<Item = Result<Vec<u8>, CodecError>> {
    // No `..` here: a new field of the state does not compile until it is written, or listed as derived.
    let State {
        index,
        index_offset,
        table_indexes: crate::tables::TableIndexes(table_indexes),
        jobs,
        specifications,
        submissions,
        launches,
        dispatches,
        scaling_events,
        signing_keys,
        nodes,
        allocations,
        collections,
        evaluations,
        deployments,
        scheduler_config,
        objects,
        variables,
        root_keys,
        version_tags,
        autopilot,
        staged_restore,
        security,
        requests_by_index,
        request_records,
        workflows,
        runs,
        // Counted anew from later reports.
        start_failures: _,
        // Derived: `insert` computes these from the rows.
        children: _,
        child_counts: _,
        job_sample: _,
        jobs_by_feature: _,
        dispatch_tokens: _,
        allocations_by_job: _,
        allocations_by_node: _,
        failed_allocations: _,
        usage: _,
        namespace_usage: _,
        evaluations_by_job: _,
        open_evaluations: _,
        open_evaluations_by_job: _,
        deployments_by_job: _,
        deployment_index: _,
        downloads_by_purpose: _,
        creation_order: _,
        requests: _,
        texts: _,
        services: _,
        routes: _,
        volume_index: _,
        claims: _,
    } = state;
    let header = Row::Header {
        index: *index,
        table_indexes: std::array::from_fn(|table| table_indexes[table]),
        scheduler_config: scheduler_config.clone(),
    };
    // Unused new tables are left out, so that the bytes equal those of an older server.
    let tables = table_indexes.iter().rposition(|index| *index > 0).map_or(0, |last| last + 1).max(LEVEL_3_TABLES);
    let later = &table_indexes[HEADER_TABLES..tables];
    let first_rows = std::iter::once(header)
        .chain(specifications.values().map(|row| Row::Specification(Arc::clone(row))))
        .chain(jobs.iter().map(|(key, job)| Row::Current(key.clone(), job.job_modify_index)))
        .chain(submissions.iter().map(|((key, index), row)| Row::Submission(key.clone(), *index, Arc::clone(row))))
        .chain(nodes.values().map(|row| Row::Node(Arc::clone(row))));
    let last_rows = evaluations
        .values()
        .map(|row| Row::Evaluation(Arc::clone(row)))
        .chain(deployments.values().map(|row| Row::Deployment(Arc::clone(row))))
        .chain(requests_by_index.iter().map(|(index, id)| Row::Request(*index, *id)))
        .chain(request_records.iter().map(|(index, record)| Row::RequestRecord(index, Arc::clone(record))))
        .chain(collections.iter().map(|(node, index)| Row::Collection(*node, *index)))
        .chain(launches.iter().map(|(key, settled)| Row::Launch(key.clone(), *settled)))
        .chain(dispatches.iter().map(|((parent, token), child)| Row::Dispatch(parent.clone(), token.clone(), child.clone())))
        // A cluster without security data (a dev agent) has no such row.
        .chain((security.is_initialized() || !security.sites.nodes.is_empty()).then(|| Row::Security(Arc::clone(security))))
        .chain(scaling_events.iter().flat_map(|(key, events)| events.iter().map(|group| scaling_row(key, group))))
        .chain(signing_keys.iter().map(|(index, key)| Row::SigningKey(*index, Arc::clone(key))))
        .chain((*index_offset > 0).then_some(Row::IndexOffset(*index_offset)))
        .chain((*autopilot != AutopilotConfig::default()).then(|| Row::Autopilot(autopilot.clone())))
        .chain(state.objects::<NodePool>().map(|pool| Row::NodePool(Arc::clone(pool))))
        .chain(variables.values().map(|row| Row::Variable(Arc::clone(row))))
        .chain(root_keys.iter().map(|(index, key)| Row::RootKey(*index, Arc::clone(key))))
        .chain(state.objects::<Namespace>().map(|row| Row::Namespace(Arc::clone(row))))
        .chain(version_tags.iter().map(|((key, index), tag)| Row::VersionTag(key.clone(), *index, Arc::clone(tag))))
        .chain(workflows.by_job.iter().flat_map(|(key, workflow)| {
            workflow.steps.iter().map(move |(position, step)| Row::Step(key.clone(), *position as u32, Arc::clone(step)))
        }))
        .chain(workflows.queues.iter().flat_map(|(parent, queue)| {
            queue.runs().map(move |(index, run)| Row::QueuedRun(parent.clone(), queue.limit, *index, run.clone()))
        }))
        .chain(runs.rows().map(Row::Run))
        .chain(objects.all().filter(|object| object.table() as usize >= LEVEL_3_TABLES).map(Row::Object))
        .chain(later.iter().any(|index| *index > 0).then(|| Row::LaterTables(later.to_vec())))
        .chain(staged_restore.parts().map(|(restore, part, bytes)| Row::Staged(restore, part, Arc::clone(bytes))));
    first_rows.map(framed).chain(allocations::encode(allocations)).chain(last_rows.map(framed))
}

fn scaling_row(key: &JobKey, (group, events): (&Text, &Vec<ScalingEvent>)) -> Row {
    Row::ScalingEvents(key.clone(), Arc::new(ScalingEvents::from([(group.clone(), events.clone())])))
}

fn framed(row: Row) -> Result<Vec<u8>, CodecError> {
    append_row(&row, Vec::with_capacity(256))
}

/// Appends the length and the envelope of a value that serializes like a [`Row`].
pub(super) fn append_row(row: &impl Serialize, mut bytes: Vec<u8>) -> Result<Vec<u8>, CodecError> {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 4]);
    let mut bytes = pannier_codec::append::<Row>(row, LEVEL, bytes)?;
    let length = u32::try_from(bytes.len() - start - 4).map_err(|_| CodecError::Unencodable("a row is larger than 4 GiB".to_owned()))?;
    bytes[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(bytes)
}

/// Reads the output of [`encode`].
pub fn decode(bytes: &[u8]) -> Result<State, CodecError> {
    let mut state = State::default();
    let (mut common, mut unindexed) = (Vec::new(), Vec::new());
    for envelope in envelopes(bytes) {
        let row: Row = pannier_codec::decode(envelope?)?;
        let may_read_indexes = match &row {
            Row::Common(_) => false,
            Row::Allocation(_, row) => !row.endpoints.services.is_empty(),
            _ => true,
        };
        if may_read_indexes || unindexed.len() == INDEXED_TOGETHER {
            state.index_new_allocations(&unindexed);
            unindexed.clear();
        }
        insert(&mut state, &mut common, &mut unindexed, row)?;
    }
    state.index_new_allocations(&unindexed);
    state.settle_namespace_usage();
    state.index_volumes();
    state.index_workflows();
    if bytes.is_empty() { Err(CodecError::Truncated { length: 0 }) } else { Ok(state) }
}

/// The envelope of each row. An error is the last item.
fn envelopes(bytes: &[u8]) -> impl Iterator<Item = Result<&[u8], CodecError>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let whole = std::mem::take(&mut rest);
        if whole.is_empty() {
            return None;
        }
        let row = whole.split_first_chunk::<4>().and_then(|(length, tail)| tail.split_at_checked(u32::from_le_bytes(*length) as usize));
        let Some((envelope, next)) = row else { return Some(Err(CodecError::Truncated { length: whole.len() })) };
        rest = next;
        Some(Ok(envelope))
    })
}

/// The newest schema level in the output of [`encode`].
pub fn level_of(bytes: &[u8]) -> Result<u32, CodecError> {
    envelopes(bytes).try_fold(FIRST_LEVEL, |level, envelope| Ok(level.max(pannier_codec::level_of::<Row>(envelope?)?)))
}

/// An allocation is also added to `unindexed`.
fn insert(state: &mut State, common: &mut Vec<Arc<Common>>, unindexed: &mut Vec<Arc<Allocation>>, row: Row) -> Result<(), CodecError> {
    match row {
        Row::Header { index, table_indexes, scheduler_config } => {
            state.index = index;
            state.table_indexes.0[..HEADER_TABLES].copy_from_slice(&table_indexes);
            state.scheduler_config = scheduler_config;
        }
        Row::Specification(mut job) => {
            state.share_with_family(Arc::make_mut(&mut job));
            state.specifications.insert((job.key.clone(), job.job_modify_index), job);
        }
        Row::Current(key, index) => {
            let job = state.specifications.get(&(key.clone(), index)).cloned().ok_or_else(|| CodecError::Malformed {
                kind: Row::KIND,
                version: Row::VERSION,
                reason: format!("job {key} has no specification {index}"),
            })?;
            state.index_job(None, Some(&job));
            state.routes.index(None, Some(&job));
            state.claims.index(None, Some(&job));
            state.workflows.index_job(None, Some(&job));
            if let Some(parent) = job.parent() {
                state.children.insert((parent, job.key.clone()));
            }
            state.jobs.insert(job.key.clone(), job);
        }
        Row::Submission(key, index, row) => {
            state.submissions.insert((key, index), row);
        }
        Row::Node(row) => {
            let id = row.id;
            state.nodes.insert(id, row);
            state.recount_usage(id);
        }
        Row::Common(mut row) => {
            state.share_names(Arc::make_mut(&mut row));
            state.share_metrics(&mut Arc::make_mut(&mut row).metrics);
            common.push(row);
        }
        Row::Allocation(ordinal, mut row) => {
            let known = common.get(ordinal as usize).ok_or_else(|| CodecError::Malformed {
                kind: Row::KIND,
                version: Row::VERSION,
                reason: format!("allocation {} has part {ordinal} in common with others, which is missing", row.id),
            })?;
            Arc::make_mut(&mut row).common = Arc::clone(known);
            state.share_texts(Arc::make_mut(&mut row));
            state.allocations.insert(Arc::clone(&row));
            unindexed.push(row);
        }
        Row::Evaluation(mut row) => {
            state.share_evaluation(Arc::make_mut(&mut row));
            state.evaluations_by_job.insert((row.job.clone(), row.id));
            state.creation_order.evaluations.insert((row.create_index, row.id));
            if !row.is_terminal() {
                state.open_evaluations.insert(row.id);
                state.open_evaluations_by_job.insert((row.job.clone(), row.id));
            }
            state.evaluations.insert(row.id, row);
        }
        Row::Deployment(row) => {
            state.deployments_by_job.insert((row.job.key.clone(), row.create_index, row.id));
            state.creation_order.deployments.insert((row.create_index, row.id));
            state.deployment_index.index(None, Some(&row));
            state.deployments.insert(row.id, row);
        }
        Row::Request(index, id) => {
            state.requests.insert(id, index);
            state.requests_by_index.insert((index, id));
        }
        Row::RequestRecord(index, record) => state.request_records.insert(index, record),
        Row::Collection(node, index) => {
            state.collections.insert(node, index);
        }
        Row::Launch(key, settled) => {
            state.launches.insert(key, settled);
        }
        Row::Dispatch(parent, token, child) => {
            state.dispatch_tokens.insert(child.clone(), (parent.clone(), token.clone()));
            state.dispatches.insert((parent, token), child);
        }
        Row::Security(security) => state.security = security,
        Row::ScalingEvents(key, events) => {
            Arc::make_mut(state.scaling_events.entry(key).or_default()).extend(Arc::unwrap_or_clone(events));
        }
        Row::SigningKey(index, key) => {
            state.signing_keys.insert(index, key);
        }
        Row::IndexOffset(offset) => state.index_offset = offset,
        Row::Autopilot(config) => state.autopilot = config,
        Row::NodePool(pool) => state.objects.insert(NodePool::into_any(pool)),
        Row::Variable(row) => {
            state.variables.insert(row.key.clone(), row);
        }
        Row::RootKey(index, key) => {
            state.root_keys.insert(index, key);
        }
        Row::Namespace(row) => state.objects.insert(Namespace::into_any(row)),
        Row::Object(object) => object.load(state),
        Row::VersionTag(key, index, tag) => {
            state.version_tags.insert((key, index), tag);
        }
        Row::JobResult(_) => {}
        Row::Step(key, position, step) => {
            state.workflows.by_job.entry(key).or_default().steps.insert(position as usize, step);
        }
        Row::QueuedRun(parent, limit, index, run) => {
            let queue = state.workflows.queues.entry(parent).or_default();
            queue.limit = limit;
            queue.insert(index, &run, state.jobs.get(&run).map(Arc::as_ref));
        }
        Row::Run(row) => state.load_run_row(row),
        // A newer release may have more tables.
        Row::LaterTables(later) => state.table_indexes.0[HEADER_TABLES..].iter_mut().zip(later).for_each(|(index, kept)| *index = kept),
        Row::Staged(restore, part, bytes) => state.staged_restore.put(restore, part, bytes),
    }
    Ok(())
}

/// The index of the last change in an encoded state.
pub fn index_of(state: &[u8]) -> Result<u64, String> {
    decode(state).map(|state| state.index()).map_err(|error| error.to_string())
}

/// The number of rows of each kind in an encoded state.
pub fn contents(state: &[u8]) -> Result<Vec<(&'static str, usize)>, String> {
    let state = decode(state).map_err(|error| error.to_string())?;
    Ok(vec![
        ("Jobs", state.jobs().count()),
        ("Allocations", state.allocations().count()),
        ("Evaluations", state.evaluations().count()),
        ("Deployments", state.deployments().count()),
        ("Nodes", state.nodes().count()),
    ])
}

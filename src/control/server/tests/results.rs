//! Tests of the copies of results, with a fake node.

use std::collections::BTreeSet;

use futures_util::future::{BoxFuture, ready};

use super::archived_runs::archive_all;
use super::*;
use crate::results::{NoResults, NodeResults, ResultError};
use pannier_model::batch::BatchLimits;
use pannier_model::kept_result::ResultPack;
use pannier_model::run::RunRecord;
use pannier_model::run_archive::RunQuery;
use pannier_model::run_result::{COPY_BUDGET, NodeResult, ResultPart, ResultParts, WantedResult};
use pannier_model::{AllocClientStatus, AllocId, Allocation, AllocationUpdate, NodeStatus, TaskRunState, TaskState};
use pannier_rpc::results::{ResultCall, ResultResponse};
use pannier_state::requests::batches::{DispatchBatch, RetryBatch};
use pannier_state::runs::DeletedRuns;

/// The output of each run is the id of its allocation.
#[derive(Default)]
struct FakeNode {
    /// These have too many files for a copy.
    large: Mutex<BTreeSet<AllocId>>,
    deleted: Mutex<BTreeSet<AllocId>>,
}

impl NodeResults for FakeNode {
    fn read_results(&self, _: NodeId, call: ResultCall) -> BoxFuture<'_, Result<ResultResponse, NoResults>> {
        let ResultCall::Read(request) = call else { panic!("nothing was offered") };
        let result_of = |wanted: &WantedResult| {
            if lock(&self.deleted).contains(&wanted.allocation) {
                return NodeResult::Gone;
            }
            let is_large = lock(&self.large).contains(&wanted.allocation);
            let files = if is_large { ResultPart::LeftOut { bytes: 2 * COPY_BUDGET } } else { ResultPart::Included(b"tar".to_vec()) };
            NodeResult::Found(ResultParts {
                stdout: ResultPart::Included(wanted.allocation.to_string().into_bytes()),
                stderr: ResultPart::Included(b"warning".to_vec()),
                files: wanted.wants_files.then_some(files),
                is_stdout_cut: false,
                is_stderr_cut: false,
            })
        };
        Box::pin(ready(Ok(ResultResponse::Results(request.wanted.iter().map(result_of).collect()))))
    }

    fn delete_results(&self, _: NodeId, allocations: Vec<AllocId>) -> BoxFuture<'_, Result<(), NoResults>> {
        lock(&self.deleted).extend(allocations);
        Box::pin(ready(Ok(())))
    }
}

/// A batch of two runs, and the single run `once`. All are placed.
struct Sweep {
    lone: Lone,
    node: Arc<FakeNode>,
    batch: Text,
}

impl Sweep {
    async fn start() -> Self {
        let lone = Lone::start().await;
        let node = Arc::new(FakeNode::default());
        lone.server.connect_results(Arc::<FakeNode>::downgrade(&node));
        lone.server.register_node(fixtures::node(1)).await.unwrap();
        let rules = Parameterized { payload: "optional".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running: None };
        lone.register(Job { parameterized: Some(rules), ..fixtures::job("sweep", JobType::Batch, 1) }).await;
        lone.register(fixtures::job("once", JobType::Batch, 1)).await;
        let request = DispatchBatch {
            key: JobKey::new("default", "sweep"),
            batch: None,
            dispatches: vec![DispatchInput::default(); 2],
            refused: Vec::new(),
            limits: BatchLimits::default(),
            submitter: None,
        };
        let batch = Box::pin(lone.server.dispatch_batch(request)).await.unwrap().batch.unwrap();
        let sweep = Self { lone, node, batch };
        sweep.until(|state| state.allocations().count() == 3).await;
        sweep
    }

    fn state(&self) -> Arc<State> {
        self.lone.server.store().load()
    }

    async fn until(&self, condition: impl Fn(&State) -> bool) {
        let mut applied = self.lone.server.store().watch_applied();
        let met = applied.wait_for(|_| condition(&self.state()));
        tokio::time::timeout(Duration::from_secs(30), met).await.unwrap().unwrap();
    }

    async fn end_runs(&self) {
        let (state, at) = (self.state(), Timestamp::now());
        let update_of = |row: &Arc<Allocation>| {
            let name = state.job(&row.job.key).unwrap().groups[0].tasks[0].name.clone();
            let task = TaskState { state: TaskRunState::Dead, started_at: Some(at), finished_at: Some(at), ..TaskState::default() };
            AllocationUpdate {
                id: row.id,
                client_status: AllocClientStatus::Complete,
                client_description: "".into(),
                task_states: [(name, task)].into_iter().collect(),
                health: None,
                at,
                endpoints: Default::default(),
                outputs: Default::default(),
            }
        };
        let updates = state.allocations().map(update_of).collect();
        self.lone.server.propose(Command::UpdateAllocations { updates, evaluations: Vec::new(), at }).await.unwrap();
        self.until(|state| state.jobs().all(|job| state.has_run_ended(&job.key))).await;
    }

    async fn await_copies(&self) {
        self.until(|state| state.nodes_with_awaited_results().next().is_none()).await;
    }

    async fn set_node(&self, status: NodeStatus) {
        let at = Timestamp::now();
        let command = Command::SetNodeStatus { node: NodeId(1), status, description: "".into(), evaluations: Vec::new(), at, event: None };
        self.lone.server.propose(command).await.unwrap();
    }

    /// `once` comes first.
    async fn records(&self) -> Vec<RunRecord> {
        Box::pin(self.lone.server.list_runs(RunQuery::new("default"))).await.unwrap().records
    }

    async fn purge_jobs(&self) {
        for record in self.records().await {
            self.lone.server.deregister_job(record.key, true, false, None, None).await.unwrap();
        }
    }

    async fn assert_readable(&self, runs: usize) {
        let records = self.records().await;
        assert_eq!(records.len(), runs);
        let outputs = Box::pin(self.lone.server.read_outputs(&records)).await;
        for (record, output) in records.iter().zip(outputs) {
            let output = output.unwrap();
            assert_eq!(output.stdout, record.tasks[0].allocation.to_string().into_bytes());
            assert_eq!(output.stderr, b"warning");
        }
    }

    fn lost_results(&self) -> u32 {
        let state = self.state();
        state.lost_results(state.batch("default", &self.batch).unwrap())
    }

    async fn delete(&self, runs: &DeletedRuns) -> Result<u64, ServerError> {
        Box::pin(self.lone.server.delete_runs(runs.clone())).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_outlast_their_node_and_the_node_outlasts_damaged_copies() {
    let sweep = Box::pin(Sweep::start()).await;
    let server = &sweep.lone.server;
    sweep.end_runs().await;
    sweep.await_copies().await;
    sweep.set_node(NodeStatus::Down).await;
    sweep.assert_readable(3).await;
    let records = sweep.records().await;
    assert_eq!(server.read_result_files(&records[1]).await.unwrap().unwrap(), "tar");
    assert_eq!(sweep.lost_results(), 0);
    let state = sweep.state();
    let restored = pannier_state::snapshot::decode(&pannier_state::snapshot::encode(&state).unwrap()).unwrap();
    assert!(restored == *state);

    for pack in state.objects::<ResultPack>() {
        std::fs::write(server.files.path(pack.file.id), vec![0; pack.file.bytes as usize]).unwrap();
    }
    assert_eq!(Box::pin(server.read_outputs(&records[..1])).await, [Err(ResultError::NodeAway(NodeId(1)))]);
    sweep.set_node(NodeStatus::Ready).await;
    sweep.assert_readable(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_is_lost_while_its_node_is_down_and_a_retry_repeats_it() {
    let sweep = Box::pin(Sweep::start()).await;
    let large = sweep.state().allocations().find(|row| &*row.job.key.id != "once").unwrap().id;
    lock(&sweep.node.large).insert(large);
    sweep.end_runs().await;
    sweep.await_copies().await;
    for (status, lost) in [(NodeStatus::Down, 1), (NodeStatus::Ready, 0), (NodeStatus::Down, 1)] {
        sweep.set_node(status).await;
        assert_eq!(sweep.lost_results(), lost);
    }
    let retry = RetryBatch { namespace: "default".into(), id: sweep.batch.clone(), includes_cancelled: false, submitter: None };
    let retried = Box::pin(sweep.lone.server.retry_batch(retry)).await.unwrap();
    assert_eq!((retried.retried, retried.remaining, sweep.lost_results()), (1, 0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_and_a_retry_notice_what_a_running_node_has_lost() {
    let sweep = Box::pin(Sweep::start()).await;
    let server = &sweep.lone.server;
    let allocations: BTreeSet<AllocId> = sweep.state().allocations().map(|row| row.id).collect();
    lock(&sweep.node.large).clone_from(&allocations);
    sweep.end_runs().await;
    sweep.await_copies().await;
    lock(&sweep.node.deleted).extend(allocations);
    let records = sweep.records().await;
    assert_eq!(server.read_result_files(&records[1]).await, Ok(None));
    assert!(sweep.state().is_result_lost(&records[1]));
    assert_eq!(sweep.lost_results(), 1);

    let retry = RetryBatch { namespace: "default".into(), id: sweep.batch.clone(), includes_cancelled: false, submitter: None };
    let retried = Box::pin(server.retry_batch(retry)).await.unwrap();
    assert_eq!((retried.retried, sweep.lost_results()), (2, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_waits_for_the_copies_of_a_node_that_is_down() {
    let sweep = Box::pin(Sweep::start()).await;
    sweep.set_node(NodeStatus::Down).await;
    sweep.end_runs().await;
    sweep.purge_jobs().await;
    Box::pin(crate::run_archive::controller::archive(&sweep.lone.server)).await.unwrap();
    assert_eq!((sweep.state().unarchived_runs().count(), sweep.lost_results()), (3, 2));

    sweep.set_node(NodeStatus::Ready).await;
    sweep.await_copies().await;
    archive_all(&sweep.lone).await;
    assert_eq!(sweep.state().unarchived_runs().count(), 0);
    sweep.set_node(NodeStatus::Down).await;
    sweep.assert_readable(3).await;
    assert_eq!(sweep.lost_results(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_removes_records_and_copies_and_spares_the_others() {
    let sweep = Box::pin(Sweep::start()).await;
    let batch = DeletedRuns::Batch { namespace: "default".into(), id: sweep.batch.clone() };
    assert!(sweep.delete(&batch).await.unwrap_err().to_string().contains("cancel it first"));
    sweep.end_runs().await;
    sweep.await_copies().await;
    let records = sweep.records().await;
    let of_batch = DeletedRuns::Run(records[1].key.clone());
    assert!(sweep.delete(&of_batch).await.unwrap_err().to_string().contains("delete the batch"));

    // One run of the batch keeps its job.
    for record in &records[..2] {
        sweep.lone.server.deregister_job(record.key.clone(), true, false, None, None).await.unwrap();
    }
    archive_all(&sweep.lone).await;
    sweep.delete(&batch).await.unwrap();
    assert_eq!((sweep.state().batches().count(), sweep.state().jobs().count(), lock(&sweep.node.deleted).len()), (0, 1, 2));
    sweep.set_node(NodeStatus::Down).await;
    sweep.assert_readable(1).await;

    sweep.delete(&DeletedRuns::Run(records[0].key.clone())).await.unwrap();
    assert!(sweep.records().await.is_empty());
    assert_eq!(sweep.state().stored_files().count(), 0);
}

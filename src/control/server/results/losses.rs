//! Notes the results that a node has lost after the leader has left them there. A retry looks for them, and a reader may meet one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use super::is_reachable;
use crate::{Server, ServerError};
use pannier_model::kept_result::{CopyOutcome, NotCopied, ResultSource};
use pannier_model::run::RunRecord;
use pannier_model::run_archive::RunQuery;
use pannier_model::run_result::{MAX_RESULTS, NodeResult, ResultRequest, WantedResult};
use pannier_model::{NodeId, Text};
use pannier_state::Command;
use pannier_state::runs::NewCopies;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// A node reads the output of each result that it checks, so a request has few.
const CHECKS_PER_REQUEST: usize = 100;

/// How long a reader waits for the check of its result.
const READER_WAIT: Duration = Duration::from_secs(2);

impl Server {
    /// Asks the nodes whether they still have the results of a batch that were left on them.
    pub(crate) async fn check_results_of_batch(&self, namespace: &Text, id: &Text) -> Result<(), ServerError> {
        let state = self.store().load();
        if !state.has_results_left_on_nodes(namespace, id) {
            return Ok(());
        }
        let mut sources = Vec::new();
        let mut cursor = None;
        loop {
            let query = RunQuery { batch: Some(id.clone()), cursor, ..RunQuery::new(namespace.clone()) };
            let page = Box::pin(self.list_runs(query)).await?;
            sources.extend(page.records.iter().filter_map(|record| state.result_left_on_node(record)));
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        Box::pin(self.check_results(sources)).await
    }

    /// The same for a run whose result is being read. Only the leader can note a loss, and the reader does not depend on it.
    pub(super) async fn check_result_for_reader(&self, record: &RunRecord) {
        let source = self.store().load().result_left_on_node(record);
        let Some(source) = source.filter(|_| self.raft().is_leader()) else { return };
        if let Ok(checked) = tokio::time::timeout(READER_WAIT, Box::pin(self.check_results(vec![source]))).await {
            checked.or_log();
        }
    }

    pub(super) async fn note_lost_results(&self, lost: &[ResultSource]) -> Result<(), ServerError> {
        for group in lost.chunks(MAX_RESULTS) {
            let outcomes = group.iter().map(|source| (source.clone(), CopyOutcome::NotCopied(NotCopied::Gone))).collect();
            let copies = Box::new(NewCopies { pack: None, outcomes, at: Timestamp::now() });
            Box::pin(self.propose_preparation(Command::KeepResults { copies })).await?;
        }
        Ok(())
    }

    async fn check_results(&self, sources: Vec<ResultSource>) -> Result<(), ServerError> {
        let mut by_node: BTreeMap<NodeId, Vec<ResultSource>> = BTreeMap::new();
        for source in sources {
            by_node.entry(source.node).or_default().push(source);
        }
        let mut requests = Vec::new();
        for (node, of_node) in by_node {
            if is_reachable(&self.store().load(), node) {
                requests.push(self.lost_on_node(node, of_node));
            }
        }
        let lost: Vec<ResultSource> = join_all(requests).await.concat();
        self.note_lost_results(&lost).await
    }

    /// A result about which the node says nothing is not lost.
    async fn lost_on_node(&self, node: NodeId, sources: Vec<ResultSource>) -> Vec<ResultSource> {
        let mut lost = Vec::new();
        let mut checked = 0;
        while checked < sources.len() {
            let rest = &sources[checked..];
            let wanted = rest.iter().take(CHECKS_PER_REQUEST).map(whole_result).collect();
            let Ok(results) = self.ask_for_results(node, ResultRequest { budget: 0, wanted }).await else { break };
            checked += results.len();
            for (source, result) in rest.iter().zip(results) {
                if matches!(result, NodeResult::Gone | NodeResult::Damaged(_)) {
                    lost.push(source.clone());
                }
            }
        }
        lost
    }
}

fn whole_result(source: &ResultSource) -> WantedResult {
    WantedResult { allocation: source.allocation, task: source.task.clone(), wants_files: true }
}

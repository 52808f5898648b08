//! Which results await their copy, and which are lost.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{StoredBatch, TrackedRun};
use crate::State;
use pannier_model::batch::Batch;
use pannier_model::kept_result::{CopyOutcome, KeptResult, NotCopied, ResultPack, ResultSource};
use pannier_model::run::{BatchItem, RunRecord, RunStatus};
use pannier_model::{Job, NodeId, NodeStatus};
use pannier_util::clock::Timestamp;
use pannier_util::file_id::HashedFile;

/// Ends the wait of some results for their copies, or notes that their nodes have lost them since.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewCopies {
    /// `None` if the copies have no bytes.
    pub pack: Option<HashedFile>,
    /// The offsets count from the first copy in `pack`. For a result that is no longer awaited, only [`NotCopied::Gone`] counts.
    pub outcomes: Vec<(ResultSource, CopyOutcome)>,
    pub at: Timestamp,
}

/// The results of the records in the state that have no [`CopyOutcome`] yet. No set is empty.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct AwaitedResults(OrdMap<NodeId, OrdSet<ResultSource>>);

/// The succeeded positions of a batch by the node that has their result; `None` if that node has lost it. Each has the offset of its
/// copy, if that is whole. So lost results are counted without their records.
pub(crate) type ResultHolders = OrdMap<Option<NodeId>, OrdMap<u32, Option<u64>>>;

impl AwaitedResults {
    pub fn insert(&mut self, source: Option<ResultSource>) {
        if let Some(source) = source {
            self.0.entry(source.node).or_default().insert(source);
        }
    }

    /// Returns whether the result was awaited.
    pub fn remove(&mut self, source: Option<&ResultSource>) -> bool {
        let Some(source) = source.filter(|source| self.contains(source)) else { return false };
        if let Some(of_node) = self.0.get_mut(&source.node) {
            of_node.remove(source);
            if of_node.is_empty() {
                self.0.remove(&source.node);
            }
        }
        true
    }

    fn contains(&self, source: &ResultSource) -> bool {
        self.0.get(&source.node).is_some_and(|of_node| of_node.contains(source))
    }
}

/// The runs of the batch among the awaited results of a node.
fn of_batch<'a>(awaited: &'a OrdSet<ResultSource>, batch: &'a Batch) -> impl Iterator<Item = &'a BatchItem> {
    let sources = awaited.range(ResultSource::before_batch(&batch.id)..);
    let with_id = sources.take_while(|source| source.item.as_ref().is_some_and(|item| item.batch == batch.id));
    with_id.filter(|source| source.run.namespace == batch.parent.namespace).filter_map(|source| source.item.as_ref())
}

pub(super) fn awaited_result_of(record: &RunRecord) -> Option<ResultSource> {
    if record.result.is_some() || record.not_copied.is_some() { None } else { record.result_source() }
}

impl TrackedRun {
    pub(crate) fn awaited_result(&self, job: &Job) -> Option<ResultSource> {
        let outcome = self.outcome.as_deref().filter(|outcome| outcome.result.is_none() && outcome.not_copied.is_none())?;
        ResultSource::new(&job.key, self.start_index, job.batch_item(), &outcome.tasks)
    }
}

impl StoredBatch {
    /// Notes where the result of a run is, if the batch counts the run as succeeded.
    pub fn add_result_holder(&mut self, source: &ResultSource, outcome: &CopyOutcome) {
        let Some(item) = source.item.as_ref().filter(|item| self.has_succeeded(item)) else { return };
        let (node, copy) = match outcome {
            CopyOutcome::Kept(result) if result.size() == 0 => return,
            CopyOutcome::Kept(result) => (Some(source.node), result.is_whole().then_some(result.offset)),
            CopyOutcome::NotCopied(NotCopied::OnNode | NotCopied::InLogs) => (Some(source.node), None),
            CopyOutcome::NotCopied(NotCopied::Gone) => (None, None),
        };
        self.result_holders.entry(node).or_default().insert(item.position, copy);
    }

    /// Counts a result as lost if only its node had all of it.
    pub fn lose_result(&mut self, source: &ResultSource) {
        let Some(item) = source.item.as_ref().filter(|item| self.depends_on(Some(source.node), item)) else { return };
        self.forget_result_holder(item.position);
        self.add_result_holder(source, &CopyOutcome::NotCopied(NotCopied::Gone));
    }

    /// Whether the result of a succeeded run is noted under `holder`, without a whole copy.
    fn depends_on(&self, holder: Option<NodeId>, item: &BatchItem) -> bool {
        let copy = self.result_holders.get(&holder).and_then(|positions| positions.get(&item.position));
        self.has_succeeded(item) && copy.is_some_and(Option::is_none)
    }

    pub(super) fn forget_result_holder(&mut self, position: u32) {
        let holders = self.result_holders.iter().filter(|(_, positions)| positions.contains_key(&position));
        let nodes: Vec<Option<NodeId>> = holders.map(|(node, _)| *node).collect();
        for node in nodes {
            if let Some(positions) = self.result_holders.get_mut(&node) {
                positions.remove(&position);
            }
        }
    }

    fn has_succeeded(&self, item: &BatchItem) -> bool {
        self.positions.get(&item.position).is_some_and(|newest| newest.attempt == item.attempt && newest.status == RunStatus::Succeeded)
    }
}

impl State {
    pub fn nodes_with_awaited_results(&self) -> impl Iterator<Item = NodeId> {
        self.runs.awaited.0.keys().copied()
    }

    pub fn awaited_results_on(&self, node: NodeId) -> impl Iterator<Item = &ResultSource> {
        self.runs.awaited.0.get(&node).into_iter().flatten()
    }

    pub fn is_result_awaited(&self, source: &ResultSource) -> bool {
        self.runs.awaited.contains(source)
    }

    /// Whether a result of the batch awaits its copy, and does not count as lost.
    pub fn is_copying_results(&self, batch: &Batch) -> bool {
        let mut of_living_nodes = self.runs.awaited.0.iter().filter(|(node, _)| !self.is_down_or_gone(**node));
        of_living_nodes.any(|(_, awaited)| of_batch(awaited, batch).next().is_some())
    }

    /// Whether the servers have all parts of the result now.
    pub fn has_whole_copy(&self, result: &KeptResult) -> bool {
        let span = result.span();
        result.is_whole() && (span.is_empty() || self.result_pack_at(span.start).is_some_and(|pack| pack.locate(span).is_some()))
    }

    /// The result of a run that its batch counts as succeeded, if the servers have left a part of it on its node.
    pub fn result_left_on_node(&self, record: &RunRecord) -> Option<ResultSource> {
        let source = record.result_source().filter(|_| record.not_copied != Some(NotCopied::InLogs))?;
        self.batch_depends_on(Some(source.node), &source).then_some(source)
    }

    /// `false` if [`Self::result_left_on_node`] finds nothing for any run of the batch.
    pub fn has_results_left_on_nodes(&self, namespace: &str, id: &str) -> bool {
        let Some(stored) = self.stored_batch(namespace, id) else { return false };
        stored.result_holders.iter().any(|(node, positions)| node.is_some() && positions.values().any(Option::is_none))
    }

    fn batch_depends_on(&self, holder: Option<NodeId>, source: &ResultSource) -> bool {
        let Some(item) = &source.item else { return false };
        self.stored_batch(&source.run.namespace, &item.batch).is_some_and(|stored| stored.depends_on(holder, item))
    }

    /// Whether a part of the result is only on a node that is down or gone, or that is known to have lost it.
    pub fn is_result_lost(&self, record: &RunRecord) -> bool {
        let Some(source) = record.result_source() else { return false };
        if self.batch_depends_on(None, &source) {
            return true;
        }
        let needs_node = match (&record.result, record.not_copied) {
            (Some(result), _) => result.size() > 0 && (!result.is_whole() || result.offset < self.oldest_copy_offset()),
            (None, Some(NotCopied::Gone)) => return true,
            (None, Some(NotCopied::OnNode | NotCopied::InLogs)) => true,
            (None, None) => self.is_result_awaited(&source),
        };
        needs_node && self.is_down_or_gone(source.node)
    }

    /// The number of the succeeded runs of a batch for which [`Self::is_result_lost`] holds. Only runs of lost nodes are visited.
    pub fn lost_results(&self, batch: &Batch) -> u32 {
        let Some(stored) = self.stored_batch(&batch.parent.namespace, &batch.id) else { return 0 };
        let oldest = self.oldest_copy_offset();
        let mut lost = 0;
        for (_, positions) in stored.result_holders.iter().filter(|(node, _)| node.is_none_or(|node| self.is_down_or_gone(node))) {
            lost += positions.values().filter(|copy| copy.is_none_or(|offset| offset < oldest)).count();
        }
        for (_, awaited) in self.runs.awaited.0.iter().filter(|(node, _)| self.is_down_or_gone(**node)) {
            lost += of_batch(awaited, batch).filter(|item| stored.has_succeeded(item)).count();
        }
        u32::try_from(lost).unwrap_or(u32::MAX)
    }

    /// Packs expire in their order, so the copies before this offset are gone.
    fn oldest_copy_offset(&self) -> u64 {
        self.objects::<ResultPack>().next().map_or(u64::MAX, |pack| pack.start)
    }

    fn is_down_or_gone(&self, node: NodeId) -> bool {
        self.node(node).is_none_or(|node| node.status == NodeStatus::Down)
    }
}

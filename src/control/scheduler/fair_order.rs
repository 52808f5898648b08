//! Fair shares between namespaces, by dominant resource (Ghodsi et al., NSDI 2011).
//!
//! A namespace's dominant share is its largest part of the cluster's processor, memory or devices. Among the batch jobs of one priority,
//! the next is the first of the namespace with the smallest share. All other jobs keep their positions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use super::{Scheduler, StateView};
use pannier_model::quota_usage::ShareUsage;
use pannier_model::{DeviceShare, Evaluation, Text};

/// A share of the whole cluster.
const WHOLE: i128 = 1 << 40;

/// Gives out the positions of a list of evaluations. Each step takes logarithmic time.
pub struct FairOrder {
    positions: std::ops::Range<usize>,
    /// For each position, the priority if it has batch work. Empty unless several namespaces have batch work.
    priorities: Vec<Option<u8>>,
    queues: Vec<Queue>,
    /// The queues that are not empty, by priority. Shares only grow, so an outdated one is corrected when it comes to the top.
    heaps: BTreeMap<u8, BinaryHeap<Head>>,
    usage: BTreeMap<Text, ShareUsage>,
    capacity: ShareUsage,
}

/// The share, the first position and the index of a queue.
type Head = Reverse<(i128, usize, usize)>;

/// The batch work of one namespace at one priority.
struct Queue {
    namespace: Text,
    positions: VecDeque<usize>,
}

impl Scheduler {
    /// `evaluations` are in the order that applies within one namespace, each with its priority.
    pub fn fair_order(&self, view: &dyn StateView, evaluations: &mut dyn ExactSizeIterator<Item = (&Evaluation, u8)>) -> FairOrder {
        let mut order = FairOrder {
            positions: 0..evaluations.len(),
            priorities: Vec::new(),
            queues: Vec::new(),
            heaps: BTreeMap::new(),
            usage: BTreeMap::new(),
            capacity: ShareUsage::default(),
        };
        if view.share_usage(pannier_model::namespace::DEFAULT).is_none() {
            return order;
        }
        let mut queues: BTreeMap<(u8, &Text), VecDeque<usize>> = BTreeMap::new();
        let mut priorities = Vec::new();
        for (position, (evaluation, priority)) in evaluations.enumerate() {
            let priority = evaluation.job_type.is_batch().then_some(priority);
            priorities.push(priority);
            if let Some(priority) = priority {
                queues.entry((priority, &evaluation.job.namespace)).or_default().push_back(position);
            }
        }
        let mut namespaces = queues.keys().map(|(_, namespace)| namespace);
        let first = namespaces.next();
        if namespaces.all(|other| Some(other) == first) {
            return order;
        }
        order.priorities = priorities;
        order.capacity = self.capacity();
        for ((priority, namespace), positions) in queues {
            order.usage.insert(namespace.clone(), self.ledger.share_usage(view, namespace));
            let entry = (order.share_of(namespace), positions[0], order.queues.len());
            order.heaps.entry(priority).or_default().push(Reverse(entry));
            order.queues.push(Queue { namespace: namespace.clone(), positions });
        }
        order
    }

    fn capacity(&self) -> ShareUsage {
        let mut capacity = ShareUsage::default();
        for ord in self.fleet.placeable() {
            capacity.add_times(ShareUsage::of(self.fleet.available(ord), &[]), 1);
            capacity.devices += self.fleet.devices_on(ord).len() as i128 * i128::from(DeviceShare::WHOLE.0);
        }
        capacity
    }
}

impl FairOrder {
    /// Whether the order depends on what namespaces use.
    pub fn is_contended(&self) -> bool {
        !self.priorities.is_empty()
    }

    /// Counts what the namespace has got since the order was made.
    pub fn charge(&mut self, namespace: &str, added: ShareUsage) {
        if let Some(usage) = self.usage.get_mut(namespace) {
            usage.add_times(added, 1);
        }
    }

    fn share_of(&self, namespace: &str) -> i128 {
        let (used, all) = (self.usage.get(namespace).copied().unwrap_or_default(), self.capacity);
        let parts = [(used.cpu, all.cpu), (used.memory, all.memory), (used.devices, all.devices)];
        parts.into_iter().filter_map(|(used, all)| used.saturating_mul(WHOLE).checked_div(all)).max().unwrap_or(0)
    }
}

impl Iterator for FairOrder {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let position = self.positions.next()?;
        let Some(priority) = self.priorities.get(position).copied().flatten() else { return Some(position) };
        loop {
            let Reverse((known, first, index)) = self.heaps.get_mut(&priority)?.pop()?;
            let share = self.share_of(&self.queues[index].namespace);
            let (heap, queue) = (self.heaps.get_mut(&priority)?, &mut self.queues[index].positions);
            if share == known {
                queue.pop_front();
            }
            heap.extend(queue.front().map(|next| Reverse((share, *next, index))));
            if share == known {
                return Some(first);
            }
        }
    }
}

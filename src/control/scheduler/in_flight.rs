//! Plans that are proposed but not yet applied, and the resources that they will hold on their nodes.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use foldhash::fast::RandomState;

use pannier_model::allocation::{Common, History};
use pannier_model::fit::{self, Usage};
use pannier_model::plan::{Placement, Run};
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, Node, NodeId, Plan, ResourceRequest, Text};
use pannier_util::clock::Timestamp;

/// Plans in flight, indexed by ticket and by node.
#[derive(Debug, Default)]
pub struct InFlight {
    plans: HashMap<u128, Nodes>,
    held: HashMap<NodeId, Held, RandomState>,
    /// Allocations that a plan in flight preempts, with its ticket. Their resources are already given
    /// away, and no other plan may preempt them.
    evicted: HashMap<AllocId, u128>,
}

type Nodes = BTreeSet<NodeId>;

/// What plans in flight hold on one node, with the ticket of each plan, in the order of the plans. There may be hundreds of plans at a
/// time, so no operation looks at all of them.
#[derive(Debug, Default)]
struct Held {
    runs: VecDeque<(u128, HeldRun)>,
    /// Sum over the runs that hold neither ports nor cores nor devices.
    amounts: ResourceRequest,
    /// Number of runs that hold ports, cores or devices.
    others: usize,
}

/// The resources of all instances of a run.
#[derive(Debug)]
enum HeldRun {
    Amounts(ResourceRequest),
    Other(Box<Allocation>),
}

impl InFlight {
    /// Returns the nodes that the plan places instances on.
    pub fn add(&mut self, ticket: u128, plan: &Plan) -> Nodes {
        let mut nodes = BTreeSet::new();
        for placement in &plan.placements {
            for run in &placement.runs {
                self.held.entry(run.node).or_default().push(ticket, placement, run);
                nodes.insert(run.node);
                self.evicted.extend(run.preempts.iter().map(|victim| (*victim, ticket)));
            }
        }
        self.plans.insert(ticket, nodes.clone());
        nodes
    }

    /// Returns the nodes that the plan placed instances on.
    pub fn remove(&mut self, ticket: u128) -> Nodes {
        let nodes = self.plans.remove(&ticket).unwrap_or_default();
        if !self.evicted.is_empty() {
            self.evicted.retain(|_, owner| *owner != ticket);
        }
        for node in &nodes {
            if let Some(held) = self.held.get_mut(node) {
                held.remove(ticket);
                if held.runs.is_empty() {
                    self.held.remove(node);
                }
            }
        }
        nodes
    }

    /// Adds what is held on a node to its usage.
    pub fn count(&self, node: &Node, usage: &mut Usage) {
        let Some(held) = self.held.get(&node.id) else { return };
        usage.requested = fit::add(usage.requested, held.amounts);
        if held.others > 0 {
            for (_, run) in &held.runs {
                if let HeldRun::Other(allocation) = run {
                    usage.add(node, allocation);
                }
            }
        }
    }

    pub fn evicts_any(&self) -> bool {
        !self.evicted.is_empty()
    }

    pub fn evicts(&self, allocation: AllocId) -> bool {
        self.evicted.contains_key(&allocation)
    }
}

impl Held {
    fn push(&mut self, ticket: u128, placement: &Placement, run: &Run) {
        let held = if run.ports.is_empty() && run.cores.is_empty() && run.devices.is_empty() {
            let amounts = fit::times(placement.requested, run.count);
            self.amounts = fit::add(self.amounts, amounts);
            HeldRun::Amounts(amounts)
        } else {
            self.others += 1;
            HeldRun::Other(Box::new(as_one(placement, run)))
        };
        self.runs.push_back((ticket, held));
    }

    /// The runs of one plan are adjacent. Plans are applied in order, so the search usually ends at the first entry.
    fn remove(&mut self, ticket: u128) {
        let Some(first) = self.runs.iter().position(|(owner, _)| *owner == ticket) else { return };
        let number = self.runs.range(first..).take_while(|(owner, _)| *owner == ticket).count();
        for (_, run) in self.runs.drain(first..first + number) {
            match run {
                HeldRun::Amounts(amounts) => self.amounts = fit::subtract(self.amounts, amounts),
                HeldRun::Other(_) => self.others -= 1,
            }
        }
    }
}

/// An allocation for each instance of the placement, with its resources but without an id. They are younger than all in the state.
pub fn instances(placement: &Placement, now: Timestamp) -> impl Iterator<Item = Allocation> {
    let common = Arc::new(Common { create_index: u64::MAX, create_time: now, ..common_of(placement, 1) });
    placement.runs.iter().flat_map(move |run| {
        let whole = Allocation { common: Arc::clone(&common), ..as_one(placement, run) };
        (0..run.count).map(move |offset| Allocation {
            ports: part_of(&run.ports, offset, run.count).into(),
            cores: part_of(&run.cores, offset, run.count).into(),
            devices: part_of(&run.devices, offset, run.count).into(),
            ..whole.clone()
        })
    })
}

/// One of `count` equal parts.
fn part_of<T: Clone>(all: &[T], offset: u32, count: u32) -> Vec<T> {
    let each = all.len() / count as usize;
    let start = offset as usize * each;
    all[start..start + each].to_vec()
}

fn common_of(placement: &Placement, count: u32) -> Common {
    Common {
        eval_id: placement.eval_id,
        job: placement.job.clone(),
        group: placement.group.clone(),
        requested: fit::times(placement.requested, count),
        deployment: placement.deployment,
        metrics: Arc::clone(&placement.metrics),
        create_index: 0,
        create_time: Default::default(),
        inputs: None,
        digests: Default::default(),
        proven_checks: Vec::new(),
    }
}

/// One allocation that holds the resources of all instances of a run. Separate allocations would add no information.
fn as_one(placement: &Placement, run: &Run) -> Allocation {
    Allocation {
        id: AllocId(0),
        common: Arc::new(common_of(placement, run.count)),
        node_id: run.node,
        node_name: Text::default(),
        index: run.first_index,
        ports: run.ports.clone().into(),
        cores: run.cores.clone().into(),
        devices: run.devices.clone().into(),
        desired_status: AllocDesiredStatus::Run,
        desired_description: Text::default(),
        desired_transition: Default::default(),
        client_status: AllocClientStatus::Pending,
        client_description: Text::default(),
        task_states: Default::default(),
        deployment_health: None,
        history: History { previous: run.previous, ..History::default() }.into(),
        modify_index: 0,
        alloc_modify_index: 0,
        modify_time: Default::default(),
        endpoints: Default::default(),
    }
}

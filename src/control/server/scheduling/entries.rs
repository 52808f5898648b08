//! Fits plans into log entries. Many small plans share an entry, and a very large one is split into several. So no entry exceeds the size
//! limit of the log, none delays others while it is applied, and others can get in between.

use std::collections::BTreeSet;

use pannier_model::plan::{Placement, PlacementMetrics, Run};
use pannier_model::{EvalTrigger, JobKey, Plan};

/// Limits for entries and decisions.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Allocations that an entry places, stops or changes. Their number determines how long it takes to apply the entry.
    pub rows: usize,
    /// An upper bound for the size of an entry.
    pub bytes: usize,
    /// Number of nodes that are examined for blocked evaluations before other work gets its turn.
    pub node_visits: usize,
}

impl Default for Limits {
    fn default() -> Self {
        // A log entry can hold 32 MiB. Applying ten thousand rows, or examining half a million nodes, takes some tens of milliseconds.
        Self { rows: 10_000, bytes: 8 << 20, node_visits: 500_000 }
    }
}

/// A part of a decision that is committed as one log entry.
#[derive(Debug)]
pub struct Entry {
    pub plan: Plan,
    /// The jobs that the plan was decided for, and the jobs of its evaluations.
    pub jobs: BTreeSet<JobKey>,
    /// The entry contains the outcome of evaluations whose plan was split into several entries. It is only valid, and may only be
    /// proposed, after the other entries were applied as they were decided.
    pub is_last_of_several: bool,
}

impl Entry {
    /// Number of allocations that it places, stops or changes.
    pub fn rows(&self) -> u64 {
        Load::of(&self.plan).rows as u64
    }
}

/// Fits the plans of one decision into entries. There is one plan per job, in order. A plan for which `is_whole` returns `true` is an
/// entry by itself, however large it is. If it exceeds the limit of the log, the job cannot be placed.
pub fn into_entries(plans: Vec<(JobKey, Plan)>, limits: Limits, is_whole: impl Fn(&Plan) -> bool) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut open: Option<(Entry, Load)> = None;
    for (job, plan) in plans.into_iter().filter(|(_, plan)| !plan.is_empty()) {
        let load = Load::of(&plan);
        // A plan may stop an allocation of a job without changing the job's evaluation.
        let jobs: BTreeSet<JobKey> = plan.evaluations.iter().map(|evaluation| evaluation.job.clone()).chain([job]).collect();
        if is_whole(&plan) {
            entries.extend(open.take().map(|(entry, _)| entry));
            entries.push(Entry { plan, jobs, is_last_of_several: false });
            continue;
        }
        match &mut open {
            Some((entry, before)) if before.plus(load).fits(limits) => {
                entry.plan.append(plan);
                entry.jobs.extend(jobs);
                *before = before.plus(load);
            }
            _ => {
                entries.extend(open.take().map(|(entry, _)| entry));
                if load.fits(limits) {
                    open = Some((Entry { plan, jobs, is_last_of_several: false }, load));
                } else {
                    entries.extend(split_plan(plan, &jobs, limits));
                }
            }
        }
    }
    entries.extend(open.map(|(entry, _)| entry));
    entries
}

/// Splits a large plan. Stops come first, so that their resources are free for the placements. The outcome of the evaluations comes last.
/// Evaluations of preempted jobs are in the first entry: they are processed even if the other entries are lost, and they wait as long as
/// any of these entries is in flight.
fn split_plan(plan: Plan, jobs: &BTreeSet<JobKey>, limits: Limits) -> Vec<Entry> {
    let (of_evicted, evaluations) =
        plan.evaluations.into_iter().partition(|row| row.trigger == EvalTrigger::Preemption && !row.is_terminal());
    let mut splitter = PlanSplitter {
        parts: Vec::new(),
        load: Load::default(),
        limits,
        next_ordinal: plan.first_ordinal,
        pattern: (plan.created_at, plan.id_seed),
    };
    {
        let first = splitter.part(Load::default());
        first.new_deployments = plan.new_deployments;
        first.deployment_updates = plan.deployment_updates;
        first.evaluations = of_evicted;
        first.downloads = plan.downloads;
    }
    for stop in plan.stops {
        let load = Load { rows: 1, bytes: STOP + stop.description.len() };
        splitter.part(load).stops.push(stop);
    }
    for update in plan.in_place {
        splitter.part(Load { rows: 1, bytes: IN_PLACE + update.job.key.id.len() }).in_place.push(update);
    }
    for placement in plan.placements {
        splitter.place(placement);
    }
    let last = Plan { evaluations, ..splitter.empty() };
    let entry = |plan, is_last_of_several| Entry { plan, jobs: jobs.clone(), is_last_of_several };
    splitter.parts.into_iter().map(|plan| entry(plan, false)).chain([entry(last, true)]).collect()
}

struct PlanSplitter {
    parts: Vec<Plan>,
    /// Load of the last part.
    load: Load,
    limits: Limits,
    next_ordinal: u64,
    pattern: (pannier_util::clock::Timestamp, u128),
}

impl PlanSplitter {
    fn empty(&self) -> Plan {
        let (created_at, id_seed) = self.pattern;
        Plan { created_at, id_seed, first_ordinal: self.next_ordinal, ..Plan::default() }
    }

    /// Returns the part that `load` goes into, and starts a new part if necessary.
    fn part(&mut self, load: Load) -> &mut Plan {
        let is_bare = self.load.rows == 0 && self.load.bytes == 0;
        if self.parts.is_empty() || !(is_bare || self.load.plus(load).fits(self.limits)) {
            let empty = self.empty();
            self.load = Load::default();
            self.parts.push(empty);
        }
        self.load = self.load.plus(load);
        let at = self.parts.len() - 1;
        &mut self.parts[at]
    }

    fn place(&mut self, placement: Placement) {
        let header = Load { rows: 0, bytes: header_bytes(&placement) };
        let bare = Placement { runs: Vec::new(), ..placement.clone() };
        let mut is_first = true;
        for mut run in placement.runs {
            while run.count > 0 {
                let each = instance_bytes(&run);
                let fitting = self.capacity_for(each).min(run.count as usize);
                let needs_new_part = fitting == 0;
                let count = if needs_new_part { self.most_per_part(each, header).min(run.count as usize) } else { fitting };
                let (head, tail) = split(run, u32::try_from(count).unwrap_or(u32::MAX));
                let load = Load { rows: count, bytes: RUN + each * count };
                if is_first || needs_new_part {
                    self.part(header.plus(load)).placements.push(bare.clone());
                    is_first = false;
                } else {
                    self.load = self.load.plus(load);
                }
                self.next_ordinal += u64::from(head.count);
                let part = self.parts.last_mut().and_then(|part| part.placements.last_mut());
                part.into_iter().for_each(|placement| placement.runs.push(head.clone()));
                run = tail;
            }
        }
    }

    fn capacity_for(&self, each: usize) -> usize {
        let rows = self.limits.rows.saturating_sub(self.load.rows);
        let bytes = self.limits.bytes.saturating_sub(self.load.bytes + RUN) / each.max(1);
        rows.min(bytes)
    }

    /// At least one, because an instance cannot be split.
    fn most_per_part(&self, each: usize, header: Load) -> usize {
        let bytes = self.limits.bytes.saturating_sub(header.bytes + RUN) / each.max(1);
        self.limits.rows.min(bytes).max(1)
    }
}

/// The first `count` instances of a run, and the rest.
fn split(mut run: Run, count: u32) -> (Run, Run) {
    let count = count.min(run.count);
    let share = |length: usize| length / run.count.max(1) as usize * count as usize;
    let (ports, cores, devices) = (share(run.ports.len()), share(run.cores.len()), share(run.devices.len()));
    let tail = Run {
        first_index: run.first_index + count,
        count: run.count - count,
        ports: run.ports.split_off(ports),
        cores: run.cores.split_off(cores),
        devices: run.devices.split_off(devices),
        ..run.clone()
    };
    (Run { count, ..run }, tail)
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    rows: usize,
    bytes: usize,
}

// Upper bounds for the size of one record in the log, without texts, in bytes.
const STOP: usize = 96;
const IN_PLACE: usize = 160;
const PLACEMENT: usize = 512;
const DIGEST: usize = 16;
const RUN: usize = 64;
const PORT: usize = 16;
const DEVICE: usize = 128;
const RESCHEDULE: usize = 64;
const EVALUATION: usize = 512;
const DEPLOYMENT: usize = 512;
/// With its texts and the advice about it.
const QUOTA_LIMIT: usize = 512;

impl Load {
    fn of(plan: &Plan) -> Self {
        let mut load = Self { rows: plan.stops.len() + plan.in_place.len(), bytes: 0 };
        load.bytes += plan.stops.iter().map(|stop| STOP + stop.description.len()).sum::<usize>();
        load.bytes += plan.in_place.iter().map(|update| IN_PLACE + update.job.key.id.len()).sum::<usize>();
        load.bytes += (plan.new_deployments.len() + plan.deployment_updates.len()) * DEPLOYMENT;
        for placement in &plan.placements {
            load.bytes += header_bytes(placement);
            for run in &placement.runs {
                load.rows += run.count as usize;
                load.bytes += RUN + instance_bytes(run) * run.count as usize;
            }
        }
        for evaluation in &plan.evaluations {
            load.bytes += EVALUATION + evaluation.failed_groups.values().map(|metrics| metrics_bytes(metrics)).sum::<usize>();
        }
        load
    }

    fn plus(self, other: Self) -> Self {
        Self { rows: self.rows + other.rows, bytes: self.bytes + other.bytes }
    }

    fn fits(self, limits: Limits) -> bool {
        self.rows <= limits.rows && self.bytes <= limits.bytes
    }
}

fn header_bytes(placement: &Placement) -> usize {
    let digests: usize = placement.digests.iter().map(|(task, digest)| DIGEST + task.len() + digest.len()).sum();
    let checks: usize = placement.proven_checks.iter().map(|task| DIGEST + task.len()).sum();
    PLACEMENT + metrics_bytes(&placement.metrics) + digests + checks
}

fn instance_bytes(run: &Run) -> usize {
    let ports: usize = run.ports.iter().map(|port| PORT + port.label.len() + port.host_ip.len()).sum();
    let ids = (run.devices.len() + run.preempts.len()) * DEVICE + run.reschedules.len() * RESCHEDULE;
    let all = ports + run.cores.len() * 3 + ids;
    all.div_ceil(run.count.max(1) as usize)
}

fn metrics_bytes(metrics: &PlacementMetrics) -> usize {
    let maps = [
        &*metrics.nodes_available,
        &metrics.class_filtered,
        &metrics.constraint_filtered,
        &metrics.class_exhausted,
        &metrics.dimension_exhausted,
    ];
    let counted: usize = maps.iter().flat_map(|map| map.keys()).map(|name| name.len() + 8).sum();
    let free: usize = metrics.largest_free.iter().map(|(name, text)| name.len() + text.len() + 8).sum();
    let terms: usize = metrics.scores.iter().flat_map(|score| &score.terms).map(|(name, _)| name.len() + 16).sum();
    let quota = metrics.quota.as_ref().map_or(0, |quota| (quota.limits.len() + 1) * QUOTA_LIMIT);
    counted + free + terms + quota + metrics.scores.len() * 32
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::plan::Stop;
    use pannier_model::{AllocDesiredStatus, AllocId, AssignedPort, JobType, NodeId, fixtures};

    fn small(id: &str, instances: u32, first_ordinal: u64) -> (JobKey, Plan) {
        let job = fixtures::job(id, JobType::Batch, instances);
        let plan = Plan { first_ordinal, ..fixtures::placing(&job, NodeId(1), 0, instances, 7) };
        (job.key, plan)
    }

    /// Ids with their node, index and ports, as `apply` will derive them.
    fn placed(plan: &Plan) -> Vec<(AllocId, NodeId, u32, Vec<u16>)> {
        let mut ordinal = plan.first_ordinal;
        let mut placed = Vec::new();
        for run in plan.placements.iter().flat_map(|placement| &placement.runs) {
            let each = run.ports.len() / run.count as usize;
            for instance in 0..run.count {
                let ports = run.ports.iter().skip(each * instance as usize).take(each).map(|port| port.value).collect();
                placed.push((AllocId::derive(plan.id_seed, ordinal), run.node, run.first_index + instance, ports));
                ordinal += 1;
            }
        }
        placed
    }

    #[test]
    fn small_plans_share_an_entry() {
        let plans = vec![small("a", 3, 0), (JobKey::new("default", "idle"), Plan::default()), small("b", 4, 3), small("c", 5, 7)];
        let entries = into_entries(plans, Limits { rows: 8, ..Limits::default() }, |_| false);
        let sizes: Vec<(u64, usize)> = entries.iter().map(|entry| (entry.plan.instances(), entry.jobs.len())).collect();
        assert_eq!(sizes, [(7, 2), (5, 1)]);
        assert!(entries.iter().all(|entry| !entry.is_last_of_several));
    }

    #[test]
    fn a_large_plan_is_cut_and_means_the_same() {
        let job = fixtures::job("large", JobType::Batch, 100);
        let mut plan = Plan { first_ordinal: 5, ..fixtures::placing(&job, NodeId(1), 0, 25, 7) };
        let port = |value| AssignedPort { label: "http".into(), value, to: value, host_ip: "10.0.0.1".into(), shared: false };
        let mut second = plan.placements[0].runs[0].clone();
        second.node = NodeId(2);
        second.first_index = 25;
        second.ports = (0..50).map(port).collect();
        plan.placements[0].runs.push(second);
        let stop = |id| Stop {
            alloc: AllocId(id),
            desired: AllocDesiredStatus::Stop,
            description: "stopped".into(),
            client_status: None,
            follow_up_eval: None,
            preempted_by: None,
        };
        plan.stops = (0..13).map(stop).collect();
        let whole = plan.clone();
        for limits in [(10, 1 << 20), (1_000, 1_500), (1, 1)].map(|(rows, bytes)| Limits { rows, bytes, ..Limits::default() }) {
            let entries = into_entries(vec![(job.key.clone(), plan.clone())], limits, |_| false);
            let (last, parts) = entries.split_last().unwrap();
            assert!(last.is_last_of_several && last.plan.evaluations == whole.evaluations && last.plan.instances() == 0);
            assert!(parts.iter().all(|part| part.plan.evaluations.is_empty() && !part.is_last_of_several && !part.plan.is_empty()));
            assert!(parts.iter().all(|part| Load::of(&part.plan).rows <= limits.rows));
            assert_eq!(parts.iter().flat_map(|part| placed(&part.plan)).collect::<Vec<_>>(), placed(&whole), "{limits:?}");
            assert_eq!(parts.iter().flat_map(|part| part.plan.stops.clone()).collect::<Vec<_>>(), whole.stops);
            let first_placing = parts.iter().position(|part| part.plan.instances() > 0).unwrap();
            assert!(parts[first_placing + 1..].iter().all(|part| part.plan.stops.is_empty()), "stops come first");
        }
    }
}

//! Empties a node in a copy of the state, to find what has no other place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::about;
use super::step::departure_of;
use crate::drains::{has_replicas, job_type};
use crate::snapshots::internal;
use crate::volumes::moves::start::{as_if_moved, new_move, reasons};
use crate::volumes::moves::stops::Users;
use crate::{ServerError, View, evaluation_of};
use pannier_model::node::DrainStrategy;
use pannier_model::plan::{Plan, Stop};
use pannier_model::{
    AllocClientStatus, AllocDesiredStatus, Allocation, Eligibility, EvalTrigger, Job, JobKey, JobStatus, JobType, Node, NodeId, Task,
    TaskGroup, Volume,
};
use pannier_scheduler::{Scheduler, dry_run, moves_without_gap};
use pannier_state::command::Request;
use pannier_state::requests::maintenance::{Finding, MaintenanceReport};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

struct Rehearsal<'a> {
    state: State,
    node: &'a Node,
    now: Timestamp,
    report: &'a mut MaintenanceReport,
    /// The jobs whose volumes the maintenance is moving now. The move has checked their next node.
    moving: BTreeSet<JobKey>,
}

pub(super) fn run(state: &State, node: &Node, now: Timestamp, report: &mut MaintenanceReport) -> Result<(), ServerError> {
    let mut rehearsal = Rehearsal { state: state.clone(), node, now, report, moving: BTreeSet::new() };
    for other in state.nodes().filter(|other| other.id != node.id && other.is_placeable() && state.is_in_maintenance(other)) {
        rehearsal.make_ineligible(other.id)?;
    }
    rehearsal.move_volumes()?;
    rehearsal.drain()
}

impl Rehearsal<'_> {
    fn move_volumes(&mut self) -> Result<(), ServerError> {
        let before = self.state.clone();
        let is_wanted = |job: &&Arc<Job>| !job.stop && job.status != JobStatus::Dead;
        for volume in before.volumes_of_node(self.node.id).filter(|volume| !volume.is_deleted() && !volume.is_per_node()) {
            if self.state.volume(volume.id).is_none_or(|row| row.node != self.node.id) {
                continue;
            }
            // Its instance has been stopped by then, so nothing would keep it from the node of another replica.
            if before.maintenance_since(self.node).is_some() && is_of_replica(&before, volume) {
                continue;
            }
            let jobs: Vec<_> = before.jobs_of_volume(volume).into_iter().filter(is_wanted).collect();
            if before.active_maintenance(self.node.id).is_some() && departure_of(&before, volume).is_some() {
                self.moving.extend(jobs.iter().map(|job| job.key.clone()));
                continue;
            }
            match new_move(&self.state, volume, None, self.now) {
                Ok(planned) => {
                    let together: Vec<_> = planned.volumes.iter().filter_map(|moved| before.volume(moved.id)).collect();
                    self.state = as_if_moved(&self.state, &together, planned.target, self.now).map_err(internal)?;
                    self.report.volumes.push(Arc::clone(volume));
                    if let Some(run) = Users::of(&before, volume).run_at_work() {
                        self.report.warnings.push(about(&run.job.key, &run.group, "has to finish before its volumes move"));
                    }
                    let users = together.iter().flat_map(|volume| before.jobs_of_volume(volume)).filter(is_wanted);
                    let users: BTreeMap<_, _> = users.map(|job| (&job.key, job)).collect();
                    for job in users.into_values().filter(|job| job.job_type == JobType::Service) {
                        let text = format!("{} restarts when its volumes move: its connections are refused for some seconds", job.key.id);
                        self.report.warnings.push(Finding { job: Some(job.key.clone()), text });
                        self.schedule(job)?;
                    }
                }
                Err(_) if is_of_replica(&before, volume) => {}
                // A volume that no job uses may stay.
                Err(text) => self.report.obstacles.extend(jobs.first().map(|job| Finding { job: Some(job.key.clone()), text })),
            }
        }
        if !self.report.volumes.is_empty() && self.node.eligibility == Eligibility::Ineligible {
            let text = "the node is ineligible, so its volumes cannot come back if their services fail on the next node".to_owned();
            self.report.warnings.push(Finding { job: None, text });
        }
        Ok(())
    }

    fn drain(&mut self) -> Result<(), ServerError> {
        let (before, node, at) = (self.state.clone(), self.node.id, self.now);
        self.start_drain()?;
        let mut blocked: BTreeSet<JobKey> = self.report.obstacles.iter().filter_map(|finding| finding.job.clone()).collect();
        blocked.append(&mut self.moving);
        let mut leaving: BTreeMap<&JobKey, Vec<&Arc<Allocation>>> = BTreeMap::new();
        for row in before.allocations_on_node(node).filter(|row| !row.is_terminal() && !blocked.contains(&row.job.key)) {
            if job_type(&before, row) == Some(JobType::Service) {
                leaving.entry(&row.job.key).or_default().push(row);
            }
        }
        for (job, rows) in leaving.iter().filter_map(|(key, rows)| Some((before.job(key).filter(|job| !job.stop)?, rows))) {
            let plan = Box::new(Plan { created_at: at, stops: rows.iter().map(|row| stop(row)).collect(), ..Plan::default() });
            self.apply(Command::ApplyPlan { plan })?;
            self.judge(job, rows);
            self.schedule(job)?;
        }
        Ok(())
    }

    /// `rows` have just been stopped.
    fn judge(&mut self, job: &Job, rows: &[&Arc<Allocation>]) {
        let outcome = dry_run(&View(&self.state), job, self.now);
        for group in &job.groups {
            let Some(row) = rows.iter().find(|row| row.group == group.name) else { continue };
            let finding = |text: &str| about(&job.key, &group.name, text);
            if let Some(metrics) = outcome.failed.get(&group.name) {
                let (missing, why) = (metrics.coalesced_failures + 1, reasons(metrics));
                // The drain would wait for ever if more were missing than may move at once. Fewer are only a warning.
                if missing < group.count && missing <= group.migrate.clone().unwrap_or_default().max_parallel.max(1) {
                    let shortage = finding(&format!("runs with {} of {} instances: {why}", group.count - missing, group.count));
                    self.report.warnings.push(shortage.clone());
                    self.report.shortages.push(shortage);
                } else {
                    self.report.obstacles.push(finding(&format!("does not fit on other nodes ({why}); stop other work, or add a node")));
                }
            } else if let Some(request) = self.state.volume_requests(row).find(|request| request.writes()) {
                let name = request.source_of(row.index);
                self.report.obstacles.push(finding(&format!("would start without its data in host volume {name:?}; stop the job first")));
            } else if group.ephemeral_disk.sticky && !group.ephemeral_disk.migrate {
                self.report.obstacles.push(finding("would start without its sticky disk; set `migrate = true` in `ephemeral_disk`"));
            } else if group.tasks.iter().flat_map(|task| task.node_mounts()).any(|(_, writes)| writes) {
                self.report.obstacles.push(finding("would start without the files that it mounts from this machine; stop the job first"));
            } else if group.tasks.iter().flat_map(|task| task.node_mounts()).next().is_some() {
                self.report.warnings.push(finding("reads files of this machine, which the other nodes must have, too"));
            } else if group.count == 1 && group.ingresses().next().is_none() && !moves_without_gap(job, group) {
                self.report.warnings.push(finding("has one instance: its connections are refused while that moves"));
            } else if group.count == 1 && group.ingresses().next().is_none() && group.tasks.iter().any(Task::keeps_volumes) {
                self.report.warnings.push(finding("has one instance: if its image has a VOLUME, connections are refused while it moves"));
            }
        }
    }

    /// Later jobs find less room, and what this one preempts is gone.
    fn schedule(&mut self, job: &Job) -> Result<(), ServerError> {
        let evaluation = evaluation_of(job, EvalTrigger::NodeDrain, self.now);
        let plan = Scheduler::for_forecast().process(&View(&self.state), &[Arc::new(evaluation)], random_u128(), self.now);
        let runs = plan.placements.iter().flat_map(|placement| &placement.runs);
        for victim in runs.flat_map(|run| &run.preempts).filter_map(|id| self.state.allocation(*id)) {
            let warning =
                about(&victim.job.key, &victim.group, &format!("is preempted on {}, for work of higher priority", victim.node_name));
            if !self.report.warnings.contains(&warning) {
                self.report.warnings.push(warning);
            }
        }
        self.apply(Command::ApplyPlan { plan: Box::new(plan) })
    }

    /// A node that is only ineligible would keep the jobs whose steps have run on it.
    fn start_drain(&mut self) -> Result<(), ServerError> {
        let strategy = DrainStrategy { started_at: self.now, force_at: None, ignore_system_jobs: false, meta: BTreeMap::new() };
        self.apply(Command::SetNodeDrain {
            node: self.node.id,
            drain: Some(strategy),
            eligibility: Eligibility::Ineligible,
            evaluations: Vec::new(),
            at: self.now,
            event: None,
            record: None,
        })
    }

    fn make_ineligible(&mut self, node: NodeId) -> Result<(), ServerError> {
        let at = self.now;
        self.apply(Command::SetNodeEligibility { node, eligibility: Eligibility::Ineligible, evaluations: Vec::new(), at, event: None })
    }

    fn apply(&mut self, command: Command) -> Result<(), ServerError> {
        self.state.apply(self.state.index() + 1, &Request { id: 0, command }).0.map(drop).map_err(internal)
    }
}

/// Such a volume stays where it is. The rehearsal of the drain judges whether the group can do without the instance.
fn is_of_replica(state: &State, volume: &Volume) -> bool {
    let has_it = |group: &&TaskGroup| group.volumes.values().any(|request| request.per_alloc && request.names(&volume.name));
    state.jobs_of_volume(volume).iter().any(|job| job.groups.iter().filter(has_it).any(|group| has_replicas(job, group)))
}

fn stop(row: &Allocation) -> Stop {
    let (desired, client_status) = (AllocDesiredStatus::Stop, Some(AllocClientStatus::Complete));
    Stop { alloc: row.id, desired, description: "".into(), client_status, follow_up_eval: None, preempted_by: None }
}

//! Derives the status of an allocation, for the servers and for the other parts of the node.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::AllocRunner;
use crate::alloc_runner::handle::AllocView;
use crate::alloc_runner::status;
use crate::alloc_runner::usage_sources::UsageSources;
use crate::output::step_outputs;
use crate::task_runner::KillReason;
use pannier_model::endpoint::ServiceStatus;
use pannier_model::{AllocClientStatus, AllocationUpdate, TaskGroup, TaskState, Text};
use pannier_rpc::Assignment;
use pannier_util::clock::Timestamp;

impl AllocRunner {
    /// Reads the outputs of a step whose tasks have just ended. They are a few kilobytes that were just written.
    fn read_outputs(&mut self) {
        let Assignment { allocation, job } = &self.assignment;
        let is_stopped = self.stop.as_ref().is_some_and(|reason| *reason != KillReason::RanTooLong);
        if allocation.inputs.is_none() || self.outputs.is_some() || is_stopped || !self.is_over() {
            return;
        }
        let has_failed = self.tasks.slots.values().any(|slot| slot.machine.state().failed);
        let group = self.group().filter(|group| job.runs_to_end(group));
        let read = group.map(|group| step_outputs::read(&self.dirs.shared(), group));
        // A damaged file must not hide why the task has failed.
        self.outputs = read.map(|read| if has_failed { Ok(read.unwrap_or_default()) } else { read });
    }

    pub(super) fn report(&mut self) {
        self.read_outputs();
        self.watch_static_ports();
        self.protect_ports();
        let view = self.publish();
        // A report would lack the services of adopted tasks, and take them out of load balancing for a moment.
        if Arc::strong_count(&self.describing) > 1 || self.is_halted {
            return;
        }
        let (_, description) = self.status(&view.task_states, view.over);
        let update = AllocationUpdate {
            id: self.id(),
            client_status: view.client_status,
            client_description: Text::from(&*description),
            task_states: view.task_states.iter().map(|(name, state)| (name.clone(), state.clone())).collect(),
            health: self.health_report(),
            at: Timestamp::default(),
            endpoints: self.endpoints(),
            outputs: self.outputs.clone().and_then(Result::ok).unwrap_or_default(),
        };
        self.publish_instances(&update.endpoints);
        if self.last_report.as_ref() != Some(&update) {
            // Requests may wait for this instance.
            let is_awaited = self.group().is_some_and(TaskGroup::scales_on_requests)
                && passing_services(&update) > self.last_report.as_ref().map_or(0, passing_services);
            // Other steps may wait for this one.
            let progress = |update: &AllocationUpdate| (update.client_status, update.health, passing_services(update));
            let advances = self.assignment.allocation.inputs.is_some()
                && update.client_status != AllocClientStatus::Pending
                && self.last_report.as_ref().map(progress) != Some(progress(&update));
            // Other nodes drop the packets of an address that they do not know.
            let has_new_address = update.endpoints.cluster_addresses.len()
                > self.last_report.as_ref().map_or(0, |last| last.endpoints.cluster_addresses.len());
            // The start and the end of a short run go in one report.
            let is_changing = !self.assignment.job.job_type.is_batch()
                && !update.client_status.is_terminal()
                && (update.client_status == AllocClientStatus::Pending || self.stop.is_some());
            let is_first = self.last_report.is_none();
            self.log_events(&update);
            self.last_report = Some(update.clone());
            self.shared.reports.push(AllocationUpdate { at: self.clock.now(), ..update });
            self.shared.reports.set_changing(self.id(), is_changing);
            if self.assignment.job.job_type.is_batch() {
                if view.over {
                    self.shared.reports.end_run(self.id());
                } else if is_first {
                    self.shared.reports.begin_run(self.id());
                }
            }
            if is_awaited || advances || has_new_address {
                self.shared.reports.hurry();
            }
        }
    }

    fn status(&self, task_states: &BTreeMap<Text, TaskState>, over: bool) -> (AllocClientStatus, Cow<'static, str>) {
        if self.group().is_none() {
            return (AllocClientStatus::Failed, "The job has no such group".into());
        }
        if over && let Some(why) = self.shared.reverts.why_abandoned(self.id()) {
            return (AllocClientStatus::Failed, why.into());
        }
        if over && self.stop == Some(KillReason::DisconnectedTooLong) {
            return (AllocClientStatus::Lost, "Stopped by its node, which could not reach the servers".into());
        }
        if over && self.stop == Some(KillReason::RanTooLong) {
            return (AllocClientStatus::Failed, "Ran for longer than max_run_duration".into());
        }
        if over && self.is_drained_single_attempt() && self.group().is_some_and(|group| was_cut_short(group, task_states)) {
            return (AllocClientStatus::Failed, "Stopped by a drain; its job allows no second attempt".into());
        }
        if over && let Some(Err(error)) = &self.outputs {
            return (AllocClientStatus::Failed, error.message().into());
        }
        let (status, description) = status::derive(task_states, over);
        let row = &self.assignment.allocation;
        if status == AllocClientStatus::Complete && row.client_status == AllocClientStatus::Failed && !row.is_marked_tied() {
            // Its stop must not hide the failure that the servers know of. A tied one ends as complete, so that they replace it.
            return (AllocClientStatus::Failed, row.client_description.to_string().into());
        }
        (status, description.into())
    }

    /// Updates the view for the other parts of the node.
    pub(super) fn publish(&self) -> Arc<AllocView> {
        let over = self.is_over();
        let task_states = self.tasks.states();
        let (client_status, _) = self.status(&task_states, over);
        let run_dirs = self.tasks.slots.values().filter_map(|slot| slot.run_dir()).map(Path::to_owned).collect();
        let usage_sources = if over { UsageSources::default() } else { UsageSources::of(&self.tasks, self.disk_used) };
        let passes_checks = self.checks_satisfied_since().is_some();
        let view = Arc::new(AllocView {
            assignment: self.assignment.clone(),
            client_status,
            task_states,
            run_dirs,
            usage_sources,
            passes_checks,
            over,
        });
        // Not compared with the last view, because that would compare the whole job.
        self.view.send_replace(Arc::clone(&view));
        view
    }
}

fn passing_services(update: &AllocationUpdate) -> usize {
    update.endpoints.clone().with_healthchecks().services.iter().filter(|service| service.status == ServiceStatus::Passing).count()
}

/// Whether a task that decides about the group's result has not ended by itself.
fn was_cut_short(group: &TaskGroup, states: &BTreeMap<Text, TaskState>) -> bool {
    let has_leader = group.tasks.iter().any(|task| task.leader);
    let deciding = group.main_tasks().filter(|task| task.leader || !has_leader).filter_map(|task| states.get(&task.name));
    deciding.flat_map(|state| &state.events).any(|event| *event.kind == *pannier_model::event_kind::KILLED)
}

//! Helpers that build a state in tests. Each command must be accepted.
#![allow(clippy::unwrap_used, clippy::panic, clippy::expect_used, reason = "for tests alone")]

use std::sync::Arc;

use super::State;
use super::command::{Command, Request};
use pannier_model::plan::{Plan, Stop};
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, AllocationUpdate, Job, fixtures};
use pannier_util::clock::Timestamp;

impl State {
    pub fn must(&mut self, command: Command) {
        self.apply(self.index() + 1, &Request { id: 0, command }).0.unwrap();
    }

    pub fn add_node(&mut self, number: u128, at: Timestamp) {
        self.must(Command::RegisterNode { node: Box::new(fixtures::node(number)), evaluations: Vec::new(), at });
    }

    /// Returns the job as it is recorded.
    pub fn register(&mut self, job: Job, at: Timestamp) -> Arc<Job> {
        let key = job.key.clone();
        self.must(Command::RegisterJob { job: Arc::new(job), submission: None, enforce_index: None, evaluation: None, at });
        Arc::clone(self.job(&key).unwrap())
    }

    pub fn execute(&mut self, plan: Plan) {
        self.must(Command::ApplyPlan { plan: Box::new(plan) });
    }

    /// Reports the status of an allocation, as its node does.
    pub fn report(&mut self, id: AllocId, client_status: AllocClientStatus, at: Timestamp) {
        let update = AllocationUpdate {
            id,
            client_status,
            client_description: "".into(),
            task_states: Default::default(),
            health: None,
            at,
            endpoints: Default::default(),
            outputs: Default::default(),
        };
        self.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at });
    }

    /// Stops an allocation.
    pub fn stop(&mut self, alloc: AllocId, at: Timestamp) {
        let desired = AllocDesiredStatus::Stop;
        let stop = Stop { alloc, desired, description: "".into(), client_status: None, follow_up_eval: None, preempted_by: None };
        self.execute(Plan { created_at: at, stops: vec![stop], ..Plan::default() });
    }
}

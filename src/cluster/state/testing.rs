//! Helpers that build a state in tests. Each command must be accepted.
#![allow(clippy::unwrap_used, clippy::panic, clippy::expect_used, reason = "for tests alone")]

use std::ops::Range;
use std::sync::Arc;

use crate::State;
use crate::command::{Command, Request};
use crate::runs::{NewRun, NewRuns};
use pannier_model::job::Parameterized;
use pannier_model::plan::{Plan, Stop};
use pannier_model::run::{BatchItem, RunParameters};
use pannier_model::{AllocClientStatus, AllocDesiredStatus, AllocId, AllocationUpdate, EvalId, Job, JobType, fixtures};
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

    /// Adds the runs `sweep/<number>` to a batch of the job `sweep`. The job and the batch are created if they do not exist.
    pub fn add_to_sweep(&mut self, batch: &str, numbers: Range<u32>, repeats: Option<&BatchItem>, at: Timestamp) {
        let rules = Parameterized { payload: "optional".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running: None };
        let job = Job { parameterized: Some(rules), ..fixtures::job("sweep", JobType::Batch, 1) };
        let parent = self.job(&job.key).cloned().unwrap_or_else(|| self.register(job, at));
        let mut runs = Vec::new();
        for ordinal in numbers {
            let id = format!("sweep/{ordinal}").into();
            let parameters = RunParameters { id, ..RunParameters::default() };
            let eval_id = EvalId(1_000_000 + u128::from(ordinal));
            runs.push(NewRun { ordinal, parameters, eval_id, idempotency_token: None, repeats: repeats.cloned() });
        }
        let new =
            NewRuns { parent, batch: batch.into(), creates_batch: true, refused: Vec::new(), runs, submitter: None, at, options: None };
        self.must(Command::StartRuns { runs: Box::new(new) });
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

    /// Registers a [`fixtures::served_job`], and starts an instance that says that it has this cluster address.
    pub fn serve(&mut self, job: Job, node: u128, address: [u8; 4]) -> AllocId {
        use pannier_model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
        let job = self.register(job, Timestamp(1));
        let mut plan = fixtures::placing(&job, pannier_model::NodeId(node), 0, 1, u128::from(self.index()) << 64);
        let value = 20_000 + self.index() as u16;
        let port = pannier_model::AssignedPort { label: "main".into(), value, to: 5432, host_ip: "192.0.2.1".into(), shared: false };
        plan.placements[0].runs[0].ports = vec![port];
        self.execute(plan);
        let id = self.allocations_of_job(&job.key).next().unwrap().id;
        let instance = ServiceInstance {
            name: job.key.id.clone(),
            task: "".into(),
            port_label: "main".into(),
            address: "192.0.2.1".into(),
            port: value,
            tags: Default::default(),
            canary_tags: Default::default(),
            meta: Default::default(),
            canary_meta: Default::default(),
            status: ServiceStatus::Passing,
            is_tolerated: false,
            keeps_traffic: false,
            cluster_address: Some(std::net::SocketAddrV4::new(address.into(), 5432)),
        };
        let update = AllocationUpdate {
            id,
            client_status: AllocClientStatus::Running,
            client_description: "".into(),
            task_states: Default::default(),
            health: None,
            at: Timestamp(1),
            endpoints: Endpoints { services: vec![instance], cluster_addresses: vec![address.into()], ..Endpoints::default() },
            outputs: Default::default(),
        };
        self.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: Timestamp(1) });
        id
    }

    /// Stops an allocation.
    pub fn stop(&mut self, alloc: AllocId, at: Timestamp) {
        let desired = AllocDesiredStatus::Stop;
        let stop = Stop { alloc, desired, description: "".into(), client_status: None, follow_up_eval: None, preempted_by: None };
        self.execute(Plan { created_at: at, stops: vec![stop], ..Plan::default() });
    }
}

//! Jobs with steps, with the real scheduler and the real `apply`.

mod admission;
mod batch;
mod downloads;
mod interruptions;
mod records;
mod restores;
mod service;

use std::sync::Arc;
use std::time::Duration;

use crate::garbage::{self, GarbageConfig};
use crate::{View, evaluation_of};
use pannier_model::allocation::HealthReport;
use pannier_model::workflow::{Condition, Dependency, outputs};
use pannier_model::{
    AllocClientStatus, Allocation, AllocationUpdate, EvalStatus, EvalTrigger, Evaluation, Job, JobStatus, JobType, Plan, TaskGroup,
    fixtures,
};
use pannier_scheduler::Scheduler;
use pannier_state::command::Request;
use pannier_state::condition::JobHealth;
use pannier_state::{Command, State, snapshot};
use pannier_util::clock::Timestamp;

struct World {
    state: State,
    now: Timestamp,
}

impl World {
    fn new() -> Self {
        let mut world = Self { state: State::default(), now: Timestamp(1_800_000_000 * 1_000_000_000) };
        world.state.add_node(1, world.now);
        world
    }

    fn submit(&mut self, job: &Job) -> Result<(), String> {
        let evaluation = (!job.is_template()).then(|| Box::new(evaluation_of(job, EvalTrigger::JobRegister, self.now)));
        let command = Command::RegisterJob { job: job.clone().into(), submission: None, enforce_index: None, evaluation, at: self.now };
        self.state.apply(self.state.index() + 1, &Request { id: 0, command }).0.map(drop).map_err(|error| error.to_string())
    }

    fn run(&mut self, job: &Job) {
        self.submit(job).unwrap();
        self.schedule();
    }

    /// The plan for the evaluations that are due, as a new leader would make it.
    fn decide(&self) -> Plan {
        let is_due = |row: &&Arc<Evaluation>| row.status == EvalStatus::Pending && row.wait_until.is_none_or(|at| at <= self.now);
        let due: Vec<_> = self.state.open_evaluations().filter(is_due).cloned().collect();
        Scheduler::new().process(&View(&self.state), &due, u128::from(self.state.index()) << 64, self.now)
    }

    /// Decides until nothing is due. Stopped allocations end.
    fn schedule(&mut self) {
        for _ in 0..20 {
            let stopped: Vec<_> = self.state.allocations().filter(|row| row.is_server_terminal() && row.occupies()).cloned().collect();
            stopped.iter().for_each(|row| self.report(row, AllocClientStatus::Complete, ""));
            let plan = self.decide();
            if plan.is_empty() {
                assert!(snapshot::decode(&snapshot::encode(&self.state).unwrap()).unwrap() == self.state, "the indexes follow the rows");
                return;
            }
            self.state.execute(plan);
        }
        panic!("the evaluations do not end");
    }

    fn report(&mut self, row: &Allocation, client_status: AllocClientStatus, written: &str) {
        let health = row.deployment.filter(|_| client_status != AllocClientStatus::Complete);
        let updates = vec![AllocationUpdate {
            id: row.id,
            client_status,
            client_description: "".into(),
            task_states: Default::default(),
            health: health.map(|deployment| HealthReport { deployment, healthy: client_status == AllocClientStatus::Running }),
            at: self.now,
            endpoints: Default::default(),
            outputs: outputs::parse(written).unwrap(),
        }];
        let evaluations = crate::allocations::evaluations_after(&self.state, &updates, self.now);
        self.state.must(Command::UpdateAllocations { updates, evaluations, at: self.now });
    }

    fn instance(&self, name: &str) -> Arc<Allocation> {
        let rows = self.state.allocations().filter(|row| !row.is_terminal() && row.name().ends_with(&format!(".{name}")));
        Arc::clone(rows.max_by_key(|row| row.create_index).unwrap_or_else(|| panic!("{name} is not among {}", self.live())))
    }

    fn set(&mut self, name: &str, status: AllocClientStatus) {
        self.report(&self.instance(name), status, "");
        self.schedule();
    }

    fn succeed(&mut self, name: &str) {
        self.set(name, AllocClientStatus::Complete);
    }

    fn fail(&mut self, name: &str) {
        self.set(name, AllocClientStatus::Failed);
    }

    fn become_healthy(&mut self, name: &str) {
        self.set(name, AllocClientStatus::Running);
    }

    fn pass(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.schedule();
    }

    fn stop(&mut self, job: &Job, purge: bool) {
        let (key, evaluation) = (job.key.clone(), Some(Box::new(evaluation_of(job, EvalTrigger::JobDeregister, self.now))));
        self.state.must(Command::DeregisterJob { key, purge, evaluation, no_shutdown_delay: false, at: self.now, submitter: None });
        self.schedule();
    }

    /// Like `system gc`, but it also removes the allocations that would be kept. The jobs are evaluated afterwards.
    fn collect_garbage(&mut self) {
        let mut collected = garbage::collect(&self.state, &GarbageConfig::default().everything(), self.now);
        let is_step = |row: &&Arc<Allocation>| row.inputs.is_some() && !row.occupies();
        collected.allocations.extend(self.state.allocations().filter(is_step).map(|row| row.id));
        self.state.must(Command::CollectGarbage { collected });
        let evaluations = self.state.jobs().map(|job| evaluation_of(job, EvalTrigger::NodeUpdate, self.now)).collect();
        self.state.must(Command::UpsertEvaluations { evaluations });
        self.schedule();
    }

    /// The instances that are wanted and have not ended.
    fn live(&self) -> String {
        let rows = self.state.allocations().filter(|row| !row.is_terminal() && !self.state.is_unreplaced(row));
        let mut names: Vec<_> = rows.map(|row| format!("{}[{}]", row.group, row.index)).collect();
        names.sort();
        names.join(" ")
    }

    fn job(&self, job: &Job) -> &Job {
        self.state.job(&job.key).unwrap()
    }

    fn steps(&self, job: &Job) -> String {
        self.state.steps(self.job(job)).iter().map(|step| format!("{:?}", step.state)).collect::<Vec<_>>().join(" ")
    }

    fn status(&self, job: &Job) -> (JobStatus, JobHealth) {
        (self.job(job).status, self.state.condition(self.job(job), self.now).health)
    }
}

fn after(group: &str, condition: Option<Condition>) -> Dependency {
    Dependency { group: group.into(), job: None, condition, timeout: None, is_optional: false }
}

/// A group whose failed instances are not rescheduled.
fn step(name: &str, count: u32, depends_on: &[Dependency]) -> TaskGroup {
    let mut group = TaskGroup { depends_on: depends_on.to_vec(), ..fixtures::group(name, JobType::Batch, count) };
    group.reschedule.attempts = 0;
    group
}

fn job(id: &str, job_type: JobType, groups: Vec<TaskGroup>) -> Job {
    Job { groups: groups.into(), ..fixtures::job(id, job_type, 1) }
}

fn changed(job: &Job, group: usize) -> Job {
    let mut job = job.clone();
    job.groups[group].tasks[0].env.insert("VERSION".into(), "2".into());
    job
}

//! The condition of a job, with commands that help to solve its problems.

use pannier_model::Job;
use pannier_state::State;
use pannier_state::condition::{self};
use pannier_state::problems::explanation::Explanation;
use pannier_util::clock::Timestamp;
use pannier_wire::types::job::{JobCondition, JobProblem};
use pannier_wire::types::status;

pub fn of(state: &State, job: &Job) -> JobCondition {
    let now = Timestamp::now();
    let condition = state.condition(job, now);
    let explanations = state.explain(job, &condition.problems, now);
    let problems = condition.problems.iter().zip(explanations).map(|(found, explanation)| problem(found, explanation)).collect();
    JobCondition {
        status: if state.is_queued(job) && !job.stop { status::ConditionStatus::Waiting } else { condition.health.into() },
        wanted: condition.wanted,
        running: condition.running,
        canaries: condition.canaries,
        complete: condition.complete,
        finished_at: condition.finished_at.map_or(0, |at| at.0),
        problems,
        queue_position: state.queue_position(job),
        observed: None,
    }
}

fn problem(problem: &condition::JobProblem, Explanation { message, commands }: Explanation) -> JobProblem {
    let example = problem.example.as_ref();
    JobProblem {
        kind: problem.kind.into(),
        group: problem.group.to_string(),
        count: problem.count,
        message,
        next_try: problem.next_try.map(Timestamp::rfc3339).unwrap_or_default(),
        alloc_id: example.map(|example| example.allocation.to_string()).unwrap_or_default(),
        task: example.map(|example| example.task.to_string()).unwrap_or_default(),
        restarts: example.map_or(0, |example| example.restarts),
        commands,
    }
}

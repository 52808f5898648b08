//! Shortages of memory that end no task: a node with little left, and killed child processes.

use std::time::Duration;

use super::jobs::{about_job, subject_of};
use super::machines::{about_node, is_silent};
use super::{Conditions, Observations, batches};
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::memory_limit::MemoryLimit;
use pannier_model::node_usage::NodeUsage;
use pannier_model::{Job, Node, event_kind};
use pannier_state::State;
use pannier_state::problems::explanation::job_command;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;

/// With less available memory, in per cent, an alert begins.
const MEMORY_ALERT: u64 = 10;

/// How long a killed process is listed. Kills that follow each other within this time are one alert.
const KILL_SHOWN: Duration = Duration::from_secs(15 * 60);

pub(super) fn add(found: &mut Conditions, state: &State, observations: &Observations, now: Timestamp) {
    for (id, usage) in observations.usage.iter().filter(|(_, usage)| usage.has_less_memory_than(NodeUsage::MEMORY_NOTICE)) {
        if let Some(node) = state.node(*id) {
            found.add(memory_low(node, usage));
        }
    }
    for job in state.sampled_jobs().filter(|job| !job.stop) {
        let Some(condition) = process_killed(state, job, now) else { continue };
        let crash = found.get(&(Subject::Job(subject_of(job)), ConditionKind::RestartLoop));
        let is_explained = crash.is_some_and(|crash| crash.kind == ConditionKind::OutOfMemory || batches::is_about_batch(crash));
        let importance = Importance::Effect.when(is_explained);
        found.add(Condition { importance, ..condition });
    }
}

fn memory_low(node: &Node, usage: &NodeUsage) -> Condition {
    let cause = if usage.task_memory.has_less_memory_than(NodeUsage::MEMORY_NOTICE) && !usage.memory.has_less_memory_than(MEMORY_ALERT) {
        let [used, limit] = [usage.task_memory.used, usage.task_memory.total].map(human_size);
        format!(
            "its tasks use {used} of their common limit of {limit}, at which one is killed; move work to another node, add memory, or \
             leave less to the system with `client.reserved.memory`"
        )
    } else {
        let [available, total] = [usage.memory.total.saturating_sub(usage.memory.used), usage.memory.total].map(human_size);
        format!("only {available} of {total} are available; move work to another node, or add memory")
    };
    Condition {
        importance: Importance::Harmless.when(!usage.has_less_memory_than(MEMORY_ALERT) || is_silent(node)),
        ..about_node(ConditionKind::MemoryLow, node, &format!("Node {} is short of memory", node.name), &cause)
    }
}

fn process_killed(state: &State, job: &Job, now: Timestamp) -> Option<Condition> {
    state.allocations_of_job(&job.key).filter(|row| !row.is_terminal()).find_map(|row| {
        let (task, event) = row.task_states.iter().find_map(|(name, task)| {
            let event = task.events_of_run().iter().rfind(|event| *event.kind == *event_kind::PROCESS_KILLED)?;
            (now.waited_since(event.time) < KILL_SHOWN).then_some((name, event))
        })?;
        let advice = match MemoryLimit::of(event) {
            Some(MemoryLimit::Node) => format!("node {} had none left for tasks; move work away, or add memory", row.node_name),
            _ => advice_for_limit(job, task),
        };
        let cause = format!("{}: {}; {advice}", row.group, event.message);
        let commands = [job_command("status -stats", &job.key)];
        let condition =
            about_job(state, ConditionKind::ProcessKilled, &subject_of(job), "lost a process for lack of memory", &cause, &commands);
        Some(Condition { instance: Some((row.id, task.clone())), since: Some(event.time), ..condition })
    })
}

fn advice_for_limit(job: &Job, task: &str) -> String {
    if job.project().is_some() || job.one_off_of().is_some() {
        "raise its `mem_limit`".to_owned()
    } else {
        format!("raise `memory` in the `resources` of the task {task:?}")
    }
}

#[cfg(test)]
mod tests {
    use super::advice_for_limit;
    use pannier_model::project::PROJECT_KEY;
    use pannier_model::{JobType, fixtures};

    #[test]
    fn a_compose_service_is_told_its_own_memory_setting() {
        let mut job = fixtures::job("shop", JobType::Service, 1);
        job.meta.insert(PROJECT_KEY.into(), "shop".into());
        assert_eq!(advice_for_limit(&job, "web"), "raise its `mem_limit`");
    }
}

//! The steps of a job as the command line and the web interface list them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::job::JobCondition;
use super::status::{ConditionStatus, StepState};
use super::step::{Step, StepDependency};
use pannier_model::workflow::Condition;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// A row names at most this many of its dependencies.
const MAX_NAMED: usize = 3;

pub struct StepRow<'a> {
    pub step: &'a Step,
    /// 1 without dependencies in the job; else one more than the highest stage of these.
    pub stage: usize,
    /// A step of a stopped job that had not ended.
    pub is_stopped: bool,
}

/// The steps by stage. The steps of a stage are in the order of the job.
pub fn rows<'a>(steps: &'a [Step], condition: Option<&JobCondition>) -> Vec<StepRow<'a>> {
    let is_stopped = condition.is_some_and(|condition| condition.status == ConditionStatus::Stopped);
    let row = |(step, stage): (&'a Step, usize)| StepRow {
        step,
        stage,
        is_stopped: is_stopped && matches!(step.state, StepState::Waiting | StepState::Running),
    };
    let mut rows: Vec<_> = steps.iter().zip(stages(steps)).map(row).collect();
    rows.sort_by_key(|row| row.stage);
    rows
}

fn stages(steps: &[Step]) -> Vec<usize> {
    let positions: BTreeMap<&str, usize> = steps.iter().enumerate().map(|(position, step)| (step.group.as_str(), position)).collect();
    let (mut dependents, mut open) = (vec![Vec::new(); steps.len()], vec![0_usize; steps.len()]);
    for (position, step) in steps.iter().enumerate() {
        for awaited in step.own_dependencies().filter_map(|dependency| positions.get(dependency.group.as_str())) {
            dependents[*awaited].push(position);
            open[position] += 1;
        }
    }
    let mut stages = vec![1; steps.len()];
    let mut ready: Vec<usize> = (0..steps.len()).filter(|position| open[*position] == 0).collect();
    while let Some(position) = ready.pop() {
        for &later in &dependents[position] {
            stages[later] = stages[later].max(stages[position] + 1);
            open[later] -= 1;
            if open[later] == 0 {
                ready.push(later);
            }
        }
    }
    stages
}

/// The position of the first row that has failed, else of the first that has not ended, else of the last.
pub fn focus(rows: &[StepRow<'_>]) -> usize {
    let failed = rows.iter().position(|row| row.step.state == StepState::Failed);
    let open = || rows.iter().position(|row| row.step.state == StepState::Waiting || row.is_working());
    failed.or_else(open).unwrap_or(rows.len().saturating_sub(1))
}

/// At most `limit` rows, in their order: those that have failed, those that work, and those next to the [`focus`].
pub fn excerpt<'r, 'a>(rows: &'r [StepRow<'a>], limit: usize) -> Vec<&'r StepRow<'a>> {
    let focus = focus(rows);
    let mut positions: Vec<usize> = (0..rows.len()).collect();
    positions.sort_by_key(|&at| (rows[at].step.state != StepState::Failed, !rows[at].is_working(), at.abs_diff(focus)));
    positions.truncate(limit);
    positions.sort();
    positions.into_iter().map(|position| &rows[position]).collect()
}

/// Such as `3 succeeded, 1 running, 6 waiting`.
pub fn counts(rows: &[StepRow<'_>]) -> String {
    let count = |state: &str| rows.iter().filter(|row| row.state() == state).count();
    let counts = ["succeeded", "failed", "skipped", "stopped", "running", "waiting"].map(|state| (count(state), state));
    counts.iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}")).collect::<Vec<_>>().join(", ")
}

impl Step {
    /// Its dependencies on groups of the same job.
    pub fn own_dependencies(&self) -> impl Iterator<Item = &StepDependency> {
        self.depends_on.iter().filter(|dependency| dependency.job.is_empty())
    }
}

impl StepRow<'_> {
    pub fn state(&self) -> &str {
        if self.is_stopped { "stopped" } else { self.step.state.as_str() }
    }

    /// Whether it runs and is going to end.
    pub fn is_working(&self) -> bool {
        self.step.state == StepState::Running && self.step.runs_to_end && !self.is_stopped
    }

    /// Such as `12 of 40 done, 8 running, 1 failed`.
    pub fn instances(&self) -> String {
        let Step { count, running, succeeded, failed, .. } = *self.step;
        if !self.step.runs_to_end {
            return format!("{running} of {count} running");
        }
        let and = |count: u32, what: &str| if count == 0 { String::new() } else { format!(", {count} {what}") };
        format!("{succeeded} of {count} done{}{}", and(running, "running"), and(failed, "failed"))
    }

    /// How long it has worked until its end, or until `now`. Empty if it has not started, or does not end.
    pub fn duration(&self, now: Timestamp) -> String {
        let end = if self.is_working() { now.0 } else { self.step.finished_at };
        if self.step.started_at == 0 || end == 0 {
            return String::new();
        }
        let time = Timestamp(end).since(Timestamp(self.step.started_at));
        let unit = match time.as_secs() {
            0 => 1,
            1..10 => 100,
            _ => 1000,
        };
        go_duration::format(Duration::from_secs(time.as_secs()) + Duration::from_millis((time.subsec_millis() / unit * unit).into()))
    }

    /// What it depends on, the open conditions first. Only a waiting step says `waits for`.
    pub fn dependencies(&self) -> String {
        let all = || self.step.depends_on.iter();
        let waits = self.step.state == StepState::Waiting && !self.is_stopped;
        let listed: Vec<_> = all().filter(|one| !one.is_met).chain(all().filter(|one| one.is_met && !waits)).collect();
        let describe = |one: &&StepDependency| {
            let known = Condition::NAMES.into_iter().find(|(name, _)| *name == one.condition);
            let condition = known.map_or(one.condition.as_str(), |(_, condition)| condition.infinitive());
            let job = if one.job.is_empty() { String::new() } else { format!(" of job {}", one.job) };
            format!("{}{job} {condition}", one.group)
        };
        let named = listed.iter().take(MAX_NAMED).map(describe).collect::<Vec<_>>().join(", ");
        let text = if listed.len() > MAX_NAMED { format!("{named} and {} more", listed.len() - MAX_NAMED) } else { named };
        match waits {
            // Only the reason says that another job is stopped or does not exist.
            true if listed.len() <= MAX_NAMED && listed.iter().any(|one| !one.job.is_empty()) && !self.step.reason.is_empty() => {
                self.step.reason.clone()
            }
            true if listed.is_empty() => self.step.reason.clone(),
            true => format!("waits for {text}"),
            false if listed.is_empty() => text,
            false => format!("needs {text}"),
        }
    }
}

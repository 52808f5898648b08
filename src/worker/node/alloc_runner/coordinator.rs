//! Decides which tasks of an allocation may start and which must end, from their lifecycle hooks and the leader task.
//!
//! The decision depends only on the current state of the tasks, not on past events: after an agent restart, the recovered tasks lead to the
//! same decision.

use crate::task_runner::KillReason;
use pannier_model::{LifecycleHook, Task, TaskGroup, Text};

/// When a task runs within the allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Prestart,
    /// Starts before the main tasks and runs beside them.
    PrestartSidecar,
    Main,
    Poststart,
    PoststartSidecar,
    Poststop,
}

impl Role {
    fn of(task: &Task) -> Self {
        match task.lifecycle.as_ref().map(|lifecycle| (lifecycle.hook, lifecycle.sidecar)) {
            None => Self::Main,
            Some((LifecycleHook::Prestart, false)) => Self::Prestart,
            Some((LifecycleHook::Prestart, true)) => Self::PrestartSidecar,
            Some((LifecycleHook::Poststart, false)) => Self::Poststart,
            Some((LifecycleHook::Poststart, true)) => Self::PoststartSidecar,
            Some((LifecycleHook::Poststop, _)) => Self::Poststop,
        }
    }

    fn is_sidecar(self) -> bool {
        matches!(self, Self::PrestartSidecar | Self::PoststartSidecar)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Not its turn yet.
    Waiting,
    /// Launching, between two tries, or stopping.
    Busy,
    Running,
    Dead,
}

/// What the coordinator needs to know of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskView {
    pub stage: Stage,
    /// It ran at least once.
    pub started: bool,
    /// An earlier run does not count for the order of starts, as after a reboot.
    pub awaits_start: bool,
    pub failed: bool,
    pub being_killed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Start(Text),
    Kill(Text, KillReason),
}

#[derive(Clone, Debug)]
struct Member {
    name: Text,
    role: Role,
    leader: bool,
}

/// The tasks of one group, in the specification's order.
#[derive(Clone, Debug, Default)]
pub struct Coordinator {
    members: Vec<Member>,
}

impl Coordinator {
    pub fn new(group: &TaskGroup) -> Self {
        let members =
            group.tasks.iter().map(|task| Member { name: task.name.clone(), role: Role::of(task), leader: task.leader }).collect();
        Self { members }
    }

    /// Decides what to do now. `stop`: why the servers or the node want the allocation to end, if they do. `may_start`: whether waiting
    /// tasks may start. After an agent restart they may not until the servers have answered.
    pub fn decide<'a>(&self, view: impl Fn(&str) -> Option<&'a TaskView>, stop: Option<&KillReason>, may_start: bool) -> Vec<Decision> {
        let tasks = self.with_views(view);
        let mut decisions = kills(&tasks, stop);
        if may_start {
            let ending = stop.is_some() || tasks.iter().any(|(_, task)| task.failed);
            decisions.extend(starts(&tasks, ending).into_iter().map(|member| Decision::Start(member.name.clone())));
        }
        decisions
    }

    /// The finished prestart and poststart tasks that run again after a reboot. They do so only for tasks that will start.
    pub fn hooks_to_repeat<'a>(&self, view: impl Fn(&str) -> Option<&'a TaskView>, stop: Option<&KillReason>) -> Vec<Text> {
        let tasks = self.with_views(view);
        let has_mains = tasks.iter().any(|(member, _)| member.role == Role::Main);
        let needs_hooks = |role: Role| if has_mains { role == Role::Main } else { role.is_sidecar() };
        let will_start = tasks.iter().any(|(member, task)| needs_hooks(member.role) && task.stage == Stage::Waiting);
        if !will_start || !kills(&tasks, stop).is_empty() {
            return Vec::new();
        }
        let hooks = tasks.iter().filter(|(member, _)| matches!(member.role, Role::Prestart | Role::Poststart));
        hooks.filter(|(_, task)| task.stage == Stage::Dead).map(|(member, _)| member.name.clone()).collect()
    }

    fn with_views<'a>(&self, view: impl Fn(&str) -> Option<&'a TaskView>) -> Vec<(&Member, &'a TaskView)> {
        self.members.iter().filter_map(|member| view(&member.name).map(|task| (member, task))).collect()
    }

    /// Whether every task has ended. Poststop tasks clean up after the others, so they are not awaited if no task ever ran.
    pub fn is_over<'a>(&self, view: impl Fn(&str) -> Option<&'a TaskView>) -> bool {
        let anything_ran = self.members.iter().any(|member| view(&member.name).is_some_and(|task| task.started));
        let mut awaited = self.members.iter().filter(|member| anything_ran || member.role != Role::Poststop);
        awaited.all(|member| view(&member.name).is_none_or(|task| task.stage == Stage::Dead))
    }
}

fn kills(tasks: &[(&Member, &TaskView)], stop: Option<&KillReason>) -> Vec<Decision> {
    let failed = tasks.iter().find(|(member, task)| task.failed && member.role != Role::Poststop);
    let leader_dead = tasks.iter().any(|(member, task)| member.leader && task.stage == Stage::Dead);
    // Without main tasks, sidecars run until they are stopped.
    let only_sidecars_left = tasks.iter().any(|(member, _)| member.role == Role::Main)
        && tasks.iter().all(|(member, task)| member.role.is_sidecar() || member.role == Role::Poststop || task.stage == Stage::Dead);
    let reason = if let Some(reason) = stop {
        reason.clone()
    } else if let Some((member, _)) = failed {
        KillReason::SiblingFailed(member.name.to_string())
    } else if leader_dead {
        KillReason::LeaderDead
    } else if only_sidecars_left {
        KillReason::MainTasksDead
    } else {
        return Vec::new();
    };

    let concerned = |(member, task): &&(&Member, &TaskView)| task.stage != Stage::Dead && member.role != Role::Poststop;
    // The leader is killed first and alone: its siblings serve it until it has ended. Sidecars serve the other tasks and are killed last.
    let leader_alive = tasks.iter().filter(concerned).any(|(member, _)| member.leader);
    let others_alive = tasks.iter().filter(concerned).any(|(member, _)| !member.role.is_sidecar());
    tasks
        .iter()
        .filter(concerned)
        .filter(|(member, task)| {
            let may_go = !others_alive || !member.role.is_sidecar() || task.stage == Stage::Waiting;
            !task.being_killed && if leader_alive { member.leader } else { may_go }
        })
        .map(|(member, _)| Decision::Kill(member.name.clone(), reason.clone()))
        .collect()
}

fn starts<'a>(tasks: &[(&'a Member, &TaskView)], ending: bool) -> Vec<&'a Member> {
    let prestart_over = tasks.iter().all(|(member, task)| match member.role {
        Role::Prestart => task.stage == Stage::Dead && !task.failed,
        Role::PrestartSidecar => task.started && !task.awaits_start,
        _ => true,
    });
    let mains_started = tasks.iter().all(|(member, task)| member.role != Role::Main || (task.started && !task.awaits_start));
    let others_dead = tasks.iter().all(|(member, task)| member.role == Role::Poststop || task.stage == Stage::Dead);
    let anything_ran = tasks.iter().any(|(_, task)| task.started);
    tasks
        .iter()
        .filter(|(member, task)| {
            task.stage == Stage::Waiting
                && match member.role {
                    Role::Prestart | Role::PrestartSidecar => !ending,
                    Role::Main => !ending && prestart_over,
                    Role::Poststart | Role::PoststartSidecar => !ending && prestart_over && mains_started,
                    Role::Poststop => others_dead && anything_ran,
                }
        })
        .map(|(member, _)| *member)
        .collect()
}

#[cfg(test)]
#[path = "coordinator_tests.rs"]
mod tests;

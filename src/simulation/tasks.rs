//! The simulated tasks. They belong to their machine, so they go on without its agent.

use std::fmt;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::os::START_TIME;
use crate::promises::{self, data, kept, no_worse, order, planned, successors, whole};
use crate::scenario::{Behaviour, Fault, Feature};
use crate::world::World;
use pannier_model::AllocId;
use pannier_runtime::driver::ExitRecord;
use pannier_runtime::lease::Lease;

pub const MISTYPED: &str = "mistyped";

/// The first run of an order with this ending crashes.
pub const FLAKY: &str = "flaky";

const EARLY_CRASH: Duration = Duration::from_secs(2);
const LATE_CRASH: Duration = Duration::from_secs(45);
const BATCH_TIME: Duration = Duration::from_secs(12);
const HOOK_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Main,
    /// A prestart task. A reboot undoes its work.
    Prepare,
    CleanUp,
    /// The task of the group that the main group depends on.
    Migrate,
    /// The second service of a project. It never crashes.
    Worker,
    /// The task of a group that releases add and remove. It never crashes.
    Side,
    /// A run of a project's schedule.
    Report,
    /// The task of the second job in a repository.
    Companion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Succeeded,
    Crashed,
    Stopped,
    Killed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Running,
    /// Its lease has ended.
    Suspended,
    Stopping,
    Ended(End),
}

#[derive(Clone)]
pub struct Task {
    pub machine: usize,
    pub app: usize,
    pub release: usize,
    /// Each run of a periodic or parameterized job has its own.
    pub job: String,
    pub allocation: AllocId,
    pub instance: u32,
    pub role: Role,
    pub secret: Option<String>,
    pub device: Option<String>,
    /// The parameter of a dispatch.
    pub order: Option<String>,
    /// An open file follows a renamed directory, as a mount does.
    pub records: Option<Arc<File>>,
    /// The `VOLUME` of its image or its sticky disk.
    pub own_files: Option<PathBuf>,
    pub leases: Vec<PathBuf>,
    pub started_at: Duration,
    /// When it has ended, or will after its stop signal.
    pub exits_at: Duration,
    pub status: Status,
    pub exit: watch::Sender<Option<ExitRecord>>,
}

impl Task {
    pub fn is_alive(&self) -> bool {
        !matches!(self.status, Status::Ended(_))
    }

    pub fn has_mistyped_secret(&self) -> bool {
        self.secret.as_ref().is_some_and(|secret| secret.ends_with(MISTYPED))
    }

    pub fn has_succeeded(&self) -> bool {
        self.status == Status::Ended(End::Succeeded)
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.role != Role::Main {
            write!(f, "{:?} of ", self.role)?;
        }
        write!(f, "{}[{}] (release {}, {}) on machine {}", self.job, self.instance, self.release, self.allocation.short(), self.machine)
    }
}

impl World {
    /// Returns the number of the task.
    pub fn start_task(&mut self, task: Task) -> usize {
        self.tell(format_args!("    {task} starts"));
        promises::check_start(self, &task);
        kept::begin(self, &task);
        self.tasks.push(task);
        self.tasks.len() - 1
    }

    /// The node sends the stop signal. The task ends after its exit time, or when the node kills it.
    pub fn stop_task(&mut self, number: usize, timeout: Duration) {
        let task = self.tasks[number].clone();
        match task.status {
            Status::Running => {
                planned::check_stop(self, &task);
                order::check_stop(self, &task);
                successors::check_stop(self, &task);
                whole::check_stop(self, &task);
                self.tasks[number].exits_at = self.now + self.app(task.app).settings.exit_time.duration().min(timeout);
                self.tasks[number].status = Status::Stopping;
            }
            Status::Suspended => self.end_task(number, End::Killed),
            Status::Stopping | Status::Ended(_) => {}
        }
    }

    pub fn end_task(&mut self, number: usize, end: End) {
        let task = &mut self.tasks[number];
        if !task.is_alive() {
            return;
        }
        task.status = Status::Ended(end);
        task.exits_at = self.now;
        task.records = None;
        let (exit_code, signal, verb) = match end {
            End::Succeeded => (0, 0, "succeeds"),
            End::Crashed => (1, 0, "crashes"),
            End::Stopped => (143, 15, "is stopped"),
            End::Killed => (137, 9, "is killed"),
        };
        task.exit.send_replace(Some(ExitRecord { exit_code, signal, finished_at: START_TIME + self.now, ..ExitRecord::default() }));
        let event = format!("    {task} {verb}");
        self.tell(event);
    }

    /// Lets each task work for a second.
    pub fn run_tasks(&mut self) {
        for number in 0..self.tasks.len() {
            if self.tasks[number].is_alive() {
                self.enforce_leases(number);
            }
            if !matches!(self.tasks[number].status, Status::Running | Status::Stopping) {
                continue;
            }
            data::write_record(self, number);
            if let Some(end) = self.due_end(&self.tasks[number]) {
                self.end_task(number, end);
            }
        }
    }

    /// Does the work of the shim's fence.
    fn enforce_leases(&mut self, number: usize) {
        let task = &self.tasks[number];
        let leases: Vec<Lease> = task.leases.iter().map(|file| Lease::read(file)).collect();
        if leases.contains(&Lease::Revoked) {
            return self.end_task(number, End::Killed);
        }
        let is_valid = leases.iter().all(|lease| matches!(lease, Lease::Until(end) if *end > self.uptime(task.machine)));
        let (status, event) = match (task.status, is_valid) {
            (Status::Running, false) => (Status::Suspended, format!("    {task} is suspended")),
            (Status::Suspended, true) => (Status::Running, format!("    {task} continues")),
            _ => return,
        };
        self.tasks[number].status = status;
        self.tell(event);
        if status == Status::Suspended
            && let Some(violation) = no_worse::check_suspension(self, &self.tasks[number])
        {
            self.report(violation);
        }
    }

    fn due_end(&self, task: &Task) -> Option<End> {
        let (lifetime, end) = if task.status == Status::Stopping {
            (task.exits_at.saturating_sub(task.started_at), End::Stopped)
        } else if matches!(task.role, Role::Worker | Role::Side) {
            return None;
        } else if task.role == Role::Companion {
            (self.behaviour(task) == Behaviour::CrashesAtOnce).then_some((EARLY_CRASH, End::Crashed))?
        } else if task.role != Role::Main {
            (HOOK_TIME, End::Succeeded)
        } else if self.is_broken(task) {
            (EARLY_CRASH, End::Crashed)
        } else if self.behaviour(task) == Behaviour::CrashesLater {
            (LATE_CRASH, End::Crashed)
        } else if self.app(task.app).kind.is_batch() {
            (BATCH_TIME, End::Succeeded)
        } else {
            return None;
        };
        (self.now >= task.started_at + lifetime).then_some(end)
    }

    pub fn behaviour(&self, task: &Task) -> Behaviour {
        self.releases[task.release].behaviour
    }

    /// Whether the task is about to crash.
    fn is_broken(&self, task: &Task) -> bool {
        let by_release = match self.behaviour(task) {
            Behaviour::CrashesAtOnce => true,
            Behaviour::CrashesOnLastMachine => task.machine == self.last_machine(),
            Behaviour::WorksOnce => self
                .instances(task.app)
                .find(|first| first.release == task.release)
                .is_some_and(|first| first.allocation != task.allocation),
            _ => false,
        };
        let by_fault = self.episodes_since(self.now).any(|episode| match episode.fault_of(task.machine) {
            Some(Fault::Crashes) => episode.app == task.app,
            Some(Fault::MissingDevice) => self.app(task.app).has(Feature::Device),
            _ => false,
        });
        by_release || by_fault || self.is_first_flaky_run(task) || task.has_mistyped_secret()
    }

    fn is_first_flaky_run(&self, task: &Task) -> bool {
        task.order.as_ref().is_some_and(|order| order.ends_with(FLAKY))
            && self.instances(task.app).find(|first| first.order == task.order).is_none_or(|first| first.job == task.job)
    }

    /// Whether the task would answer a client.
    pub fn works(&self, task: &Task) -> bool {
        task.status == Status::Running && task.role == Role::Main && !self.is_broken(task) && self.behaviour(task) != Behaviour::FailsCheck
    }

    /// The main tasks of an application, including those that have ended.
    pub fn instances(&self, app: usize) -> impl Iterator<Item = &Task> {
        self.tasks.iter().filter(move |task| task.app == app && task.role == Role::Main)
    }

    pub fn working(&self, app: usize) -> impl Iterator<Item = &Task> {
        self.instances(app).filter(|task| self.works(task))
    }

    /// Whether the machine can ever get the images of the application.
    pub fn can_have_images(&self, machine: usize, app: usize) -> bool {
        !self.app(app).has(Feature::ImportedImage) || self.instances(app).next().is_none_or(|first| first.machine == machine)
    }
}

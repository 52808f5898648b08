//! Prints a line for each change of a job's instances, for a person at a terminal.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use super::Clock;
use super::verdict::{Ending, instances};
use crate::jobs::condition;
use crate::jobs::failing_checks::{FailingChecks, giving_up};
use crate::jobs::instance_state::{self, InstanceState, TaskFailure};
use crate::jobs::steps::StepChanges;
use crate::output::print;
use crate::progress::{Line, is_unplaced, short};
use crate::style::{Paint, Style, printable};
use crate::wait::changes::Changes;
use pannier_client::Client;
use pannier_util::clock::Timestamp;
use pannier_util::shell::namespace_flag;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::status::DeploymentStatus;

/// Longest time between two looks at the job.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// With more instances than this, those without a problem are only counted.
const MAX_LISTED: usize = 12;

pub struct Timeline<'a> {
    client: &'a Client,
    style: Style,
    job: &'a str,
    /// The Raft index at which the followed change began. What has not changed since is not shown.
    since: u64,
    clock: Clock,
    /// The last state that was printed, by allocation.
    states: BTreeMap<String, InstanceState>,
    /// The last lines with counts.
    counts: String,
    health: String,
    /// The texts that are printed only once.
    said: BTreeSet<String>,
    steps: StepChanges,
    checks: FailingChecks,
}

impl<'a> Timeline<'a> {
    pub fn new(client: &'a Client, style: Style, job: &'a str, since: u64, clock: Clock) -> Self {
        Self {
            client,
            style,
            job,
            since,
            clock,
            states: BTreeMap::new(),
            counts: String::new(),
            health: String::new(),
            said: BTreeSet::new(),
            steps: StepChanges::default(),
            checks: FailingChecks::default(),
        }
    }

    /// Returns only when waiting has become pointless.
    pub async fn follow(&mut self) -> io::Result<Ending> {
        let mut changes = Changes::new(LONGEST_PAUSE);
        loop {
            if let Some(ending) = Box::pin(self.update()).await? {
                return Ok(ending);
            }
            changes.pause(self.client, self.job).await;
        }
    }

    /// Prints what has changed. A request that fails is left to the caller's own requests, which report it.
    pub async fn update(&mut self) -> io::Result<Option<Ending>> {
        let Self { client, job, .. } = *self;
        // The deployment is read first, so that no instance is counted as healthy before it is shown.
        let Ok(deployment) = client.latest_deployment(job).await else { return Ok(None) };
        // The same file may be submitted again while its deployment goes on.
        if let Some(open) = deployment.as_ref().filter(|deployment| !deployment.status.is_terminal()) {
            self.since = self.since.min(open.create_index);
        }
        let deployment = deployment.filter(|deployment| deployment.modify_index >= self.since);
        let mut rows = client.job_allocations_with_resources(job).await.unwrap_or_default();
        rows.retain(|row| self.is_concerned(row));
        rows.sort_by_cached_key(|row| (row.create_index, row.task_group.clone(), row.name.len(), row.name.clone()));
        if let Some(row) = rows.iter().find(|row| self.cannot_start(row, &rows, deployment.as_ref())) {
            return Ok(Some(Ending::CannotStart(Box::new(row.clone()))));
        }
        self.print_instances(&rows, deployment.as_ref()).await?;
        if let Ok(summary) = client.job_summary(job).await {
            if let Some(text) = self.steps.report(&summary, self.style) {
                print(&text)?;
            }
            for problem in summary.condition.iter().flat_map(|condition| &condition.problems).filter(|problem| is_unplaced(problem)) {
                let text = format!("{} {}", instances(problem.count), problem.message);
                if self.said.insert(format!("{} {}", problem.group, problem.count)) {
                    self.print(&problem.group, Paint::Bad, &text)?;
                }
            }
        }
        if let Some(deployment) = deployment {
            self.print_health(&deployment).await?;
        }
        Ok(None)
    }

    /// An instance that was only given the new version number is not concerned, and neither is the failure of an earlier change.
    fn is_concerned(&self, row: &AllocationListStub) -> bool {
        let has_changed =
            row.modify_index >= self.since && !matches!(InstanceState::of(row), InstanceState::Running | InstanceState::Failed(_));
        row.create_index >= self.since || has_changed || self.states.contains_key(&row.id)
    }

    /// Whether no instance of this group and version can start. If some can, the fault is one of a node, and rescheduling mends it.
    fn cannot_start(&self, row: &AllocationListStub, rows: &[AllocationListStub], deployment: Option<&Deployment>) -> bool {
        // A deployment without a `progress_deadline` fails by itself at once, and may then go back.
        let keeps_trying = |deployment: &Deployment| {
            let has_deadline = deployment.task_groups.get(&row.task_group).is_some_and(|group| group.progress_deadline > 0);
            deployment.status == DeploymentStatus::Running && deployment.job_version == row.job_version && has_deadline
        };
        let has_failed = |row: &AllocationListStub| TaskFailure::newest(&row.task_states).is_some_and(|failure| failure.is_permanent());
        let is_alike = |other: &&AllocationListStub| other.task_group == row.task_group && other.job_version == row.job_version;
        row.create_index >= self.since
            && !row.job_type.is_batch()
            && has_failed(row)
            && deployment.is_none_or(keeps_trying)
            && rows.iter().filter(is_alike).all(has_failed)
    }

    async fn print_instances(&mut self, rows: &[AllocationListStub], deployment: Option<&Deployment>) -> io::Result<()> {
        let width = rows.iter().map(|row| instance_state::name(row).len()).max().unwrap_or(0);
        let has_versions = rows.iter().any(|row| row.job_version != rows[0].job_version);
        let is_listed = rows.len() <= MAX_LISTED;
        for row in rows {
            let state = InstanceState::of(row);
            if self.states.insert(row.id.clone(), state.clone()).as_ref() == Some(&state) || state == InstanceState::Starting(None) {
                continue;
            }
            let failure = if state.paint() == Paint::Bad { TaskFailure::newest(&row.task_states) } else { None };
            let new_failure = failure.filter(|failure| self.said.insert(format!("{} {}", row.task_group, failure.sentence())));
            if is_listed || new_failure.is_some() {
                let version = if has_versions { format!("version {} ", row.job_version) } else { String::new() };
                let text = format!("{version}{}", describe(row, &state));
                self.print(&format!("{:width$}", instance_state::name(row)), state.paint(), &text)?;
            }
            if let Some(failure) = new_failure {
                for line in condition::last_output(self.client, &row.id, failure.task).await {
                    print(&format!("       {line}"))?;
                }
                self.print_deadline(row, deployment)?;
            } else if instance_state::missing_data(row).is_some() {
                self.print_deadline(row, deployment)?;
            }
        }
        let counts = counts(rows);
        if !is_listed && counts != self.counts {
            self.print("", Paint::Plain, &counts)?;
            self.counts = counts;
        }
        Ok(())
    }

    /// Says once how long the deployment waits for this instance.
    fn print_deadline(&mut self, row: &AllocationListStub, deployment: Option<&Deployment>) -> io::Result<()> {
        if let Some(deployment) = deployment
            && deployment.status == DeploymentStatus::Running
            && deployment.job_version == row.job_version
            && let Some(group) = deployment.task_groups.get(&row.task_group).filter(|group| group.progress_deadline > 0)
            && self.said.insert(deployment.id.clone())
        {
            let command = format!("pannier deployment fail{} {}", namespace_flag(&deployment.namespace), short(&deployment.id));
            let text = format!("{}. `{command}` ends it now; Ctrl-C only stops following", giving_up(group, Timestamp::now()));
            self.print("", Paint::Plain, &text)?;
        }
        Ok(())
    }

    async fn print_health(&mut self, deployment: &Deployment) -> io::Result<()> {
        let healthy: u64 = deployment.task_groups.values().map(|group| group.healthy_allocs).sum();
        let wanted: u64 = deployment.task_groups.values().map(|group| group.desired_total).sum();
        let health = format!("{healthy} of {wanted} healthy");
        if healthy > 0 && health != self.health && deployment.status != DeploymentStatus::Cancelled {
            self.print("", Paint::Good, &health)?;
            self.health = health;
        }
        if deployment.status == DeploymentStatus::Running {
            for Line::Detail(text) | Line::Headline(text) in self.checks.news(self.client, deployment).await {
                self.print("", Paint::Waiting, &text)?;
            }
        }
        Ok(())
    }

    fn print(&self, subject: &str, paint: Paint, text: &str) -> io::Result<()> {
        print(&self.clock.line(subject, &self.style.paint(paint, &printable(text)), self.style.width))
    }
}

/// Such as `running on m1, port 24817`.
fn describe(row: &AllocationListStub, state: &InstanceState) -> String {
    let text = state.text(Timestamp::now());
    let node = &row.node_name;
    match state {
        InstanceState::Running => {
            let ports = row.allocated_resources.iter().flat_map(|resources| &resources.shared.ports);
            let ports: Vec<String> = ports.map(|port| port.value.to_string()).collect();
            match ports.len() {
                0 => format!("{text} on {node}"),
                1 => format!("{text} on {node}, port {}", ports[0]),
                _ => format!("{text} on {node}, ports {}", ports.join(", ")),
            }
        }
        InstanceState::Stopping | InstanceState::Stopped | InstanceState::Finished => format!("{text} on {node}"),
        _ => format!("on {node}: {text}"),
    }
}

/// Such as `30 pending, 120 running`.
fn counts(rows: &[AllocationListStub]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for row in rows {
        *counts.entry(if InstanceState::of(row) == InstanceState::Stopped { "stopped" } else { row.shown_status() }).or_default() += 1;
    }
    counts.into_iter().map(|(status, count)| format!("{count} {status}")).collect::<Vec<_>>().join(", ")
}

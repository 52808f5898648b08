//! Follows a release until a command has reached its goal. After a failure, it follows the rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::bail;

use super::goal::{Goal, Standing};
use super::printer::{Printer, at_fault, unready};
use super::{Release, failure};
use crate::compose::containers;
use crate::compose::deployed::is_running;
use crate::compose::interrupts::Interrupts;
use crate::compose::service_state::{Health, State, States};
use crate::connection::Session;
use crate::output::note;
use crate::style::printable;
use crate::wait::retry;
use pannier_wire::types::allocation::ControlAction;
use pannier_wire::types::project::{ProjectService, ProjectStatus, ReleaseFailure};
use pannier_wire::types::status::{FailureCode, ReleaseCause, ReleaseStatus, ServiceAction};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The pause between two requests is at most this part of the time that the wait has taken.
const PART_OF_WAIT: u32 = 20;

/// How long a service may wait before the command looks for the reason. A place may become free at any moment.
const OBSTACLE_PATIENCE: Duration = Duration::from_secs(3);

/// How long the command waits for the health checks of a previous version. The cluster goes on after that.
const RESTORED_CHECK_PATIENCE: Duration = Duration::from_secs(12);

const LEFT: &str = "The project is left as it is; `pannier compose down` stops it.";
const GOES_ON: &str = "The cluster goes on; `pannier compose history` shows the result.";

struct Follower<'a> {
    session: &'a Session,
    release: &'a mut Release,
    goal: &'a Goal,
    printer: Printer,
    began: Instant,
    transfers_reported_at: Instant,
    status: ProjectStatus,
    /// That of the last response.
    index: u64,
    /// By service: since when it has not started, or when the reason was last looked for.
    waiting_since: BTreeMap<String, Instant>,
    /// The services that the release has completed without a container, because they had run before.
    skipped_steps: BTreeSet<String>,
}

enum Ending {
    Reached,
    Failed(String),
    /// At the first Ctrl-C.
    Interrupted,
}

/// Returns `false` after Ctrl-C.
pub async fn until(session: &Session, release: &mut Release, goal: &Goal, interrupts: &mut Interrupts) -> anyhow::Result<bool> {
    if release.record().is_none() && goal.services.is_empty() {
        return Ok(!interrupts.has_any());
    }
    let mut follower = Follower {
        session,
        release,
        goal,
        printer: Printer::new(session.style),
        began: Instant::now(),
        transfers_reported_at: Instant::now(),
        status: ProjectStatus::default(),
        index: 0,
        waiting_since: BTreeMap::new(),
        skipped_steps: BTreeSet::new(),
    };
    let interrupted = |text: &str| {
        note(&format!("\n{text}"));
        anyhow::Ok(false)
    };
    let failure = match Box::pin(follower.wait(interrupts)).await? {
        Ending::Reached => return Ok(true),
        Ending::Failed(failure) => failure,
        Ending::Interrupted if follower.release.may_cancel && follower.is_open() => {
            note("\nUndoing the change. Another Ctrl-C leaves at once.");
            "`up` was interrupted".to_owned()
        }
        Ending::Interrupted => return interrupted(&format!("The cluster goes on with the change. {LEFT}")),
    };
    let mut text = match interrupts.until_second(Box::pin(follower.go_back())).await {
        Some(Ok(None)) => failure,
        Some(Ok(Some(result))) => format!("{failure}\n\n{result}"),
        Some(Err(error)) => format!("{failure}\n\nThe rollback could not be followed to its end: {error:#}\n{GOES_ON}"),
        None => format!("{failure}\n\n{GOES_ON}"),
    };
    if let Some(release) = follower.release.record()
        && release.failure.as_ref().is_some_and(|failure| failure.code == FailureCode::Deployment)
        && let Some(command) = crate::compose::logs::command_for_undone(release, &[], None)
    {
        text += &format!("\n`{command}` shows the output of the failed containers.");
    }
    if interrupts.has_any() { interrupted(&format!("Error: {text}")) } else { bail!(text) }
}

impl Follower<'_> {
    async fn wait(&mut self, interrupts: &mut Interrupts) -> anyhow::Result<Ending> {
        interrupts.until_first(Box::pin(self.resume())).await.transpose()?;
        loop {
            let Some(found) = interrupts.until_first(Box::pin(self.poll())).await else { return Ok(Ending::Interrupted) };
            if let Some(ending) = found? {
                return Ok(ending);
            }
        }
    }

    async fn resume(&self) -> anyhow::Result<()> {
        let changes = &self.release.response.plan.changes;
        for row in &self.goal.paused {
            if !changes.iter().any(|change| change.service == row.task_group && change.action == ServiceAction::Replaced) {
                containers::control(&self.session.client, row, ControlAction::Resume, None).await?;
            }
        }
        Ok(())
    }

    /// Reads and prints the next status. `None`: the wait goes on.
    async fn poll(&mut self) -> anyhow::Result<Option<Ending>> {
        Box::pin(self.refresh()).await?;
        let goal = self.goal;
        if let Some(release) = self.release.record().filter(|release| release.waiting && release.rollback.is_none()) {
            note(&format!("Release {} is not finished. {}", release.number, printable(&release.outcome)));
            return Ok(Some(Ending::Reached));
        }
        let expired = goal.timeout.filter(|timeout| self.began.elapsed() >= *timeout);
        let is_done = |standing: &Standing| *standing == Standing::Reached || (*standing == Standing::Observed && expired.is_some());
        if is_done(&self.standing()) {
            Box::pin(self.add_checks_of_images()).await?;
        }
        let standing = self.standing();
        if !goal.is_quiet && self.release.record().is_none_or(|release| release.rollback.is_none()) {
            let changes = self.release.record().map_or(&[][..], |release| &release.changes);
            let is_shown = |name: &String| goal.services.contains_key(name) || changes.iter().any(|change| change.service == *name);
            self.printer.print(self.status.services.iter().filter(|service| is_shown(&service.name)));
            if self.is_open() && self.transfers_reported_at.elapsed() >= super::transfers::INTERVAL {
                Box::pin(super::transfers::report(&self.session.client, &self.status)).await;
                self.transfers_reported_at = Instant::now();
            }
        }
        if is_done(&standing) {
            if let Some(release) = self.release.record().filter(|release| release.status == ReleaseStatus::Succeeded)
                && !release.outcome.is_empty()
            {
                note(&format!("warning: {}", printable(&release.outcome)));
            }
            if self.release.record().is_some_and(|release| release.status == ReleaseStatus::Superseded) {
                note(&format!("warning: {}", self.successor()));
            }
            return Ok(Some(Ending::Reached));
        }
        let failure = match (standing, expired) {
            (Standing::Failed(cause), _) => Some(Box::pin(self.explain(&cause)).await),
            (Standing::Superseded, _) => bail!(self.successor()),
            (_, Some(timeout)) => {
                let open = unready(self.status.services.iter().filter(|service| goal.awaits(service)));
                let reason = if open.is_empty() { "containers are still being replaced" } else { &open };
                Some(format!("the project is not ready after {} s: {reason}", timeout.as_secs()))
            }
            _ if self.is_open() => None,
            _ => Box::pin(self.obstacle()).await?,
        };
        Ok(failure.map(Ending::Failed))
    }

    async fn explain(&self, cause: &ReleaseFailure) -> String {
        let client = &self.session.client;
        let text = Box::pin(failure::explain(client, cause)).await;
        if let Some(release) = self.release.record()
            && let Some(details) = Box::pin(failure::unhealthy_container(client, cause, release)).await
        {
            return format!("{text}\n\n{details}");
        }
        text
    }

    /// Waits a moment for a change of the project.
    async fn refresh(&mut self) -> anyhow::Result<()> {
        let client = &self.session.client;
        let Release { project, response, job_view, .. } = &mut *self.release;
        let project = project.as_str();
        if let Some(view) = job_view {
            self.status = Box::pin(view.next_status()).await?;
        } else {
            let index = self.index;
            if index > 0 {
                let awaited = self.status.services.iter().filter(|service| self.goal.awaits(service)).count();
                tokio::time::sleep(pause(self.began.elapsed(), awaited, self.goal.services.len())).await;
            }
            let found = retry(|| client.project_after(project, index, POLL_INTERVAL)).await?;
            self.index = found.index;
            self.status = found.value;
        }
        let Some((own, latest)) = response.release.as_ref().zip(self.status.latest_release.as_ref()) else { return Ok(()) };
        let number = own.number;
        if latest.number == number && latest.rollback.is_none() {
            self.skipped_steps = skipped_steps(&self.status.services);
        }
        if latest.number >= number {
            let stored = if latest.number == number { latest.clone() } else { retry(|| client.release(project, number)).await? };
            // A finished release that has only started containers gives its number to the next one.
            let is_same = own.cause != ReleaseCause::Start || stored.submit_time == own.submit_time;
            response.release = is_same.then_some(stored);
        }
        Ok(())
    }

    fn standing(&self) -> Standing {
        self.goal.standing(self.release.record(), &self.status.services)
    }

    fn is_open(&self) -> bool {
        self.release.record().is_some_and(|release| release.status.is_open())
    }

    fn successor(&self) -> String {
        let own = self.release.record().map(|release| release.number);
        match self.status.latest_release.as_ref().filter(|latest| Some(latest.number) != own) {
            Some(latest) => {
                let author = latest.author.as_ref().map(|author| format!(" by {author}")).unwrap_or_default();
                format!("release {}{author} has superseded this one; `pannier compose history` shows its result", latest.number)
            }
            None => "someone else has changed or stopped the project meanwhile; `pannier compose ps` shows its services".to_owned(),
        }
    }

    /// The servers ignore the `HEALTHCHECK` of an image until it has passed. Docker waits for it, so the nodes are asked.
    async fn add_checks_of_images(&mut self) -> anyhow::Result<()> {
        let (client, goal) = (&self.session.client, self.goal);
        let checked = self.status.services.iter().filter(|service| goal.needs_health(&service.name));
        let jobs: BTreeSet<String> = checked.map(|service| service.job_id.clone()).collect();
        for job in &jobs {
            let mut rows = retry(|| client.job_allocations(job, false)).await?;
            rows.retain(|row| is_running(row) && goal.needs_health(&row.task_group));
            for (row, state) in States::default().fetch(client, rows).await {
                let State::Running(health @ (Health::Starting | Health::Healthy)) = &state else { continue };
                let Some(service) = self.status.services.iter_mut().find(|service| service.name == row.task_group) else { continue };
                let Some(container) = service.containers.iter_mut().find(|container| container.alloc_id == row.id) else { continue };
                container.state = state.to_string();
                container.healthy = *health == Health::Healthy;
                service.healthy &= container.healthy;
            }
        }
        Ok(())
    }

    async fn obstacle(&mut self) -> anyhow::Result<Option<String>> {
        let (client, goal, all) = (&self.session.client, self.goal, &self.status.services);
        for service in all.iter().filter(|service| !service.started && goal.awaits(service)) {
            let since = self.waiting_since.entry(service.name.clone()).or_insert_with(Instant::now);
            if since.elapsed() >= OBSTACLE_PATIENCE {
                *since = Instant::now();
                if let Some(reason) = retry(|| Box::pin(failure::obstacle(client, service))).await? {
                    return Ok(Some(reason));
                }
            }
        }
        Ok(None)
    }

    async fn cancel(&mut self) -> anyhow::Result<()> {
        let Some(number) = self.release.record().filter(|release| release.rollback.is_none()).map(|release| release.number) else {
            return Ok(());
        };
        let (client, project) = (&self.session.client, &self.release.project);
        retry(|| client.cancel_release(project, number)).await?;
        Box::pin(self.refresh()).await
    }

    /// Follows the rollback, if there is one. Returns what has become of the project.
    async fn go_back(&mut self) -> anyhow::Result<Option<String>> {
        if self.release.may_cancel && self.is_open() {
            Box::pin(self.cancel()).await?;
        }
        let Some(release) = self.release.record() else { return Ok(None) };
        if release.status == ReleaseStatus::Failed {
            return Ok(Some(printable(&release.outcome)));
        }
        let Some(rollback) = &release.rollback else { return Ok(Some(LEFT.to_owned())) };
        if !rollback.stopped {
            note("Rolling back to the previous version:");
        }
        let mut printer = Printer::new(self.session.style);
        let mut started_at = Instant::now();
        loop {
            let services = &self.status.services;
            printer.print(services.iter());
            if services.iter().any(|service| !service.started) || services.iter().all(|service| service.healthy) {
                started_at = Instant::now();
            }
            if let Some(release) = self.release.record().filter(|release| release.waiting) {
                return Ok(Some(printable(&release.outcome)));
            }
            // A failure soon ends the rollback, or makes it try something else.
            let may_leave = services.iter().all(|service| service.failure.is_none());
            if !self.is_open() || (may_leave && started_at.elapsed() >= RESTORED_CHECK_PATIENCE) {
                return Ok(Box::pin(self.result_of_rollback()).await);
            }
            Box::pin(self.refresh()).await?;
        }
    }

    async fn result_of_rollback(&self) -> Option<String> {
        let release = self.release.record()?;
        let rollback = release.rollback.as_ref()?;
        if self.status.latest_release.as_ref().is_some_and(|latest| latest.number > release.number) {
            return Some(format!("The project was rolling back, and {}.", self.successor()));
        }
        if rollback.misses_sites {
            return Some(printable(&release.outcome));
        }
        let unhealthy = at_fault(self.status.services.iter().filter(|service| !service.healthy));
        let has_flag = self.release.may_cancel && release.cause == ReleaseCause::Files && !self.goal.is_quiet;
        let hint = if has_flag { " `--no-rollback` leaves a failed project as it is." } else { "" };
        let mut text = match &rollback.failure {
            _ if rollback.stopped => format!("The project was stopped, and its volumes are kept.{hint}"),
            None if !self.is_open() => format!("The previous version runs again.{hint}"),
            Some(cause) if !matches!(cause.code, FailureCode::Unhealthy | FailureCode::Overdue) => {
                format!(
                    "The previous version is registered again, but does not run: {}",
                    failure::explain(&self.session.client, cause).await
                )
            }
            None if unhealthy.is_empty() => format!("The previous version runs again, and is still being observed. {GOES_ON}"),
            Some(_) if unhealthy.is_empty() => return Some(printable(&release.outcome)),
            _ => format!(
                "The previous version runs again, but has not passed its health check: {unhealthy}. `pannier compose ps` shows its state."
            ),
        };
        if release.changes.iter().any(|change| change.action == ServiceAction::Repeated && !self.skipped_steps.contains(&change.service)) {
            text += "\nA migration that has run is not undone.";
        }
        for service in &rollback.not_started {
            text += &format!("\nThe service {service:?} had ended, and was not run again; `pannier compose start {service}` runs it.");
        }
        for service in &rollback.spared {
            text += &format!("\nThe service {service:?} keeps its new version, because its new image may have upgraded its data.");
        }
        if !rollback.spared.is_empty() {
            let number = rollback.release.map_or_else(|| "NUMBER".to_owned(), |number| number.to_string());
            text += &format!(
                "\n`pannier compose rollback {number}` rolls that back, too. If two versions may use a volume at once, unlike that of a \
                 database, give it `x-pannier: {{shared: true}}`."
            );
        }
        Some(text)
    }
}

fn skipped_steps(services: &[ProjectService]) -> BTreeSet<String> {
    let skipped = services.iter().filter(|service| service.started && service.healthy && service.containers.is_empty());
    skipped.map(|service| service.name.clone()).collect()
}

/// Pauses keep the requests from slowing the start. Only the last one delays the command, so they shrink as the services become ready.
fn pause(waited: Duration, awaited: usize, services: usize) -> Duration {
    let longest = waited / PART_OF_WAIT;
    let shortened = longest * awaited.max(1) as u32 / services.max(1) as u32;
    shortened.min(POLL_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_wire::types::project::ProjectContainer;

    #[test]
    fn a_step_is_skipped_if_it_is_done_without_a_container() {
        let done = |name: &str| ProjectService { name: name.to_owned(), started: true, healthy: true, ..ProjectService::default() };
        let ran = ProjectService { containers: vec![ProjectContainer::default()], ..done("ran") };
        let waiting = ProjectService { name: "waiting".to_owned(), ..ProjectService::default() };
        assert_eq!(skipped_steps(&[done("skipped"), ran, waiting]), BTreeSet::from(["skipped".to_owned()]));
    }

    #[test]
    fn the_pause_shrinks_with_the_awaited_services_and_grows_with_the_wait() {
        for (seconds, awaited, services, milliseconds) in
            [(1, 50, 50, 50), (1, 10, 50, 10), (1, 0, 50, 1), (1, 0, 0, 50), (600, 1, 50, 200)]
        {
            assert_eq!(pause(Duration::from_secs(seconds), awaited, services), Duration::from_millis(milliseconds));
        }
    }
}

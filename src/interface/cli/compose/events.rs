//! `compose events`: prints the events of a project's tasks in Docker's terms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::control::{Selected, Selection};
use super::deployed::{DeployedProject, number};
use super::names::full_name;
use super::service_state::{has_ended, task};
use crate::exit::{Exit, Outcome};
use crate::logs::pages;
use crate::output::note;
use crate::output::print_verbatim;
use crate::style::printable;
use crate::wait::retry;
use pannier_client::{Client, ClientError};
use pannier_model::event_kind;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::task::TaskEvent;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Print the events of containers as they happen
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose events\n  pannier compose events --json --since 1h web")]
pub struct EventsArgs {
    /// Print each event as a line of JSON
    #[arg(long)]
    json: bool,
    /// Begin at this time, or this long ago; each container keeps only its last events
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Timestamp>,
    /// End at this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Timestamp>,
    #[command(flatten)]
    selection: Selection,
}

/// Events are ordered by their time.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Event {
    #[serde(skip)]
    at: Timestamp,
    time: String,
    r#type: &'static str,
    action: &'static str,
    id: String,
    service: String,
    attributes: BTreeMap<&'static str, String>,
}

fn parse_time(text: &str) -> Result<Timestamp, String> {
    Timestamp::from_rfc3339(&pages::time(text)?).ok_or_else(|| "the time is out of range".to_owned())
}

impl EventsArgs {
    pub async fn run(self) -> Outcome {
        let Selected { session, mut project, .. } = self.selection.find().await?;
        let client = &session.client;
        let services = &self.selection.services;
        let mut seen = BTreeSet::new();
        let mut earlier = containers(client, &project, services).await?;
        // The clock of a node may differ from this one, so the time does not tell which events are new.
        if self.since.is_none() && self.until.is_none() {
            seen.extend(stored(&project, &earlier).iter().map(Event::key));
        }
        loop {
            let is_last = self.until.is_some_and(|until| until <= Timestamp::now());
            let current = retry(|| containers(client, &project, services)).await?;
            warn_of_gaps(&project, &earlier, &current);
            let events = stored(&project, &current);
            earlier = current;
            for event in events.iter().filter(|event| self.includes(event.at) && !seen.contains(&event.key())) {
                let line = if self.json { serde_json::to_string(event)? } else { event.line() };
                print_verbatim(&line)?;
            }
            if is_last {
                return Ok(Exit::Ok);
            }
            seen = events.iter().map(Event::key).collect();
            tokio::time::sleep(POLL_INTERVAL).await;
            let found = DeployedProject::find(client, &project.name).await;
            match found {
                Ok(changed) => project = changed,
                // The request for the events waits for the agent.
                Err(error) if error.downcast_ref::<ClientError>().is_some_and(ClientError::is_transient) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn includes(&self, at: Timestamp) -> bool {
        self.since.is_none_or(|since| since <= at) && self.until.is_none_or(|until| at <= until)
    }
}

impl Event {
    fn key(&self) -> (Timestamp, String, &'static str) {
        (self.at, self.id.clone(), self.action)
    }

    fn line(&self) -> String {
        let attributes: Vec<String> = self.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
        printable(&format!("{} {} {} {} ({})", self.time, self.r#type, self.action, self.id, attributes.join(", ")))
    }
}

/// Replaced containers are included.
async fn containers(client: &Client, project: &DeployedProject, services: &[String]) -> Result<Vec<AllocationListStub>, ClientError> {
    let mut all = Vec::new();
    for job in &project.jobs {
        all.extend(client.job_allocations(&job.id, false).await?);
    }
    all.retain(|container| services.is_empty() || services.contains(&container.task_group));
    Ok(all)
}

/// A node reports only the last events of a task, and a purged job has none.
fn warn_of_gaps(project: &DeployedProject, earlier: &[AllocationListStub], current: &[AllocationListStub]) {
    let find = |id: &str| earlier.iter().find(|old| old.id == id).map(events_of).unwrap_or_default();
    let overflowed = current.iter().filter(|container| has_gap(find(&container.id), events_of(container)));
    let purged = earlier.iter().filter(|old| !has_ended(old) && current.iter().all(|container| container.id != old.id));
    for container in overflowed.chain(purged) {
        let name = full_name(project, &container.task_group, number(container));
        note(&format!("warning: events of {name} may be missing; `pannier compose ps -a` shows its state"));
    }
}

fn events_of(container: &AllocationListStub) -> &[TaskEvent] {
    task(container).map_or(&[][..], |state| &state.events)
}

fn has_gap(earlier: &[TaskEvent], current: &[TaskEvent]) -> bool {
    let is_complete = current.first().is_none_or(|first| first.r#type == event_kind::RECEIVED);
    !is_complete && earlier.last().is_none_or(|last| !current.contains(last))
}

fn stored(project: &DeployedProject, containers: &[AllocationListStub]) -> BTreeSet<Event> {
    let mut events = BTreeSet::new();
    for container in containers {
        for event in events_of(container) {
            let Some(action) = action(event) else { continue };
            let service = container.task_group.clone();
            let mut attributes = BTreeMap::from([("name", full_name(project, &service, number(container)))]);
            if event.r#type == event_kind::TERMINATED {
                attributes.insert("exitCode", event.exit_code.to_string());
            }
            let at = Timestamp(event.time);
            events.insert(Event { at, time: at.rfc3339(), r#type: "container", action, id: container.id.clone(), service, attributes });
        }
    }
    events
}

/// `None` for an event that Docker does not have.
fn action(event: &TaskEvent) -> Option<&'static str> {
    let has_detail = |name: &str, value: &str| event.details.get(name).is_some_and(|own| own == value);
    Some(match event.r#type.as_str() {
        event_kind::RECEIVED => "create",
        event_kind::STARTED => "start",
        event_kind::KILLING | event_kind::SIGNALING => "kill",
        event_kind::TERMINATED => "die",
        event_kind::STOPPED if has_detail(event_kind::REQUESTED_DETAIL, "true") => "stop",
        event_kind::KILLED => "destroy",
        event_kind::RESTART_SIGNALED => "restart",
        event_kind::PAUSED | event_kind::SUSPENDED => "pause",
        event_kind::RESUMED | event_kind::SUSPENSION_ENDED => "unpause",
        event_kind::PROCESS_KILLED => "oom",
        event_kind::CHECK if has_detail("status", "passing") => "health_status: healthy",
        event_kind::CHECK if has_detail("status", "critical") => "health_status: unhealthy",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_without_a_common_event_have_a_gap() {
        let at = |time| TaskEvent { time, ..TaskEvent::default() };
        assert!(!has_gap(&[at(1), at(2)], &[at(2), at(3)]));
        assert!(has_gap(&[at(1), at(2)], &[at(4), at(5)]));
        assert!(!has_gap(&[], &[TaskEvent { r#type: event_kind::RECEIVED.to_owned(), ..at(1) }]));
    }
}

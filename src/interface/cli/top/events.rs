//! The newest events of the cluster, from its event stream.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::progress::short;
use pannier_client::{ApiRequest, Client, ClientError, Rows};
use pannier_model::event_kind;
use pannier_util::clock::Timestamp;
use pannier_wire::types::event::{Event, EventPayload};
use pannier_wire::types::job::JobListStub;
use pannier_wire::types::node::NodeEvent;
use pannier_wire::types::task::TaskEvent;

/// The first request begins this many indexes before the newest one.
const MAX_CHANGES: u64 = 300;
const MAX_LINES: usize = 500;

/// A stream that sends nothing for this time has sent all past events.
const IDLE_TIME: Duration = Duration::from_millis(200);
/// Time limit for one read, because new events may arrive without a pause.
const MAX_TIME: Duration = Duration::from_millis(500);

const TOPICS: [&str; 4] = ["Job", "Allocation", "Deployment", "Node"];

/// Ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventLine {
    pub at: Timestamp,
    pub subject: String,
    pub text: String,
}

#[derive(Default)]
pub struct Events {
    /// Where the next request begins; 0 before the first one.
    next_index: u64,
    /// A set, because the events of a task are part of each later event of its allocation.
    lines: BTreeSet<EventLine>,
}

impl Events {
    /// Requests the events since the last call. Returns the newest first.
    pub async fn read(&mut self, client: &Client) -> Result<Vec<EventLine>, ClientError> {
        if self.next_index == 0 {
            let request = ApiRequest::get(&["jobs"]).rows(&Rows { per_page: 1, ..Rows::default() });
            let newest = client.fetch_indexed::<Option<Vec<JobListStub>>>(request).await?.index;
            self.next_index = newest.saturating_sub(MAX_CHANGES).max(1);
        }
        let mut batches = client.events(&TOPICS.map(|topic| format!("{topic}:*")), self.next_index).await?;
        let end = Instant::now() + MAX_TIME;
        while let Ok(batch) = timeout_at(end.min(Instant::now() + IDLE_TIME), batches.next()).await {
            let Some(batch) = batch? else { break };
            self.next_index = self.next_index.max(batch.index + 1);
            self.lines.extend(batch.events.iter().flat_map(describe));
        }
        while self.lines.len() > MAX_LINES {
            self.lines.pop_first();
        }
        Ok(self.lines.iter().rev().cloned().collect())
    }
}

/// An event contains the whole object, with everything that has happened to it.
fn describe(event: &Event) -> Vec<EventLine> {
    // The client reads these types from bytes. Reading them from a value would add their decoders to the program again.
    let Ok(payload) = serde_json::from_slice(event.payload.to_string().as_bytes()) else { return Vec::new() };
    match (payload, event.r#type.as_str()) {
        (EventPayload { job: Some(job), .. }, "JobRegistered") => {
            vec![EventLine {
                at: Timestamp(job.submit_time),
                subject: event.key.clone(),
                text: format!("version {} was submitted", job.version),
            }]
        }
        (EventPayload { deployment: Some(deployment), .. }, "DeploymentStatusUpdate" | "DeploymentPromotion") => {
            let text = format!("deployment of version {}: {}", deployment.job_version, deployment.status_description);
            vec![EventLine { at: Timestamp(deployment.modify_time), subject: event.filter_keys.first().cloned().unwrap_or_default(), text }]
        }
        (EventPayload { allocation: Some(allocation), .. }, _) => {
            let subject = format!("{} {}", allocation.name, short(&event.key));
            let events = allocation.task_states.iter().flat_map(|(task, state)| state.events.iter().map(move |event| (task, event)));
            let events = events.filter(|(_, event)| !event_kind::is_preparation(&event.r#type));
            let line = |(task, event): (&String, &TaskEvent)| EventLine {
                at: Timestamp(event.time),
                subject: subject.clone(),
                text: format!("{task}: {}: {}", event.r#type, event.display_message),
            };
            events.map(line).collect()
        }
        (EventPayload { node: Some(node), .. }, _) => {
            let line = |event: &NodeEvent| {
                let at = event.timestamp.as_deref().and_then(Timestamp::from_rfc3339)?;
                Some(EventLine { at, subject: node.name.clone(), text: event.message.clone() })
            };
            node.events.iter().filter_map(line).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_of_a_task_is_one_line_however_often_it_is_sent() {
        let event = |count: usize| -> Event {
            let events = [("Received", 1), ("Started", 2), ("Terminated", 3)]
                .map(|(kind, time)| json!({"Type": kind, "Time": time, "DisplayMessage": "m"}));
            let allocation = json!({"Name": "web.g[0]", "TaskStates": {"t": {"Events": events[..count]}}});
            serde_json::from_value(
                json!({"Topic": "Allocation", "Type": "AllocationUpdated", "Key": "0a1b2c3d-0", "Payload": {"Allocation": allocation}}),
            )
            .unwrap()
        };
        let lines: BTreeSet<EventLine> = [event(2), event(3)].iter().flat_map(describe).collect();
        let lines: Vec<_> = lines.iter().map(|line| (line.subject.as_str(), line.text.as_str())).collect();
        assert_eq!(lines, [("web.g[0] 0a1b2c3d", "t: Started: m"), ("web.g[0] 0a1b2c3d", "t: Terminated: m")]);
    }
}

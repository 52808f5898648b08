//! Follows the output of all instances of a job, including those that start later. Each line begins with the name of its instance.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinSet;

use super::tail::From;
use crate::output::note;
use crate::output::print_verbatim;
use crate::progress::short;
use crate::resolve::JobTarget;
use crate::style::{Paint, Style};
use pannier_client::{ApiRequest, Client, ClientError, LogRequest};
use pannier_wire::log_lines::{LogLine, LogLines};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::status::{DesiredStatus, JobStatus, TaskRunState};

/// Duration of a blocking query.
const WAIT: Duration = Duration::from_secs(30);
/// A stream without output for this time has sent all of its earlier output.
const IDLE_TIME: Duration = Duration::from_millis(300);
/// Time limit for collecting the earlier output of all streams before it is sorted.
const MAX_BACKLOG_TIME: Duration = Duration::from_secs(5);

/// The requested output.
pub struct Selection {
    /// `None` means all groups.
    pub group: Option<String>,
    /// `None` means all tasks.
    pub task: Option<String>,
    pub streams: Vec<&'static str>,
    pub from: From,
}

/// The output of a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    allocation: String,
    task: String,
    stream: &'static str,
}

enum OutputEvent {
    Line {
        name: String,
        colour: usize,
        line: LogLine,
    },
    /// The output from before the start has been sent.
    CaughtUp,
}

/// Prints until the job has ended, or the output is closed.
///
/// # Errors
/// When the job's allocations cannot be listed, or the output is closed.
pub async fn follow(target: &JobTarget, style: Style, selection: &Selection) -> anyhow::Result<()> {
    let JobTarget { client, id } = target;
    let (sender, mut events) = channel(1024);
    let mut followed = BTreeSet::new();
    let mut readers = JoinSet::new();
    let mut response = list(client, id, 0).await?;
    let shown_first = initial_allocations(&response.value);
    let old = spawn_readers(&mut readers, &mut followed, client, &shown_first, selection, selection.from, &sender);
    // Allocations that had ended before are not followed.
    let already_ended: BTreeSet<String> =
        response.value.iter().filter(|row| row.client_status.is_terminal()).map(|row| row.id.clone()).collect();
    print_in_order(&mut events, old, selection.from, style).await?;
    loop {
        tokio::select! {
            Some(event) = events.recv() => if let OutputEvent::Line { name, colour, line } = event {
                print_verbatim(&format_line(&name, colour, &line, style))?;
            },
            // This may have been the last stream.
            Some(_) = readers.join_next() => {}
            changed = list(client, id, response.index) => {
                response = changed?;
                let rows: Vec<_> = response.value.iter().filter(|row| !already_ended.contains(&row.id)).cloned().collect();
                spawn_readers(&mut readers, &mut followed, client, &rows, selection, From::Start, &sender);
            }
        }
        if readers.is_empty()
            && events.is_empty()
            && response.value.iter().all(|row| row.client_status.is_terminal())
            && is_stopped(client, id).await
        {
            note("The job has ended.");
            return Ok(());
        }
    }
}

type Listing = pannier_client::Indexed<Vec<AllocationListStub>>;

async fn list(client: &Client, id: &str, index: u64) -> Result<Listing, ClientError> {
    let request = ApiRequest::get(&["job", id, "allocations"]).wait_beyond(index, WAIT);
    let response = client.fetch_indexed::<Option<Vec<AllocationListStub>>>(request).await?;
    Ok(Listing { index: response.index, next_token: response.next_token, value: response.value.unwrap_or_default() })
}

pub async fn is_stopped(client: &Client, id: &str) -> bool {
    // A deleted job has ended, too. Other errors can be temporary.
    match client.job(id).await {
        Ok(job) => job.stop || job.status == JobStatus::Dead,
        Err(error) => error.is_not_found(),
    }
}

/// The first allocations to show: those that should run, or if there are none, the newest ones.
fn initial_allocations(rows: &[AllocationListStub]) -> Vec<AllocationListStub> {
    let live = |row: &&AllocationListStub| !row.client_status.is_terminal() && row.desired_status == DesiredStatus::Run;
    let newest = rows.iter().map(|row| row.create_index).max();
    let any = rows.iter().any(|row| live(&row));
    rows.iter().filter(|row| if any { live(row) } else { Some(row.create_index) == newest }).cloned().collect()
}

/// Starts to follow new streams, and returns their number.
fn spawn_readers(
    readers: &mut JoinSet<()>,
    followed: &mut BTreeSet<Source>,
    client: &Client,
    rows: &[AllocationListStub],
    selection: &Selection,
    from: From,
    sender: &Sender<OutputEvent>,
) -> usize {
    let before = followed.len();
    for row in rows.iter().filter(|row| selection.group.as_ref().is_none_or(|group| *group == row.task_group)) {
        let started = row
            .task_states
            .iter()
            .filter(|(task, state)| state.state != TaskRunState::Pending && selection.task.as_ref().is_none_or(|name| name == *task));
        for (task, _) in started {
            for stream in &selection.streams {
                let source = Source { allocation: row.id.clone(), task: task.clone(), stream };
                if followed.insert(source.clone()) {
                    let name = name(row, &source);
                    readers.spawn(read(client.clone(), source, from, name, colour(row), sender.clone()));
                }
            }
        }
    }
    followed.len() - before
}

/// An instance has the same colour in all versions.
pub fn colour(row: &AllocationListStub) -> usize {
    row.name.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(usize::from(byte)))
}

/// The beginning of a line, such as `web[0] 1a2b3c4d out`. It has the task's name if there are several tasks.
fn name(row: &AllocationListStub, source: &Source) -> String {
    let instance = row.name.strip_prefix(&format!("{}.", row.job_id)).unwrap_or(&row.name);
    let task = if row.task_states.len() > 1 { format!(" {}", source.task) } else { String::new() };
    format!("{instance} {}{task} {}", short(&source.allocation), &source.stream[3..])
}

async fn read(client: Client, source: Source, from: From, name: String, colour: usize, sender: Sender<OutputEvent>) {
    let Source { allocation, task, stream } = source;
    let request = LogRequest { task, stream, follow: true, bytes_from_end: from.bytes_from_end(), times: true };
    let mut lines = LogLines::default();
    let mut is_caught_up = false;
    let mut is_first_cut = request.bytes_from_end.is_some();
    match client.logs(&allocation, &request).await {
        Err(error) => note(&format!("{name}: {error}")),
        Ok(mut frames) => loop {
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = tokio::time::sleep(IDLE_TIME), if !is_caught_up => {
                    is_caught_up = true;
                    let _ = sender.send(OutputEvent::CaughtUp).await;
                    continue;
                }
            };
            let frame = match frame {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => {
                    note(&format!("{name}: {error}"));
                    break;
                }
            };
            for line in lines.push(&frame) {
                // The first line is incomplete, unless this is the beginning of the log.
                let is_cut = std::mem::take(&mut is_first_cut) && frame.offset > frame.data.len() as u64;
                if !is_cut && sender.send(OutputEvent::Line { name: name.clone(), colour, line }).await.is_err() {
                    return;
                }
            }
        },
    }
    if let Some(line) = lines.rest() {
        let _ = sender.send(OutputEvent::Line { name, colour, line }).await;
    }
    if !is_caught_up {
        let _ = sender.send(OutputEvent::CaughtUp).await;
    }
}

/// Prints the earlier output of `count` streams, sorted by time.
async fn print_in_order(events: &mut Receiver<OutputEvent>, count: usize, from: From, style: Style) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    let mut caught_up = 0;
    let deadline = tokio::time::Instant::now() + MAX_BACKLOG_TIME;
    while caught_up < count {
        match tokio::time::timeout_at(deadline, events.recv()).await {
            Ok(Some(OutputEvent::Line { name, colour, line })) => lines.push((name, colour, line)),
            Ok(Some(OutputEvent::CaughtUp)) => caught_up += 1,
            Ok(None) | Err(_) => break,
        }
    }
    // A stable sort keeps the order of lines within a stream.
    lines.sort_by_key(|(_, _, line)| line.at);
    let skipped = match from {
        From::LastLines(most) => lines.len().saturating_sub(most),
        _ => 0,
    };
    let text: String = lines[skipped..].iter().map(|(name, colour, line)| format_line(name, *colour, line, style) + "\n").collect();
    if !text.is_empty() {
        print_verbatim(&text)?;
    }
    Ok(())
}

fn format_line(name: &str, colour: usize, line: &LogLine, style: Style) -> String {
    format!("{} {}", style.paint(Paint::Name(colour), &format!("{name} |")), line.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_prefixed_with_their_instance() {
        let row: AllocationListStub = serde_json::from_value(serde_json::json!({
            "ID": "0a1b2c3d-0000-0000-0000-000000000000", "Name": "shop.web[2]", "JobID": "shop", "TaskStates": {"app": {}}}))
        .unwrap();
        let source = |task: &str| Source { allocation: row.id.clone(), task: task.into(), stream: "stderr" };
        assert_eq!(name(&row, &source("app")), "web[2] 0a1b2c3d err");
        let both =
            AllocationListStub { task_states: ["app", "log"].map(|task| (task.to_owned(), Default::default())).into(), ..row.clone() };
        assert_eq!(name(&both, &source("log")), "web[2] 0a1b2c3d log err");
        let line = LogLine { text: "ready".to_owned(), ..LogLine::default() };
        assert_eq!(format_line("web[2]", 0, &line, Style::PLAIN), "web[2] | ready");
    }

    #[test]
    fn live_allocations_are_shown_first_or_else_the_newest() {
        let row = |id: &str, status: &str, create_index: u64| AllocationListStub {
            id: id.into(),
            client_status: status.into(),
            desired_status: "run".into(),
            create_index,
            ..AllocationListStub::default()
        };
        let ids = |rows: &[AllocationListStub]| initial_allocations(rows).iter().map(|row| row.id.clone()).collect::<Vec<_>>();
        assert_eq!(ids(&[row("a", "failed", 1), row("b", "running", 2), row("c", "pending", 2)]), ["b", "c"]);
        assert_eq!(ids(&[row("a", "failed", 1), row("b", "failed", 2)]), ["b"]);
    }
}

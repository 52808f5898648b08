//! `job scaling-events`: how the counts of a job's groups changed.

use std::collections::BTreeMap;

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::table::Table;
use crate::{nomad, resolve, time};
use pannier_wire::types::job_fields::JobDocument;
use pannier_wire::types::scale::ScaleStatus;

/// List the latest changes of a job's counts, with their reasons
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job scaling-events web
  pannier job scaling-events -json web")]
pub struct ScalingEventsArgs {
    /// Id of the job, or the beginning of it
    #[arg(value_name = "JOB")]
    job: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ScalingEventsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let status = client.job_scale_status(&id).await?;
        let table = event_table(&status);
        show(self.json, &status.task_groups.iter().map(|(name, group)| (name, &group.events)).collect::<BTreeMap<_, _>>(), || {
            let table = table.for_nomad("Task Group|Count|PrevCount|Date");
            if nomad::is_active() { table.render(session.style) } else { table.render_or("No events found", session.style) }
        })?;
        Ok(Exit::Ok)
    }
}

/// For `job status`: each group with a `scaling` block, and its newest event.
pub fn latest_table(job: &JobDocument, status: &ScaleStatus) -> Table {
    let mut table = Table::new(["Task Group", "Count", "Min", "Max", "Date", "Latest Event"]);
    for (name, block) in job.scaling_blocks() {
        let Some(group) = status.task_groups.get(name) else { continue };
        // A problem is shown until its end. The leader's events about both have a `state`.
        let problem = group
            .events
            .iter()
            .find(|event| event.meta.as_ref().is_some_and(|meta| meta.contains_key("state")))
            .filter(|event| event.error);
        let (date, text) = match problem.or(group.events.first()) {
            Some(event) => {
                let change = event.count.map(|count| format!("{} to {count}: ", event.previous_count)).unwrap_or_default();
                (time::at(i64::try_from(event.time).unwrap_or(0)), change + &event.message)
            }
            None => ("-".to_owned(), "-".to_owned()),
        };
        let bound = |key: &str| block[key].as_u64().unwrap_or(0).into();
        table.row([name.into(), group.desired.into(), bound("Min"), bound("Max"), date.into(), text.into()]);
    }
    table
}

/// Newest first.
fn event_table(status: &ScaleStatus) -> Table {
    let mut events: Vec<_> =
        status.task_groups.iter().flat_map(|(name, group)| group.events.iter().map(move |event| (name, event))).collect();
    events.sort_by_key(|(_, event)| std::cmp::Reverse(event.time));
    let mut table = Table::new(["Task Group", "Count", "PrevCount", "Error", "Message", "Date"]);
    for (group, event) in events {
        table.row([
            group.into(),
            event.count.map_or("-".into(), Into::into),
            event.previous_count.into(),
            event.error.into(),
            (&event.message).into(),
            time::at(i64::try_from(event.time).unwrap_or(0)).into(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::style::Style;

    #[test]
    fn newest_first_over_all_groups() {
        let status: ScaleStatus = serde_json::from_value(serde_json::json!({"TaskGroups": {
            "api": {"Events": [{"Count": 3, "PreviousCount": 1, "Message": "busy", "Time": 1_000_000_000}]},
            "web": {"Events": [{"Error": true, "PreviousCount": 2, "Message": "no metrics", "Time": 2_000_000_000}]},
        }}))
        .unwrap();
        assert_eq!(
            event_table(&status).render(Style::PLAIN),
            "Task Group  Count  PrevCount  Error  Message     Date\n\
             web         -      2          true   no metrics  1970-01-01T00:00:02Z\n\
             api         3      1          false  busy        1970-01-01T00:00:01Z"
        );
    }
}

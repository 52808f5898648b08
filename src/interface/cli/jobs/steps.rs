//! Renders the steps of a workflow, and their changes while a command waits.

use std::collections::BTreeMap;

use crate::style::{Style, printable};
use crate::table::{Cell, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::job::JobSummary;
use pannier_wire::types::status::StepState;
use pannier_wire::types::step_rows::{self, StepRow};

/// Number of steps that are shown without `-verbose`.
const MAX_SHOWN: usize = 20;

/// The steps of a job. There are none if it is no workflow.
pub struct Steps<'a> {
    rows: Vec<StepRow<'a>>,
    limit: usize,
}

impl<'a> Steps<'a> {
    pub fn of(summary: &'a JobSummary, verbose: bool) -> Self {
        Self { rows: step_rows::rows(&summary.steps, summary.condition.as_ref()), limit: if verbose { usize::MAX } else { MAX_SHOWN } }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The groups in the table. `None` if it leaves none out.
    pub fn shown_groups(&self) -> Option<Vec<&'a String>> {
        (self.rows.len() > self.limit).then(|| step_rows::excerpt(&self.rows, self.limit).iter().map(|row| &row.step.group).collect())
    }

    pub fn render(&self, style: Style, now: Timestamp) -> String {
        let mut table = Table::new(["Stage", "Step", "State", "Instances", "Duration", "Dependencies"]);
        for row in step_rows::excerpt(&self.rows, self.limit) {
            table.row([
                row.stage.to_string().into(),
                (&row.step.group).into(),
                Cell::status(row.state()),
                row.instances().into(),
                row.duration(now).into(),
                row.dependencies().into(),
            ]);
        }
        let (table, total) = (table.render(style), self.rows.len());
        if total <= self.limit {
            return table;
        }
        format!("{table}\n{} of {total} steps are shown ({}); `job status -verbose` shows all", self.limit, step_rows::counts(&self.rows))
    }
}

/// Remembers the states that were reported.
#[derive(Default)]
pub struct StepChanges(BTreeMap<String, StepState>);

impl StepChanges {
    /// The table at first, and later a line for each step whose state has changed. `None` if there is nothing to report.
    pub fn report(&mut self, summary: &JobSummary, style: Style) -> Option<String> {
        let (steps, now, is_first) = (Steps::of(summary, false), Timestamp::now(), self.0.is_empty());
        let mut lines = Vec::new();
        for row in steps.rows.iter().filter(|row| !row.is_stopped) {
            let step = row.step;
            if self.0.insert(step.group.clone(), step.state.clone()).as_ref() == Some(&step.state) {
                continue;
            }
            let what = match step.state {
                StepState::Running => "is running".to_owned(),
                StepState::Succeeded if step.started_at == 0 => "has succeeded".to_owned(),
                StepState::Succeeded => format!("has succeeded in {}", row.duration(now)),
                _ => step.reason.clone(),
            };
            lines.push(printable(&format!("Step {:?} {what}", step.group)));
        }
        if lines.is_empty() {
            return None;
        }
        if is_first {
            return Some(steps.render(style, now));
        }
        if lines.len() > MAX_SHOWN {
            return Some(format!("Steps: {}", step_rows::counts(&steps.rows)));
        }
        Some(lines.join("\n"))
    }
}

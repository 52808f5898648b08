//! Evaluations in Nomad's form.

use super::{allocation, id};
use crate::jobs::failures;
use crate::jobs::status::evaluation_table;
use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::evaluation::Evaluation;
use pannier_wire::types::status::EvalStatus;

pub fn table(evaluations: &[Evaluation], verbose: bool) -> Table {
    let mut table = evaluation_table(evaluations, verbose);
    table.column("Namespace", evaluations.iter().map(|row| (&row.namespace).into()));
    table.column("Node ID", evaluations.iter().map(|row| id(&row.node_id, verbose).into()));
    table.for_nomad("ID|Priority|Triggered By|Job ID=Job|Namespace|Node ID|Status|Placement Failures")
}

pub fn render(evaluation: &Evaluation, placed: &[AllocationListStub], verbose: bool, style: Style) -> String {
    let now = Timestamp::now();
    let moment = |nanos| if verbose { time::at(nanos) } else { time::ago(nanos, now) };
    let has_failures = !evaluation.failed_tg_allocs.is_empty();
    let description = &evaluation.status_description;
    let mut facts = Pairs::default();
    facts.add("ID", id(&evaluation.id, verbose));
    facts.add("Create Time", moment(evaluation.create_time));
    facts.add("Modify Time", moment(evaluation.modify_time));
    facts.add("Status", Cell::status(&evaluation.status));
    facts.add("Status Description", if description.is_empty() { evaluation.status.as_str() } else { description.as_str() });
    facts.add("Type", evaluation.r#type.as_str());
    facts.add("TriggeredBy", evaluation.triggered_by.as_str());
    facts.add("Job ID", &evaluation.job_id);
    facts.add("Namespace", &evaluation.namespace);
    facts.add_some("Node ID", id(&evaluation.node_id, verbose));
    facts.add("Priority", evaluation.priority);
    let is_blocked = evaluation.status == EvalStatus::Blocked;
    facts.add("Placement Failures", if is_blocked { Cell::from("N/A - In Progress") } else { has_failures.into() });
    facts.add("Previous Eval", id(&evaluation.previous_eval, verbose));
    facts.add("Next Eval", id(&evaluation.next_eval, verbose));
    facts.add("Blocked Eval", id(&evaluation.blocked_eval, verbose));
    let mut text = format!("{}\n", facts.render(style));
    if !placed.is_empty() {
        text.push_str(&section(style, "Placed Allocations", &allocation::table(placed, verbose, now).render(style)));
    }
    if has_failures {
        text.push_str(&section(style, "Failed Placements", &failures::render(&evaluation.failed_tg_allocs)));
    }
    text
}

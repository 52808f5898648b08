//! Prints the plan of a release.

use anyhow::anyhow;

use crate::exit::{Exit, Outcome};
use crate::output::{note, print, print_json};
use crate::style::{Style, printable};
use crate::table::Table;
use pannier_wire::types::project::{ChangedService, ReleasePlan};
use pannier_wire::types::status::{NoteCode, ServiceAction};

pub(super) fn print_notes(plan: &ReleasePlan) {
    let ignores_orphans = std::env::var("COMPOSE_IGNORE_ORPHANS").ok().and_then(|text| crate::argv::boolean(&text)) == Some(true);
    for shown in plan.notes.iter().filter(|shown| !(ignores_orphans && shown.code == NoteCode::Orphans)) {
        note(&printable(&shown.message));
    }
    if !plan.warnings.is_empty() {
        note(&format!("Warnings:\n{}", plan.warnings.join("\n")));
    }
}

/// Prints the result of a dry run, and fails with its refusals.
pub fn show(plan: &ReleasePlan, json: bool, style: Style) -> Outcome {
    if json {
        print_json(plan)?;
    } else {
        if !plan.files.is_empty() {
            print(&format!("Files: {}\n\n", printable(&plan.files.join(", "))))?;
        }
        if !plan.changes.is_empty() || plan.refusals.is_empty() {
            print(&changes(&plan.changes).render_or("No service would change", style))?;
        }
        print_notes(plan);
    }
    require_accepted(plan).map(|()| Exit::Ok)
}

/// Adds what a build would do to a service. The servers have made the plan with the image that they have now.
pub fn add_new_image(plan: &mut ReleasePlan, service: &str, is_step: bool) {
    // A step may also run again for the image of another service.
    plan.notes.retain(|shown| shown.code != NoteCode::StepFinished);
    if plan.changes.iter().all(|change| change.service != service) {
        let action = if is_step { ServiceAction::Repeated } else { ServiceAction::Replaced };
        plan.changes.push(ChangedService {
            service: service.to_owned(),
            action,
            details: vec!["if the build changes its image".to_owned()],
        });
    }
}

pub fn changes(changes: &[ChangedService]) -> Table {
    let mut table = Table::new(["Service", "Change", "Details"]);
    for ChangedService { service, action, details } in changes {
        table.row([service.into(), action.as_str().into(), details.join(", ").into()]);
    }
    table
}

/// Fails if there are refusals.
pub fn require_accepted(plan: &ReleasePlan) -> anyhow::Result<()> {
    plan.refusal().map_or(Ok(()), |text| Err(anyhow!(text)))
}

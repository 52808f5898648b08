//! A deployment in Nomad's form.

use super::id;
use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_wire::types::deployment::{Deployment, DeploymentState};

pub fn facts(deployment: &Deployment, verbose: bool) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("ID", id(&deployment.id, verbose));
    facts.add("Job ID", &deployment.job_id);
    facts.add("Job Version", deployment.job_version);
    facts.add("Status", Cell::status(&deployment.status));
    facts.add("Description", &deployment.status_description);
    facts
}

pub fn render(deployment: &Deployment, facts: &Pairs, style: Style) -> String {
    format!("{}\n{}", facts.render(style), section(style, "Deployed", &groups(deployment).render(style)).trim_end())
}

/// A column is left out if no group has its setting.
fn groups(deployment: &Deployment) -> Table {
    let states = &deployment.task_groups;
    let has_canaries = states.values().any(|state| state.desired_canaries > 0);
    let mut table = Table::new(["Task Group"]);
    states.keys().for_each(|name| table.row([name.into()]));
    let mut column = |title: &str, is_shown: bool, cell: fn(&DeploymentState) -> Cell| {
        if is_shown {
            table.column(title, states.values().map(cell));
        }
    };
    column("Auto Revert", states.values().any(|state| state.auto_revert), |state| state.auto_revert.into());
    column("Promoted", has_canaries, |state| if state.desired_canaries > 0 { state.promoted.into() } else { "N/A".into() });
    column("Desired", true, |state| state.desired_total.into());
    column("Canaries", has_canaries, |state| state.desired_canaries.into());
    column("Placed", true, |state| state.placed_allocs.into());
    column("Healthy", true, |state| state.healthy_allocs.into());
    column("Unhealthy", true, |state| state.unhealthy_allocs.into());
    let has_deadline = states.values().any(|state| state.progress_deadline != 0);
    column("Progress Deadline", has_deadline, |state| time::at_text(state.require_progress_by.as_deref()).into());
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_depend_on_the_settings_of_the_groups() {
        let header = |group: serde_json::Value| {
            let deployment = serde_json::from_value(json!({"TaskGroups": {"web": group}})).unwrap();
            groups(&deployment).render(Style::PLAIN).lines().next().unwrap().to_owned()
        };
        assert_eq!(header(json!({})), "Task Group  Desired  Placed  Healthy  Unhealthy");
        assert_eq!(
            header(json!({"AutoRevert": true, "DesiredCanaries": 1, "ProgressDeadline": 1})),
            "Task Group  Auto Revert  Promoted  Desired  Canaries  Placed  Healthy  Unhealthy  Progress Deadline"
        );
    }
}

//! One deployment with its groups, as text.

use crate::nomad;
use crate::progress::short;
use crate::style::Style;
use crate::table::{Cell, Pairs, Table, section};
use crate::time;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::job_fields::JobDocument;

/// Gives the groups without a weight from `deployment weight` that of the job.
pub fn add_weights_of_job(deployment: &mut Deployment, job: &JobDocument) {
    if deployment.job_version == job.version {
        for (name, group) in &mut deployment.task_groups {
            group.canary_weight = group.canary_weight.or_else(|| job.canary_weight(name));
        }
    }
}

pub fn render_deployment(deployment: &Deployment, verbose: bool, style: Style) -> String {
    if nomad::is_active() {
        return nomad::deployment::render(deployment, &nomad::deployment::facts(deployment, verbose), style);
    }
    let deployed = section(style, "Deployed", &deployed_table(deployment).render(style));
    format!("{}\n{}", deployment_facts(deployment, verbose).render(style), deployed.trim_end())
}

fn deployment_facts(deployment: &Deployment, verbose: bool) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("ID", if verbose { deployment.id.as_str() } else { short(&deployment.id) });
    facts.add("Status", Cell::status(&deployment.status));
    facts.add("Description", &deployment.status_description);
    for (name, group) in deployment.task_groups.iter().filter(|(_, group)| group.desired_canaries > 0 && !group.promoted) {
        if let Some(weight) = group.canary_weight.filter(|_| !deployment.status.is_terminal()) {
            facts.add("Canary Weight", format!("{weight}% of the requests of {name:?}"));
        }
    }
    facts
}

fn deployed_table(deployment: &Deployment) -> Table {
    let mut table = Table::new(["Task Group", "Promoted", "Desired", "Canaries", "Placed", "Healthy", "Unhealthy", "Progress Deadline"]);
    for (name, state) in &deployment.task_groups {
        let promoted = if state.desired_canaries == 0 { "N/A".into() } else { Cell::from(state.promoted) };
        table.row([
            name.into(),
            promoted,
            state.desired_total.into(),
            state.desired_canaries.into(),
            state.placed_allocs.into(),
            state.healthy_allocs.into(),
            state.unhealthy_allocs.into(),
            time::at_text(state.require_progress_by.as_deref()).into(),
        ]);
    }
    table
}

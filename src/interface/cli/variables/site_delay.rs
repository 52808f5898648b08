//! Says when a change of a site's variable has to wait. What the token may not see, or the servers do not answer, is left out.

use std::collections::BTreeSet;

use pannier_client::Client;
use pannier_compose::restarts_for_site_variable;
use pannier_model::{Job, TaskGroup, project, site};
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::fleet::FleetNode;

pub(super) async fn notes(client: &Client, path: &str) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    let Some((site, owner)) = site::split_path(path) else { return notes };
    for id in project::job_ids(owner) {
        let Ok(document) = client.job(&id).await else { continue };
        let Ok(parsed) = pannier_jobspec::json::job_from_value(document.json().clone()) else { continue };
        let job = &parsed.job;
        let readers: Vec<&TaskGroup> = job.groups.iter().filter(|group| is_reader(group)).collect();
        if readers.is_empty() || *job.owner().id != *owner {
            continue;
        }
        let Ok(fleet) = client.job_fleet(&id).await else { continue };
        for node in fleet.nodes.iter().filter(|node| node.site == site) {
            let Some(turn) = describe_turn(client, job, node).await else { continue };
            for group in &readers {
                notes.insert(format!("At {site}, {} gets a changed value only {turn}. {}", group.name, remedy(job, site, &group.name)));
            }
        }
    }
    notes
}

fn is_reader(group: &TaskGroup) -> bool {
    !group.run_once && group.tasks.iter().any(restarts_for_site_variable)
}

/// `None` if the node restarts its instances at any time.
async fn describe_turn(client: &Client, job: &Job, node: &FleetNode) -> Option<String> {
    let hold = client.node(&node.node_id).await.ok().and_then(|node| node.hold);
    let after_hold = hold.map(|hold| format!("after the hold ends at {}", hold.until));
    let parts: Vec<String> = after_hold.into_iter().chain(describe_windows(job, &node.stage)).collect();
    (!parts.is_empty()).then(|| parts.join(", and "))
}

fn describe_windows(job: &Job, stage_name: &str) -> Option<String> {
    let staging = job.staging.as_deref()?;
    let stage = staging.all_stages().into_iter().find(|stage| *stage.name == *stage_name)?;
    let windows: Vec<&str> = staging.windows_of(&stage).iter().map(|window| &**window).collect();
    (!windows.is_empty()).then(|| format!("in the window {} (the node's time)", windows.join(" or ")))
}

fn remedy(job: &Job, site: &str, group: &str) -> String {
    let Some(project) = job.project() else {
        return format!("`pannier site status {}` shows how to apply it now.", quoted(site));
    };
    let namespace = namespace_flag(&job.key.namespace);
    format!("To apply it now:\n  pannier compose -p {} restart{namespace} --site {} {}", quoted(project), quoted(site), quoted(group))
}

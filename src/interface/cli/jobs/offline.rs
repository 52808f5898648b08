//! What the status of a job does not tell about nodes without a link to the servers.

use std::collections::BTreeSet;

use crate::output::note;
use crate::style::printable;
use pannier_client::Client;
use pannier_model::node_revert::NodeReason;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::job::JobListStub;
use pannier_wire::types::node::NodeListStub;
use pannier_wire::types::status::{ClientStatus, NodeStatus};

/// The notes name at most this many stopped jobs, and this many nodes of each.
const MAX_NAMED: usize = 10;

/// The notes below a list of jobs.
pub async fn note_all(client: &Client, jobs: &[JobListStub]) {
    if client.is_local_view() {
        for job in jobs {
            let rows = client.in_namespace(&job.namespace).job_allocations(&job.id, false).await.unwrap_or_default();
            let newest = rows.iter().map(|row| row.job_version).max().unwrap_or_default();
            if let Some(revert) = describe_revert(&rows, newest) {
                note(&printable(&format!("Job {:?}, {revert}.", job.id)));
            }
        }
        return;
    }
    let stopped: Vec<_> = jobs.iter().filter(|job| job.stop && has_silent_instances(job)).take(MAX_NAMED).collect();
    for job in stopped {
        note_unconfirmed_stop(&client.in_namespace(&job.namespace), &job.id).await;
    }
}

fn has_silent_instances(job: &JobListStub) -> bool {
    let mut groups = job.job_summary.iter().flat_map(|summary| summary.summary.values());
    groups.any(|group| group.lost + group.unknown > 0)
}

/// Names a node that has gone back from this version without the servers.
pub fn describe_revert(rows: &[AllocationListStub], version: u64) -> Option<String> {
    let mut of_version = rows.iter().filter(|row| row.job_version == version);
    let row = of_version.find(|row| NodeReason::of_description(&row.client_description) == Some(NodeReason::Abandoned))?;
    Some(format!("version {version} on node {}: {}", row.node_name, row.client_description))
}

/// Names the absent nodes on which a stopped job may still run. A failed request does not fail the command.
pub async fn note_unconfirmed_stop(client: &Client, job: &str) {
    let mut rows = client.job_allocations(job, true).await.unwrap_or_default();
    rows.retain(|row| matches!(row.client_status, ClientStatus::Lost | ClientStatus::Unknown));
    if rows.is_empty() {
        return;
    }
    let nodes = client.list_nodes("").await.ok();
    if let Some(names) = absent_nodes(&rows, nodes.as_deref()) {
        note(&printable(&format!("Job {job:?} is stopped, but may still run on {names}: an absent node stops it only when it is back.")));
    }
}

/// The names of the absent nodes of `rows`. `nodes` is `None` if the user cannot list them; each may then be absent.
fn absent_nodes(rows: &[AllocationListStub], nodes: Option<&[NodeListStub]>) -> Option<String> {
    let is_absent = |id: &str| nodes.is_none_or(|nodes| nodes.iter().any(|node| node.id == id && node.status != NodeStatus::Ready));
    let names: BTreeSet<&str> = rows.iter().filter(|row| is_absent(&row.node_id)).map(|row| row.node_name.as_str()).collect();
    let named = names.iter().copied().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    match names.len() {
        0 => None,
        1..=MAX_NAMED => Some(named),
        count => Some(format!("{named} and {} more", count - MAX_NAMED)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_is_back_or_purged_is_not_absent() {
        let rows = ["away", "back", "purged"].map(|name| json!({"NodeID": name, "NodeName": name}));
        let rows: Vec<AllocationListStub> = serde_json::from_value(json!(rows)).unwrap();
        let nodes = json!([{"ID": "away", "Status": "down"}, {"ID": "back", "Status": "ready"}]);
        let nodes: Vec<NodeListStub> = serde_json::from_value(nodes).unwrap();
        assert_eq!(absent_nodes(&rows, Some(&nodes)).as_deref(), Some("away"));
        assert_eq!(absent_nodes(&rows[1..], Some(&nodes)), None);
        assert_eq!(absent_nodes(&rows, None).as_deref(), Some("away, back, purged"));
    }

    #[test]
    fn a_revert_is_named_only_for_its_version() {
        // Released nodes store this description.
        let stored = "The update failed while the servers were unreachable, so the node rolled back to version 0";
        let rows = json!([{"JobVersion": 1, "ClientDescription": stored}]);
        let rows: Vec<AllocationListStub> = serde_json::from_value(rows).unwrap();
        assert!(describe_revert(&rows, 1).is_some());
        assert_eq!(describe_revert(&rows, 2), None);
    }
}

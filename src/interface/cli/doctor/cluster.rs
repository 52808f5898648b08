//! `doctor -cluster`: reads what the production checklist needs from the API, and prints the findings.

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::checklist::{self, Finding, Responses, Verdict};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use pannier_client::{Client, ClientError, VolumeQuery};
use pannier_util::clock::Timestamp;
use pannier_wire::types::maintenance::NodeMaintenance;
use pannier_wire::types::status::NodeStatus;

pub fn run(connection: &Connection, json: bool) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    let responses = runtime.block_on(async { anyhow::Ok(Box::pin(read(&connection.open()?.client)).await?) })?;
    let findings = checklist::check(&responses, Timestamp::now());
    show(json, &findings, || findings.iter().map(Finding::line).collect::<Vec<_>>().join("\n"))?;
    let has = |verdict: Verdict| findings.iter().any(|finding| finding.verdict == verdict);
    if has(Verdict::Broken) {
        bail!("the cluster does not pass the checklist: see `pannier docs installation`");
    }
    Ok(if has(Verdict::Unknown) { Exit::NotAchieved } else { Exit::Ok })
}

/// Fails only if no request can succeed.
async fn read(client: &Client) -> Result<Responses, ClientError> {
    let config = match client.agent_self().await {
        Err(error @ (ClientError::Connect { .. } | ClientError::InvalidToken { .. })) => return Err(error),
        other => other.map(|agent| Value::Object(agent.config)),
    };
    let (all, default, query) = (client.in_namespace("*"), client.in_namespace("default"), VolumeQuery::default());
    // Without a leader, each request waits for one.
    let (health, rights, volumes, backups, state_backups, channels, dry_runs, crossings, jobs) = tokio::join!(
        client.autopilot_health(),
        default.explain_acl("host-volume-read", &[]),
        all.list_volumes(&query),
        all.list_backups(""),
        client.backups(""),
        client.alert_channels(),
        dry_runs(client),
        client.crossings(),
        all.list_jobs(""),
    );
    // Only a policy with rules can grant a capability for a part of the cluster.
    let sees_all = rights.is_ok_and(|rights| rights.allowed && rights.rule.is_empty());
    Ok(Responses { health, config, sees_all, volumes, backups, state_backups, channels, dry_runs, crossings, jobs })
}

/// One at a time, because each makes the leader schedule the work of a node.
async fn dry_runs(client: &Client) -> Result<Vec<(String, NodeMaintenance)>, ClientError> {
    let mut reports = Vec::new();
    for node in client.list_nodes("").await? {
        if node.status == NodeStatus::Ready {
            let report = client.node_maintenance(&node.id).await?;
            reports.push((node.name, report));
        }
    }
    Ok(reports)
}

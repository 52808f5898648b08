//! Follows the nodes that the leader upgrades for this command, so that its exit code tells their result.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep};

use super::members::{Member, MemberStatus};
use super::report::Report;
use super::{RESUME_HINT, pending};
use pannier_client::Client;
use pannier_wire::types::agent_upgrade::{AgentUpgrade, NodeUpgrade};
use pannier_wire::types::status::{AgentUpgradeStatus, NodeUpgradeStatus};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the progress of a download is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

struct Followed<'a> {
    member: &'a Member,
    /// The last status that was printed, and when.
    shown: Option<(NodeUpgradeStatus, Instant)>,
}

/// Returns whether all `nodes` are upgraded. It leaves the rest to the leader when no node has downloaded or restarted for `patience`.
pub async fn until_done(
    client: &Client,
    started: &AgentUpgrade,
    nodes: &[&Member],
    patience: Duration,
    report: &Report,
) -> anyhow::Result<bool> {
    let mut open: Vec<Followed<'_>> = nodes.iter().map(|&member| Followed { member, shown: None }).collect();
    let began = Instant::now();
    let mut active_at = began;
    let mut is_complete = true;
    while !open.is_empty() {
        sleep(POLL_INTERVAL).await;
        let upgrades = match client.agent_upgrades().await {
            Ok(listed) => listed.upgrades,
            Err(error) if error.is_transient() && active_at.elapsed() < patience => continue,
            Err(error) => bail!("{error}. The servers go on; see `pannier operator upgrade -status`"),
        };
        let is_same = |upgrade: &&AgentUpgrade| upgrade.processor == started.processor && upgrade.start_time == started.start_time;
        let Some(upgrade) = upgrades.iter().find(is_same) else {
            bail!("the upgrade was cancelled or replaced; see `pannier operator upgrade -status`");
        };
        if upgrade.status == AgentUpgradeStatus::Failed {
            let failed = upgrade.nodes.iter().filter(|node| node.status == NodeUpgradeStatus::Failed);
            let causes: Vec<String> = failed.map(|node| format!("node {} has failed: {}", node.name, node.status_description)).collect();
            bail!("{}. {RESUME_HINT}", causes.join("; "));
        }
        if upgrade.nodes.iter().any(is_active) {
            active_at = Instant::now();
        }
        let is_stalled = active_at.elapsed() >= patience;
        let by_id: BTreeMap<&str, &NodeUpgrade> = upgrade.nodes.iter().map(|node| (&*node.id, node)).collect();
        for mut followed in std::mem::take(&mut open) {
            let node = by_id.get(&*followed.member.id).copied();
            if node.is_some_and(|node| node.status == NodeUpgradeStatus::Upgraded) {
                report.step(followed.member, "ready", Some(began.elapsed()))?;
            } else if let Some(reason) = reason_to_leave(node, is_stalled) {
                report.member_status(&Member { status: MemberStatus::Absent(reason), ..followed.member.clone() })?;
                is_complete = false;
            } else if let Some(node) = node {
                followed.show(node, report)?;
                open.push(followed);
            }
        }
    }
    Ok(is_complete)
}

fn is_active(node: &NodeUpgrade) -> bool {
    matches!(node.status, NodeUpgradeStatus::Downloading | NodeUpgradeStatus::Restarting)
}

/// Why the command no longer waits for a node that is not upgraded.
fn reason_to_leave(node: Option<&NodeUpgrade>, is_stalled: bool) -> Option<String> {
    let Some(node) = node else { return Some("it has left the cluster".to_owned()) };
    match node.status {
        NodeUpgradeStatus::Skipped | NodeUpgradeStatus::Failed => Some(node.status_description.clone()),
        NodeUpgradeStatus::Held => Some(format!("it is held {}", node.status_description)),
        _ => is_stalled.then(|| format!("it is {}; the servers upgrade it when they can", node.status.as_str())),
    }
}

impl Followed<'_> {
    fn show(&mut self, node: &NodeUpgrade, report: &Report) -> io::Result<()> {
        let is_due = |at: &Instant| node.transfer.is_some() && at.elapsed() >= PROGRESS_INTERVAL;
        let is_news = self.shown.as_ref().is_none_or(|(status, at)| *status != node.status || is_due(at));
        if !is_news || node.status == NodeUpgradeStatus::Waiting {
            return Ok(());
        }
        self.shown = Some((node.status.clone(), Instant::now()));
        report.progress(self.member, node.status.as_str(), &pending::transfer_text(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_away_is_awaited_until_nothing_moves() {
        let node = NodeUpgrade { status: NodeUpgradeStatus::Away, ..NodeUpgrade::default() };
        assert_eq!(reason_to_leave(Some(&node), false), None);
        assert!(reason_to_leave(Some(&node), true).is_some_and(|reason| reason.starts_with("it is away")));
    }
}

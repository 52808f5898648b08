//! Starts, shows and changes the upgrades of nodes that the leader carries out.

use anyhow::{Context as _, bail};

use super::Program;
use super::members::{Kind, Member, MemberStatus};
use super::report::Report;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::style::Style;
use crate::table::{Pairs, Table};
use pannier_client::Client;
use pannier_wire::types::agent_upgrade::{AgentUpgrade, AgentUpgradeChange, AgentUpgradeRequest, NodeUpgrade};
use pannier_wire::types::status::{AgentUpgradeStatus, NodeUpgradeStatus};

const NONE: &str = "The servers have no upgrade of nodes";

/// Cancels the upgrade for the same processor. If the servers get another program, those for other processors are outdated, too.
pub async fn cancel_outdated(
    client: &Client,
    upgrades: &[AgentUpgrade],
    processor: &str,
    changes_servers: bool,
    report: &Report,
) -> anyhow::Result<()> {
    for upgrade in upgrades.iter().filter(|upgrade| changes_servers || upgrade.processor == processor) {
        client.cancel_agent_upgrade(&upgrade.processor).await.context("the pending upgrade cannot be cancelled")?;
        if upgrade.status == AgentUpgradeStatus::Running {
            report.summary("cancelled", &format!("the pending upgrade for {} is cancelled", upgrade.processor))?;
        }
    }
    Ok(())
}

/// Stores the upgrade, and gives its program to the servers that do not run it.
pub async fn start(
    client: &Client,
    request: &AgentUpgradeRequest,
    program: &Program,
    members: &[Member],
    report: &Report,
) -> anyhow::Result<AgentUpgrade> {
    let upgrade = client.start_agent_upgrade(request).await.context("the servers cannot take over the upgrade of absent nodes")?;
    let is_over = |status: &NodeUpgradeStatus| matches!(status, NodeUpgradeStatus::Upgraded | NodeUpgradeStatus::Skipped);
    let remaining = upgrade.nodes.iter().filter(|node| !is_over(&node.status)).count();
    for server in members.iter().filter(|member| member.kind != Kind::Node) {
        if !matches!(server.status, MemberStatus::Current | MemberStatus::Pending) {
            let kept = client.keep_program(&server.id, program.content.clone(), &program.checksum).await;
            kept.with_context(|| format!("{server} has no copy of the program, which it needs when it leads; run the command again"))?;
        }
    }
    if remaining == 0 {
        return Ok(upgrade);
    }
    let nodes = if remaining == 1 { "the remaining node".to_owned() } else { format!("the remaining {remaining} nodes") };
    report.summary("pending", &format!("the servers will upgrade {nodes}; see `pannier operator upgrade -status`"))?;
    Ok(upgrade)
}

pub async fn status(session: &Session, json: bool) -> Outcome {
    let upgrades = session.client.agent_upgrades().await?.upgrades;
    show(json, &upgrades, || {
        let texts: Vec<String> = upgrades.iter().map(|upgrade| describe(upgrade, session.style)).collect();
        if texts.is_empty() { NONE.to_owned() } else { texts.join("\n\n") }
    })?;
    Ok(Exit::Ok)
}

pub async fn cancel(client: &Client, report: &Report) -> Outcome {
    let upgrades = client.agent_upgrades().await?.upgrades;
    if !report.json && upgrades.iter().all(|upgrade| upgrade.status != AgentUpgradeStatus::Running) {
        print("No upgrade is pending")?;
    }
    cancel_outdated(client, &upgrades, "", true, report).await?;
    Ok(Exit::Ok)
}

pub async fn change(session: &Session, wanted: AgentUpgradeChange, json: bool) -> Outcome {
    let mut upgrades = session.client.agent_upgrades().await?.upgrades;
    upgrades.retain(|upgrade| upgrade.status == AgentUpgradeStatus::Running);
    if upgrades.is_empty() {
        bail!("no upgrade is pending; start one with `pannier operator upgrade -stages JOB FILE`");
    }
    // The approval for one processor must not end the observation for another one.
    let is_any_waiting = upgrades.iter().any(|upgrade| upgrade.needs_promotion);
    let is_promoted = |upgrade: &AgentUpgrade| if is_any_waiting { upgrade.needs_promotion } else { !upgrade.observed_until.is_empty() };
    if wanted.promote && !upgrades.iter().any(is_promoted) {
        bail!("no stage waits for an approval or for nodes, and none is observed; see `pannier operator upgrade -status`");
    }
    for upgrade in &upgrades {
        let change = AgentUpgradeChange { promote: wanted.promote && is_promoted(upgrade), skip_windows: wanted.skip_windows };
        session.client.change_agent_upgrade(&upgrade.processor, &change).await?;
    }
    status(session, json).await
}

fn describe(upgrade: &AgentUpgrade, style: Style) -> String {
    let mut pairs = Pairs::default();
    pairs.add("Processor", &upgrade.processor);
    pairs.add("SHA-256", &upgrade.sha256);
    pairs.add("Status", upgrade.status.as_str());
    pairs.add_some("Description", &upgrade.status_description);
    pairs.add_some("Stage", &upgrade.stage);
    pairs.add_some("Windows", if upgrade.skip_windows { "skipped" } else { "" });
    if upgrade.nodes.is_empty() {
        return pairs.render(style);
    }
    let mut table = Table::new(["Node", "Site", "Stage", "Status", "Description"]);
    for node in &upgrade.nodes {
        table.row([&*node.name, &*node.site, &*node.stage, node.status.as_str(), &*node.status_description].map(Into::into));
    }
    if upgrade.nodes.iter().any(|node| node.transfer.is_some()) {
        table.column("Transfer", upgrade.nodes.iter().map(|node| transfer_text(node).into()));
    }
    format!("{}\n\n{}", pairs.render(style).trim_end(), table.render(style))
}

pub fn transfer_text(node: &NodeUpgrade) -> String {
    node.transfer.as_ref().map(ToString::to_string).unwrap_or_default()
}

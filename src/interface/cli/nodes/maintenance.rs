//! `node maintenance`: takes a machine out of service without an outage, and brings it back.

use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;

use super::OneNode;
use crate::cluster::RebalanceArgs;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, print_json, show};
use crate::style::printable;
use crate::volumes::move_away;
use crate::wait::retry::retry;
use crate::wait::servers::hand_over;
use pannier_client::Client;
use pannier_model::node::MAINTENANCE;
use pannier_util::go_duration;
use pannier_wire::types::maintenance::NodeMaintenance;
use pannier_wire::types::node::{DrainSpec, Node, NodeDrainRequest};
use pannier_wire::types::status::{Eligibility, NodeStatus};

const PAUSE: Duration = Duration::from_secs(1);

/// Move a node's work and volumes away, and wait until the machine can be switched off
#[derive(Args)]
#[command(after_help = "\
Nothing is changed if the servers would lose their quorum, or a service would have no place or lose its data. Batch jobs may finish.
After an interruption, the same command goes on.

Examples:
  pannier node maintenance -dry-run worker-2
  pannier node maintenance -self && reboot
  pannier node maintenance -end worker-2")]
pub struct MaintenanceArgs {
    #[command(flatten)]
    node: OneNode,
    /// Wait for the node, let it take work again, and even out the load
    #[arg(long)]
    end: bool,
    /// Only show what would prevent it, and what users would notice
    #[arg(long, conflicts_with = "end")]
    dry_run: bool,
    /// How long to wait for the drain, or with -end for the node; nothing is stopped then
    #[arg(long, value_name = "DURATION", default_value = "30m")]
    timeout: String,
    /// Print the result as JSON instead of the progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl MaintenanceArgs {
    pub async fn run(self) -> Outcome {
        let (limit, session) = (go_duration::parse(&self.timeout)?, self.connection.open()?);
        let client = &session.client;
        let node = client.node(&self.node.id(&session).await?).await?;
        if self.end {
            self.bring_back(client, &node, limit).await?;
            return RebalanceArgs::even(self.json, self.connection).run().await;
        }
        let mut report = self.check(client, &node).await?;
        report.warnings.iter().for_each(|warning| note(&format!("Warning: {}", printable(warning))));
        if self.dry_run {
            show(self.json, &report, || format!("The cluster can do without node {:?}. Nothing was changed", node.name))?;
            return Ok(Exit::Ok);
        }
        if !report.volumes.is_empty() {
            self.say("The maintenance begins when the volumes have moved. After an interruption, repeat this command")?;
        }
        // Before the drain, so that a job can start here again if its move fails.
        while let Some(volume) = report.volumes.first() {
            move_away(&client.in_namespace(&volume.namespace), &volume.id, self.json).await.context("the drain has not started")?;
            report = self.check(client, &node).await?;
        }
        let meta = [(MAINTENANCE, "true"), ("message", "maintenance")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let drain = NodeDrainRequest { node_id: node.id.clone(), drain_spec: Some(DrainSpec::default()), meta, ..Default::default() };
        client.drain_node(&node.id, &drain).await?;
        let mut report = self.wait_until_ready(client, &node, limit).await?;
        if report.leader {
            match hand_over(client, None).await {
                Ok(()) => report.leader = false,
                Err(error) => note(&format!("Warning: its server stays the leader, so the others will need an election: {error}")),
            }
        }
        let name = printable(&node.name);
        show(self.json, &report, || format!("Node {name:?} can be switched off. Afterwards: pannier node maintenance -end {name}"))?;
        Ok(Exit::Ok)
    }

    /// Fails if there is an obstacle.
    async fn check(&self, client: &Client, node: &Node) -> anyhow::Result<NodeMaintenance> {
        let report = retry(|| client.node_maintenance(&node.id)).await?;
        if !report.obstacles.is_empty() {
            if self.json {
                print_json(&report)?;
            }
            let (name, list) = (&node.name, lines(&report.obstacles));
            bail!("the cluster cannot do without node {name:?}:{list}\n`pannier node drain` empties a node without these checks");
        }
        Ok(report)
    }

    async fn wait_until_ready(&self, client: &Client, node: &Node, limit: Duration) -> anyhow::Result<NodeMaintenance> {
        let (began, mut shown) = (Instant::now(), Vec::new());
        loop {
            let report = retry(|| client.node_maintenance(&node.id)).await?;
            if report.ready {
                return Ok(report);
            }
            if retry(|| client.node(&node.id)).await?.scheduling_eligibility == Eligibility::Eligible {
                bail!("somebody has ended the maintenance of node {:?}", node.name);
            }
            // A job may have made a volume just before the drain.
            if let Some(volume) = report.volumes.first() {
                move_away(&client.in_namespace(&volume.namespace), &volume.id, self.json).await?;
            }
            let mut open = [report.obstacles, report.pending].concat();
            open.sort();
            open.dedup();
            if began.elapsed() >= limit {
                let (name, time, list) = (&node.name, &self.timeout, lines(&open));
                bail!("node {name:?} is still needed after {time}:{list}\nThe drain continues. Repeat this command, or undo it with -end");
            }
            for line in open.iter().filter(|line| !shown.contains(*line)) {
                self.say(&format!("Waiting: {}", printable(line)))?;
            }
            shown = open;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn bring_back(&self, client: &Client, node: &Node, limit: Duration) -> anyhow::Result<()> {
        let (began, is_back) = (Instant::now(), |node: &Node| node.status == NodeStatus::Ready && !node.suspect);
        if !is_back(node) {
            self.say(&format!("Waiting for node {:?}, which does not answer", node.name))?;
        }
        while !is_back(&retry(|| client.node(&node.id)).await?) {
            if began.elapsed() >= limit {
                bail!("node {:?} has not returned in {}, and stays in maintenance; start its agent", node.name, self.timeout);
            }
            tokio::time::sleep(PAUSE).await;
        }
        client.drain_node(&node.id, &NodeDrainRequest { node_id: node.id.clone(), mark_eligible: true, ..Default::default() }).await?;
        Ok(self.say(&format!("Node {:?} takes work again", node.name))?)
    }

    fn say(&self, text: &str) -> io::Result<()> {
        if self.json { Ok(()) } else { print(text) }
    }
}

fn lines(texts: &[String]) -> String {
    texts.iter().map(|text| format!("\n  {}", printable(text))).collect::<Vec<_>>().concat()
}

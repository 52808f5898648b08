//! `node drain`: moves a node's allocations to other nodes, and follows the progress.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;

use super::OneNode;
use super::drain_progress::DrainProgress;
use super::drain_volumes;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::dispatch::meta_of;
use crate::nomad;
use crate::output::print;
use crate::style::printable;
use crate::time;
use crate::wait::retry;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::types::node::{DrainSpec, NodeDrainRequest};
use pannier_wire::types::status::Eligibility;

/// Duration of a blocking query. After this time without progress, the command asks what the drain waits for.
const WAIT: Duration = Duration::from_secs(5);
const DEFAULT_DEADLINE: &str = "1h";

/// Start or stop a drain, which moves a node's allocations to other nodes
#[derive(Args)]
#[command(after_help = "\
Services leave at the pace of their `migrate` block, batch jobs when they are done, system jobs last; what is left at the deadline is stopped.
A drained node stays ineligible for new allocations until `node eligibility -enable`.

Examples:
  pannier node drain -enable 0a1b2c3d
  pannier node drain -enable -deadline 10m -ignore-system -detach 0a1b2c3d
  pannier node drain -enable -m 'new disk' -force -self
  pannier node drain -enable -move-volumes 0a1b2c3d
  pannier node drain -monitor 0a1b2c3d
  pannier node drain -disable 0a1b2c3d")]
pub struct DrainArgs {
    #[command(flatten)]
    node: OneNode,
    /// Start a drain
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
    /// Stop a drain; the node accepts new allocations again
    #[arg(long)]
    disable: bool,
    /// Time after which the remaining allocations are stopped [default: 1h]
    #[arg(long, value_name = "DURATION", requires = "enable", conflicts_with_all = ["force", "no_deadline"])]
    deadline: Option<String>,
    /// Stop all allocations at once
    #[arg(long, requires = "enable", conflicts_with = "no_deadline")]
    force: bool,
    /// Set no deadline
    #[arg(long, requires = "enable")]
    no_deadline: bool,
    /// Do not stop system jobs
    #[arg(long, requires = "enable")]
    ignore_system: bool,
    /// First move the node's volumes to other nodes, and wait for that even with -detach
    #[arg(long, requires = "enable")]
    move_volumes: bool,
    /// Reason for the drain or for its end, shown in the node's status
    #[arg(short = 'm', value_name = "MESSAGE")]
    message: Option<String>,
    /// Metadata of the drain, kept in the node's `LastDrain`; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Accept no new allocations after the drain is stopped
    #[arg(long, requires = "disable")]
    keep_ineligible: bool,
    /// Return as soon as the request is accepted
    #[arg(long, conflicts_with = "monitor")]
    detach: bool,
    /// Follow a drain that has already started
    #[arg(long)]
    monitor: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

impl DrainArgs {
    pub async fn run(self) -> Outcome {
        if !self.enable && !self.disable && !self.monitor {
            bail!("one of -enable, -disable and -monitor must be given");
        }
        let mut meta = meta_of(&self.meta)?;
        if let Some(message) = &self.message {
            meta.insert(if self.disable { "cancel_message" } else { "message" }.to_owned(), message.clone());
        }
        if !self.enable && !self.disable && !meta.is_empty() {
            bail!("-m and -meta need -enable or -disable");
        }
        let session = self.connection.open()?;
        let id = self.node.id(&session).await?;
        if self.disable {
            let request = NodeDrainRequest { node_id: id.clone(), mark_eligible: !self.keep_ineligible, meta, ..Default::default() };
            session.client.drain_node(&id, &request).await?;
            print(&format!("Node {id:?} {}", nomad::choose("is not drained any more", "drain strategy unset")))?;
            return Ok(Exit::Ok);
        }
        let drain_spec = Some(DrainSpec { deadline: self.deadline_nanos()?, ignore_system_jobs: self.ignore_system });
        let request = NodeDrainRequest { node_id: id.clone(), drain_spec, meta, ..Default::default() };
        // The allocations are read before the drain starts, because it may stop one at once.
        let before = if self.move_volumes {
            Box::pin(drain_volumes::start(&session, &request)).await.context("the drain has not started")?
        } else {
            drain_volumes::allocations(&session.client, &id).await
        };
        for row in &before {
            if let Some(warning) = &row.drain_warning {
                print(&format!("Warning: {} {warning}", row.name))?;
            }
        }
        if self.enable {
            if !self.move_volumes {
                session.client.drain_node(&id, &request).await?;
            }
            print(&format!("Node {id:?} {}", nomad::choose("is being drained", "drain strategy set")))?;
            if self.detach {
                return Ok(Exit::Ok);
            }
        }
        if !self.enable && session.client.node(&id).await?.drain_strategy.is_none() {
            print(&format!("Node {id:?} is not being drained"))?;
            return Ok(Exit::Ok);
        }
        follow(&session, &id, DrainProgress::new(self.verbose, &before)).await
    }

    /// The deadline in the API's form: a negative value stops everything at once, and 0 means no deadline.
    fn deadline_nanos(&self) -> anyhow::Result<i64> {
        if self.force {
            return Ok(-1);
        }
        if self.no_deadline {
            return Ok(0);
        }
        let deadline = go_duration::parse(self.deadline.as_deref().unwrap_or(DEFAULT_DEADLINE))?;
        if deadline.is_zero() {
            bail!("a deadline must be longer than zero: -force stops everything at once, -no-deadline waits for as long as it takes");
        }
        Ok(i64::try_from(deadline.as_nanos())?)
    }
}

/// Prints the progress until the drain has ended.
async fn follow(session: &Session, id: &str, mut progress: DrainProgress) -> Outcome {
    print(&session.style.bold(&format!("==> {}: Ctrl-C stops monitoring, but the drain continues", time::at(Timestamp::now().0))))?;
    let mut index = 0;
    let mut quiet_since = Instant::now();
    loop {
        let node = retry(|| session.client.node(id)).await?;
        // Each migration changes an allocation and wakes this query. The end of the drain does not, so it is noticed after the timeout.
        let rows = retry(|| session.client.await_node_allocations(id, index, WAIT.min(progress.timeout()))).await?;
        index = rows.index;
        let mut lines = progress.update(&node, &rows.value);
        if !lines.is_empty() {
            quiet_since = Instant::now();
        } else if node.drain_strategy.is_some() && quiet_since.elapsed() >= WAIT {
            // The drain does not depend on the report, and a token that may only read nodes does not get it.
            if let Ok(report) = session.client.node_maintenance(id).await {
                lines = progress.new_waits(report.pending);
            }
            quiet_since = Instant::now();
        }
        for line in lines {
            print(&format!("    {}: {}", time::at(Timestamp::now().0), printable(&line)))?;
        }
        if node.drain_strategy.is_none() {
            let (what, exit) = if node.scheduling_eligibility == Eligibility::Eligible {
                (format!("Somebody ended the drain of node {id:?}"), Exit::NotAchieved)
            } else if nomad::is_active() {
                (format!("Drain complete for node {id}"), Exit::Ok)
            } else {
                (format!("Node {id:?} is drained"), Exit::Ok)
            };
            print(&session.style.bold(&format!("==> {}: {what}", time::at(Timestamp::now().0))))?;
            return Ok(exit);
        }
    }
}

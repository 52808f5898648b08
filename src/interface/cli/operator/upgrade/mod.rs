//! `operator upgrade`: replaces the program of all members of the cluster, one after another.
//!
//! The command chooses the order and checks each agent ([`members`]). The agents replace their programs themselves, so the command can be
//! interrupted at any time: each member runs the old or the new program, and the next call continues with the remaining ones. Nodes
//! that are absent or wait for their stage are left to the leader ([`pending`]). So are those behind a thin link ([`follow`]).

mod affected;
mod dry_run;
mod features;
mod follow;
mod members;
mod pending;
mod report;
mod steps;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use futures_util::future::join_all;
use tokio::time::Instant;

use self::members::{Kind, Member, MemberStatus};
use self::report::Report;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::note;
use crate::wait::servers::hand_over;
use pannier_client::{Client, ClientError};
use pannier_model::autopilot::LATE_SERVER_WAIT;
use pannier_util::executable::{Checksum, HEAD, processor};
use pannier_util::go_duration;
use pannier_wire::types::agent_upgrade::{AgentUpgradeChange, AgentUpgradeRequest};
use pannier_wire::types::status::AgentUpgradeStatus;

const RESUME_HINT: &str = "The remaining members are unchanged; run the command again to continue";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Upgrade all servers and nodes to another program, one after another
///
/// The servers are upgraded first, the leader last, and then a few nodes at a time. Tasks keep running. The command waits until each agent is
/// ready again, and stops at the first one that is not. That agent returns to its earlier program by itself.
///
/// Agents that already run the program are skipped, so you can interrupt the command and run it again. To roll back, run it with the earlier
/// program. A server whose data the earlier program cannot read keeps the newer one.
///
/// Nodes with a site or a metered link download the program from the servers, and go on after a lost link. The command waits for them until
/// they are upgraded or offline.
///
/// The servers upgrade nodes that are away or held as soon as they can, and those that register later with an earlier version. With -stages, they upgrade all nodes, and the command ends before
/// that. Running the command with a program again replaces such a pending upgrade.
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  all agents with a matching processor run the program, or will get it by -stages
  1  an agent was not ready in time, or the program does not fit this cluster
  2  some agents must be upgraded in another way, or later; the output says how

Examples:
  pannier operator upgrade -dry-run ./pannier
  pannier operator upgrade ./pannier
  pannier operator upgrade -parallel 10 ./pannier
  pannier operator upgrade -stages till ./pannier
  pannier operator upgrade -status
  pannier operator upgrade -promote")]
pub struct UpgradeArgs {
    /// The new program
    #[arg(value_name = "FILE", required_unless_present_any = ["status", "promote", "skip_windows", "cancel"])]
    file: Option<PathBuf>,
    /// Upgrade the nodes in the stages and windows of this job, one node of a site at a time
    #[arg(long, value_name = "JOB", requires = "file", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stages: Option<String>,
    /// Do not upgrade nodes later that are away or held now, or that the cluster does not know
    #[arg(long, requires = "file", conflicts_with = "stages")]
    skip_absent: bool,
    /// Show the upgrade that the servers carry out
    #[arg(long, conflicts_with_all = ["file", "stages", "skip_absent", "dry_run"])]
    status: bool,
    /// Start the next stage, which waits for an approval, for nodes or for the end of an observation
    #[arg(long, conflicts_with_all = ["file", "stages", "skip_absent", "dry_run", "status"])]
    promote: bool,
    /// Pass over the windows, in this upgrade or in the pending one
    #[arg(long, conflicts_with = "status")]
    skip_windows: bool,
    /// Cancel the pending upgrade; upgraded nodes keep their program
    #[arg(long, conflicts_with_all = ["file", "stages", "skip_absent", "dry_run", "status", "promote", "skip_windows"])]
    cancel: bool,
    /// Only show what would be done, and the steps that you must take; run this with the new program
    #[arg(long, requires = "file")]
    dry_run: bool,
    /// Number of nodes to upgrade at a time
    #[arg(long, value_name = "COUNT", default_value = "3")]
    parallel: usize,
    /// How long an agent may take until it is ready again
    #[arg(long, value_name = "DURATION", default_value = "3m")]
    timeout: String,
    /// Print each step as a line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The new program.
pub struct Program {
    content: Bytes,
    checksum: String,
    processor: &'static str,
}

impl Program {
    fn read(path: &PathBuf) -> anyhow::Result<Self> {
        let content = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let processor = match processor(&content[..content.len().min(HEAD)]) {
            Ok(processor) => processor,
            Err(problem) => bail!("{}: {problem}", path.display()),
        };
        let mut sum = Checksum::default();
        sum.add(&content);
        Ok(Self { content: content.into(), checksum: sum.text(), processor })
    }
}

impl UpgradeArgs {
    pub async fn run(self) -> Outcome {
        let report = Report { json: self.json };
        if let Some(file) = &self.file {
            return Box::pin(self.upgrade(file, report)).await;
        }
        let session = self.connection.open()?;
        if self.cancel {
            Box::pin(pending::cancel(&session.client, &report)).await
        } else if self.promote || self.skip_windows {
            let change = AgentUpgradeChange { promote: self.promote, skip_windows: self.skip_windows };
            Box::pin(pending::change(&session, change, self.json)).await
        } else {
            Box::pin(pending::status(&session, self.json)).await
        }
    }

    async fn upgrade(&self, file: &PathBuf, report: Report) -> Outcome {
        if self.skip_windows && self.stages.is_none() {
            bail!("-skip-windows needs -stages: without it, the upgrade has no windows");
        }
        let timeout = go_duration::parse(&self.timeout).with_context(|| format!("-timeout {:?}", self.timeout))?;
        let program = Program::read(file)?;
        let client = self.connection.open()?.client;
        client.may_replace_programs().await.map_err(too_old)?;
        members::require_recent_servers(&client).await?;
        let earlier = client.agent_upgrades().await?;
        let known_nodes = node_ids(&client).await?;
        let mut members = members::all(&client, &program.checksum, program.processor, &earlier.held_nodes).await?;
        let mut request = self.request(&program, timeout, &members);
        if self.stages.is_some() {
            let trial = AgentUpgradeRequest { dry_run: true, ..request.clone() };
            client.start_agent_upgrade(&trial).await?;
        }
        members.iter().try_for_each(|member| report.member_status(member))?;

        if !members.is_empty() && members.iter().all(|member| matches!(member.status, MemberStatus::OtherProcessor(_))) {
            bail!("the program is for {}, and no member has that processor", program.processor);
        }
        let mut has_upgraded_remote_nodes = true;
        if self.dry_run {
            Box::pin(dry_run::print_steps(&client, &members, &program, &report)).await?;
        } else {
            let changes_servers = members.iter().any(|member| member.kind != Kind::Node && member.status == MemberStatus::Pending);
            pending::cancel_outdated(&client, &earlier.upgrades, program.processor, changes_servers, &report).await?;
            if earlier.upgrades.iter().any(|upgrade| upgrade.status == AgentUpgradeStatus::Running) {
                // The leader may have upgraded nodes since they were asked.
                members = members::all(&client, &program.checksum, program.processor, &earlier.held_nodes).await?;
                request = self.request(&program, timeout, &members);
            }
            let waiting = members.iter().filter(|member| member.status == MemberStatus::Pending);
            let (servers, mut nodes): (Vec<&Member>, Vec<&Member>) = waiting.partition(|member| member.kind != Kind::Node);
            // The leader would also upgrade a node that goes away during its download, which -skip-absent rules out.
            let follows_leader = self.stages.is_none() && !self.skip_absent;
            let remote = if follows_leader { members::remote_nodes(&client, &nodes).await? } else { Vec::new() };
            let remote_ids: BTreeSet<&String> = remote.iter().map(|node| &node.id).collect();
            nodes.retain(|node| !remote_ids.contains(&node.id));
            request.nodes.extend(remote_ids.into_iter().cloned());
            let upgrade = Upgrade { client, program, timeout, report };
            for server in servers {
                upgrade.upgrade_member(server).await?;
            }
            if self.stages.is_none() {
                for nodes in nodes.chunks(self.parallel.max(1)) {
                    join_all(nodes.iter().map(|node| upgrade.upgrade_member(node))).await.into_iter().collect::<anyhow::Result<()>>()?;
                }
            }
            // The stored upgrade also covers the nodes that the cluster has forgotten, so it is needed without any known node.
            if !self.skip_absent {
                request.nodes.extend(node_ids(&upgrade.client).await?.difference(&known_nodes).cloned());
                match pending::start(&upgrade.client, &request, &upgrade.program, &members, &upgrade.report).await {
                    // All members that were present have the program.
                    Err(error) if self.stages.is_none() && remote.is_empty() => {
                        note(&format!("{error:#}. Run the command again when such a node is back"));
                    }
                    started => {
                        let started = started?;
                        let following = follow::until_done(&upgrade.client, &started, &remote, timeout, &upgrade.report);
                        has_upgraded_remote_nodes = Box::pin(following).await?;
                    }
                }
            }
        }
        let is_left = |member: &Member| match member.status {
            MemberStatus::Skipped(_) => true,
            MemberStatus::Absent(_) => self.stages.is_none(),
            _ => false,
        };
        Ok(if members.iter().any(is_left) || !has_upgraded_remote_nodes { Exit::NotAchieved } else { Exit::Ok })
    }

    /// The part of the upgrade that the leader carries out.
    fn request(&self, program: &Program, timeout: Duration, members: &[Member]) -> AgentUpgradeRequest {
        let mut request = AgentUpgradeRequest {
            processor: program.processor.to_owned(),
            sha256: program.checksum.clone(),
            job_id: self.stages.clone().unwrap_or_default(),
            parallel: u32::try_from(self.parallel.max(1)).unwrap_or(u32::MAX),
            timeout_seconds: u32::try_from(timeout.as_secs().max(1)).unwrap_or(u32::MAX),
            skip_windows: self.skip_windows,
            ..AgentUpgradeRequest::default()
        };
        for node in members.iter().filter(|member| member.kind == Kind::Node) {
            match node.status {
                MemberStatus::Absent(_) if !self.skip_absent => request.nodes.push(node.id.clone()),
                MemberStatus::Pending if self.stages.is_some() => request.nodes.push(node.id.clone()),
                MemberStatus::Current if self.stages.is_some() => request.upgraded_nodes.push(node.id.clone()),
                _ => {}
            }
        }
        request
    }
}

async fn node_ids(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    Ok(client.list_nodes("").await?.into_iter().map(|node| node.id).collect())
}

fn too_old(error: ClientError) -> anyhow::Error {
    if error.is_not_found() {
        return anyhow::anyhow!("this agent runs the first release of pannier. {}", members::way_from_older_release());
    }
    error.into()
}

struct Upgrade {
    client: Client,
    program: Program,
    timeout: Duration,
    report: Report,
}

impl Upgrade {
    /// Sends the program to a member, and waits until the member is healthy again.
    async fn upgrade_member(&self, member: &Member) -> anyhow::Result<()> {
        let deadline = Instant::now() + LATE_SERVER_WAIT;
        while member.is_starting(&self.client).await && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if member.kind != Kind::Node && member.is_leader(&self.client).await {
            // This avoids an election timeout. If the transfer fails, the servers elect a leader when the agent stops.
            let _ = hand_over(&self.client, None).await;
        }
        let begin = Instant::now();
        self.report.step(member, "restarting", None)?;
        let (by, id) = member.address();
        let unanswered = match self.client.replace_program(by, id, self.program.content.clone(), &self.program.checksum).await {
            Ok(()) => String::new(),
            // The member may already be restarting, and this command may be connected to it.
            Err(error) if error.is_transient() => format!(" ({error})"),
            Err(error) => bail!("{member} refuses the program: {error}. {RESUME_HINT}"),
        };
        loop {
            match member.is_upgraded(&self.client, &self.program.checksum).await {
                Ok(true) => return Ok(self.report.step(member, "ready", Some(begin.elapsed()))?),
                Ok(false) => {}
                Err(members::RolledBack { reason }) => {
                    bail!("{member} runs its earlier program again, because the new one failed: {reason}. {RESUME_HINT}")
                }
            }
            if begin.elapsed() > self.timeout {
                bail!("{member} is not ready after {} seconds{unanswered}: look at its log. {RESUME_HINT}", self.timeout.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

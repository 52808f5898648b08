//! `operator upgrade`: replaces the program of all members of the cluster, one after another.
//!
//! The command chooses the order and checks each agent ([`members`]). The agents replace their programs themselves, so the command can be
//! interrupted at any time: each member runs the old or the new program, and the next call continues with the remaining ones.

mod members;
mod report;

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
use pannier_client::{Client, ClientError};
use pannier_util::executable::{Checksum, HEAD, processor};
use pannier_util::go_duration;

const RESUME_HINT: &str = "The remaining members are unchanged; run the command again to continue";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Upgrade all servers and nodes to another program, one after another
///
/// The servers are upgraded first, the leader last, and then a few nodes at a time. Tasks keep running. The command waits until each agent is
/// ready again, and stops at the first one that is not. That agent returns to its earlier program by itself.
///
/// Agents that already run the program are skipped, so you can interrupt the command and run it again. To go back, run it with the earlier
/// program. A server whose data the earlier program cannot read keeps the newer one.
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  all agents with a matching processor run the program
  1  an agent was not ready in time, or the program does not fit this cluster
  2  some agents must be upgraded in another way; the output says how

Examples:
  pannier operator upgrade -dry-run ./pannier
  pannier operator upgrade ./pannier
  pannier operator upgrade -parallel 10 ./pannier")]
pub struct UpgradeArgs {
    /// The new program
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Show what would be done, without changing anything
    #[arg(long)]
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
struct Program {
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
        let timeout = go_duration::parse(&self.timeout).with_context(|| format!("-timeout {:?}", self.timeout))?;
        let program = Program::read(&self.file)?;
        let client = self.connection.open()?.client;
        client.may_replace_programs().await.map_err(too_old)?;
        let members = members::all(&client, &program.checksum, program.processor).await?;
        let report = Report { json: self.json };
        members.iter().try_for_each(|member| report.member_status(member))?;

        let (waiting, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|member| member.status == MemberStatus::Pending);
        let fits_nobody = others.iter().all(|member| matches!(member.status, MemberStatus::OtherProcessor(_)));
        if waiting.is_empty() && !others.is_empty() && fits_nobody {
            bail!("the program is for {}, and no member has that processor", program.processor);
        }
        if !self.dry_run {
            let (servers, nodes): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|member| member.kind != Kind::Node);
            let upgrade = Upgrade { client, program, timeout, report };
            for server in &servers {
                upgrade.upgrade_member(server).await?;
            }
            for nodes in nodes.chunks(self.parallel.max(1)) {
                join_all(nodes.iter().map(|node| upgrade.upgrade_member(node))).await.into_iter().collect::<anyhow::Result<()>>()?;
            }
        }
        let is_complete = !others.iter().any(|member| matches!(member.status, MemberStatus::Skipped(_)));
        Ok(if is_complete { Exit::Ok } else { Exit::NotAchieved })
    }
}

fn too_old(error: ClientError) -> anyhow::Error {
    if error.is_not_found() {
        return anyhow::anyhow!("this agent is too old for that: replace its program and restart it; see `pannier docs upgrades`");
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
        let begin = Instant::now();
        if member.kind != Kind::Node && member.is_leader(&self.client).await {
            // This avoids an election timeout. If the transfer fails, the servers elect a leader when the agent stops.
            let _ = self.client.transfer_leadership(None).await;
        }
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

//! `node reset-identity`: makes a clone, or a revoked machine, a new member.

use anyhow::{Context as _, bail};
use clap::Args;
use serde_json::json;

use crate::exit::{Exit, Outcome};
use crate::install::read_token;
use crate::output::show;
use crate::stdin;
use crate::stopped_agent::{Invitation, LocalAgent, Repairs};
use pannier_util::settings::HiddenText;

/// Give this machine a new identity, and join it to the cluster as a new member
///
/// Run it on a clone that was refused, or on a machine that was revoked. The machine keeps its roles and the data of its volumes. Its old
/// keys and the files of its instances are moved aside. An installed agent is restarted; stop any other one first.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node reset-identity -token TOKEN
  pannier node reset-identity -join 10.0.0.1 -token @token.txt
  pannier node reset-identity -keep")]
pub struct ResetIdentityArgs {
    /// Join token from `pannier token join create`, or @FILE to read it from a file
    #[arg(long, value_name = "TOKEN")]
    token: Option<HiddenText>,
    /// Address of a server; may be given several times [default: the servers that the machine knows]
    #[arg(long, value_name = "ADDR")]
    join: Vec<String>,
    /// Keep the identity instead: this clone replaces the original, which must be switched off
    #[arg(long, conflicts_with_all = ["token", "join"])]
    keep: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    agent: LocalAgent,
}

impl ResetIdentityArgs {
    pub async fn run(self, repairs: Repairs) -> Outcome {
        let data_dir = self.agent.data_dir()?;
        let (result, (moved_to, is_started)) = if self.keep {
            self.confirm("Go on with the data of this machine, which may be older than the original's?").await?;
            let keeping = async { (repairs.keep_identity)(&data_dir).await.map(|()| None) };
            ("This machine takes the place of the original.", self.agent.while_stopped(keeping).await?)
        } else {
            let token =
                self.token.as_ref().context("a token is needed: run `pannier token join create` on a server, and pass it with -token")?;
            let invitation = Invitation { token: read_token(&token.0)?, servers: self.join.clone() };
            self.confirm("Give up this machine's identity and its instances?").await?;
            let resetting = (repairs.reset_identity)(&data_dir, &invitation);
            ("This machine is a new member. The data of its volumes stays, as unused copies.", self.agent.while_stopped(resetting).await?)
        };
        let moved = moved_to.as_ref().map(|path| format!("\nThe old keys and the files of its instances are in {}.", path.display()));
        let next = if is_started { "The agent is ready." } else { "Start the agent now." };
        let text = || format!("{result}{}\n{next}", moved.unwrap_or_default());
        show(self.json, &json!({"MovedTo": moved_to, "AgentStarted": is_started}), text)?;
        Ok(Exit::Ok)
    }

    async fn confirm(&self, question: &str) -> anyhow::Result<()> {
        if !self.yes && stdin::ask(question).await? == Some(false) {
            bail!("nothing was changed");
        }
        Ok(())
    }
}

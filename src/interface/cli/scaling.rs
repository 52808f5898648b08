//! `scaling policy ...`: the `scaling` blocks of jobs, which an autoscaler reads.

use anyhow::bail;
use clap::{Args, Subcommand};

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::show;
use super::progress::short;
use super::table::{Pairs, Table};
use pannier_wire::types::scale::ScalingPolicyListStub;

#[derive(Subcommand)]
pub enum ScalingCommand {
    /// Show the scaling policies of groups
    #[command(subcommand, after_help = "Examples:\n  pannier scaling policy list")]
    Policy(PolicyCommand),
}

#[derive(Subcommand)]
pub enum PolicyCommand {
    List(ListArgs),
    Info(InfoArgs),
}

impl ScalingCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Policy(PolicyCommand::List(args)) => args.run().await,
            Self::Policy(PolicyCommand::Info(args)) => args.run().await,
        }
    }
}

/// List the scaling policies
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier scaling policy list\n  pannier scaling policy list -job web -json")]
pub struct ListArgs {
    /// Show only the policies of this job
    #[arg(long, value_name = "JOB")]
    job: Option<String>,
    /// Show only policies whose type begins with this, such as horizontal
    #[arg(long, value_name = "TYPE")]
    r#type: Option<String>,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut policies = session.client.scaling_policies(self.job.as_deref()).await?;
        policies.retain(|policy| policy.r#type.starts_with(self.r#type.as_deref().unwrap_or_default()));
        show(self.json, &policies, || {
            let mut table = Table::new(["ID", "Enabled", "Type", "Target"]);
            for policy in &policies {
                let id = if self.verbose { &policy.id } else { short(&policy.id) };
                table.row([id.into(), policy.enabled.into(), (&policy.r#type).into(), target(policy).into()]);
            }
            table.render_or("No policies: the `scaling` block of a group defines one", session.style)
        })?;
        Ok(Exit::Ok)
    }
}

/// Show a scaling policy
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier scaling policy info 0a1b2c3d")]
pub struct InfoArgs {
    /// Id of the policy, or the beginning of it
    #[arg(value_name = "POLICY")]
    policy: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InfoArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut matching = session.client.scaling_policies(None).await?;
        matching.retain(|policy| policy.id.starts_with(&self.policy));
        let [stub] = &matching[..] else {
            bail!("{} policies have an id that begins with {:?}; `pannier scaling policy list` shows all", matching.len(), self.policy);
        };
        let policy = session.client.scaling_policy(&stub.id).await?;
        show(self.json, &policy, || {
            let mut facts = Pairs::default();
            facts.add("ID", &stub.id);
            facts.add("Enabled", stub.enabled);
            facts.add("Target", target(stub));
            facts.add("Min", policy.min.to_string());
            facts.add("Max", policy.max.to_string());
            facts.add("Policy", serde_json::json!(policy.policy).to_string());
            facts.render(session.style)
        })?;
        Ok(Exit::Ok)
    }
}

fn target(policy: &ScalingPolicyListStub) -> String {
    policy.target.iter().rev().map(|(kind, name)| format!("{kind}:{name}")).collect::<Vec<_>>().join(",")
}

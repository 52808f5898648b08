//! `acl policy ...`.

use anyhow::ensure;
use clap::{Args, Subcommand};

use super::{namespaces, or_none};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::read_source;
use crate::output::{note, print, show};
use crate::output::{print_json, print_verbatim};
use crate::style::Style;
use crate::table::{Pairs, Table, section};
use pannier_wire::types::acl::{AclPolicy, JobAcl};

#[derive(Subcommand)]
pub enum Command {
    Apply(ApplyArgs),
    /// List all policies, or those of a client token
    #[command(after_help = "Examples:\n  pannier acl policy list\n  pannier acl policy list -json")]
    List(ListArgs),
    /// Show a policy with its rules
    #[command(after_help = "Examples:\n  pannier acl policy info team\n  pannier acl policy info -json team")]
    Info(InfoArgs),
    /// List the policies of the token or workload identity in use
    #[command(name = "self", after_help = "Examples:\n  pannier acl policy self")]
    Own(ListArgs),
    /// Delete a policy; its tokens lose its rules at once
    #[command(after_help = "Examples:\n  pannier acl policy delete team")]
    Delete(DeleteArgs),
}

impl Command {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Apply(args) => args.run().await?,
            Self::List(args) => {
                let session = args.connection.open()?;
                let policies = session.client.acl_policies().await?;
                show(args.json, &policies, || table(&policies, session.style))?;
            }
            Self::Own(args) => {
                let session = args.connection.open()?;
                let policies = session.client.own_acl_policies().await?;
                show(args.json, &policies, || table(&policies, session.style))?;
            }
            Self::Info(args) => {
                let session = args.connection.open()?;
                let policy = session.client.acl_policy(&args.name).await?;
                if args.json {
                    print_json(&policy)?;
                } else {
                    print_verbatim(&describe(&policy, session.style))?;
                }
            }
            Self::Delete(args) => {
                args.connection.open()?.client.delete_acl_policy(&args.name).await?;
                print(&format!("Successfully deleted {} policy!", args.name))?;
            }
        }
        Ok(Exit::Ok)
    }
}

/// Create or replace a policy
///
/// The rules are in HCL or JSON; `pannier docs access` describes them. The flag -namespace gives the policy to the identities of all tasks
/// in that namespace; -job, -group and -task narrow that.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl policy apply -description 'The shop team' team team.policy.hcl
  pannier acl policy apply -namespace default -job backup backup backup.policy.hcl")]
pub struct ApplyArgs {
    /// Name of the policy: letters, digits and `-`
    #[arg(value_name = "NAME")]
    name: String,
    /// The rules, `-` for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// What the policy is for
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
    /// Give the policy to the tasks of this job; needs -namespace
    #[arg(long, value_name = "JOB", default_value = "")]
    job: String,
    /// Only to the tasks of this group; needs -job
    #[arg(long, value_name = "GROUP", default_value = "")]
    group: String,
    /// Only to this task; needs -group
    #[arg(long, value_name = "TASK", default_value = "")]
    task: String,
    /// Print the stored policy as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ApplyArgs {
    async fn run(self) -> anyhow::Result<()> {
        // NOMAD_NAMESPACE does not count: a variable in the shell must not give rights to tasks.
        let namespace = self.connection.namespace_flag().to_owned();
        ensure!(self.job.is_empty() || !namespace.is_empty(), "-job needs -namespace");
        ensure!(self.group.is_empty() || !self.job.is_empty(), "-group needs -job");
        ensure!(self.task.is_empty() || !self.group.is_empty(), "-task needs -group");
        let job_acl = (!namespace.is_empty()).then_some(JobAcl { namespace, job_id: self.job, group: self.group, task: self.task });
        let rules = read_source(&self.file, "policy")?;
        let policy = AclPolicy { name: self.name, description: self.description, rules, job_acl, ..AclPolicy::default() };
        ensure!(!["", "self"].contains(&policy.name.as_str()), "a policy cannot have the name {:?}", policy.name);
        let client = self.connection.open()?.client;
        client.write_acl_policy(&policy).await?;
        namespaces::warn_of_unknown(&client, &namespaces::named_in(&policy.rules)).await;
        if let Some(workloads) = policy.job_acl.as_ref().filter(|workloads| workloads.job_id.is_empty()) {
            note(&format!("Every task in the namespace {:?} now has this policy; without -namespace, only tokens do", workloads.namespace));
        }
        let stored = if self.json { Some(client.acl_policy(&policy.name).await?) } else { None };
        show(self.json, &stored, || format!("Successfully wrote {:?} ACL policy!", policy.name))
    }
}

#[derive(Args)]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub struct InfoArgs {
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub struct DeleteArgs {
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    connection: Connection,
}

fn table(policies: &[AclPolicy], style: Style) -> String {
    let mut table = Table::new(["Name", "Description"]);
    for policy in policies {
        table.row([(&policy.name).into(), or_none(&policy.description).into()]);
    }
    table.render_or("No policies found", style)
}

fn describe(policy: &AclPolicy, style: Style) -> String {
    let mut pairs = Pairs::default();
    pairs.add("Name", &policy.name);
    pairs.add("Description", or_none(&policy.description));
    pairs.add("CreateIndex", policy.create_index);
    pairs.add("ModifyIndex", policy.modify_index);
    let mut text = format!("{}\n", pairs.render(style).trim_end());
    if let Some(workloads) = &policy.job_acl {
        let mut pairs = Pairs::default();
        pairs.add("Namespace", &workloads.namespace);
        pairs.add("JobID", or_none(&workloads.job_id));
        pairs.add("Group", or_none(&workloads.group));
        pairs.add("Task", or_none(&workloads.task));
        text.push_str(&section(style, "Associated Workload", pairs.render(style).trim_end()));
    }
    text.push_str(&section(style, "Rules", &format!("\n{}", policy.rules.trim_end())));
    text
}

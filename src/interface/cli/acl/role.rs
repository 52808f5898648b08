//! `acl role ...`.

use anyhow::ensure;
use clap::{Args, Subcommand};

use super::or_none;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::table::{Pairs, Table};
use pannier_client::ClientError;
use pannier_model::RoleId;
use pannier_wire::types::acl::{AclPolicyLink, AclRole};

#[derive(Subcommand)]
pub enum Command {
    /// Create a role
    #[command(after_help = "Examples:\n  pannier acl role create -name developers -policy team -policy read")]
    Create(FieldArgs),
    Update(UpdateArgs),
    /// List all roles, or those of a client token
    #[command(after_help = "Examples:\n  pannier acl role list\n  pannier acl role list -json")]
    List(ListArgs),
    /// Show a role
    #[command(after_help = "Examples:\n  pannier acl role info developers\n  pannier acl role info 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8")]
    Info(InfoArgs),
    /// Delete a role; its tokens lose its policies at once
    #[command(after_help = "Examples:\n  pannier acl role delete developers")]
    Delete(DeleteArgs),
}

impl Command {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Create(fields) => {
                ensure!(fields.name.is_some(), "a role needs -name");
                fields.write(&fields.connection.open()?, AclRole::default()).await?;
            }
            Self::Update(args) => args.run().await?,
            Self::List(args) => args.run().await?,
            Self::Info(args) => {
                let session = args.connection.open()?;
                let role = if args.by_name { session.client.acl_role_named(&args.role).await? } else { find(&session, &args.role).await? };
                show_role(&session, &role, args.json)?;
            }
            Self::Delete(args) => {
                let session = args.connection.open()?;
                let id = find(&session, &args.role).await?.id;
                session.client.delete_acl_role(&id).await?;
                print(&format!("ACL role {id} successfully deleted"))?;
            }
        }
        Ok(Exit::Ok)
    }
}

#[derive(Args)]
pub struct FieldArgs {
    /// Name of the role: letters, digits and `-`
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// What the role is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// A policy of the role; can be repeated
    #[arg(long, value_name = "POLICY")]
    policy: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl FieldArgs {
    /// Stores `role` with the fields of the flags.
    async fn write(&self, session: &Session, mut role: AclRole) -> anyhow::Result<()> {
        role.name = self.name.clone().unwrap_or(role.name);
        role.description = self.description.clone().unwrap_or(role.description);
        if !self.policy.is_empty() {
            role.policies = self.policy.iter().map(|name| AclPolicyLink { name: name.clone() }).collect();
        }
        show_role(session, &session.client.write_acl_role(&role).await?, self.json)
    }
}

/// Change a role; its tokens get the new policies at once
///
/// The given policies replace all policies of the role.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl role update -policy team -policy logs developers
  pannier acl role update -name engineers 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8")]
pub struct UpdateArgs {
    /// Id or name of the role
    #[arg(value_name = "ROLE")]
    role: String,
    /// Keep only the id of the role, and take all other fields from the flags
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    fields: FieldArgs,
}

impl UpdateArgs {
    async fn run(self) -> anyhow::Result<()> {
        let fields = &self.fields;
        let has_change = fields.name.is_some() || fields.description.is_some() || !fields.policy.is_empty();
        ensure!(has_change, "nothing to change: give -name, -description or -policy");
        let session = fields.connection.open()?;
        let role = find(&session, &self.role).await?;
        fields.write(&session, if self.no_merge { AclRole { id: role.id, ..AclRole::default() } } else { role }).await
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

impl ListArgs {
    async fn run(self) -> anyhow::Result<()> {
        let session = self.connection.open()?;
        let roles = session.client.acl_roles().await?;
        let mut table = Table::new(["ID", "Name", "Description", "Policies"]);
        for role in &roles {
            table.row([(&role.id).into(), (&role.name).into(), or_none(&role.description).into(), policy_names(role).into()]);
        }
        show(self.json, &roles, || table.render_or("No ACL roles found", session.style))
    }
}

#[derive(Args)]
pub struct InfoArgs {
    /// Id or name of the role
    #[arg(value_name = "ROLE")]
    role: String,
    /// Take ROLE as a name, even if it has the form of an id
    #[arg(long)]
    by_name: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub struct DeleteArgs {
    /// Id or name of the role
    #[arg(value_name = "ROLE")]
    role: String,
    #[command(flatten)]
    connection: Connection,
}

async fn find(session: &Session, role: &str) -> Result<AclRole, ClientError> {
    if role.parse::<RoleId>().is_ok() { session.client.acl_role(role).await } else { session.client.acl_role_named(role).await }
}

fn policy_names(role: &AclRole) -> String {
    role.policies.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>().join(",")
}

fn show_role(session: &Session, role: &AclRole, json: bool) -> anyhow::Result<()> {
    let mut pairs = Pairs::default();
    pairs.add("ID", &role.id);
    pairs.add("Name", &role.name);
    pairs.add("Description", or_none(&role.description));
    pairs.add("Policies", policy_names(role));
    pairs.add("Create Index", role.create_index);
    pairs.add("Modify Index", role.modify_index);
    show(json, role, || pairs.render(session.style))
}

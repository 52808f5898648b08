//! `acl token create` and `acl token update`.

use anyhow::{bail, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::deploy::DeployPolicies;
use super::namespaces::warn_of_unknown;
use super::token::{show_stored_token, show_token};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::resolve;
use pannier_client::Client;
use pannier_util::suggest::did_you_mean;
use pannier_wire::types::acl::{AclRoleLink, AclToken};

/// The policies and roles of a client token.
#[derive(Args)]
struct RightsArgs {
    /// A policy of the token, such as the built-in read or submit; can be repeated
    #[arg(long, value_name = "POLICY")]
    policy: Vec<String>,
    /// A role of the token, by its name; can be repeated
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    /// A role of the token, by its id; can be repeated
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
}

impl RightsArgs {
    fn roles(&self) -> Vec<AclRoleLink> {
        let by_name = self.role_name.iter().map(|name| AclRoleLink { name: name.clone(), id: String::new() });
        by_name.chain(self.role_id.iter().map(|id| AclRoleLink { id: id.clone(), name: String::new() })).collect()
    }

    /// The API accepts policies that do not exist yet. On the command line, such a name is usually a typing mistake.
    async fn check_policies(&self, client: &Client) -> anyhow::Result<()> {
        if self.policy.is_empty() {
            return Ok(());
        }
        // Only management sees all policies. Others get their error when they write the token.
        if client.has_token() && !client.acl_token("self").await.is_ok_and(|own| own.r#type == "management") {
            return Ok(());
        }
        let Ok(known) = client.acl_policies().await else { return Ok(()) };
        let names = || known.iter().map(|policy| policy.name.as_str());
        if let Some(name) = self.policy.iter().find(|name| !names().any(|known| known == name.as_str())) {
            let help = did_you_mean(name, names()).unwrap_or_else(|| "`pannier acl policy list` shows all".to_owned());
            bail!("there is no policy {name:?}; {help}");
        }
        Ok(())
    }
}

/// Create a token for the HTTP API
///
/// A client token has the rights of its policies and roles. The built-in policy `read` allows to see the cluster's state, `submit` also to
/// run every job and read its logs. A token of the type `management` allows everything. The secret is printed only once; the cluster
/// stores its hash.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token create -name ci -deploy shop
  pannier acl token create -name ci -deploy shop -volume shop_data
  pannier acl token create -name ci -namespace team -deploy worker -allow use-host-network
  pannier acl token create -name sweeps -deploy 'run-*' -allow read-fs
  pannier acl token create -name bob -logs
  pannier acl token create -name dashboard -policy read
  pannier acl token create -name alice -role-name developers -ttl 720h
  pannier acl token create -name deputy -type management -ttl 24h")]
pub struct CreateArgs {
    /// Name of the token
    #[arg(long, value_name = "NAME", default_value = "")]
    name: String,
    /// client or management
    #[arg(long = "type", value_name = "TYPE", default_value = "client")]
    kind: String,
    /// Allow to plan, run, watch and roll back this job and to promote or fail its deployments, by a policy that this command creates; can be repeated
    #[arg(long, value_name = "JOB")]
    deploy: Vec<String>,
    /// A further capability for the jobs of -deploy, such as use-host-network or scale-job; can be repeated
    #[arg(long, value_name = "CAPABILITY", requires = "deploy")]
    allow: Vec<String>,
    /// A volume that the jobs of -deploy may create and mount, or a pattern such as 'shop_*'; can be repeated
    #[arg(long, value_name = "NAME", requires = "deploy", value_parser = NonEmptyStringValueParser::new())]
    volume: Vec<String>,
    /// Allow to see the jobs of the namespace and to read their logs, but no variables or files
    #[arg(long)]
    logs: bool,
    #[command(flatten)]
    rights: RightsArgs,
    /// How long the token is valid [default: until it is deleted]
    #[arg(long, value_name = "DURATION", default_value = "")]
    ttl: String,
    /// Mark the token as global, as in Nomad; a cluster has one region, so it changes nothing else
    #[arg(long)]
    global: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl CreateArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        self.rights.check_policies(&client).await?;
        let deploy = DeployPolicies::choose(&client, &self.deploy, &self.allow, &self.volume, self.logs).await?;
        let request = AclToken {
            name: self.name,
            r#type: self.kind,
            policies: self.rights.policy.iter().chain(&deploy.names).cloned().collect(),
            roles: self.rights.roles(),
            global: self.global,
            expiration_ttl: self.ttl,
            ..AclToken::default()
        };
        // The token comes first, because its request is the one that a wrong flag can fail.
        let created = client.write_acl_token(&request).await?;
        if let Err(error) = deploy.create(&client).await {
            // Nobody has seen its secret, so a token that stays does no harm.
            drop(client.delete_acl_token(&created.accessor_id).await);
            return Err(error);
        }
        if let Some(namespace) = client.namespace().filter(|namespace| !deploy.names.is_empty() && *namespace != "*") {
            warn_of_unknown(&client, &[namespace.to_owned()]).await;
        }
        show_token(&created, self.json)
    }
}

/// Change the name, type, policies or roles of a token; its secret stays valid
///
/// The given policies replace all policies of the token, and the given roles all its roles.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token update -policy read -policy team 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8
  pannier acl token update -name ci-old 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8")]
pub struct UpdateArgs {
    /// Accessor id of the token, or its beginning
    #[arg(value_name = "ACCESSOR ID")]
    id: String,
    /// New name of the token
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// client or management
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    #[command(flatten)]
    rights: RightsArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl UpdateArgs {
    pub async fn run(self) -> Outcome {
        let roles = self.rights.roles();
        let has_change = self.name.is_some() || self.kind.is_some() || !self.rights.policy.is_empty() || !roles.is_empty();
        ensure!(has_change, "nothing to change: give -name, -type, -policy, -role-name or -role-id");
        let client = self.connection.open()?.client;
        self.rights.check_policies(&client).await?;
        let mut token = client.acl_token(&resolve::token(&client, &self.id).await?).await?;
        ensure!(!token.accessor_id.is_empty(), "the operator's token cannot be changed");
        token.name = self.name.unwrap_or(token.name);
        token.r#type = self.kind.unwrap_or(token.r#type);
        let is_management = token.r#type == "management";
        if is_management || !self.rights.policy.is_empty() {
            token.policies = self.rights.policy;
        }
        if is_management || !roles.is_empty() {
            token.roles = roles;
        }
        show_stored_token(client.write_acl_token(&token).await?, self.json)
    }
}

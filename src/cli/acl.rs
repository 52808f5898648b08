//! `acl ...`: tokens of the HTTP API, with Nomad's command names.

use anyhow::bail;
use clap::{Args, Subcommand};

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{print, print_json};
use super::style::Style;
use super::table::{Pairs, Table};
use pannier_api::types::acl::AclToken;

/// The name that Nomad gives to the first token.
const FIRST_TOKEN: &str = "Bootstrap Token";

#[derive(Subcommand)]
pub enum AclCommand {
    Bootstrap(BootstrapArgs),
    /// Manage tokens for the HTTP API
    #[command(subcommand, after_help = "Examples:\n  pannier acl token create -name ci -policy submit -ttl 8h\n  pannier acl token list")]
    Token(TokenCommand),
}

#[derive(Subcommand)]
pub enum TokenCommand {
    Create(CreateArgs),
    List(ListArgs),
    Info(InfoArgs),
    #[command(name = "self")]
    Own(OwnArgs),
    Delete(DeleteArgs),
}

impl AclCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Bootstrap(args) => args.run().await,
            Self::Token(TokenCommand::Create(args)) => args.run().await,
            Self::Token(TokenCommand::List(args)) => args.run().await,
            Self::Token(TokenCommand::Info(args)) => args.run().await,
            Self::Token(TokenCommand::Own(args)) => args.run().await,
            Self::Token(TokenCommand::Delete(args)) => args.run().await,
        }
    }
}

/// Create the first management token, as root on a server
///
/// It allows everything, like the operator's token in the data directory of the first server. More tokens come from `acl token create`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl bootstrap
  pannier acl bootstrap -json")]
pub struct BootstrapArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl BootstrapArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        if let Some(token) = session.client.acl_tokens().await?.iter().find(|token| token.name == FIRST_TOKEN) {
            bail!(
                "ACL bootstrap already done: the token {} exists; `pannier acl token create -type management` creates another one",
                token.accessor_id
            );
        }
        let request = AclToken { name: FIRST_TOKEN.to_owned(), r#type: "management".to_owned(), ..AclToken::default() };
        let created = session.client.create_acl_token(&request).await?;
        show(&created, self.json, session.style)
    }
}

/// Create a token for the HTTP API
///
/// The policy `read` allows to see the cluster's state, `submit` also to run jobs and read their logs. A token of the type `management` allows
/// everything. The secret is printed only once; the cluster stores its hash.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token create -name dashboard -policy read
  pannier acl token create -name ci -policy submit -ttl 8h
  pannier acl token create -name deputy -type management -ttl 24h")]
pub struct CreateArgs {
    /// Name of the token
    #[arg(long, value_name = "NAME", default_value = "")]
    name: String,
    /// client or management
    #[arg(long = "type", value_name = "TYPE", default_value = "client")]
    kind: String,
    /// What a client token may do: read or submit
    #[arg(long, value_name = "POLICY")]
    policy: Vec<String>,
    /// How long the token is valid [default: until it is deleted]
    #[arg(long, value_name = "DURATION", default_value = "")]
    ttl: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl CreateArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let request =
            AclToken { name: self.name, r#type: self.kind, policies: self.policy, expiration_ttl: self.ttl, ..AclToken::default() };
        let created = session.client.create_acl_token(&request).await?;
        show(&created, self.json, session.style)
    }
}

/// List the valid tokens
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token list
  pannier acl token list -json")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let tokens = session.client.acl_tokens().await?;
        if self.json {
            print_json(&tokens)?;
            return Ok(Exit::Ok);
        }
        let mut table = Table::new(["Name", "Type", "Policies", "Accessor ID", "Expires"]);
        for token in &tokens {
            table.row([
                (&token.name).into(),
                (&token.r#type).into(),
                token.policies.join(",").into(),
                (&token.accessor_id).into(),
                expiry(token).into(),
            ]);
        }
        print(&table.render_or("No tokens: only the operator's opens the API", session.style))?;
        Ok(Exit::Ok)
    }
}

/// Show a token without its secret
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token info 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8")]
pub struct InfoArgs {
    /// Accessor id of the token, from list
    #[arg(value_name = "ACCESSOR ID")]
    id: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InfoArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        show(&session.client.acl_token(&self.id).await?, self.json, session.style)
    }
}

/// Show the permissions of the token in use
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token self
  pannier acl token self -json")]
pub struct OwnArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl OwnArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        show(&session.client.acl_token("self").await?, self.json, session.style)
    }
}

/// Revoke a token; it becomes invalid at once
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl token delete 0a1b2c3d-4e5f-4607-8192-a3b4c5d6e7f8")]
pub struct DeleteArgs {
    /// Accessor id of the token, from list
    #[arg(value_name = "ACCESSOR ID")]
    id: String,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    async fn run(self) -> Outcome {
        self.connection.open()?.client.delete_acl_token(&self.id).await?;
        print(&format!("Token {} successfully deleted", self.id))?;
        Ok(Exit::Ok)
    }
}

fn expiry(token: &AclToken) -> &str {
    token.expiration_time.as_deref().unwrap_or("<none>")
}

/// Scripts read the secret from the line that begins with `Secret ID`.
fn show(token: &AclToken, json: bool, style: Style) -> Outcome {
    if json {
        print_json(token)?;
        return Ok(Exit::Ok);
    }
    let mut pairs = Pairs::default();
    pairs.add_some("Accessor ID", &token.accessor_id);
    pairs.add_some("Secret ID", &token.secret_id);
    pairs.add("Name", &token.name);
    pairs.add("Type", &token.r#type);
    pairs.add("Global", token.global);
    pairs.add_some("Create Time", &token.create_time);
    pairs.add("Expiry Time", expiry(token));
    pairs.add("Create Index", token.create_index);
    pairs.add("Modify Index", token.modify_index);
    pairs.add("Policies", if token.policies.is_empty() { "n/a".to_owned() } else { format!("[{}]", token.policies.join(" ")) });
    print(&pairs.render(style))?;
    Ok(Exit::Ok)
}

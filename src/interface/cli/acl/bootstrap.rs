//! `acl bootstrap`: the first management token.

use anyhow::{bail, ensure};
use clap::Args;

use super::token::show_token;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::jobs::jobspec_input::read_source;
use pannier_client::{Client, ClientError, Rows};
use pannier_wire::types::acl::{AclToken, BOOTSTRAP_TOKEN};

/// Create the first management token, on a server
///
/// It allows everything, like the operator's token in the data directory of the first server. Root can always create it. Members of the
/// group `pannier` can if the cluster was created with `acl { enabled = true }` and has had no token yet. More tokens come from `acl token create`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier acl bootstrap
  pannier acl bootstrap -json
  pannier acl bootstrap secret.txt")]
pub struct BootstrapArgs {
    /// A file with the secret to use, a UUID; `-` for standard input
    #[arg(value_name = "FILE")]
    file: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl BootstrapArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        let secret = self.file.as_deref().map(|file| read_source(file, "secret")).transpose()?;
        ensure!(secret.as_ref().is_none_or(|secret| !secret.trim().is_empty()), "the secret is empty: it must be a UUID");
        let token = match client.bootstrap_acl(secret.as_deref().unwrap_or_default().trim()).await {
            Err(refusal @ ClientError::Status { code: 400 | 403, .. }) if secret.is_none() => as_manager(&client, refusal).await?,
            result => result?,
        };
        show_token(&token, self.json)
    }
}

/// Creates the token with the rights of the caller. Returns `refusal` for a caller without them.
async fn as_manager(client: &Client, refusal: ClientError) -> anyhow::Result<AclToken> {
    let Ok(tokens) = client.acl_tokens(Rows::default()).await else { return Err(refusal.into()) };
    if let Some(token) = tokens.value.iter().find(|token| token.name == BOOTSTRAP_TOKEN) {
        bail!(
            "ACL bootstrap already done: the token {} exists; `pannier acl token create -type management` creates another one",
            token.accessor_id
        );
    }
    let request = AclToken { name: BOOTSTRAP_TOKEN.to_owned(), r#type: "management".to_owned(), global: true, ..AclToken::default() };
    Ok(client.write_acl_token(&request).await?)
}

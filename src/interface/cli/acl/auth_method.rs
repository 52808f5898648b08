//! `acl auth-method ...`: the ways to log in.

use anyhow::{Context as _, anyhow, bail};
use clap::{ArgAction, Args, Subcommand};

use crate::allocations::exec::switch;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::read_argument;
use crate::output::{note, print, show, to_json};
use crate::style::Style;
use crate::table::{Pairs, Table, section};
use pannier_jobspec::json::unknown;
use pannier_wire::types::login::{AclAuthMethod, AclAuthMethodConfig};

#[derive(Subcommand)]
pub enum Command {
    /// Create an auth method
    #[command(after_help = "\
Examples:
  pannier acl auth-method create -name sso -type OIDC -max-token-ttl 8h -default -config @sso.json
  pannier acl auth-method create -name gitlab -type JWT -max-token-ttl 15m -config @gitlab.json")]
    Create {
        /// Name of the auth method: letters, digits and `-`
        #[arg(long, value_name = "NAME")]
        name: String,
        #[command(flatten)]
        fields: Fields,
    },
    /// Change an auth method; what is not given stays as it is
    #[command(after_help = "\
Examples:
  pannier acl auth-method update -max-token-ttl 1h sso
  pannier acl auth-method update -config @sso.json sso")]
    Update {
        /// Name of the auth method
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        fields: Fields,
    },
    /// List the auth methods; needs no token
    #[command(after_help = "Examples:\n  pannier acl auth-method list")]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show an auth method without its secrets
    #[command(after_help = "Examples:\n  pannier acl auth-method info sso")]
    Info {
        /// Name of the auth method
        #[arg(value_name = "NAME")]
        name: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete an auth method with its binding rules; its tokens stay valid until they expire
    #[command(after_help = "Examples:\n  pannier acl auth-method delete sso")]
    Delete {
        /// Name of the auth method
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Args)]
pub struct Fields {
    /// OIDC for users with a browser, JWT for programs that have a token of the provider
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// How long the token of a login is valid
    #[arg(long, value_name = "DURATION")]
    max_token_ttl: Option<String>,
    /// local or global; it makes no difference, because a cluster has one region
    #[arg(long, value_name = "LOCALITY")]
    token_locality: Option<String>,
    /// Name of the tokens, such as `sso-${value.email}`
    #[arg(long, value_name = "FORMAT")]
    token_name_format: Option<String>,
    /// Use this method for logins that name none
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    default: Option<bool>,
    /// The whole configuration in JSON, `@FILE`, or `-` for standard input; see `pannier docs access`
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Command {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Create { name, fields } => fields.write(name, false).await?,
            Self::Update { name, fields } => fields.write(name, true).await?,
            Self::List { json, connection } => {
                let session = connection.open()?;
                let methods = session.client.auth_methods().await?;
                let mut table = Table::new(["Name", "Type", "Default"]);
                for method in &methods {
                    table.row([(&method.name).into(), (&method.r#type).into(), method.default.into()]);
                }
                show(json, &methods, || table.render_or("No ACL auth methods found", session.style))?;
            }
            Self::Info { name, json, connection } => {
                let session = connection.open()?;
                let method = session.client.auth_method(&name).await?;
                show(json, &method, || describe(&method, session.style))?;
            }
            Self::Delete { name, connection } => {
                connection.open()?.client.delete_auth_method(&name).await?;
                print(&format!("ACL auth method {name} successfully deleted"))?;
            }
        }
        Ok(Exit::Ok)
    }
}

impl Fields {
    async fn write(self, name: String, is_update: bool) -> anyhow::Result<()> {
        let config = self.config.as_deref().map(read_config).transpose()?;
        let session = self.connection.open()?;
        // The API would replace the method, and its binding rules would then apply to another provider.
        if !is_update && session.client.auth_methods().await?.iter().any(|method| method.name == name) {
            bail!("the auth method {name:?} exists: change it with `pannier acl auth-method update`, or delete it first");
        }
        let is_default = is_update && session.client.auth_method(&name).await?.default;
        let request = AclAuthMethod {
            name,
            r#type: self.kind.unwrap_or_default(),
            token_locality: self.token_locality.unwrap_or_default(),
            token_name_format: self.token_name_format.unwrap_or_default(),
            max_token_ttl: self.max_token_ttl.unwrap_or_default(),
            default: self.default.unwrap_or(is_default),
            config,
            ..AclAuthMethod::default()
        };
        let method = session.client.write_auth_method(&request).await?;
        method.warnings.lines().for_each(|warning| note(&format!("Warning: {warning}")));
        show(self.json, &method, || describe(&method, session.style))
    }
}

/// An unknown field is an error: a misspelt limit would let others in.
fn read_config(argument: &str) -> anyhow::Result<AclAuthMethodConfig> {
    let value = serde_json::from_str(&read_argument(argument, "configuration")?);
    let value = value.context("-config must be JSON, `@FILE`, or `-` for standard input")?;
    let (config, unknown) = unknown::read_for_refusal(&value, &[]).map_err(|wrong| anyhow!("-config cannot be used: {wrong}"))?;
    if !unknown.is_empty() {
        bail!("nothing was changed, because -config has unknown fields:\n{}", unknown.join("\n"));
    }
    Ok(config)
}

/// The configuration is in the form that `-config` takes, without the fields that are not set.
fn describe(method: &AclAuthMethod, style: Style) -> String {
    let mut pairs = Pairs::default();
    pairs.add("Name", &method.name);
    pairs.add("Type", &method.r#type);
    pairs.add("Locality", &method.token_locality);
    pairs.add("Max Token TTL", &method.max_token_ttl);
    pairs.add("Token Name Format", &method.token_name_format);
    pairs.add("Default", method.default);
    pairs.add("Create Index", method.create_index);
    pairs.add("Modify Index", method.modify_index);
    let mut config = serde_json::to_value(&method.config).unwrap_or_default();
    if let Some(fields) = config.as_object_mut() {
        fields.retain(|_, value| !matches!(value.to_string().as_str(), "null" | "false" | "\"\"" | "\"0s\"" | "[]" | "{}"));
    }
    format!("{}\n{}", pairs.render(style), section(style, "Auth Method Config", &to_json(&config).unwrap_or_default()))
}

//! `acl binding-rule ...`: the rights of those who log in.

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, show};
use crate::resolve;
use crate::style::Style;
use crate::table::{Pairs, Table};
use pannier_wire::types::login::AclBindingRule;

#[derive(Subcommand)]
pub enum Command {
    /// Give a role, a policy or all rights to some of those who log in
    #[command(after_help = "\
Examples:
  pannier acl binding-rule create -auth-method sso -selector 'developers in list.groups' -bind-type policy -bind-name read
  pannier acl binding-rule create -auth-method sso -selector 'operators in list.groups' -bind-type management")]
    Create {
        /// Name of the auth method whose logins the rule applies to
        #[arg(long, value_name = "NAME")]
        auth_method: String,
        #[command(flatten)]
        fields: Fields,
    },
    /// Change a binding rule; what is not given stays as it is
    #[command(after_help = "Examples:\n  pannier acl binding-rule update -bind-name submit 0a1b2c3d")]
    Update {
        /// ID of the rule, or its beginning
        #[arg(value_name = "ID")]
        id: String,
        /// The rule's auth method, which cannot be changed
        #[arg(long, value_name = "NAME", hide = true)]
        auth_method: Option<String>,
        #[command(flatten)]
        fields: Fields,
    },
    /// List the binding rules
    #[command(after_help = "Examples:\n  pannier acl binding-rule list")]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show a binding rule
    #[command(after_help = "Examples:\n  pannier acl binding-rule info 0a1b2c3d")]
    Info {
        /// ID of the rule, or its beginning
        #[arg(value_name = "ID")]
        id: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete a binding rule; tokens keep their rights until they expire
    #[command(after_help = "Examples:\n  pannier acl binding-rule delete 0a1b2c3d")]
    Delete {
        /// ID of the rule, or its beginning
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Args)]
pub struct Fields {
    /// A note for operators
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Whom the rule matches, such as `developers in list.groups`; a rule without one matches everybody
    #[arg(long, value_name = "EXPRESSION")]
    selector: Option<String>,
    /// role, policy or management
    #[arg(long, value_name = "TYPE")]
    bind_type: Option<String>,
    /// Name of the role or policy; it may contain `${value.NAME}`
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Command {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Create { auth_method, fields } => {
                let session = fields.connection.open()?;
                fields.write(&session, AclBindingRule { auth_method, ..AclBindingRule::default() }).await?;
            }
            Self::Update { id, auth_method, fields } => {
                let clears_selector = fields.selector.as_ref().is_some_and(|selector| selector.trim().is_empty());
                ensure!(!clears_selector, "an update cannot remove the selector: create a rule without one, and delete this one");
                let session = fields.connection.open()?;
                let id = find(&session, &id).await?.id;
                fields
                    .write(&session, AclBindingRule { id, auth_method: auth_method.unwrap_or_default(), ..AclBindingRule::default() })
                    .await?;
            }
            Self::List { json, connection } => {
                let session = connection.open()?;
                let rules = session.client.binding_rules().await?;
                let mut table = Table::new(["ID", "Description", "Auth Method", "Binding", "Selector"]);
                for rule in &rules {
                    let binding = format!("{} {}", rule.bind_type, rule.bind_name);
                    table.row([&rule.id, &rule.description, &rule.auth_method, &binding, &rule.selector].map(Into::into));
                }
                show(json, &rules, || {
                    table.for_nomad("ID|Description|Auth Method").render_or("No ACL binding rules found", session.style)
                })?;
            }
            Self::Info { id, json, connection } => {
                let session = connection.open()?;
                let rule = find(&session, &id).await?;
                show(json, &rule, || describe(&rule, session.style))?;
            }
            Self::Delete { id, connection } => {
                let session = connection.open()?;
                let id = find(&session, &id).await?.id;
                session.client.delete_binding_rule(&id).await?;
                print(&format!("ACL binding rule {id} successfully deleted"))?;
            }
        }
        Ok(Exit::Ok)
    }
}

impl Fields {
    async fn write(self, session: &Session, rule: AclBindingRule) -> anyhow::Result<()> {
        let request = AclBindingRule {
            description: self.description.unwrap_or_default(),
            selector: self.selector.unwrap_or_default(),
            bind_type: self.bind_type.unwrap_or_default(),
            bind_name: self.bind_name.unwrap_or_default(),
            ..rule
        };
        let rule = session.client.write_binding_rule(&request).await?;
        rule.warnings.lines().for_each(|warning| note(&format!("Warning: {warning}")));
        show(self.json, &rule, || describe(&rule, session.style))
    }
}

async fn find(session: &Session, prefix: &str) -> anyhow::Result<AclBindingRule> {
    ensure!(!prefix.is_empty(), "the ID of the binding rule is empty");
    let rules = session.client.binding_rules().await?;
    let id = resolve::pick("binding rule", prefix, &rules.iter().map(|rule| rule.id.clone()).collect::<Vec<_>>())?;
    rules.into_iter().find(|rule| rule.id == id).context("ACL binding rule not found")
}

fn describe(rule: &AclBindingRule, style: Style) -> String {
    let mut pairs = Pairs::default();
    pairs.add("ID", &rule.id);
    pairs.add("Description", &rule.description);
    pairs.add("Auth Method", &rule.auth_method);
    pairs.add("Selector", &rule.selector);
    pairs.add("Bind Type", &rule.bind_type);
    pairs.add("Bind Name", &rule.bind_name);
    pairs.add("Create Time", rule.create_time.as_deref().unwrap_or_default());
    pairs.add("Modify Time", rule.modify_time.as_deref().unwrap_or_default());
    pairs.add("Create Index", rule.create_index);
    pairs.add("Modify Index", rule.modify_index);
    pairs.render(style)
}

//! `acl ...`: access control, with Nomad's command names.

mod auth_method;
mod binding_rule;
mod bootstrap;
mod deploy;
mod explain;
mod namespaces;
mod policy;
mod restrict_local;
mod role;
pub(crate) mod token;
mod token_write;

use clap::Subcommand;

use crate::exit::Outcome;

#[derive(Subcommand)]
pub enum AclCommand {
    Bootstrap(bootstrap::BootstrapArgs),
    /// Manage tokens for the HTTP API
    #[command(subcommand, after_help = "Examples:\n  pannier acl token create -name ci -deploy shop\n  pannier acl token list")]
    Token(token::Command),
    /// Manage policies: the rules that give tokens their rights
    #[command(subcommand, after_help = "Examples:\n  pannier acl policy apply team team.policy.hcl\n  pannier acl policy list")]
    Policy(policy::Command),
    /// Manage roles: named sets of policies
    #[command(subcommand, after_help = "Examples:\n  pannier acl role create -name developers -policy team\n  pannier acl role list")]
    Role(role::Command),
    /// Manage the ways to log in: OIDC providers and issuers of JWTs
    #[command(subcommand, after_help = "Examples:\n  pannier acl auth-method list")]
    AuthMethod(auth_method::Command),
    /// Manage the rules that give policies and roles to those who log in
    #[command(subcommand, after_help = "Examples:\n  pannier acl binding-rule list")]
    BindingRule(binding_rule::Command),
    Explain(explain::ExplainArgs),
    RestrictLocal(restrict_local::RestrictLocalArgs),
}

impl AclCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Bootstrap(args) => args.run().await,
            Self::Token(command) => command.run().await,
            Self::Policy(command) => command.run().await,
            Self::Role(command) => command.run().await,
            Self::AuthMethod(command) => command.run().await,
            Self::BindingRule(command) => command.run().await,
            Self::Explain(args) => args.run().await,
            Self::RestrictLocal(args) => args.run().await,
        }
    }
}

/// Nomad's text for an empty value.
fn or_none(text: &str) -> &str {
    if text.is_empty() { "<none>" } else { text }
}

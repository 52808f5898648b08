//! `context ...`: names for the clusters that a user works with.

pub mod file;

use anyhow::ensure;
use clap::{Args, Subcommand};
use serde::Serialize;

use self::file::{Contexts, NONE, Settings};
use crate::connection::address_in_environment;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::read_argument;
use crate::output::{note, print, show};
use crate::style::Style;
use crate::table::Table;
use pannier_client::Address;

#[derive(Subcommand)]
pub enum ContextCommand {
    Add(AddArgs),
    /// Send later commands to this cluster; `none` chooses no context
    ///
    /// -address, `PANNIER_CONTEXT` and an address in the environment take precedence, in this order. `PANNIER_NAMESPACE` overrides the
    /// context's namespace, and a `PANNIER_TOKEN` that differs from the context's is an error. Beside an address in the environment, both
    /// belong to that address.
    #[command(after_help = "Examples:\n  pannier context use staging\n  PANNIER_CONTEXT=production pannier status")]
    Use(Name),
    /// List the contexts
    #[command(after_help = "Examples:\n  pannier context list")]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Forget a context and its token
    #[command(after_help = "Examples:\n  pannier context delete staging")]
    Delete(Name),
}

#[derive(Args)]
pub struct Name {
    /// Name of the context
    #[arg(value_name = "NAME")]
    name: String,
}

/// Store the address of a cluster, and a token for it, in ~/.config/pannier
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier context add production https://pannier.example.org -token @token.txt
  pannier context add staging https://192.0.2.1:4646 -ca-cert ca.pem")]
pub struct AddArgs {
    #[command(flatten)]
    name: Name,
    /// The agent to talk to
    #[arg(value_name = "URL")]
    url: String,
    /// Secret id of a token, `@FILE`, or `-` for standard input; `pannier login` also stores one
    #[arg(long, value_name = "SECRET")]
    token: Option<String>,
    /// Namespace to act in
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// PEM file of the certificate authority that verifies the agent
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<std::path::PathBuf>,
    /// Replace a context of this name
    #[arg(long)]
    replace: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    name: String,
    current: bool,
    address: String,
    namespace: String,
    has_token: bool,
}

impl ContextCommand {
    pub fn run(self) -> Outcome {
        match self {
            Self::Add(args) => args.run()?,
            Self::Use(Name { name }) => choose(&name)?,
            Self::List { json } => list(json)?,
            Self::Delete(Name { name }) => {
                Contexts::change(|all| {
                    all.get(&name)?;
                    all.contexts.remove(&name);
                    all.current.take_if(|current| *current == name);
                    Ok(())
                })?;
                print(&format!("The context {name} is deleted. Its token stays valid in the cluster."))?;
            }
        }
        Ok(Exit::Ok)
    }
}

impl AddArgs {
    fn run(self) -> anyhow::Result<()> {
        let name = self.name.name;
        let is_valid = !name.is_empty() && name != NONE && name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter));
        ensure!(is_valid, "a context needs another name than {name:?}: letters, digits, `.`, `_` and `-`");
        self.url.parse::<Address>()?;
        let token = self.token.map(|argument| read_argument(&argument, "token")).transpose()?.map(|secret| secret.trim().to_owned());
        let authority =
            self.ca_cert.map(|path| path.canonicalize().map_err(|error| anyhow::anyhow!("-ca-cert {}: {error}", path.display())));
        let authority = authority.transpose()?.map(|path| path.display().to_string());
        let given = [("ADDR", Some(self.url)), ("TOKEN", token), ("NAMESPACE", self.namespace), ("CACERT", authority)];
        let settings: Settings = given.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        Contexts::change(|all| {
            ensure!(
                all.contexts.insert(name.clone(), settings).is_none() || self.replace,
                "the context {name} exists; -replace replaces it"
            );
            Ok(())
        })?;
        Ok(print(&format!("The context {name} is stored; `pannier context use {name}` sends commands there."))?)
    }
}

fn choose(name: &str) -> anyhow::Result<()> {
    let mut text = "No context is in use.".to_owned();
    Contexts::change(|all| {
        all.current = (name != NONE).then(|| name.to_owned());
        if name != NONE {
            text = format!("Commands now go to {name} at {}.", all.get(name)?.get("ADDR").map_or("", String::as_str));
        }
        Ok(())
    })?;
    let environment = |variable: &str| std::env::var(variable).ok().filter(|value| !value.is_empty());
    let other = environment("PANNIER_CONTEXT").map(|_| "PANNIER_CONTEXT").or_else(|| Some(address_in_environment(&environment)?.0));
    other.into_iter().for_each(|variable| note(&format!("warning: in this shell, {variable} goes first: run `unset {variable}`")));
    Ok(print(&text)?)
}

fn list(json: bool) -> anyhow::Result<()> {
    let Contexts { current, contexts } = Contexts::read()?;
    let listed = |(name, mut settings): (String, Settings)| Listed {
        current: Some(&name) == current.as_ref(),
        name,
        address: settings.remove("ADDR").unwrap_or_default(),
        namespace: settings.remove("NAMESPACE").unwrap_or_default(),
        has_token: settings.contains_key("TOKEN"),
    };
    let (rows, mut table): (Vec<_>, _) =
        (contexts.into_iter().map(listed).collect(), Table::new(["Name", "Current", "Address", "Namespace", "Token"]));
    for row in &rows {
        table.row([(&row.name).into(), row.current.into(), (&row.address).into(), (&row.namespace).into(), row.has_token.into()]);
    }
    let style = Style::of_output();
    show(json, &rows, || table.render_or("No contexts: `pannier context add NAME URL` stores one", style))
}

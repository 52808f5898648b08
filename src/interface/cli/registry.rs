//! `registry ...`: the credentials with which all nodes pull from a private registry.

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::stdin;
use crate::table::Table;
use crate::terminal::Stream;
use pannier_client::{Client, ClientError};
use pannier_model::registry_login::{self, CLUSTER_NAMESPACE, OF_CLUSTER, OF_NAMESPACE, PASSWORD, USERNAME};
use pannier_wire::types::images::{ImagePullRequest, NodeImage};
use pannier_wire::types::variable::Variable;

#[derive(Subcommand)]
pub enum RegistryCommand {
    Login(LoginArgs),
    /// Remove the credentials of a registry
    #[command(after_help = "Examples:\n  pannier registry logout registry.example.org")]
    Logout(Registry),
    List(ListArgs),
}

#[derive(Args)]
pub struct Registry {
    /// The host in the names of its images, or HOST/PATH for those below a path; docker.io for Docker Hub
    #[arg(value_name = "HOST")]
    host: String,
    /// For all namespaces, instead of one
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Store a user and a password for a registry, encrypted; the password is read from standard input
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier registry login -username ci registry.example.org < token.txt
  pannier registry login -cluster -username acme docker.io < token.txt")]
pub struct LoginArgs {
    /// The user at the registry
    #[arg(long, short = 'u', value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    username: String,
    /// Accepted for compatibility with `docker login`
    #[arg(long, hide = true)]
    password_stdin: bool,
    #[command(flatten)]
    registry: Registry,
}

/// List the registries that have credentials for this namespace
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier registry list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    registry: String,
    /// `*` for all.
    namespace: String,
}

/// Makes a node pull an image, with each stored login in turn. A node that has asked the registry within `max_age` does not ask again.
pub async fn pull(client: &Client, node: Option<&str>, image: &str, max_age: Option<Duration>) -> Result<NodeImage, ClientError> {
    let max_age_seconds = max_age.map(|age| age.as_secs());
    let without_login = || ImagePullRequest { image: image.to_owned(), max_age_seconds, ..ImagePullRequest::default() };
    let registry = registry_login::registry_of_image(image);
    let repository = registry_login::repository_of_image(image);
    let of_cluster = client.in_namespace(CLUSTER_NAMESPACE);
    let mut stored = Vec::new();
    for (reader, prefix) in [(client, OF_NAMESPACE), (&of_cluster, OF_CLUSTER)] {
        match reader.list_variables(prefix.into()).await {
            Ok(listed) => stored.extend(listed.value.into_iter().map(|row| (row.path, row.modify_index))),
            // A node can be asked to pull without any server.
            Err(error) if error.is_transient() => return client.pull_image(node, &without_login()).await,
            // The token may still read single logins.
            Err(_) => {}
        }
    }
    let mut first_refusal = None;
    for path in registry_login::search_order(registry, &repository, &stored) {
        let is_of_cluster = path.starts_with(OF_CLUSTER);
        let reader = if is_of_cluster { &of_cluster } else { client };
        // There may be no such login, or the token may not read it.
        let Ok(variable) = reader.variable(&path).await else { continue };
        let mut items = variable.items.unwrap_or_default();
        let (Some(username), Some(password)) = (items.remove(USERNAME), items.remove(PASSWORD)) else { continue };
        let namespace = if is_of_cluster { String::new() } else { variable.namespace };
        let request = ImagePullRequest { username, password, namespace, ..without_login() };
        match client.pull_image(node, &request).await {
            Err(refusal @ ClientError::Status { code: 400, .. }) => first_refusal = first_refusal.or(Some(refusal)),
            result => return result,
        }
    }
    match first_refusal {
        Some(refusal) => Err(refusal),
        None => client.pull_image(node, &without_login()).await,
    }
}

/// The `HOST` or `HOST/PATH` that a login is for.
fn parse_scope(written: &str) -> anyhow::Result<String> {
    let address = written.split_once("://").map_or(written, |(_, rest)| rest);
    let (first, rest) = address.split_once('/').unwrap_or((address, ""));
    ensure!(registry_login::is_host(first), "{written:?} is not the host of a registry, such as ghcr.io or docker.io");
    let image = format!("{first}/image");
    let host = registry_login::registry_of_image(&image);
    let untagged = rest.split([':', '@']).next().unwrap_or(rest);
    Ok(match untagged.trim_matches('/') {
        // `docker login` also takes the address of the API, such as https://index.docker.io/v1/.
        "" | "v1" | "v2" => host.to_owned(),
        path => format!("{host}/{path}"),
    })
}

fn host_of(scope: &str) -> &str {
    scope.split_once('/').map_or(scope, |(host, _)| host)
}

impl RegistryCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Login(args) => args.run().await?,
            Self::Logout(registry) => {
                let scope = Box::pin(registry.scope_to_remove()).await?;
                let (client, path, name) = registry.locate(&scope)?;
                match client.variable(&path).await {
                    Err(error) if error.is_not_found() => bail!("there is no login for {name}; `pannier registry list` shows all"),
                    found => client.delete_variable(&path, Some(found?.modify_index)).await.map(drop)?,
                }
                print(&format!("The login for {name} is removed. The nodes keep the images that they have."))?;
            }
            Self::List(args) => args.run().await?,
        }
        Ok(Exit::Ok)
    }
}

impl Registry {
    /// If a host has only one login, `HOST` also names that of `HOST/PATH`, and the reverse.
    async fn scope_to_remove(&self) -> anyhow::Result<String> {
        let scope = parse_scope(&self.host)?;
        let host = host_of(&scope).to_ascii_lowercase();
        let (client, ..) = self.locate(&scope)?;
        let prefix = if self.cluster { OF_CLUSTER } else { OF_NAMESPACE };
        let listed = client.list_variables(prefix.into()).await.map(|list| list.value);
        let rows = crate::compose::target::unless_denied(listed)?;
        let stored = rows.iter().filter_map(|row| registry_login::registry_in(prefix, &row.path));
        let of_host: Vec<String> = stored.filter(|other| host_of(other) == host).collect();
        match of_host.as_slice() {
            [only] if only.contains('/') != scope.contains('/') => Ok(only.clone()),
            _ => Ok(scope),
        }
    }

    /// The client and the path for the variable of `scope`, and a description.
    fn locate(&self, scope: &str) -> anyhow::Result<(Client, String, String)> {
        let client = self.connection.open()?.client;
        if self.cluster {
            let path = registry_login::path(OF_CLUSTER, scope);
            return Ok((client.in_namespace(CLUSTER_NAMESPACE), path, format!("{scope} in all namespaces")));
        }
        let name = format!("{scope} in the namespace {}", client.namespace().unwrap_or("default"));
        Ok((client, registry_login::path(OF_NAMESPACE, scope), name))
    }
}

impl LoginArgs {
    async fn run(self) -> anyhow::Result<()> {
        let scope = parse_scope(&self.registry.host)?;
        let (client, path, name) = self.registry.locate(&scope)?;
        ensure!(!Stream::Input.is_terminal(), "the password is read from standard input: add `< FILE` to the command");
        let password = stdin::read_text().await?.trim().to_owned();
        ensure!(!password.is_empty(), "standard input has no password, so nothing was stored");
        let items = [(USERNAME.to_owned(), self.username), (PASSWORD.to_owned(), password)].into();
        client.write_variable(&Variable { path, items: Some(items), ..Variable::default() }, None).await?;
        Ok(print(&format!("The login for {name} is stored. The nodes use it from their next pull on."))?)
    }
}

impl ListArgs {
    async fn run(self) -> anyhow::Result<()> {
        let (session, mut rows) = (self.connection.open()?, Vec::new());
        for (client, prefix) in [(session.client.clone(), OF_NAMESPACE), (session.client.in_namespace(CLUSTER_NAMESPACE), OF_CLUSTER)] {
            let listed = client.list_variables(prefix.into()).await.map(|list| list.value);
            for row in if prefix == OF_CLUSTER { crate::compose::target::unless_denied(listed)? } else { listed? } {
                let namespace = if prefix == OF_CLUSTER { "*".to_owned() } else { row.namespace };
                rows.extend(registry_login::registry_in(prefix, &row.path).map(|registry| Listed { registry, namespace }));
            }
        }
        let mut table = Table::new(["Registry", "Namespace"]);
        rows.iter().for_each(|row| table.row([(&row.registry).into(), (&row.namespace).into()]));
        show(self.json, &rows, || table.render_or("No logins: `pannier registry login` stores one", session.style))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_for_a_host_or_a_path() {
        for (written, scope) in
            [("https://index.docker.io/v1/", "docker.io"), ("lab:5000/team/", "lab:5000/team"), ("ghcr.io/a/b:1", "ghcr.io/a/b")]
        {
            assert_eq!(parse_scope(written).unwrap(), scope);
        }
        assert!(parse_scope("team/app").is_err());
    }
}

//! `login`: gets a token through an auth method.

mod callback;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;

use self::callback::CallbackListener;
use crate::acl::token::describe;
use crate::connection::Connection;
use crate::context::file::Contexts;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::read_argument;
use crate::output::{note, show};
use crate::ui::open_browser;
use pannier_client::Client;
use pannier_util::query_string;
use pannier_wire::types::acl::AclToken;
use pannier_wire::types::login::{AclAuthMethodListStub, AclLoginRequest, OidcLoginRequest};

/// Log in at an identity provider, and print a token for the HTTP API
///
/// A method of the type OIDC opens the provider's page in a browser. A method of the type JWT takes a token of the provider, as CI
/// pipelines have one. The token is stored in the current context. Without one, other commands read the secret from NOMAD_TOKEN.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier login
  pannier login -method sso -json
  pannier login -method gitlab -login-token @token.jwt")]
pub struct LoginArgs {
    /// Name of the auth method [default: the cluster's default method]
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    /// The provider's token for a JWT method, `@FILE`, or `-` for standard input
    #[arg(long, value_name = "TOKEN")]
    login_token: Option<String>,
    /// Where the command waits for the browser to return from the provider
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:4649")]
    oidc_callback_addr: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl LoginArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let methods = session.client.auth_methods().await?;
        let AclAuthMethodListStub { name, r#type: kind, .. } = choose(&methods, self.method.as_deref())?;
        let token = match &self.login_token {
            Some(argument) => {
                let login_token = read_argument(argument, "login token")?.trim().to_owned();
                session.client.log_in(&AclLoginRequest { auth_method_name: name.clone(), login_token }).await?
            }
            None if kind == "OIDC" => Box::pin(with_browser(&session.client, name, &self.oidc_callback_addr)).await?,
            None => bail!("the auth method {name} has the type {kind}: pass the provider's token with -login-token"),
        };
        if let Some(context) = self.connection.context()? {
            Contexts::change(|all| all.get(&context).map(|settings| _ = settings.insert("TOKEN".to_owned(), token.secret_id.clone())))?;
            note(&format!("The context {context} now has this token."));
        }
        show(self.json, &token, || format!("Successfully logged in via {kind} and {name}\n\n{}", describe(&token)))?;
        Ok(Exit::Ok)
    }
}

fn choose<'a>(methods: &'a [AclAuthMethodListStub], name: Option<&str>) -> anyhow::Result<&'a AclAuthMethodListStub> {
    if methods.is_empty() {
        bail!("the cluster has no auth method: `pannier docs access` shows how to add one");
    }
    let known = methods.iter().map(|method| method.name.as_str()).collect::<Vec<_>>().join(", ");
    methods.iter().find(|method| name.map_or(method.default, |name| method.name == name)).ok_or_else(|| match name {
        Some(name) => anyhow!("auth-method {name:?} not found: the cluster has {known}"),
        None => anyhow!("no auth method is the default: pass -method with one of {known}"),
    })
}

async fn with_browser(client: &Client, method: &str, address: &str) -> anyhow::Result<AclToken> {
    let listener = CallbackListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot listen at {address}: end the other login, or pass -oidc-callback-addr"))?;
    let request = OidcLoginRequest::new(method.to_owned(), format!("http://{address}{}", callback::PATH));
    let url = client.oidc_auth_url(&request).await?.auth_url;
    // The address is passed to another program.
    let query = url.split_once('?').filter(|_| url.starts_with("https://") || url.starts_with("http://"));
    let state = query.and_then(|(_, query)| query_string::raw_value(query, "state")).context("the agent has sent no address of a login")?;
    note(&format!("Log in at this address:\n\n{url}\n"));
    if !open_browser(&url) {
        note(&format!("Waiting at {address}. A browser on another machine needs this port forwarded, as with `ssh -L`"));
    }
    let callback = listener.wait(state).await?;
    let token = async { anyhow::Ok(client.complete_oidc_login(&request.with_callback(&callback.query)?).await?) }.await;
    callback
        .respond(if token.is_ok() { "You are logged in. You can close this page." } else { "The login has failed: see the terminal." })
        .await;
    token
}

//! The flags that all commands use to reach an agent. They are combined with the environment into a client.

use std::path::Path;
use std::sync::OnceLock;

use clap::Args;

use super::argv;
use super::context::file::{Contexts, NONE, Settings};
use super::exit::Outcome;
use super::output::note;
use super::style::Style;
use pannier_client::{Address, Client, ClientError, ClientOptions, Tls, TlsOptions, Token};
use pannier_wire::ROOT_SOCKET;

/// An address without a port has the default port.
const DEFAULT_ADDRESS: &str = "http://127.0.0.1";

/// The cluster of this command, for people. It is set by the first connection.
static CLUSTER: OnceLock<String> = OnceLock::new();

pub fn cluster_name() -> Option<&'static str> {
    CLUSTER.get().map(String::as_str)
}

/// The variable that names the agent, and its value.
pub fn address_in_environment(env: &impl Fn(&str) -> Option<String>) -> Option<(&'static str, String)> {
    ["PANNIER_ADDR", "NOMAD_ADDR"].into_iter().find_map(|name| Some((name, env(name)?)))
}

fn is_same_address(one: &str, other: &str) -> bool {
    let parsed = |text: &str| text.parse::<Address>().map(|address| address.to_string()).ok();
    parsed(one) == parsed(other)
}

/// The agent's address, the credentials and the colour settings.
#[derive(Args, Clone, Default)]
pub struct Connection {
    /// Agent to talk to: http://host:port, https://host:port or unix:///path [env: PANNIER_ADDR, NOMAD_ADDR] [default: http://127.0.0.1:4646]
    #[arg(long, value_name = "URL", help_heading = "Connection")]
    address: Option<String>,
    /// Namespace to act in, `*` for all of them in lists [env: PANNIER_NAMESPACE, NOMAD_NAMESPACE]
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    namespace: Option<String>,
    /// Region to forward the request to [env: PANNIER_REGION, NOMAD_REGION]
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    region: Option<String>,
    /// Secret id of the token to use [env: PANNIER_TOKEN, NOMAD_TOKEN]
    #[arg(long, value_name = "SECRET", help_heading = "Connection")]
    token: Option<String>,
    /// PEM file of the certificate authority that verifies the agent; without it, those of this machine [env: PANNIER_CACERT, NOMAD_CACERT]
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    ca_cert: Option<String>,
    /// Directory of such files, used without -ca-cert [env: PANNIER_CAPATH, NOMAD_CAPATH]
    #[arg(long, value_name = "DIR", help_heading = "Connection")]
    ca_path: Option<String>,
    /// PEM file of a certificate for a proxy in front of the agent [env: PANNIER_CLIENT_CERT, NOMAD_CLIENT_CERT]
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    client_cert: Option<String>,
    /// PEM file of that certificate's key [env: PANNIER_CLIENT_KEY, NOMAD_CLIENT_KEY]
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    client_key: Option<String>,
    /// Name that the agent's certificate must be valid for, instead of the address [env: PANNIER_TLS_SERVER_NAME, NOMAD_TLS_SERVER_NAME]
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    tls_server_name: Option<String>,
    /// Do not verify the agent's certificate; others in the network could then read the token [env: PANNIER_SKIP_VERIFY, NOMAD_SKIP_VERIFY]
    #[arg(long, alias = "insecure", help_heading = "Connection")]
    tls_skip_verify: bool,
    /// Print without colours [env: NO_COLOR, NOMAD_CLI_NO_COLOR]
    #[arg(long, help_heading = "Connection")]
    no_color: bool,
    /// Print colours even when the output is not a terminal [env: NOMAD_CLI_FORCE_COLOR]
    #[arg(long, help_heading = "Connection")]
    force_color: bool,
}

/// An API client and the output style.
pub struct Session {
    pub client: Client,
    pub style: Style,
}

impl Session {
    /// Runs `show`. If the cluster has no leader, runs it again with stale reads and then returns the first error.
    pub async fn show(&self, show: impl AsyncFn(&Self) -> Outcome) -> Outcome {
        let outcome = show(self).await;
        let lacks_leader = |error: &anyhow::Error| error.downcast_ref::<ClientError>().is_some_and(ClientError::lacks_leader);
        if outcome.as_ref().is_err_and(lacks_leader) {
            note("The cluster has no leader. This is what the agent last knew:\n");
            // An error of the stale read is ignored, because the first error is more useful.
            let _ = show(&Self { client: self.client.stale(), style: self.style }).await;
        }
        outcome
    }
}

impl Connection {
    /// Connects through the root socket of the agent with this data directory. A token in the environment is not sent.
    pub fn for_root(data_dir: &Path) -> Self {
        let address = Some(format!("unix://{}", data_dir.join(ROOT_SOCKET).display()));
        // A blank flag overrides the environment, and is no token.
        Self { address, token: Some(" ".to_owned()), ..Self::default() }
    }

    /// The same settings for the agent at another address.
    pub fn with_address(&self, address: &str) -> Self {
        Self { address: Some(address.to_owned()), ..self.clone() }
    }

    /// The value of `-namespace` itself, without the environment. Empty if it is not given.
    pub fn namespace_flag(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    /// # Errors
    /// When the address or the TLS settings are invalid.
    pub fn open(&self) -> anyhow::Result<Session> {
        super::terminal::set_colour_flags(self.no_color, self.force_color);
        let env = |name: &str| std::env::var(name).ok();
        let mut warnings = Vec::new();
        let context = self.choose_context(&mut warnings)?;
        let client = Client::new(match &context {
            Some((_, settings)) => self.options(|name| settings.get(name.strip_prefix("PANNIER_")?).cloned())?,
            None => self.options(env)?,
        });
        CLUSTER.get_or_init(|| {
            warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
            context.map_or_else(|| client.address().to_string(), |(name, _)| format!("{name} at {}", client.address()))
        });
        Ok(Session { client, style: Style::of_output() })
    }

    /// The name of the context that the command uses.
    pub fn context(&self) -> anyhow::Result<Option<String>> {
        Ok(self.choose_context(&mut Vec::new())?.map(|(name, _)| name))
    }

    /// The first of these decides: `-address`, `PANNIER_CONTEXT`, an address in the environment, the current context.
    fn choose_context(&self, warnings: &mut Vec<String>) -> anyhow::Result<Option<(String, Settings)>> {
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        if self.address.as_ref().is_some_and(|address| !address.is_empty()) {
            return Ok(None);
        }
        let named = env("PANNIER_CONTEXT");
        let mut all = if named.as_deref() == Some(NONE) { Contexts::default() } else { Contexts::read()? };
        let name = named.clone().filter(|name| name != NONE).or_else(|| all.current.clone());
        let mut context = name.map(|name| all.get(&name).cloned().map(|settings| (name, settings))).transpose()?;
        if let Some((variable, address)) = address_in_environment(&env).filter(|_| named.is_none() || context.is_none()) {
            let is_other = |other: &String| !is_same_address(other, &address);
            let of_context =
                context.as_ref().and_then(|(name, settings)| Some((format!("the context {name}"), settings.get("ADDR")?.clone())));
            for (loser, _) in env("NOMAD_ADDR")
                .map(|other| ("NOMAD_ADDR".to_owned(), other))
                .into_iter()
                .chain(of_context)
                .filter(|(_, other)| is_other(other))
            {
                warnings.push(format!("this command goes to {variable}, {address}, and not to {loser}"));
            }
            return Ok(None);
        }
        // Beside an address, these variables are meant for that address.
        if let Some((name, settings)) = context.as_mut().filter(|_| address_in_environment(&env).is_none()) {
            let setting = |key: &str| ["PANNIER", "NOMAD"].into_iter().find_map(|prefix| env(&format!("{prefix}_{key}")));
            settings.extend(setting("NAMESPACE").map(|namespace| ("NAMESPACE".to_owned(), namespace)));
            if let Some(token) = setting("TOKEN").filter(|_| self.token.is_none()) {
                let own = settings.entry("TOKEN".to_owned()).or_insert_with(|| token.clone());
                anyhow::ensure!(
                    own.trim() == token.trim(),
                    "the environment and the context {name} have different tokens: unset one, or pass -token"
                );
            }
        }
        Ok(context)
    }

    fn options(&self, env: impl Fn(&str) -> Option<String>) -> Result<ClientOptions, ClientError> {
        let setting = |flag: &Option<String>, name: &str| {
            let from_env = |prefix: &str| env(&format!("{prefix}_{name}")).filter(|value| !value.is_empty());
            flag.clone().filter(|value| !value.is_empty()).or_else(|| from_env("PANNIER")).or_else(|| from_env("NOMAD"))
        };
        let address: Address = setting(&self.address, "ADDR").as_deref().unwrap_or(DEFAULT_ADDRESS).parse()?;
        let is_set = |value: String| argv::boolean(&value).unwrap_or(true);
        let tls = TlsOptions {
            authority: setting(&self.ca_cert, "CACERT").map(Into::into),
            authority_directory: setting(&self.ca_path, "CAPATH").map(Into::into),
            client_certificate: setting(&self.client_cert, "CLIENT_CERT").map(Into::into),
            client_key: setting(&self.client_key, "CLIENT_KEY").map(Into::into),
            server_name: setting(&self.tls_server_name, "TLS_SERVER_NAME"),
            skip_verify: self.tls_skip_verify || setting(&None, "SKIP_VERIFY").is_some_and(is_set),
        };
        Ok(ClientOptions {
            tls: matches!(address, Address::Https { .. }).then(|| Tls::new(&tls)).transpose()?,
            address,
            // A secret that was copied from a file often ends with a line break.
            token: setting(&self.token, "TOKEN").as_deref().map(str::trim).filter(|secret| !secret.is_empty()).map(Token::new),
            namespace: setting(&self.namespace, "NAMESPACE"),
            region: setting(&self.region, "REGION"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_pannier_variables_which_override_nomad_variables() {
        let env = |name: &str| match name {
            "NOMAD_ADDR" => Some("http://nomad:1".to_owned()),
            "PANNIER_ADDR" => Some("http://pannier:2".to_owned()),
            "NOMAD_TOKEN" => Some(" t \r\n".to_owned()),
            "NOMAD_REGION" => Some(String::new()),
            _ => None,
        };
        let options = Connection::default().options(env).unwrap();
        assert_eq!(options.address.to_string(), "http://pannier:2");
        assert_eq!((options.token, options.region), (Some(Token::new("t")), None));
        let flags = Connection { address: Some("unix:///s".into()), ..Default::default() };
        assert_eq!(flags.options(env).unwrap().address.to_string(), "unix:///s");
        assert_eq!(Connection::default().options(|_| None).unwrap().address.to_string(), "http://127.0.0.1:4646");
    }

    #[test]
    fn certificates_come_from_nomads_variables() {
        let flags = Connection { address: Some("https://a".into()), ..Default::default() };
        let problem =
            |names: &[&str]| flags.options(|name| names.contains(&name).then(|| format!("/missing/{name}"))).unwrap_err().to_string();
        assert!(problem(&["NOMAD_CAPATH"]).contains("/missing/NOMAD_CAPATH"));
        assert!(problem(&["NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY"]).contains("/missing/NOMAD_CLIENT_CERT"));
    }
}

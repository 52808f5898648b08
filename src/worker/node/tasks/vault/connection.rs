//! Builds the HTTP client for Vault from the agent's settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::VaultOptions;
use pannier_download::{ClientOptions, is_loopback};
use pannier_util::certificate_check::{AnyCertificate, client_config};
use pannier_util::{crypto_provider, text_file};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Vault may need a while to create a database user or a key.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A standby that does not forward requests sends its clients to the active server.
const MAX_REDIRECTS: usize = 2;

/// A setting that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("vault.{setting}: {problem}")]
pub struct WrongSetting {
    setting: &'static str,
    problem: String,
}

fn wrong<E: ToString>(setting: &'static str) -> impl Fn(E) -> WrongSetting {
    move |error| WrongSetting { setting, problem: error.to_string() }
}

#[derive(Clone)]
pub struct Connection {
    pub http: reqwest::Client,
    pub base: Url,
}

impl Connection {
    /// Reads the files with the certificates. Blocks.
    pub fn new(options: &VaultOptions) -> Result<Self, WrongSetting> {
        let mut base = Url::parse(&options.address).map_err(wrong("address"))?;
        let host = base.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_encrypted = base.scheme() == "https";
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls(options)?)
            .https_only(is_encrypted)
            .redirect(Policy::limited(MAX_REDIRECTS))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT);
        if is_loopback(&host) {
            builder = builder.no_proxy();
        }
        if is_encrypted && !options.tls_server_name.is_empty() {
            base.set_host(Some(&options.tls_server_name)).map_err(wrong("tls_server_name"))?;
            let alias = base.host_str().unwrap_or_default().to_owned();
            builder = builder.no_proxy().dns_resolver(Alias { alias, host });
        }
        Ok(Self { http: builder.build().map_err(wrong("address"))?, base })
    }
}

fn tls(options: &VaultOptions) -> Result<rustls::ClientConfig, WrongSetting> {
    let provider = crypto_provider::provider();
    let mut config = if options.tls_skip_verify {
        client_config(Arc::clone(&provider), AnyCertificate).map_err(wrong("tls_skip_verify"))?
    } else {
        let of_system = ClientOptions { ca: None, proxies: false, insecure: false, inactivity: REQUEST_TIMEOUT };
        pannier_download::tls_config(&of_system, &authorities(options)?).map_err(wrong("ca_file"))?
    };
    match (&options.cert_file, &options.key_file) {
        (None, None) => {}
        (Some(cert_file), Some(key_file)) => {
            let pem = read("cert_file", cert_file)?;
            let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(wrong("cert_file"))?;
            let key = PrivateKeyDer::from_pem_slice(read("key_file", key_file)?.as_bytes()).map_err(wrong("key_file"))?;
            let pair = CertifiedKey::from_der(chain, key, &provider).map_err(wrong("cert_file"))?;
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(pair));
        }
        _ => return Err(wrong("cert_file")("it needs `key_file`, and the other way round")),
    }
    Ok(config)
}

/// As in Vault's own client, `ca_file` takes precedence over `ca_path`.
fn authorities(options: &VaultOptions) -> Result<Vec<String>, WrongSetting> {
    if let Some(file) = &options.ca_file {
        return Ok(vec![read("ca_file", file)?]);
    }
    let Some(directory) = &options.ca_path else { return Ok(Vec::new()) };
    let entries = std::fs::read_dir(directory).map_err(|error| wrong("ca_path")(format!("{}: {error}", directory.display())))?;
    let files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    if files.is_empty() {
        return Err(wrong("ca_path")(format!("{} has no files", directory.display())));
    }
    files.iter().map(|file| read("ca_path", file)).collect()
}

fn read(setting: &'static str, path: &Path) -> Result<String, WrongSetting> {
    text_file::read(path).map_err(|error| wrong(setting)(format!("{}: {error}", path.display())))
}

/// Resolves the name in Vault's certificate to the addresses of its host.
struct Alias {
    alias: String,
    host: String,
}

impl Resolve for Alias {
    fn resolve(&self, name: Name) -> Resolving {
        let host = if name.as_str() == self.alias { self.host.clone() } else { name.as_str().to_owned() };
        Box::pin(async move {
            let addresses: Addrs = Box::new(tokio::net::lookup_host((host, 0)).await?);
            Ok(addresses)
        })
    }
}

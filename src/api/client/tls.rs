//! TLS for connections to an agent.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::ring as provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::ClientError;
use pannier_util::certificate_check::{AnyCertificate, client_config};
use pannier_util::text_file;

/// The options from flags and the environment.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// PEM file with the authority's certificate: `server/tls/ca.pem` in the data directory of any server.
    pub authority: Option<PathBuf>,
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

/// Valid settings.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    server_name: Option<String>,
}

impl Tls {
    /// # Errors
    /// When the authority's file cannot be read or is not given. Machines do not know the cluster's authority by default.
    pub fn new(options: &TlsOptions) -> Result<Self, ClientError> {
        let provider = Arc::new(provider::default_provider());
        let config = if options.skip_verify {
            client_config(provider, AnyCertificate).map_err(setup)?
        } else {
            let path = options.authority.as_ref().ok_or_else(|| {
                ClientError::Tls("an https:// address needs the cluster's authority: -ca-cert FILE or NOMAD_CACERT".to_owned())
            })?;
            let unusable = |error: &dyn fmt::Display| ClientError::Tls(format!("{}: {error}", path.display()));
            let saved = std::fs::read(path).map_err(|error| unusable(&error))?;
            let mut roots = RootCertStore::empty();
            // Windows exports a certificate in DER by default.
            if roots.add(CertificateDer::from(saved.as_slice())).is_err() {
                let pem = text_file::source_lossy(&saved);
                for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                    roots.add(certificate.map_err(|error| unusable(&error))?).map_err(|error| unusable(&error))?;
                }
            }
            if roots.is_empty() {
                return Err(unusable(&"it holds no certificate"));
            }
            let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(setup)?;
            builder.with_root_certificates(roots).with_no_client_auth()
        };
        Ok(Self { config: Arc::new(config), server_name: options.server_name.clone() })
    }

    pub(super) async fn encrypt(&self, authority: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        let name = self.server_name.as_deref().unwrap_or(host.trim_start_matches('[').trim_end_matches(']'));
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

fn setup(error: impl fmt::Display) -> ClientError {
    ClientError::Tls(error.to_string())
}

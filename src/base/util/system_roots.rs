//! The certificate authorities that this machine trusts.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// Empty on a machine without certificates. Some may be repeated or invalid.
pub fn load() -> Vec<CertificateDer<'static>> {
    let mut found = rustls_native_certs::load_native_certs();
    found.errors.iter().for_each(|error| tracing::debug!(%error, "cannot read some certificates of the system"));
    // That library skips a certificate that follows a byte order mark.
    if let Some(Ok(content)) = std::env::var_os("SSL_CERT_FILE").map(std::fs::read) {
        found.certs.extend(CertificateDer::pem_slice_iter(crate::text_file::source_lossy(&content).as_bytes()).flatten());
    }
    found.certs
}

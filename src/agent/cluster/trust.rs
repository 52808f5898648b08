//! The files with a machine's identity: `<data_dir>/{server,client}/tls/`. On servers also the key that unseals the authority's key.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::AgentError;
use pannier_model::security::{Authority, ClusterSecurity, Identity, SavedMembers};
use pannier_tls::seal::SealKey;
use pannier_tls::{CertificateAuthority, Credentials, NewKey, TlsError, VALIDITY, read, write_private};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// The directory with an agent's keys.
pub struct TrustDirectory {
    path: PathBuf,
}

/// The keys and certificates with which the first server creates a cluster.
pub struct NewCluster {
    pub credentials: Credentials,
    pub seal_key: SealKey,
    pub authority: Authority,
}

impl TrustDirectory {
    /// `half` is `server` or `client`.
    pub fn new(data_dir: &Path, half: &str) -> Self {
        Self { path: data_dir.join(half).join("tls") }
    }

    pub fn credentials(&self) -> Result<Option<Credentials>, TlsError> {
        Credentials::load(&self.path)
    }

    pub fn save(&self, credentials: &Credentials) -> Result<(), TlsError> {
        credentials.save(&self.path)
    }

    pub fn seal_key(&self) -> Result<Option<SealKey>, TlsError> {
        SealKey::load(&self.path.join("seal.key"))
    }

    /// The sealing key of a server without a cluster. It is created at the first start.
    pub fn standalone_seal_key(&self) -> Result<SealKey, AgentError> {
        if let Some(key) = self.earlier_seal_key()? {
            return Ok(key);
        }
        let key = SealKey::generate()?;
        self.save_earlier_seal_key(&key)?;
        Ok(key)
    }

    pub fn save_earlier_seal_key(&self, key: &SealKey) -> Result<(), AgentError> {
        self.make()?;
        Ok(key.save(&self.standalone_seal_path())?)
    }

    /// The key that sealed the state before this server created or joined a cluster.
    pub fn earlier_seal_key(&self) -> Result<Option<SealKey>, TlsError> {
        SealKey::load(&self.standalone_seal_path())
    }

    fn standalone_seal_path(&self) -> PathBuf {
        self.path.join("alone-seal.key")
    }

    /// Stores the data for creating a cluster until [`Self::finish_bootstrap`], so that a crash in between leaves nothing incomplete.
    pub fn save_new_cluster(&self, new_authority: &NewCluster) -> Result<(), AgentError> {
        self.save_seal_key(&new_authority.seal_key)?;
        write_private(&self.new_authority_path(), &new_authority.authority.sealed_key)?;
        Ok(self.save(&new_authority.credentials)?)
    }

    /// The authority of the cluster that this server is about to create; `None` if it is not creating one.
    pub fn new_authority(&self, credentials: &Credentials) -> Result<Option<Authority>, TlsError> {
        let Some(certificate) = credentials.authorities.first().filter(|_| self.is_bootstrapping()) else { return Ok(None) };
        Ok(Some(Authority { certificate: certificate.clone(), sealed_key: read(&self.new_authority_path())? }))
    }

    /// Whether this server is still creating its cluster, so that only its own authority vouches for its certificate.
    pub fn is_bootstrapping(&self) -> bool {
        self.new_authority_path().exists()
    }

    pub fn finish_bootstrap(&self) {
        std::fs::remove_file(self.new_authority_path()).or_log();
    }

    fn new_authority_path(&self) -> PathBuf {
        self.path.join("founding.key")
    }

    pub fn save_seal_key(&self, key: &SealKey) -> Result<(), AgentError> {
        self.make()?;
        Ok(key.save(&self.path.join("seal.key"))?)
    }

    /// The key for joining. It is kept until the certificate is stored.
    pub fn joining_key(&self) -> Result<NewKey, AgentError> {
        self.make()?;
        Ok(NewKey::load_or_generate(&self.joining_path())?)
    }

    pub fn joined(&self) {
        std::fs::remove_file(self.joining_path()).or_log();
    }

    fn joining_path(&self) -> PathBuf {
        self.path.join("joining.key")
    }

    fn make(&self) -> Result<(), AgentError> {
        std::fs::create_dir_all(&self.path)
            .map_err(|error| AgentError::DataDirectory { path: self.path.clone(), reason: error.to_string() })
    }
}

/// Creates the authority and the first certificate of a new cluster. Servers with the same `secret` get the same authority. Writes nothing.
pub fn create_authority(server: u64, addresses: &[IpAddr], secret: Option<&[u8]>, now: Timestamp) -> Result<NewCluster, TlsError> {
    let (authority, seal_key) = match secret {
        Some(secret) => (CertificateAuthority::of_secret(secret)?, SealKey::of_secret(secret)),
        None => (CertificateAuthority::create(now)?, SealKey::generate()?),
    };
    found_with(&authority, seal_key, vec![authority.certificate().to_vec()], server, addresses, now)
}

/// Creates the first certificate of a cluster that keeps the authorities of a lost one. `seal_key` is that of the lost cluster.
pub fn recover_authority(
    server: u64,
    addresses: &[IpAddr],
    saved: &SavedMembers,
    seal_key: SealKey,
    now: Timestamp,
) -> Result<NewCluster, TlsError> {
    let trusted = saved.authorities.iter().map(|authority| authority.certificate.clone()).collect();
    found_with(&issuing_authority(saved, &seal_key)?, seal_key, trusted, server, addresses, now)
}

pub fn issuing_authority(saved: &SavedMembers, seal_key: &SealKey) -> Result<CertificateAuthority, TlsError> {
    authority(&ClusterSecurity { authorities: saved.authorities.clone(), ..ClusterSecurity::default() }, 0, seal_key)
}

fn found_with(
    authority: &CertificateAuthority,
    seal_key: SealKey,
    trusted: Vec<Vec<u8>>,
    server: u64,
    addresses: &[IpAddr],
    now: Timestamp,
) -> Result<NewCluster, TlsError> {
    let key = NewKey::generate()?;
    let certificate = authority.issue(&key.request, Identity::server(server), addresses, VALIDITY, now)?;
    let credentials = key.certified(certificate.to_vec(), trusted);
    let authority = Authority { certificate: authority.certificate().to_vec(), sealed_key: seal_key.seal(&authority.key())? };
    Ok(NewCluster { credentials, seal_key, authority })
}

/// The authority at `position` in the cluster's state. The first one issues certificates.
pub fn authority(security: &ClusterSecurity, position: usize, seal_key: &SealKey) -> Result<CertificateAuthority, TlsError> {
    let issuing = security.authorities.get(position).ok_or_else(|| TlsError::Issue("the cluster has no authority yet".to_owned()))?;
    CertificateAuthority::open(&issuing.certificate, &seal_key.unseal(&issuing.sealed_key)?)
}

/// All trusted certificates; the issuing authority is first.
pub fn authorities(security: &ClusterSecurity) -> Vec<Vec<u8>> {
    security.authorities.iter().map(|authority| authority.certificate.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authoritys_key_is_kept_sealed() {
        for secret in [None, Some(&[7; 32][..])] {
            let new_authority = create_authority(1, &[], secret, Timestamp::now()).unwrap();
            let plain = new_authority.seal_key.unseal(&new_authority.authority.sealed_key).unwrap();
            assert!(
                plain.len() > 32
                    && !new_authority.authority.sealed_key.windows(32).any(|part| plain.windows(32).any(|plain| plain == part))
            );
        }
    }
}

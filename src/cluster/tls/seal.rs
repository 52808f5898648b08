//! Encrypts the cluster's secrets at rest, above all the authority's key. The cipher is AES-256-GCM. The sealing key is stored beside the
//! log, never in it. It is random, or derived from the secret with which the servers formed their cluster; whoever has that secret can
//! decrypt what was sealed.
//!
//! This protects the log, snapshots and copies of them: whoever obtains one cannot admit members. It does not protect against root on a
//! server, which can read both: the sealing key is a file with mode 0600 there. The encrypted backup of the state has both, too.

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::credentials::{read, write_private};
use super::{TlsError, derived};

/// Binds the sealed key of the authority to its purpose.
const CONTEXT: &[u8] = b"pannier cluster authority key v1";

/// Seals and unseals secrets.
pub struct SealKey([u8; 32]);

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealKey(hidden)")
    }
}

impl SealKey {
    pub fn generate() -> Result<Self, TlsError> {
        let mut key = [0; 32];
        getrandom::fill(&mut key).map_err(|_| TlsError::Seal("the kernel gives no random bytes"))?;
        Ok(Self(key))
    }

    /// Derives the key from a secret. Every server derives the same one.
    pub fn of_secret(secret: &[u8]) -> Self {
        Self(derived(secret, "seal"))
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, TlsError> {
        bytes.try_into().map(Self).map_err(|_| TlsError::Seal("a sealing key has 32 bytes"))
    }

    /// For the response to a joining server, which is sent over a connection with a pinned authority.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    /// `None` if the file does not exist.
    pub fn load(path: &Path) -> Result<Option<Self>, TlsError> {
        match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            _ => Ok(Some(Self::from_bytes(&read(path)?)?)),
        }
    }

    pub fn save(&self, path: &Path) -> Result<(), TlsError> {
        write_private(path, &self.0)
    }

    /// Seals the authority's key.
    pub fn seal(&self, plain: &[u8]) -> Result<Vec<u8>, TlsError> {
        self.seal_for(CONTEXT, plain)
    }

    pub fn unseal(&self, sealed: &[u8]) -> Result<Vec<u8>, TlsError> {
        self.unseal_for(CONTEXT, sealed)
    }

    /// The result can only be unsealed with the same purpose.
    pub fn seal_for(&self, purpose: &[u8], plain: &[u8]) -> Result<Vec<u8>, TlsError> {
        let mut nonce = [0; NONCE_LEN];
        getrandom::fill(&mut nonce).map_err(|_| TlsError::Seal("the kernel gives no random bytes"))?;
        let mut sealed = plain.to_vec();
        self.key()?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(purpose), &mut sealed)
            .map_err(|_| TlsError::Seal("it does not encrypt"))?;
        Ok([nonce.as_slice(), &sealed].concat())
    }

    pub fn unseal_for(&self, purpose: &[u8], sealed: &[u8]) -> Result<Vec<u8>, TlsError> {
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>().ok_or(TlsError::Seal("it is cut short"))?;
        let mut plain = sealed.to_vec();
        let length = self
            .key()?
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(purpose), &mut plain)
            .map_err(|_| TlsError::Seal("this server's sealing key does not fit it"))?
            .len();
        plain.truncate(length);
        Ok(plain)
    }

    fn key(&self) -> Result<LessSafeKey, TlsError> {
        UnboundKey::new(&AES_256_GCM, &self.0).map(LessSafeKey::new).map_err(|_| TlsError::Seal("the sealing key is unusable"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_opens_what_was_sealed() {
        let key = SealKey::generate().unwrap();
        let sealed = key.seal(b"secret").unwrap();
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
        assert_eq!(key.unseal(&sealed).unwrap(), b"secret");
        assert!(SealKey::generate().unwrap().unseal(&sealed).is_err());
        assert!(key.unseal_for(b"another purpose", &sealed).is_err());
        for length in 0..sealed.len() {
            assert!(key.unseal(&sealed[..length]).is_err(), "length {length}");
        }
    }

    #[test]
    fn the_key_file_is_its_owners_alone() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("seal.key");
        assert!(SealKey::load(&path).unwrap().is_none());
        SealKey::generate().unwrap().save(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(SealKey::load(&path).unwrap().is_some());
    }
}

//! The master key of a repository, and the key files that a password opens.

use aes256ctr_poly1305aes::aead::{Aead as _, AeadInPlace as _};
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Nonce};
use bytes::Bytes;
use rustic_core::repofile::{KeyFile, MasterKey};
use serde::Serialize;

use crate::error::{BackupError, Result};
use crate::store::{Kind, Store, hash};
use pannier_util::random::random_u128;

/// scrypt's N, r and p. They need 32 MiB, and are among the settings that OWASP recommends.
const COST: (u32, u32, u32) = if cfg!(test) { (1 << 4, 8, 1) } else { (1 << 15, 8, 3) };
/// The largest N × r that is accepted from a key file: 1 GiB of memory.
const MAX_BLOCKS: u64 = 1 << 23;
const NONCE: usize = 16;
/// A copy of the key file in use. It is not in `keys`, where it would keep a password valid that the user has changed.
const SPARE: &str = "spare-key";

#[derive(Clone)]
pub struct Key(pub MasterKey);

/// A key with the file that it came from.
pub struct StoredKey {
    pub key: Key,
    file: Bytes,
    is_spare: bool,
}

impl StoredKey {
    /// `None`: no key file has this password. A password that comes from a file may have a line break at its end, which does not count.
    pub fn find(store: &(dyn Store + 'static), password: &str) -> Result<Option<Self>> {
        // The key files of existing repositories may include that line break.
        let line = password.trim_end_matches(['\r', '\n']);
        let mut spellings = vec![normal_password(password).to_owned(), format!("{line}\n"), format!("{line}\r\n")];
        spellings.retain(|spelling| spelling != password);
        spellings.insert(0, password.to_owned());
        let parse = |content: &[u8]| {
            let file = serde_json::from_slice::<KeyFile>(content).ok();
            file.filter(|file| file.n.is_power_of_two() && u64::from(file.n) * u64::from(file.r) <= MAX_BLOCKS)
        };
        let open = |file: Bytes, is_spare| {
            let parsed = parse(&file)?;
            let key = Key::from_parts(spellings.iter().find_map(|spelling| parsed.key_from_password(spelling).ok())?.to_keys());
            Some(Self { key, file, is_spare })
        };
        let (listed, mut damage) = (store.list(Kind::Key)?, None);
        for (id, _) in &listed {
            let content = store.read(&Kind::Key.path(id), None)?.unwrap_or_default();
            if hash(&content) != *id || parse(&content).is_none() {
                damage = Some(Kind::Key.damaged(id, "is not a valid key"));
            } else if let Some(found) = open(content, false) {
                return Ok(Some(found));
            }
        }
        if (listed.is_empty() || damage.is_some())
            && let Some(found) = store.read(SPARE, None)?.and_then(|content| open(content, true))
        {
            return Ok(Some(found));
        }
        damage.map_or(Ok(None), Err)
    }

    /// Writes the key file or its spare copy, whichever is wrong. Returns the key file's path if it was that one.
    pub fn maintain(&self, store: &(dyn Store + 'static)) -> Result<Option<String>> {
        if self.is_spare {
            return Ok(Some(Kind::Key.path(&store.save(Kind::Key, self.file.to_vec())?)));
        }
        if store.read(SPARE, None)?.as_ref() != Some(&self.file) {
            store.write(SPARE, self.file.clone())?;
        }
        Ok(None)
    }

    pub fn create(store: &(dyn Store + 'static), password: &str) -> Result<Self> {
        let (n, r, p) = COST;
        let salt = (0..4).flat_map(|_| random_u128().to_le_bytes()).collect();
        let mut file = KeyFile { hostname: None, username: None, created: None, kdf: "scrypt".to_owned(), n, r, p, data: Vec::new(), salt };
        let derived = file.kdf_key(&password).map_err(|error| BackupError::Incomplete(error.display_log()))?;
        let master = MasterKey::new();
        file.data = Key::from_parts(derived.to_keys()).encrypt(&json(&master));
        store.save(Kind::Key, json(&file))?;
        Ok(Self { key: Key(master), file: json(&file).into(), is_spare: false })
    }
}

impl Key {
    fn from_parts((encrypt, k, r): (Vec<u8>, Vec<u8>, Vec<u8>)) -> Self {
        let mut key = MasterKey::new();
        (key.encrypt, key.mac.k, key.mac.r) = (encrypt, k, r);
        Self(key)
    }

    fn cipher(&self) -> Aes256CtrPoly1305Aes {
        let bytes = [&self.0.encrypt[..], &self.0.mac.k[..], &self.0.mac.r[..]].concat();
        Aes256CtrPoly1305Aes::new(aes256ctr_poly1305aes::Key::from_slice(&bytes))
    }

    /// Returns the nonce, the cipher text and its MAC.
    pub fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let nonce = random_u128().to_le_bytes();
        let mut content = [&nonce[..], plain].concat();
        let mac = self.cipher().encrypt_in_place_detached(Nonce::from_slice(&nonce), &[], &mut content[NONCE..]);
        content.extend_from_slice(&mac.expect("only associated data or hundreds of gigabytes are refused"));
        content
    }

    pub fn decrypt(&self, content: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = content.split_at_checked(NONCE)?;
        self.cipher().decrypt(Nonce::from_slice(nonce), rest).ok()
    }
}

/// The contents of a password file as restic reads them. Spaces count in a password without a line break, which may have been typed.
pub fn normal_password(password: &str) -> &str {
    let password = password.trim_start_matches('\u{feff}');
    if password.ends_with('\n') { password.trim() } else { password }
}

pub fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the types of the format have no maps with other keys than strings")
}

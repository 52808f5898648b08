//! A random secret, with a text form.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use pannier_model::security::Digest;

/// Shown once, to its owner. `Debug` and errors never show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Form);

#[derive(Clone, PartialEq, Eq)]
enum Form {
    Base64([u8; 32]),
    Uuid(Uuid),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not a token of this cluster")]
pub struct SecretError;

impl Secret {
    /// 256 random bits. Every release reads this form.
    pub fn generate() -> Self {
        Self(Form::Base64(random_bytes()))
    }

    /// 122 random bits in the form that Nomad's command expects of a token. Format levels below 6 do not read it.
    pub fn generate_uuid() -> Self {
        Self(Form::Uuid(uuid::Builder::from_random_bytes(random_bytes()).into_uuid()))
    }

    pub fn is_uuid(&self) -> bool {
        matches!(self.0, Form::Uuid(_))
    }

    /// The hash that the cluster stores. A plain hash is enough, because nobody can guess the random bits. Comparing hashes in variable
    /// time is safe too: the duration says nothing about the secret.
    pub fn digest(&self) -> Digest {
        match &self.0 {
            Form::Base64(bytes) => Sha256::digest(bytes).into(),
            Form::Uuid(uuid) => Sha256::digest(uuid.as_bytes()).into(),
        }
    }

    /// The text form. Only the code that shows it to its owner may call this.
    pub fn reveal(&self) -> String {
        match &self.0 {
            Form::Base64(bytes) => URL_SAFE_NO_PAD.encode(bytes),
            Form::Uuid(uuid) => uuid.hyphenated().to_string(),
        }
    }

    /// Encrypts this secret. Returns a new secret that decrypts it, and the encrypted bytes.
    pub fn seal(&self) -> (Self, Vec<u8>) {
        let key = Self::generate_uuid();
        let sealed = self.seal_with(&key, "");
        (key, sealed)
    }

    /// Encrypts this secret for the holder of `key`. A key must not be used twice with the same `label`.
    pub fn seal_with(&self, key: &Self, label: &str) -> Vec<u8> {
        let mut sealed = self.reveal().into_bytes();
        let (cipher, nonce) = key.cipher(label);
        cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed).expect("a secret is shorter than the cipher's limit");
        sealed
    }

    /// The secret that was encrypted for this one. The label of [`Self::seal`] is empty.
    pub fn unseal(&self, sealed: &[u8], label: &str) -> Option<Self> {
        let mut bytes = sealed.to_vec();
        let (cipher, nonce) = self.cipher(label);
        std::str::from_utf8(cipher.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?).ok()?.parse().ok()
    }

    /// The prefix keeps the key apart from the stored digest. A key encrypts only once, so the nonce can be constant.
    fn cipher(&self, label: &str) -> (LessSafeKey, Nonce) {
        let key = Sha256::digest(format!("pannier sealed secret v1 {}{label}", self.reveal()));
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("SHA-256 has the length of the key");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    // Fails only before the generator is seeded at early boot.
    getrandom::fill(&mut bytes).expect("the kernel's random generator is seeded");
    bytes
}

impl FromStr for Secret {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        if text.len() == uuid::fmt::Hyphenated::LENGTH {
            return Uuid::try_parse(text).map(|uuid| Self(Form::Uuid(uuid))).map_err(|_| SecretError);
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| SecretError)?;
        bytes.try_into().map(|bytes| Self(Form::Base64(bytes))).map_err(|_| SecretError)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_key_opens_a_sealed_secret() {
        for secret in [Secret::generate(), Secret::generate_uuid()] {
            let (key, sealed) = secret.seal();
            assert_eq!(key.unseal(&sealed, ""), Some(secret.clone()));
            assert_eq!((secret.unseal(&sealed, ""), key.unseal(&sealed[1..], "")), (None, None));
            let labelled = secret.seal_with(&key, "a");
            assert_eq!((key.unseal(&labelled, "a"), key.unseal(&labelled, "b")), (Some(secret), None));
        }
    }

    #[test]
    fn a_secret_is_read_as_it_was_shown_and_hidden_otherwise() {
        let secret = Secret::generate();
        assert_eq!(secret.reveal().parse(), Ok(secret.clone()));
        let uuid = Secret::generate_uuid();
        assert_eq!((uuid.reveal().len(), uuid.reveal().parse()), (36, Ok(uuid)));
        assert_eq!(format!("{secret:?}"), "Secret(..)");
        assert_ne!(secret.digest(), Secret::generate().digest());
        for text in ["", "short", &format!("{}A", secret.reveal()), "£££"] {
            assert_eq!(text.parse::<Secret>(), Err(SecretError), "{text}");
        }
    }
}

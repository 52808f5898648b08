//! The `identity` and `vault` blocks of a task. A task keeps them as plain values under the names of the API (see [`Task::other`]).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{ConfigValue, Task, Text};

/// The name of an identity whose block has none.
pub const DEFAULT: &str = "default";

/// The audience of tokens for tasks with a `vault` block.
pub const SECRETS_AUDIENCE: &str = "pannier/secrets";

/// The name of the identity with which a task logs in at a real Vault.
pub const VAULT_IDENTITY: &str = "vault_default";

/// The attribute of a node that uses a real Vault.
pub const VAULT_ATTRIBUTE: &str = "vault.address";

/// Audiences of verifiers that only accept RS256, by prefix: AWS, Google Cloud and Azure.
const RSA_AUDIENCES: [&str; 4] =
    ["sts.amazonaws.com", "https://iam.googleapis.com/", "//iam.googleapis.com/", "api://AzureADTokenExchange"];

/// Names one of a task's tokens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenName {
    /// The token of the `identity` block with this name.
    Identity(Text),
    /// The token of the `vault` block. It can read the variables below `secret`.
    Vault,
}

/// How a token is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    EdDsa,
    Rs256,
}

/// What happens to a running task after its token was renewed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnRenewal {
    Nothing,
    Restart,
    Signal(String),
}

/// An `identity` block.
#[derive(Clone, Debug, PartialEq)]
pub struct IdentityBlock {
    pub name: Text,
    pub audiences: Vec<Text>,
    /// `None`: valid as long as the allocation runs.
    pub ttl: Option<Duration>,
    pub algorithm: Algorithm,
    pub env: bool,
    pub file: bool,
    /// Empty: the usual path in `secrets`.
    pub file_path: Text,
    pub on_renewal: OnRenewal,
    pub extra_claims: BTreeMap<Text, Text>,
}

/// What the servers put into the [`VAULT_IDENTITY`] of a task that has no block for it.
#[derive(Clone, Debug, PartialEq)]
pub struct VaultIdentity {
    pub audiences: Vec<Text>,
    pub ttl: Duration,
    /// Their values may refer to the task, as in `${job.id}`.
    pub extra_claims: BTreeMap<Text, Text>,
}

impl Default for VaultIdentity {
    fn default() -> Self {
        Self { audiences: vec!["vault.io".into()], ttl: Duration::from_secs(3600), extra_claims: BTreeMap::new() }
    }
}

/// A `vault` block.
#[derive(Clone, Debug, PartialEq)]
pub struct VaultBlock {
    pub env: bool,
    pub file: bool,
    pub namespace: Text,
    pub role: Text,
    /// Empty for the default one.
    pub cluster: Text,
    pub on_new_token: OnRenewal,
    /// Whether the token is neither renewed nor replaced.
    pub may_expire: bool,
}

impl OnRenewal {
    fn read(block: &ConfigValue) -> Self {
        let signal = block.text("ChangeSignal");
        match block.text("ChangeMode") {
            "restart" => Self::Restart,
            "signal" => Self::Signal(if signal.is_empty() { "SIGHUP".to_owned() } else { signal.to_uppercase() }),
            _ => Self::Nothing,
        }
    }
}

impl IdentityBlock {
    pub fn is_default(&self) -> bool {
        &*self.name == DEFAULT
    }

    /// An identity that no block describes.
    pub fn named(name: &str, audience: &str) -> Self {
        Self {
            name: name.into(),
            audiences: vec![audience.into()],
            ttl: None,
            algorithm: Algorithm::EdDsa,
            env: false,
            file: false,
            file_path: "".into(),
            on_renewal: OnRenewal::Nothing,
            extra_claims: BTreeMap::new(),
        }
    }

    fn read(block: &ConfigValue) -> Self {
        let name = block.text("Name");
        let name: Text = if name.is_empty() { DEFAULT.into() } else { name.into() };
        let is_default = &*name == DEFAULT;
        let audiences: Vec<Text> = block.texts("Audience").map(Text::from).collect();
        let wants_rsa = |audience: &Text| RSA_AUDIENCES.iter().any(|known| audience.starts_with(known));
        let algorithm = match block.text("Algorithm") {
            "RS256" => Algorithm::Rs256,
            "" if audiences.iter().any(wants_rsa) => Algorithm::Rs256,
            _ => Algorithm::EdDsa,
        };
        Self {
            ttl: block.duration("TTL").filter(|ttl| !ttl.is_zero() && !is_default),
            audiences,
            algorithm,
            env: block.is_true("Env"),
            file: block.is_true("File"),
            file_path: block.text("Filepath").into(),
            on_renewal: OnRenewal::read(block),
            extra_claims: match block.get("ExtraClaims") {
                Some(ConfigValue::Map(claims)) => {
                    claims.iter().filter_map(|(name, value)| Some((name.as_str().into(), value.as_str()?.into()))).collect()
                }
                _ => BTreeMap::new(),
            },
            name,
        }
    }
}

impl Task {
    /// Its `identity` blocks. Nomad's clients send the default one separately from the others.
    pub fn identities(&self) -> Vec<IdentityBlock> {
        let listed = match self.other.get("Identities") {
            Some(ConfigValue::List(blocks)) => blocks.as_slice(),
            _ => &[],
        };
        self.other.get("Identity").into_iter().chain(listed).map(IdentityBlock::read).collect()
    }

    pub fn vault(&self) -> Option<VaultBlock> {
        let block = self.other.get("Vault")?;
        Some(VaultBlock {
            env: !matches!(block.get("Env"), Some(ConfigValue::Bool(false))),
            file: !block.is_true("DisableFile"),
            namespace: block.text("Namespace").into(),
            role: block.text("Role").into(),
            cluster: Some(block.text("Cluster")).filter(|name| *name != DEFAULT).unwrap_or_default().into(),
            on_new_token: OnRenewal::read(block),
            may_expire: block.is_true("AllowTokenExpiration"),
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::workload_identity::*;
    use crate::{JobType, fixtures};

    fn map(entries: &[(&str, ConfigValue)]) -> ConfigValue {
        ConfigValue::Map(entries.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect())
    }

    fn string(text: &str) -> ConfigValue {
        ConfigValue::String(text.to_owned())
    }

    #[test]
    fn blocks_are_read_with_their_defaults() {
        let mut task = fixtures::job("web", JobType::Service, 1).groups.remove(0).tasks.remove(0);
        assert_eq!((task.identities(), task.vault()), (vec![], None));
        let aws = ConfigValue::List(vec![string("sts.amazonaws.com")]);
        let hour = ConfigValue::Int(3_600_000_000_000);
        task.other.insert("Identity".into(), map(&[("Env", ConfigValue::Bool(true)), ("TTL", hour.clone())]));
        let named = map(&[("Name", string("aws")), ("Audience", aws), ("TTL", hour), ("ChangeMode", string("signal"))]);
        task.other.insert("Identities".into(), ConfigValue::List(vec![named]));
        task.other.insert("Vault".into(), map(&[]));
        let [default, aws] = task.identities().try_into().unwrap();
        assert!(default.is_default() && default.env && default.ttl.is_none() && default.algorithm == Algorithm::EdDsa);
        assert_eq!((aws.ttl, aws.algorithm), (Some(Duration::from_secs(3600)), Algorithm::Rs256));
        assert_eq!(aws.on_renewal, OnRenewal::Signal("SIGHUP".to_owned()));
        assert!(task.vault().is_some_and(|vault| vault.env && vault.file && !vault.may_expire && vault.role.is_empty()));
    }
}

//! The tables of auth methods and their binding rules.

use std::sync::Arc;

use super::Object;
use crate::{Rejection, State};
use pannier_model::auth_method::{AuthMethod, BindingRule};
use pannier_model::{BindingRuleId, Text};

impl Object for AuthMethod {
    type Key = Text;

    const NOUN: &str = "ACL auth-method";
    const SINCE: u32 = 6;

    fn key(&self) -> Text {
        self.name.clone()
    }

    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        match state.objects::<Self>().find(|other| self.is_default && other.is_default && other.name != self.name) {
            Some(other) => Err(Rejection::ObjectCheckFailed(format!("default ACL auth method already exists: {}", other.name).into())),
            None => Ok(()),
        }
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::auth_method::*;
        use pannier_util::clock::Timestamp;
        use std::time::Duration;

        let assertion = ClientAssertion {
            audiences: vec!["provider".into()],
            hash: HashAlgorithm::Sha384,
            private_key: Some(KeyReference::Sha1Of("certificate".into())),
            extra_headers: [("a".into(), "b".into())].into(),
        };
        let config = AuthConfig {
            oidc: Some(OidcClient { id: "pannier".into(), has_secret: true, assertion: Some(assertion), ..OidcClient::default() }),
            audiences: vec!["cluster".into()],
            algorithms: SignatureAlgorithm::ALL.to_vec(),
            clock_skew_leeway: Some(Duration::from_secs(5)),
            list_claims: [("groups".into(), "teams".into())].into(),
            ..AuthConfig::new(KeySource::Discovery("https://login.example.com".into()))
        };
        Self {
            name: "sso".into(),
            is_default: true,
            token_ttl: Duration::from_secs(60),
            token_name_format: "sso".into(),
            makes_global_tokens: false,
            config,
            secrets: Some(pannier_model::variable::SealedItems { key: pannier_model::signing_key::KeyId(1), bytes: vec![2] }),
            created_at: Timestamp(3),
            modified_at: Timestamp(4),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl Object for BindingRule {
    type Key = BindingRuleId;

    const NOUN: &str = "ACL binding rule";
    const SINCE: u32 = 6;

    fn key(&self) -> BindingRuleId {
        self.id
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_util::clock::Timestamp;
        Self {
            id: BindingRuleId(1),
            description: "developers".into(),
            method: "sso".into(),
            selector: "dev in list.teams".into(),
            binding: pannier_model::auth_method::Binding::Policy("shop".into()),
            created_at: Timestamp(3),
            modified_at: Timestamp(4),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl State {
    pub fn binding_rules_of<'a>(&'a self, method: &'a str) -> impl Iterator<Item = &'a Arc<BindingRule>> {
        self.objects::<BindingRule>().filter(move |rule| *rule.method == *method)
    }
}

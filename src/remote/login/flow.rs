//! Connects the two requests of an OIDC login without storing anything.
//!
//! The `state` parameter is `DEADLINE.RANDOM.SIGNATURE`. The signature also covers the redirect URI and the client's nonce, so only the
//! client that began a login can complete it. The nonce of the ID token and the PKCE verifier are derived from the `state` with the key
//! of the auth method, which every server has. The provider accepts each code only once, so a `state` cannot be used twice.

use std::time::Duration;

use reqwest::Url;
use ring::{digest, hmac};
use serde_json::json;

use crate::{ClientSecrets, LoginError, decode, encode, random_text};
use pannier_util::clock::Timestamp;

/// The time that a user has at the provider.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);

/// What the client sends in both requests, with the secrets of the method.
pub struct LoginAttempt<'a> {
    pub secrets: &'a ClientSecrets,
    pub redirect_uri: &'a str,
    pub client_nonce: &'a str,
}

impl LoginAttempt<'_> {
    pub(crate) fn new_state(&self, now: Timestamp) -> String {
        let signed = format!("{}.{}", (now + LOGIN_TIMEOUT).seconds(), random_text());
        format!("{signed}.{}", self.derive("state", &signed))
    }

    pub(crate) fn check_state(&self, state: &str, now: Timestamp) -> Result<(), LoginError> {
        let deadline = || {
            let (signed, signature) = state.rsplit_once('.')?;
            hmac::verify(&self.key(), self.message("state", signed).as_bytes(), &decode(signature)?).ok()?;
            signed.split_once('.')?.0.parse::<i64>().ok()
        };
        let problem = match deadline() {
            Some(deadline) if now.seconds() < deadline => return Ok(()),
            Some(_) => "the login has taken more than 10 minutes: log in again",
            None => "the state does not belong to this login: log in again",
        };
        Err(LoginError::Request(problem.to_owned()))
    }

    pub(crate) fn nonce(&self, state: &str) -> String {
        self.derive("nonce", state)
    }

    /// PKCE (RFC 7636).
    pub(crate) fn verifier(&self, state: &str) -> String {
        self.derive("verifier", state)
    }

    pub(crate) fn challenge(&self, state: &str) -> String {
        encode(digest::digest(&digest::SHA256, self.verifier(state).as_bytes()))
    }

    pub(crate) fn check_redirect(&self, allowed: &[String]) -> Result<(), LoginError> {
        // A command may listen at any port of loopback (RFC 8252, section 7.3).
        let without_port = |uri: &str| {
            let mut url = Url::parse(uri).ok().filter(|url| url.host_str().is_some_and(pannier_download::is_loopback))?;
            url.set_port(None).ok().map(|()| url)
        };
        let local = without_port(self.redirect_uri);
        if allowed.iter().any(|uri| uri == self.redirect_uri || (local.is_some() && without_port(uri) == local)) {
            return Ok(());
        }
        let uri = crate::error::quoted(Some(&json!(self.redirect_uri)));
        Err(LoginError::Request(format!("the redirect URI {uri} is not allowed: add it to AllowedRedirectURIs, and at the provider")))
    }

    fn derive(&self, purpose: &str, text: &str) -> String {
        encode(hmac::sign(&self.key(), self.message(purpose, text).as_bytes()))
    }

    fn message(&self, purpose: &str, text: &str) -> String {
        json!([purpose, text, self.redirect_uri, self.client_nonce]).to_string()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.secrets.state_key.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::variable::Items;

    #[test]
    fn a_state_is_for_one_client_and_expires() {
        let [secrets, others] = [(); 2].map(|()| ClientSecrets::from(Items::new()));
        let attempt = LoginAttempt { secrets: &secrets, redirect_uri: "https://a/", client_nonce: "n" };
        let state = attempt.new_state(Timestamp(0));
        assert_eq!(attempt.check_state(&state, Timestamp(0)), Ok(()));
        assert!(attempt.check_state(&state, Timestamp(0) + LOGIN_TIMEOUT).is_err());
        assert!(attempt.check_state(&format!("9{state}"), Timestamp(0)).is_err());
        for other in [
            LoginAttempt { secrets: &others, ..attempt },
            LoginAttempt { redirect_uri: "https://b/", ..attempt },
            LoginAttempt { client_nonce: "m", ..attempt },
        ] {
            assert!(other.check_state(&state, Timestamp(0)).is_err());
        }
    }

    #[test]
    fn only_the_port_of_loopback_may_differ_in_a_redirect() {
        let secrets = ClientSecrets::from(Items::new());
        let allowed = ["http://localhost:4649/cb", "https://a:1/cb"].map(str::to_owned);
        let is_allowed =
            |redirect_uri| LoginAttempt { secrets: &secrets, redirect_uri, client_nonce: "n" }.check_redirect(&allowed).is_ok();
        assert_eq!(["https://a:1/cb", "http://localhost:1/cb"].map(is_allowed), [true; 2]);
        assert_eq!(["https://a:2/cb", "https://a:1/cb/x", "http://localhost:4649/x", ""].map(is_allowed), [false; 4]);
    }
}

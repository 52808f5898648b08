//! The webhook of a source. It only starts a poll, so its body is never parsed, and a repeated request does no harm.
//!
//! A wrong secret and an unknown source both get the status 401.

use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_model::source::{Source, SyncOptions, WEBHOOK_SECRET_ITEM};

pub const TEMPLATE: &str = "/v1/source/{name}/webhook";

/// In bytes. The body lists the commits of a push with their files.
pub const MAX_BODY: usize = 1 << 20;

/// The headers with the HMAC-SHA256 of the body in hexadecimal, and the text before it.
const SIGNATURES: [(&str, &str); 4] = [
    // GitHub.
    ("x-hub-signature-256", "sha256="),
    // Bitbucket. GitHub has SHA-1 in this header.
    ("x-hub-signature", "sha256="),
    ("x-gitea-signature", ""),
    ("x-forgejo-signature", ""),
];

/// GitLab sends the secret itself.
const TOKEN: &str = "x-gitlab-token";

pub async fn receive(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    let source = state.named::<Source>(call.parameter());
    let variable = source.and_then(|source| state.variable(&source.namespace, source.settings.credentials.as_deref()?));
    let items = variable.map(|variable| call.api.server.variable_items(&state, variable)).transpose()?.unwrap_or_default();
    let secret = items.get(WEBHOOK_SECRET_ITEM).map_or("", |secret| secret.trim());
    let Some(source) = source.filter(|_| is_authentic(secret, &call.headers, &call.body)) else {
        // Anybody may ask, so the response does not tell which sources exist.
        let problem = "no source with this name accepts the request: check the name, and that the webhook's secret is the item \
                       `webhook_secret` of the variable that the source's -credentials names";
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, problem));
    };
    if source.is_paused {
        return Ok((StatusCode::OK, "The source is paused.").into_response());
    }
    // All requests that arrive during a sync cause one more. A forge does not wait long for the response.
    drop(call.api.server.sync_source(&source.name, SyncOptions::default()));
    Ok((StatusCode::OK, "The repository is being polled.").into_response())
}

/// Whether the sender knows `secret`. All comparisons take constant time.
fn is_authentic(secret: &str, headers: &HeaderMap, body: &[u8]) -> bool {
    let Some(key) = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).ok().filter(|_| !secret.is_empty()) else { return false };
    if verify_standard(secret, headers, body).is_some() {
        return true;
    }
    let mac = |data: &[u8]| key.clone().chain_update(data);
    if let Some(token) = headers.get(TOKEN) {
        return mac(token.as_bytes()).verify(&mac(secret.as_bytes()).finalize().into_bytes()).is_ok();
    }
    let signature = SIGNATURES.iter().find_map(|(name, prefix)| headers.get(*name)?.as_bytes().strip_prefix(prefix.as_bytes()));
    signature.and_then(|text| hex::decode(text).ok()).is_some_and(|signature| mac(body).verify_slice(&signature).is_ok())
}

/// Checks a signature of the specification "Standard Webhooks", as GitLab makes it with a signing token.
fn verify_standard(secret: &str, headers: &HeaderMap, body: &[u8]) -> Option<()> {
    let key = STANDARD.decode(secret.strip_prefix("whsec_")?).ok().filter(|key| !key.is_empty())?;
    let mut mac = Hmac::<Sha256>::new_from_slice(&key).ok()?;
    for part in [headers.get("webhook-id")?.as_bytes(), b".", headers.get("webhook-timestamp")?.as_bytes(), b".", body] {
        mac.update(part);
    }
    let mut signatures = headers.get("webhook-signature")?.to_str().ok()?.split(' ');
    signatures.find_map(|text| mac.clone().verify_slice(&STANDARD.decode(text.strip_prefix("v1,")?).ok()?).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of GitHub's documentation.
    const SECRET: &str = "It's a Secret to Everybody";
    const BODY: &[u8] = b"Hello, World!";
    const MAC: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    fn header(name: &'static str, value: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        headers
    }

    #[test]
    fn each_forge_is_accepted_only_with_the_secret() {
        for (name, prefix) in SIGNATURES {
            let signed = header(name, &format!("{prefix}{MAC}"));
            assert!(is_authentic(SECRET, &signed, BODY), "{name}");
            assert!(!is_authentic("other", &signed, BODY) && !is_authentic(SECRET, &signed, b"other"), "{name}");
            for short in ["", &MAC[..32]] {
                assert!(!is_authentic(SECRET, &header(name, &format!("{prefix}{short}")), BODY), "{name}");
            }
        }
        assert!(is_authentic(SECRET, &header(TOKEN, SECRET), BODY));
        assert!(!is_authentic(SECRET, &header(TOKEN, &SECRET[..4]), BODY));
        assert!(!is_authentic("", &header(TOKEN, ""), BODY) && !is_authentic(SECRET, &HeaderMap::new(), BODY));
    }

    #[test]
    fn the_example_of_standard_webhooks_is_accepted() {
        let (secret, body) = (concat!("whsec_", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"), br#"{"test": 2432232314}"#);
        let mut headers = header("webhook-signature", "v1,b3RoZXI= v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        headers.extend(header("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"));
        headers.extend(header("webhook-timestamp", "1614265330"));
        assert!(is_authentic(secret, &headers, body));
        assert!(!is_authentic(secret, &headers, BODY) && !is_authentic("whsec_b3RoZXI=", &headers, body));
    }
}

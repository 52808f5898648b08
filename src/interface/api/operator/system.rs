//! Maintenance of the cluster, and its public keys.

use axum::http::HeaderValue;
use axum::http::header;
use serde_json::json;

use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use crate::handles::{AddRsaKey, CollectGarbage};
use pannier_auth::key::{self, ED_DSA, PublicKey, RS256};

pub async fn collect_garbage(call: Call) -> HandlerResult {
    call.api.server.submit(CollectGarbage).await?;
    Ok(done())
}

/// Nomad stores summaries and repairs them with this request. Here they are always computed from the allocations.
pub async fn reconcile_summaries(_: Call) -> HandlerResult {
    Ok(done())
}

/// How long verifiers can cache the keys. A new key signs at once, so they must fetch the keys again if they do not know it.
const KEYS_MAX_AGE: &str = "public, max-age=900";

/// Public keys of workload identities, oldest first. Not a blocking query: clients poll it to learn whether the cluster is up.
pub async fn key_set(call: Call) -> HandlerResult {
    // Verifiers cache the set, so it has the RSA key before a workload needs that. Clusters without verifiers save the work of creating it.
    let creates_key = AddRsaKey::is_needed(&call.api.server.store().load()) && call.api.server.status().is_leader;
    if creates_key && let Err(error) = call.api.server.submit(AddRsaKey).await {
        tracing::debug!(%error, "the key set has no RSA key yet");
    }
    let keys: Vec<PublicKey> = call.api.server.store().load().signing_keys().flat_map(|key| key::public_keys(key)).collect();
    let mut response = call.plain(&json!({ "keys": keys }))?;
    if !keys.is_empty() {
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static(KEYS_MAX_AGE));
    }
    Ok(response)
}

/// OpenID Connect discovery, for services that verify identities by the address of their issuer.
pub async fn openid_configuration(call: Call) -> HandlerResult {
    let Some(issuer) = call.api.agent.description().oidc_issuer else {
        return Err(ApiError::not_found("OIDC Discovery endpoint disabled: server.oidc_issuer is not set"));
    };
    call.plain(&json!({
        "issuer": issuer,
        "jwks_uri": format!("{}/.well-known/jwks.json", issuer.trim_end_matches('/')),
        "response_types_supported": ["code"],
        "id_token_signing_alg_values_supported": [ED_DSA, RS256],
        "subject_types_supported": ["public"],
    }))
}

//! Logins. Their routes need no token, so they write nothing until a provider has confirmed an identity and a rule has matched it.

pub(crate) mod auth_methods;
pub(crate) mod binder;
pub(crate) mod binding_rules;
pub(crate) mod convert;
pub(crate) mod routes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use sha2::{Digest as _, Sha256};

use crate::ApiError;
use crate::acl::tokens;
use crate::call::{Call, HandlerResult};
use pannier_login::{Callback, Claims, ClientSecrets, Identity, LoginAttempt, LoginError, Provider};
use pannier_model::auth_method::AuthMethod;
use pannier_model::public_issuer::PublicIssuer;
use pannier_util::clock::Timestamp;
use pannier_wire::types::login::{AclLoginRequest, OidcAuthUrl, OidcLoginRequest};

/// For all requests to the provider together. An agent that has forwarded the login waits longer than this.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(25);

pub async fn with_token(call: Call) -> HandlerResult {
    let request: AclLoginRequest = call.json()?;
    require("login token", &request.login_token)?;
    let (method, provider) = find(&call, &request.auth_method_name).await?;
    // An ID token alone does not show who has asked for it.
    if method.config.oidc.is_some() {
        return Err(ApiError::bad_request("the auth method has the type OIDC: log in with a browser, without a login token"));
    }
    let claims = ask_provider(&method, provider.verify(&request.login_token).boxed()).await?;
    // The claims identify the JWT. Its text does not: its holder can change the padding, or an ECDSA signature.
    let jwt = Sha256::digest(serde_json::to_vec(&claims).unwrap_or_default());
    call.api.credential_limit.count(jwt.into(), "logins with this login token", Instant::now())?;
    issue(&call, &method, &claims).await
}

pub async fn auth_url(call: Call) -> HandlerResult {
    let request = oidc_request(&call)?;
    let (method, provider) = find(&call, &request.auth_method_name).await?;
    let secrets = secrets_of(&call, &method)?;
    let attempt = LoginAttempt { secrets: &secrets, redirect_uri: &request.redirect_uri, client_nonce: &request.client_nonce };
    let auth_url = ask_provider(&method, provider.auth_url(&attempt).boxed()).await?;
    call.plain(&OidcAuthUrl { auth_url })
}

pub async fn complete(call: Call) -> HandlerResult {
    let request = oidc_request(&call)?;
    require("state", &request.state)?;
    require("code", &request.code)?;
    let (method, provider) = find(&call, &request.auth_method_name).await?;
    let secrets = secrets_of(&call, &method)?;
    let attempt = LoginAttempt { secrets: &secrets, redirect_uri: &request.redirect_uri, client_nonce: &request.client_nonce };
    let callback = Callback { state: &request.state, code: &request.code, issuer: &request.iss };
    let claims = ask_provider(&method, provider.complete(&attempt, &callback).boxed()).await?;
    issue(&call, &method, &claims).await
}

fn require(name: &str, value: &str) -> Result<(), ApiError> {
    if value.is_empty() { Err(ApiError::bad_request(format!("invalid login request: missing {name}"))) } else { Ok(()) }
}

fn oidc_request(call: &Call) -> Result<OidcLoginRequest, ApiError> {
    let request: OidcLoginRequest = call.json()?;
    require("client nonce", &request.client_nonce)?;
    require("redirect URI", &request.redirect_uri)?;
    Ok(request)
}

async fn find(call: &Call, name: &str) -> Result<(Arc<AuthMethod>, Arc<Provider>), ApiError> {
    require("auth method name", name)?;
    call.api.server.read_barrier(false).await?;
    let state = call.api.server.store().load();
    let method = state.named::<AuthMethod>(name).ok_or_else(|| ApiError::bad_request(format!("auth-method {name:?} not found")))?;
    Ok((Arc::clone(method), call.api.providers.of(method, &|name| state.named::<AuthMethod>(name).is_some())))
}

fn secrets_of(call: &Call, method: &AuthMethod) -> Result<ClientSecrets, ApiError> {
    Ok(call.api.server.open_auth_secrets(&call.api.server.store().load(), method)?.into())
}

async fn ask_provider<T>(method: &AuthMethod, request: BoxFuture<'_, Result<T, LoginError>>) -> Result<T, ApiError> {
    let slow = |_| Err(LoginError::Provider("the provider responds too slowly: check it, and the servers' way to it".to_owned()));
    tokio::time::timeout(PROVIDER_TIMEOUT, request).await.unwrap_or_else(slow).map_err(|error| refusal(method, &error))
}

fn refusal(method: &AuthMethod, error: &LoginError) -> ApiError {
    if method.config.logs_claims {
        tracing::info!(auth_method = %method.name, %error, "a login has failed");
    }
    let status = match error {
        LoginError::Request(_) => StatusCode::BAD_REQUEST,
        LoginError::Token(_) | LoginError::Refused(_) => StatusCode::UNAUTHORIZED,
        // Not 503, which makes agents repeat the request.
        LoginError::Provider(_) => StatusCode::BAD_GATEWAY,
    };
    ApiError::new(status, error.to_string())
}

async fn issue(call: &Call, method: &AuthMethod, claims: &Claims) -> HandlerResult {
    let identity = Identity::of(claims, &method.config);
    if method.config.logs_claims {
        let claims = serde_json::to_string(claims).unwrap_or_default();
        tracing::info!(auth_method = %method.name, %claims, "the provider has confirmed an identity");
    }
    let identity = identity.map_err(|error| refusal(method, &error))?;
    let state = call.api.server.store().load();
    if state.named::<AuthMethod>(&method.name).is_none_or(|now| now.config != method.config) {
        return Err(ApiError::bad_request("the auth method has changed during the login: log in again"));
    }
    let issuer = claims.get("iss").and_then(serde_json::Value::as_str).unwrap_or_default();
    let Some(token) = binder::bind(&state, method, issuer, &identity, Timestamp::now()) else {
        let advice = PublicIssuer::named(issuer).map(|public| format!("; each must test a claim such as {}", public.customer_claims[0]));
        let advice = advice.unwrap_or_default();
        return Err(ApiError::bad_request(format!("no role or policy bindings matched: the rules see {}{advice}", identity.to_json())));
    };
    let token = tokens::issue(call, token, None).await?;
    let subject = claims.get("sub").and_then(serde_json::Value::as_str).unwrap_or_default();
    tracing::info!(auth_method = %method.name, ?subject, token = token.accessor_id, "a login has created a token");
    call.written(token.create_index, &token)
}

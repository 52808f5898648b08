//! Creates, updates and deletes tokens.

use std::time::Duration;

use super::token_reads::{find, shown, shown_to, ttl_of, with_digest};
use super::{check_length, check_name, distinct, policies, require_tokens};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use pannier_auth::Secret;
use pannier_model::acl::{AclBootstrap, AclRole, Token};
use pannier_model::security::Digest;
use pannier_model::{RoleId, Text, TokenId};
use pannier_state::objects::Write;
use pannier_state::{Command, Rejection, State};
use pannier_util::clock::Timestamp;
use pannier_wire::TOKEN_NOT_FOUND;
use pannier_wire::types::acl::{AclRoleLink, AclToken};

/// What a token is created with.
pub(crate) struct NewToken {
    pub name: Text,
    pub is_management: bool,
    pub policies: Vec<Text>,
    pub roles: Vec<RoleId>,
    pub is_global: bool,
    pub expires_at: Option<Timestamp>,
}

impl NewToken {
    pub(super) fn into_stored(self, secret: &Secret) -> Token {
        let Self { name, is_management, policies, roles, is_global, expires_at } = self;
        Token {
            digest: secret.digest(),
            id: TokenId::random(),
            name,
            is_management,
            policies,
            roles,
            is_global,
            created_at: Timestamp::now(),
            expires_at,
            last_used_at: None,
            create_index: 0,
            modify_index: 0,
            sealed_secret: Vec::new(),
        }
    }
}

/// Stores a token, and returns it with its secret. The caller has checked that it may be issued. The holder of `issuer` can read the
/// secret again.
pub(crate) async fn issue(call: &Call, token: NewToken, issuer: Option<&Secret>) -> Result<AclToken, ApiError> {
    require_tokens(&call.api.server.store().load())?;
    let secret = Secret::generate_uuid();
    let mut token = token.into_stored(&secret);
    if let Some(issuer) = issuer {
        token.sealed_secret = secret.seal_with(issuer, &token.id.to_string());
    }
    store(call, token, &secret, None).await
}

/// Stores a new token. The first token of a cluster closes its bootstrap; with `bootstrap_index`, only if that has not changed.
pub(super) async fn store(call: &Call, token: Token, secret: &Secret, bootstrap_index: Option<u64>) -> Result<AclToken, ApiError> {
    let (id, server) = (token.id, &call.api.server);
    let mut writes = Vec::new();
    if bootstrap_index.is_some() || server.store().load().object::<AclBootstrap>(&()).is_some_and(|bootstrap| bootstrap.is_open) {
        writes.push(Write::put(AclBootstrap::default()).if_index(bootstrap_index).into());
    }
    writes.push(Write::put(token).if_index(Some(0)).into());
    server.submit(Command::WriteObjects { writes }).await?;
    // A request that is sent again is applied only once, with the secret of its first attempt.
    let state = server.store().load();
    let stored = state.token(&secret.digest()).filter(|token| token.id == id);
    let stored = stored.ok_or_else(|| ApiError::internal("the answer with the token was lost: ask for another one"))?;
    Ok(AclToken { secret_id: secret.reveal(), ..shown(&state, &stored) })
}

/// Creates a token, or updates the one whose accessor is in the path or in the body.
pub async fn write(call: Call) -> HandlerResult {
    let request: AclToken = call.json()?;
    let accessor = match (call.parameter(), request.accessor_id.as_str()) {
        ("", accessor) | (accessor, "") => accessor,
        (in_path, in_body) if in_path == in_body => in_path,
        _ => return Err(ApiError::bad_request("ACL token accessor does not match request path")),
    };
    let state = call.api.server.store().load();
    let mut token = requested(&call, &state, &request)?;
    let stored = if accessor.is_empty() { None } else { Some(find(&state, accessor)?) };
    let earlier = stored.as_ref().map_or(&[][..], |stored| &stored.policies[..]);
    token.policies = token.policies.iter().map(|name| state.policy_reference(name, earlier)).collect();
    if let Some(stored) = stored {
        return update(&call, &state, &stored, &request, token).await;
    }
    if !request.secret_id.is_empty() {
        call.warnings.add(["SecretID has no effect: the cluster chooses the secret".to_owned()]);
    }
    // An agent that needs no tokens ignores a wrong one, which may be easy to guess.
    let issuer = call.secret.as_ref().filter(|secret| with_digest(&state, &secret.digest()).is_some());
    let made = issue(&call, NewToken { expires_at: expiry(&request)?, ..token }, issuer).await?;
    call.written(made.create_index, &made)
}

async fn update(call: &Call, state: &State, stored: &Token, request: &AclToken, new: NewToken) -> HandlerResult {
    let id = stored.id;
    if new.is_global != stored.is_global {
        return Err(ApiError::bad_request(format!("cannot toggle global mode of {id}: send \"Global\": {}", stored.is_global)));
    }
    let has_other_end = request.expiration_time.as_deref().is_some_and(|text| Timestamp::from_rfc3339(text) != stored.expires_at);
    if has_other_end || requested_ttl(request)?.is_some_and(|ttl| !ttl.is_zero() && Some(ttl) != ttl_of(stored)) {
        return Err(ApiError::bad_request(format!("cannot update expiration time of {id}: create another token")));
    }
    let token = Token { name: new.name, is_management: new.is_management, policies: new.policies, roles: new.roles, ..stored.clone() };
    let index = call.api.server.submit(state.token_update(token)).await?;
    let state = call.api.server.store().load();
    let updated = find(&state, &id.to_string())?;
    call.written(index, &shown_to(call, &state, &updated))
}

/// Deletes both forms of a token, the earlier one first: it would count again without the row that replaces it.
pub async fn delete(call: Call) -> HandlerResult {
    let id: TokenId = call.id(TOKEN_NOT_FOUND)?;
    let server = &call.api.server;
    let mut is_found = false;
    // The state decides about each step, because a repeated request has already done some of them.
    loop {
        let state = server.store().load();
        let deleted = if state.security().api_tokens.values().any(|token| token.id == id) {
            call.api.cluster.revoke_api_token(id).await
        } else if let Some(digest) = row_of(&state, id) {
            server.submit(Write::<Token>::delete(digest)).await.map(drop)
        } else if is_found {
            return call.written(state.index(), &());
        } else {
            return Err(ApiError::not_found(TOKEN_NOT_FOUND));
        };
        match deleted {
            Ok(()) | Err(ServerError::Rejected(Rejection::ApiTokenNotFound | Rejection::ObjectNotFound { .. })) => is_found = true,
            Err(error) => return Err(error.into()),
        }
    }
}

fn row_of(state: &State, id: TokenId) -> Option<Digest> {
    state.objects::<Token>().find(|token| token.id == id).map(|token| token.digest)
}

/// The token that a request describes, without its expiry.
fn requested(call: &Call, state: &State, request: &AclToken) -> Result<NewToken, ApiError> {
    check_length("token name", &request.name)?;
    let has_rights = !request.policies.is_empty() || !request.roles.is_empty();
    let is_management = match (request.r#type.as_str(), has_rights) {
        ("management", false) => true,
        ("" | "client", true) => false,
        ("management", true) => return Err(ApiError::bad_request("management token cannot be associated with policies or roles")),
        ("" | "client", false) => return Err(ApiError::bad_request("client token missing policies or roles")),
        (other, _) => return Err(ApiError::bad_request(format!("token type must be client or management, not {other:?}"))),
    };
    let names = distinct("policies", request.policies.iter().map(|name| Text::from(name.as_str())).collect())?;
    for name in &names {
        check_name("policy", name)?;
        // Nomad allows this, and its users create tokens and policies in any order.
        if !policies::exists(state, name) {
            call.warnings.add([format!("there is no policy {:?}: it grants nothing until it is created", &**name)]);
        }
    }
    let roles = distinct("roles", request.roles.iter().collect())?;
    let roles = distinct("roles", roles.into_iter().map(|link| role_id(state, link)).collect::<Result<_, _>>()?)?;
    Ok(NewToken { name: request.name.as_str().into(), is_management, policies: names, roles, is_global: request.global, expires_at: None })
}

/// The id counts if a link has both.
fn role_id(state: &State, link: &AclRoleLink) -> Result<RoleId, ApiError> {
    let (role, named) = match link.id.as_str() {
        "" => (state.role_named(&link.name), &link.name),
        id => (id.parse::<RoleId>().ok().and_then(|id| state.object::<AclRole>(&id)), &link.id),
    };
    role.map(|role| role.id).ok_or_else(|| ApiError::bad_request(format!("cannot find role {named}: `pannier acl role list` shows all")))
}

fn requested_ttl(request: &AclToken) -> Result<Option<Duration>, ApiError> {
    let text = Some(request.expiration_ttl.as_str()).filter(|text| !text.is_empty());
    let invalid = |text| ApiError::bad_request(format!("ExpirationTTL: {text:?} is no duration, such as 8h or 30d"));
    text.map(|text| pannier_wire::days::parse(text).ok_or_else(|| invalid(text))).transpose()
}

fn expiry(request: &AclToken) -> Result<Option<Timestamp>, ApiError> {
    let now = Timestamp::now();
    let refused = |problem: &str| Err(ApiError::bad_request(problem));
    match (requested_ttl(request)?, request.expiration_time.as_deref()) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => refused("set only one of ExpirationTTL and ExpirationTime"),
        (Some(ttl), None) if ttl < Duration::from_secs(1) => {
            refused("ExpirationTTL must be at least a second; leave it out for a token without an end")
        }
        (Some(ttl), None) => Ok(Some(now + ttl)),
        (None, Some(text)) => match Timestamp::from_rfc3339(text) {
            Some(end) if end > now => Ok(Some(end)),
            Some(_) => refused("expiration time cannot be before create time"),
            None => refused("ExpirationTime must be a time such as 2030-01-02T03:04:05Z"),
        },
    }
}

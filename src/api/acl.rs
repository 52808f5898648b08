//! Tokens for the HTTP API, and their policies.

use std::time::Duration;

use super::ApiError;
use super::call::{Call, HandlerResult, done};
use super::types::acl::{AclPolicy, AclToken};
use pannier_model::TokenId;
use pannier_model::security::{Access, ApiToken};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

/// Nomad's limit.
const MAX_NAME_LENGTH: usize = 256;

/// All policies. They are built in.
const POLICIES: [(&str, Access); 2] = [("read", Access::Read), ("submit", Access::Submit)];

/// The policy with its rules in Nomad's language.
fn described(name: &str, access: Access) -> AclPolicy {
    let (description, rules) = match access {
        Access::Read => (
            "See jobs, nodes, allocations and services",
            "namespace \"*\" {\n  policy = \"read\"\n}\nnode {\n  policy = \"read\"\n}\nagent {\n  policy = \"read\"\n}\n",
        ),
        Access::Submit | Access::Manage => (
            "The same, run and stop jobs, read their logs and files, run commands inside them",
            "namespace \"*\" {\n  policy = \"write\"\n}\nnode {\n  policy = \"read\"\n}\nagent {\n  policy = \"read\"\n}\n",
        ),
    };
    AclPolicy { name: name.to_owned(), description: description.to_owned(), rules: rules.to_owned(), create_index: 1, modify_index: 1 }
}

pub async fn policies(call: Call) -> HandlerResult {
    let policies = POLICIES.map(|(name, access)| AclPolicy { rules: String::new(), ..described(name, access) });
    let view = call.view_of_tables(&[]).await?;
    call.found(&view, &policies)
}

pub async fn policy(call: Call) -> HandlerResult {
    let found = POLICIES.iter().find(|(name, _)| *name == call.parameter());
    let (name, access) = found.ok_or_else(|| ApiError::not_found("ACL policy not found"))?;
    let view = call.view_of_tables(&[]).await?;
    call.found(&view, &described(name, *access))
}

pub async fn change_policy(_: Call) -> HandlerResult {
    Err(ApiError::bad_request("policies are built in and cannot be changed: \"read\" and \"submit\""))
}

/// Scripts search for the beginning of this text, which is the same in Nomad.
pub async fn bootstrap(call: Call) -> HandlerResult {
    if call.api.server.store().load().security().authorities.is_empty() {
        return Err(ApiError::bad_request(
            "ACL support disabled: this agent runs alone; `acl { enabled = true }` in its configuration enables tokens",
        ));
    }
    Err(ApiError::bad_request(
        "ACL bootstrap already done (reset index: 1): the operator's token was made with the cluster, and is in server/operator-token \
         in the data directory of the first server. `pannier acl bootstrap` as root on a server makes another one",
    ))
}

pub async fn change_token(_: Call) -> HandlerResult {
    Err(ApiError::bad_request(TOKEN_IS_FIXED))
}

const TOKEN_IS_FIXED: &str = "a token cannot be changed: revoke it and create another one";

pub async fn create_token(call: Call) -> HandlerResult {
    let request: AclToken = call.json()?;
    if !request.accessor_id.is_empty() {
        return Err(ApiError::bad_request(TOKEN_IS_FIXED));
    }
    if request.name.chars().count() > MAX_NAME_LENGTH {
        return Err(ApiError::bad_request(format!("token name is longer than {MAX_NAME_LENGTH} characters")));
    }
    let access = access_of(&request)?;
    let ttl = match request.expiration_ttl.as_str() {
        "" => None,
        text => Some(go_duration::parse(text).map_err(|error| ApiError::bad_request(format!("ExpirationTTL: {error}")))?),
    };
    if ttl.is_some_and(|ttl| ttl < Duration::from_secs(1)) {
        return Err(ApiError::bad_request("ExpirationTTL must be at least a second; leave it out for a token without an end"));
    }
    let made = call.api.cluster.create_api_token(request.name.as_str().into(), access, ttl).await?;
    call.written(made.token.create_index, &AclToken { secret_id: made.secret, ..shown(&made.token) })
}

pub async fn tokens(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[]).await?;
    let now = Timestamp::now();
    let mut tokens: Vec<&ApiToken> =
        view.state.unfiltered().security().api_tokens.values().filter(|token| token.is_valid(now) && !token.is_logout()).collect();
    tokens.sort_by_key(|token| (token.create_index, token.id));
    call.plain(&tokens.into_iter().map(shown).collect::<Vec<_>>())
}

pub async fn token(call: Call) -> HandlerResult {
    let id: TokenId = call.id("ACL token not found")?;
    let view = call.view_of_tables(&[]).await?;
    let now = Timestamp::now();
    let found = view.state.unfiltered().security().api_tokens.values().find(|token| token.id == id && token.is_valid(now));
    call.plain(&shown(found.ok_or_else(|| ApiError::not_found("ACL token not found"))?))
}

/// The token of the request itself.
pub async fn own_token(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[]).await?;
    let (security, now) = (view.state.unfiltered().security(), Timestamp::now());
    let unknown = || ApiError::new(axum::http::StatusCode::FORBIDDEN, "ACL token not found");
    let digest = call.token.ok_or_else(unknown)?;
    match security.api_tokens.get(&digest).filter(|token| token.is_valid(now)) {
        Some(token) => call.plain(&shown(token)),
        None if security.access(&digest, now).is_some() => call.plain(&AclToken {
            name: "The operator's token".to_owned(),
            r#type: "management".to_owned(),
            global: true,
            ..AclToken::default()
        }),
        None => Err(unknown()),
    }
}

pub async fn revoke_token(call: Call) -> HandlerResult {
    let id: TokenId = call.id("ACL token not found")?;
    call.api.cluster.revoke_api_token(id).await?;
    Ok(done())
}

fn access_of(request: &AclToken) -> Result<Access, ApiError> {
    let refused = |problem: String| Err(ApiError::bad_request(problem));
    match (request.r#type.as_str(), request.policies.as_slice()) {
        ("management", []) => Ok(Access::Manage),
        ("management", _) => refused("management token cannot be associated with policies".to_owned()),
        ("" | "client", []) => refused("client token missing policies: \"read\" or \"submit\"".to_owned()),
        ("" | "client", names) => {
            let access = |name: &String| {
                let known = POLICIES.iter().find(|(known, _)| known == name);
                known.map(|(_, access)| *access).ok_or_else(|| name.clone())
            };
            match names.iter().map(access).collect::<Result<Vec<_>, _>>() {
                Ok(all) => Ok(all.into_iter().max().unwrap_or(Access::Read)),
                Err(name) => refused(format!("there is no policy {name:?}: this version has \"read\" and \"submit\"")),
            }
        }
        (other, _) => refused(format!("token type must be client or management, not {other:?}")),
    }
}

fn shown(token: &ApiToken) -> AclToken {
    let policy = POLICIES.iter().find(|(_, access)| *access == token.access).map(|(name, _)| (*name).to_owned());
    AclToken {
        accessor_id: token.id.to_string(),
        name: token.name.to_string(),
        r#type: if policy.is_some() { "client" } else { "management" }.to_owned(),
        policies: policy.into_iter().collect(),
        global: true,
        create_time: token.created_at.rfc3339(),
        expiration_time: token.expires_at.map(Timestamp::rfc3339),
        create_index: token.create_index,
        modify_index: token.create_index,
        ..AclToken::default()
    }
}

//! Reads tokens. The cluster cannot read their secrets. It shows one only with the help of the secret in the request.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::{own_token, policies, require_management, unknown_caller};
use crate::call::{Call, HandlerResult};
use crate::{ApiError, page};
use pannier_auth::{Principal, Secret};
use pannier_model::acl::{AclRole, Token, referenced_policy};
use pannier_model::security::Digest;
use pannier_model::{RoleId, TokenId};
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::TOKEN_NOT_FOUND;
use pannier_wire::types::acl::{AclRoleLink, AclToken};

/// A token shows the names of its roles.
const TABLES: &[Table] = &[Table::Tokens, Table::AclRoles];

pub async fn list(call: Call) -> HandlerResult {
    let (list, only_global) = (call.query.list()?, call.query.flag("global", false)?);
    let view = call.view_of_tables(TABLES).await?;
    call.rendered(&view, move |state| {
        let (state, now) = (state.unfiltered(), Timestamp::now());
        let tokens = state.tokens().filter(|token| token.is_valid(now) && (token.is_global || !only_global));
        let rows = tokens.map(|token| ((token.create_index, token.id.to_string()), token));
        let rows = rows.filter(|((_, id), _)| id.starts_with(&list.prefix)).collect();
        Ok(page::paginate(rows, &list, |token| list.keeps(|_| json!(shown(state, token))))?.map(|token| shown(state, &token)))
    })
    .await
}

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let state = view.state.unfiltered();
    let token = readable(&call, state, call.parameter())?;
    call.found(&view, &shown_to(&call, state, &token))
}

/// The token of the request itself. Nomad's command also asks this with the identity of a task.
pub async fn own(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let state = view.state.unfiltered();
    let token = match &call.principal {
        Principal::Workload(workload) => Some(AclToken {
            name: format!("Workload {}/{}/{}/{}", workload.namespace, workload.job, workload.group, workload.task),
            r#type: "client".to_owned(),
            policies: policies::own_names(&call, state).iter().flatten().map(|reference| referenced_policy(reference).to_owned()).collect(),
            ..AclToken::default()
        }),
        _ => call.token.and_then(|digest| with_digest(state, &digest)).map(|token| with_secret(token, call.secret.as_ref())),
    };
    call.found(&view, &token.ok_or_else(unknown_caller)?)
}

/// The valid token with this secret, which may be the operator's.
pub(super) fn with_digest(state: &State, digest: &Digest) -> Option<AclToken> {
    if state.security().is_initialized() && *digest == state.security().operator_token {
        let name = "The operator's token".to_owned();
        return Some(AclToken { name, r#type: "management".to_owned(), global: true, ..AclToken::default() });
    }
    state.token(digest).filter(|token| token.is_valid(Timestamp::now())).map(|token| shown(state, &token))
}

/// The token with this accessor, for its holder and for management.
pub(super) fn readable(call: &Call, state: &State, accessor: &str) -> Result<Arc<Token>, ApiError> {
    if let Some(own) = own_token(call, state).filter(|own| accessor.parse::<TokenId>().is_ok_and(|id| id == own.id)) {
        return Ok(own);
    }
    require_management(call)?;
    find(state, accessor)
}

/// The valid token with this accessor.
pub(super) fn find(state: &State, accessor: &str) -> Result<Arc<Token>, ApiError> {
    let found = accessor.parse::<TokenId>().ok().and_then(|id| state.tokens().find(|token| token.id == id));
    found.filter(|token| token.is_valid(Timestamp::now())).ok_or_else(|| ApiError::not_found(TOKEN_NOT_FOUND))
}

/// In whole seconds, because the expiry is computed a moment before the token is created.
pub(super) fn ttl_of(token: &Token) -> Option<Duration> {
    token.expires_at.map(|end| Duration::from_secs((end.since(token.created_at) + Duration::from_millis(500)).as_secs()))
}

/// With its secret, if the caller has this token or the one that created it. Terraform takes the secret from such a read.
pub(super) fn shown_to(call: &Call, state: &State, token: &Token) -> AclToken {
    let open = |own: &Secret| {
        if own.digest() == token.digest { Some(own.clone()) } else { own.unseal(&token.sealed_secret, &token.id.to_string()) }
    };
    // An agent that needs no tokens ignores a revoked one. It must not open anything there.
    let own = call.secret.as_ref().filter(|own| with_digest(state, &own.digest()).is_some());
    with_secret(shown(state, token), own.and_then(open).as_ref())
}

fn with_secret(token: AclToken, secret: Option<&Secret>) -> AclToken {
    AclToken { secret_id: secret.map(Secret::reveal).unwrap_or_default(), ..token }
}

/// Roles that were deleted are left out.
pub(super) fn shown(state: &State, token: &Token) -> AclToken {
    let link = |id: &RoleId| state.object::<AclRole>(id).map(|role| AclRoleLink { id: id.to_string(), name: role.name.to_string() });
    with_roles(token, token.roles.iter().filter_map(link).collect())
}

pub(super) fn with_roles(token: &Token, roles: Vec<AclRoleLink>) -> AclToken {
    AclToken {
        accessor_id: token.id.to_string(),
        secret_id: String::new(),
        name: token.name.to_string(),
        r#type: if token.is_management { "management" } else { "client" }.to_owned(),
        policies: token.policies.iter().map(|reference| referenced_policy(reference).to_owned()).collect(),
        roles,
        global: token.is_global,
        create_time: token.created_at.rfc3339(),
        expiration_time: token.expires_at.map(Timestamp::rfc3339),
        expiration_ttl: ttl_of(token).map(go_duration::format).unwrap_or_default(),
        last_used_time: token.last_used_at.map(Timestamp::rfc3339),
        create_index: token.create_index,
        modify_index: token.modify_index,
    }
}

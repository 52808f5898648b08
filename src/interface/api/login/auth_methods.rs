//! Lists, reads, writes and deletes auth methods.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::binder;
use crate::ApiError;
use crate::acl::{check_name, require_tokens};
use crate::call::{Call, HandlerResult};
use crate::login::convert::{shown, stored_config};
use pannier_login::{Claims, ClientSecrets, Identity};
use pannier_model::auth_method::{AuthMethod, BindingRule};
use pannier_model::variable::Items;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::types::login::{AclAuthMethod, AclAuthMethodListStub};

const NOT_FOUND: &str = "ACL auth-method not found";
const TOKEN_TTL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(365 * 24 * 3600);
const DEFAULT_NAME_FORMAT: &str = "${auth_method_type}-${auth_method_name}";

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::AuthMethods]).await?;
    let stubs = view.state.unfiltered().objects::<AuthMethod>().map(|method| AclAuthMethodListStub {
        name: method.name.to_string(),
        r#type: method.type_name().to_owned(),
        default: method.is_default,
        create_index: method.create_index,
        modify_index: method.modify_index,
    });
    call.found(&view, &stubs.collect::<Vec<_>>())
}

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::AuthMethods]).await?;
    let method = view.state.unfiltered().named::<AuthMethod>(call.parameter()).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    call.found(&view, &shown(method))
}

/// The name is in the path or in the body.
pub async fn write(call: Call) -> HandlerResult {
    let mut request: AclAuthMethod = call.json()?;
    if request.name.is_empty() {
        call.parameter().clone_into(&mut request.name);
    } else if !call.parameter().is_empty() && request.name != call.parameter() {
        return Err(ApiError::bad_request("ACL auth-method name does not match request path"));
    }
    check_name("auth method", &request.name)?;
    call.api.server.read_barrier(false).await?;
    let state = call.api.server.store().load();
    require_tokens(&state)?;
    let before = state.named::<AuthMethod>(&request.name).map(|method| &**method);
    // Secrets that cannot be decrypted must be sent again.
    let items: Option<Items> = before.and_then(|method| call.api.server.open_auth_secrets(&state, method).ok());
    let mut secrets = ClientSecrets::from(items.unwrap_or_default());
    let mut method =
        stored(request, before, &mut secrets).map_err(|problem| ApiError::bad_request(format!("invalid auth method: {problem}")))?;
    if method.config.oidc.is_some() {
        method.secrets = Some(call.api.server.seal_auth_secrets(method.name.clone(), secrets.into()).await?);
    }
    // A rule may have been written while an earlier method with this name was deleted.
    let mut writes = if before.is_none() { deletions_of_rules(&state, &method.name) } else { Vec::new() };
    writes.push(Write::put(method.clone()).into());
    let index = call.api.server.submit(Command::WriteObjects { writes }).await?;
    let of_rules =
        state.binding_rules_of(&method.name).filter(|_| before.is_some()).filter_map(|rule| binder::unmapped_name(rule, &method));
    binder::warn(&call, &method, pannier_login::warnings(&method.config).into_iter().chain(of_rules).collect());
    let create_index = before.map_or(index, |before| before.create_index);
    call.written(index, &AclAuthMethod { create_index, modify_index: index, ..shown(&method) })
}

pub async fn delete(call: Call) -> HandlerResult {
    call.api.server.read_barrier(false).await?;
    let mut writes = deletions_of_rules(&call.api.server.store().load(), call.parameter());
    writes.push(Write::<AuthMethod>::delete(call.parameter().into()).into());
    let index = call.api.server.submit(Command::WriteObjects { writes }).await?;
    call.written(index, &())
}

fn deletions_of_rules(state: &State, method: &str) -> Vec<AnyWrite> {
    state.binding_rules_of(method).map(|rule| Write::<BindingRule>::delete(rule.id).into()).collect()
}

/// The method without its secrets. Empty fields are taken from `before`.
fn stored(request: AclAuthMethod, before: Option<&AuthMethod>, secrets: &mut ClientSecrets) -> Result<AuthMethod, String> {
    let defaults = || AclAuthMethod { token_name_format: DEFAULT_NAME_FORMAT.to_owned(), ..AclAuthMethod::default() };
    let earlier = before.map_or_else(defaults, shown);
    let or = |given: String, earlier: String| if given.is_empty() { earlier } else { given };
    let makes_global_tokens = match or(request.token_locality, earlier.token_locality).as_str() {
        "global" => true,
        "local" | "" => false,
        other => return Err(format!("invalid token locality {other:?}: it must be local or global")),
    };
    let ttl = or(request.max_token_ttl, earlier.max_token_ttl);
    let token_ttl = go_duration::parse(&ttl).ok().filter(|ttl| TOKEN_TTL.contains(ttl));
    let token_ttl = token_ttl.ok_or_else(|| format!("invalid MaxTokenTTL value {ttl:?}: it must be a duration from 1s to 8760h"))?;
    let config = stored_config(&or(request.r#type, earlier.r#type), request.config.or(earlier.config).ok_or("missing Config")?, secrets)?;
    pannier_login::validate(&config, secrets)?;
    let now = Timestamp::now();
    let method = AuthMethod {
        name: request.name.into(),
        is_default: request.default,
        token_ttl,
        token_name_format: or(request.token_name_format, earlier.token_name_format),
        makes_global_tokens,
        config,
        secrets: None,
        created_at: before.map_or(now, |before| before.created_at),
        modified_at: now,
        create_index: 0,
        modify_index: 0,
    };
    binder::token_name(&method, &Identity::of(&Claims::new(), &method.config).unwrap_or_default()).map_err(|placeholder| {
        format!("TokenNameFormat has {placeholder}: use ${{auth_method_type}}, ${{auth_method_name}}, or ${{value.NAME}} of ClaimMappings")
    })?;
    Ok(method)
}

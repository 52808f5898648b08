//! Lists, reads, writes and deletes binding rules.

use super::binder;
use crate::ApiError;
use crate::acl::check_length;
use crate::call::{Call, HandlerResult};
use pannier_model::acl::{built_in_policy, referenced_policy};
use pannier_model::auth_method::{AuthMethod, Binding, BindingRule};
use pannier_model::{BindingRuleId, Text};
use pannier_state::objects::Write;
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::login::AclBindingRule;

const NOT_FOUND: &str = "ACL binding rule not found";

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::BindingRules]).await?;
    call.found(&view, &view.state.unfiltered().objects::<BindingRule>().map(|rule| shown(rule)).collect::<Vec<_>>())
}

pub async fn read(call: Call) -> HandlerResult {
    let id: BindingRuleId = call.id(NOT_FOUND)?;
    let view = call.view_of_tables(&[Table::BindingRules]).await?;
    let rule = view.state.unfiltered().object::<BindingRule>(&id).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    call.found(&view, &shown(rule))
}

/// An id in the path or in the body names the rule to update.
pub async fn write(call: Call) -> HandlerResult {
    let request: AclBindingRule = call.json()?;
    let id = if call.parameter().is_empty() { request.id.as_str() } else { call.parameter() };
    if !request.id.is_empty() && request.id != id {
        return Err(ApiError::bad_request("ACL binding rule ID does not match request path"));
    }
    check_length("description", &request.description)?;
    call.api.server.read_barrier(false).await?;
    let state = call.api.server.store().load();
    let before = id.parse::<BindingRuleId>().ok().and_then(|id| state.object::<BindingRule>(&id)).map(|rule| &**rule);
    if !id.is_empty() && before.is_none() {
        return Err(ApiError::not_found(NOT_FOUND));
    }
    let invalid = |problem: String| ApiError::bad_request(format!("invalid binding rule: {problem}"));
    let mut rule = stored(request, before).map_err(invalid)?;
    if let Binding::Policy(name) = &mut rule.binding {
        let earlier = match before.map(|before| &before.binding) {
            Some(Binding::Policy(reference)) => vec![Text::from(reference.as_str())],
            _ => Vec::new(),
        };
        *name = state.policy_reference(name, &earlier).to_string();
    }
    let method = state.named::<AuthMethod>(&rule.method);
    let method = method.ok_or_else(|| ApiError::bad_request(format!("ACL auth method {} not found", rule.method)))?;
    binder::validate(&rule, method).map_err(invalid)?;
    // The check keeps an update from restoring a rule that was just deleted.
    let index = call.api.server.submit(Write::put(rule.clone()).if_index(before.map(|before| before.modify_index))).await?;
    // If the request was repeated for a new leader, the stored rule has the id of the first attempt.
    let after = call.api.server.store().load();
    let rule = after.objects::<BindingRule>().find(|row| row.modify_index == index).map_or(&rule, |row| &**row);
    binder::warn(&call, method, warnings(&state, rule, method));
    call.written(index, &shown(rule))
}

pub async fn delete(call: Call) -> HandlerResult {
    let index = call.api.server.submit(Write::<BindingRule>::delete(call.id(NOT_FOUND)?)).await?;
    call.written(index, &())
}

/// Empty fields are taken from `before`.
fn stored(request: AclBindingRule, before: Option<&BindingRule>) -> Result<BindingRule, String> {
    let earlier = before.map(shown).unwrap_or_default();
    let or = |given: String, earlier: String| if given.trim().is_empty() { earlier } else { given };
    let method = or(request.auth_method, earlier.auth_method);
    if method.is_empty() {
        return Err("auth method is missing".to_owned());
    }
    if before.is_some_and(|before| *before.method != *method) {
        return Err("cannot update auth method for binding rule, create a new rule instead".to_owned());
    }
    // Nomad's command sends the earlier name back when it changes the type.
    let has_new_name = !request.bind_name.is_empty() && request.bind_name != earlier.bind_name;
    let name = or(request.bind_name, earlier.bind_name);
    let binding = match or(request.bind_type, earlier.bind_type).as_str() {
        "management" if has_new_name => return Err("bind name should be empty for the bind type management".to_owned()),
        "management" => Binding::Management,
        "role" | "policy" if name.is_empty() => return Err("bind name is missing".to_owned()),
        "role" => Binding::Role(name),
        "policy" => Binding::Policy(name),
        other => return Err(format!("unsupported bind type {other:?}: it must be role, policy or management")),
    };
    let now = Timestamp::now();
    Ok(BindingRule {
        id: before.map_or_else(BindingRuleId::random, |before| before.id),
        description: or(request.description, earlier.description),
        method: method.into(),
        selector: or(request.selector, earlier.selector),
        binding,
        created_at: before.map_or(now, |before| before.created_at),
        modified_at: now,
        create_index: 0,
        modify_index: 0,
    })
}

fn warnings(state: &State, rule: &BindingRule, method: &AuthMethod) -> Vec<String> {
    let mut warnings = Vec::from_iter(binder::unmapped_name(rule, method));
    if rule.selector.is_empty() {
        warnings.push(format!("the binding rule {} has no selector, so it matches everybody who has an account at the provider", rule.id));
    }
    let missing = match &rule.binding {
        Binding::Role(name) if state.role_named(name).is_none() => Some(("role", name)),
        Binding::Policy(name) if built_in_policy(name).is_none() && state.stored_policy(name).is_none() => Some(("policy", name)),
        _ => None,
    };
    if let Some((kind, name)) = missing.filter(|(_, name)| !name.contains("${")) {
        warnings.push(format!("there is no {kind} {name:?}: the rule gives no rights until it exists"));
    }
    warnings
}

pub(crate) fn shown(rule: &BindingRule) -> AclBindingRule {
    let (bind_type, bind_name) = match &rule.binding {
        Binding::Role(name) => ("role", name.as_str()),
        Binding::Policy(name) => ("policy", referenced_policy(name)),
        Binding::Management => ("management", ""),
    };
    AclBindingRule {
        id: rule.id.to_string(),
        description: rule.description.clone(),
        auth_method: rule.method.to_string(),
        selector: rule.selector.clone(),
        bind_type: bind_type.to_owned(),
        bind_name: bind_name.to_owned(),
        create_time: Some(rule.created_at.rfc3339()),
        modify_time: Some(rule.modified_at.rfc3339()),
        create_index: rule.create_index,
        modify_index: rule.modify_index,
        warnings: String::new(),
    }
}

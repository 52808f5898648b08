//! The events of tokens, policies, roles, auth methods and binding rules. Only management gets them.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{policies, roles, token_reads};
use crate::login::binding_rules;
use crate::objects::ObjectEvent;
use pannier_auth::{Capability, Resource};
use pannier_model::acl::{AclPolicy, AclRole, Token};
use pannier_model::auth_method::{AuthMethod, BindingRule};
use pannier_state::Change;
use pannier_wire::types::acl::AclRoleLink;

/// `None` for changes of other types.
pub fn of(change: &Change) -> Option<ObjectEvent> {
    if let Some(change) = change.of_object::<AclPolicy>() {
        let policy = Arc::clone(change.after.or(change.before)?);
        let key = policy.name.to_string();
        return Some(event("ACLPolicy", change.after.is_some(), &key, Box::new(move || json!({ "ACLPolicy": policies::shown(&policy) }))));
    }
    if let Some(change) = change.of_object::<AclRole>() {
        let role = Arc::clone(change.after.or(change.before)?);
        let key = role.id.to_string();
        return Some(event("ACLRole", change.after.is_some(), &key, Box::new(move || json!({ "ACLRole": roles::shown(&role) }))));
    }
    if let Some(change) = change.of_object::<AuthMethod>() {
        let method = Arc::clone(change.after.or(change.before)?);
        let key = method.name.to_string();
        let payload = move || json!({ "AuthMethod": crate::login::convert::shown(&method) });
        return Some(event("ACLAuthMethod", change.after.is_some(), &key, Box::new(payload)));
    }
    if let Some(change) = change.of_object::<BindingRule>() {
        let rule = Arc::clone(change.after.or(change.before)?);
        let key = rule.id.to_string();
        let payload = move || json!({ "ACLBindingRule": binding_rules::shown(&rule) });
        return Some(event("ACLBindingRule", change.after.is_some(), &key, Box::new(payload)));
    }
    let change = change.of_object::<Token>()?;
    // A token of the earlier form gets its row with its first use.
    let is_use = |after: &Arc<Token>| {
        after.last_used_at.is_some() && after.modify_index == change.before.map_or(after.create_index, |before| before.modify_index)
    };
    if change.after.is_some_and(is_use) {
        return None;
    }
    let token = Arc::clone(change.after.or(change.before)?);
    let key = token.id.to_string();
    let payload = move || {
        let roles = token.roles.iter().map(|id| AclRoleLink { id: id.to_string(), name: String::new() }).collect();
        json!({ "ACLToken": token_reads::with_roles(&token, roles) })
    };
    Some(event("ACLToken", change.after.is_some(), &key, Box::new(payload)))
}

fn event(topic: &'static str, exists: bool, key: &str, payload: Box<dyn Fn() -> Value + Send + Sync>) -> ObjectEvent {
    let kind = format!("{topic}{}", if exists { "Upserted" } else { "Deleted" });
    ObjectEvent { topic, capability: Capability::AclManage, kind, name: key.into(), resource: |_| Resource::Cluster, payload }
}

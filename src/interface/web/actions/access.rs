//! Actions on tokens, policies and roles.

use axum::http::{Method, StatusCode};
use serde_json::Value;

use super::Outcome;
use super::cluster::with_token;
use crate::components::encoded_segment;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::acl::{POLICIES, ROLES, TOKENS};
use crate::pages::acl::{policies, tokens};
use pannier_wire::types::acl::{AclPolicy, AclPolicyLink, AclRole, AclRoleLink, AclToken, JobAcl};

pub async fn create_token(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let request = AclToken {
        name: form.get("name").trim().to_owned(),
        r#type: form.needed("type")?.to_owned(),
        policies: form.checked("policy"),
        roles: form.checked("role").into_iter().map(|name| AclRoleLink { name, ..AclRoleLink::default() }).collect(),
        expiration_ttl: form.get("ttl").trim().to_owned(),
        ..AclToken::default()
    };
    let token: AclToken = with_token(context, form).call(Method::PUT, "/v1/acl/token", &request).await?;
    Ok(Outcome::Shown(tokens::created(context, &token)))
}

/// After an error, the form is shown again with the user's text.
pub async fn save_policy(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let text = |name: &str| form.get(name).trim().to_owned();
    let tasks = JobAcl { namespace: text("namespace"), job_id: text("job"), group: text("group"), task: text("task") };
    let policy = AclPolicy {
        name: form.needed("name")?.trim().to_owned(),
        description: text("description"),
        // Browsers send line ends as CR LF.
        rules: form.get("rules").replace("\r\n", "\n"),
        job_acl: Some(tasks).filter(|tasks| *tasks != JobAcl::default()),
        create_index: 0,
        modify_index: form.number("index")?,
    };
    // The index keeps the form from replacing what somebody else has saved meanwhile.
    let path = format!("/v1/acl/policy/{}?cas={}", encoded_segment(&policy.name), policy.modify_index);
    let Err(rejection) = with_token(context, form).call::<Value>(Method::PUT, &path, &policy).await else {
        return Ok(Outcome::Back(POLICIES.to_owned()));
    };
    let rejection = rejection.into_refusal()?;
    let problem = match (rejection.status, policy.modify_index) {
        (StatusCode::CONFLICT, 0) => "A policy with this name exists. Choose another name, or edit that policy.",
        (StatusCode::CONFLICT, _) => "Somebody has changed the policy meanwhile. Copy your text, and open the policy again.",
        _ => &rejection.message,
    };
    Ok(Outcome::Shown(policies::editor(context, &policy, Some(problem))))
}

pub async fn save_role(context: &PageContext, form: &Form) -> Result<Outcome, RequestError> {
    let role = AclRole {
        id: form.get("id").to_owned(),
        name: form.needed("name")?.trim().to_owned(),
        description: form.get("description").trim().to_owned(),
        policies: form.checked("policy").into_iter().map(|name| AclPolicyLink { name }).collect(),
        ..AclRole::default()
    };
    with_token(context, form).call::<Value>(Method::PUT, "/v1/acl/role", &role).await?;
    Ok(Outcome::Back(ROLES.to_owned()))
}

pub async fn delete(context: &PageContext, action: &str, form: &Form) -> Result<Outcome, RequestError> {
    let (noun, field, list) = match action {
        "delete-token" => ("token", "id", TOKENS),
        "delete-policy" => ("policy", "name", POLICIES),
        _ => ("role", "id", ROLES),
    };
    let path = format!("/v1/acl/{noun}/{}", encoded_segment(form.needed(field)?));
    with_token(context, form).call::<Value>(Method::DELETE, &path, &()).await?;
    Ok(Outcome::Back(list.to_owned()))
}

//! The list of roles, and the page of one.

use maud::{Html, html};

use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::components::{self, encoded_segment};
use crate::layout;
use crate::page_context::{PageContext, RequestError};
use crate::pages::acl::{MANAGE, ROLES, TOKENS};
use crate::subject::Subject;
use pannier_wire::types::acl::{AclPolicy, AclRole};

pub async fn list(context: &PageContext) -> Result<Html, RequestError> {
    let roles: Vec<AclRole> = context.get("/v1/acl/roles?stale=true").await?;
    let create = save(context, &AclRole::default()).await?;
    let rows = html! {
        @for role in &roles {
            tr id=(role.id) {
                td { a class="name" href=(crate::pages::acl::role_address(&role.id)) { (role.name) } }
                td class="text" { (role.description) }
                td class="text" { (crate::pages::acl::policy_links(role.policies.iter().map(|link| &link.name))) }
            }
        }
    };
    let content = if roles.is_empty() {
        components::empty("There are no roles.", &html! { p { "A role is a named set of policies that many tokens can share." } })
    } else {
        components::table(&html! { th { "Role" } th { "Description" } th { "Policies" } }, &rows)
    };
    Ok(crate::pages::acl::page(context, "Roles", &create, &content))
}

pub async fn one(context: &PageContext, id: &str) -> Result<Html, RequestError> {
    let role: AclRole = context.get(&format!("/v1/acl/role/{}?stale=true", encoded_segment(id))).await?;
    let change = save(context, &role).await?;
    let delete = Action {
        name: "delete-role",
        target: &role.id,
        label: "Delete…",
        effect: "All tokens with this role lose its rights at once.".to_owned(),
        command: format!("pannier acl role delete {}", role.id).into(),
        subject: Subject::Role(role.id.as_str().into()),
        hidden: &[("id", &role.id)],
        inputs: Some(crate::pages::acl::operator_token_field(context)),
        needs: MANAGE,
    };
    let title = format!("Role {}", role.name);
    let policies = crate::pages::acl::policy_links(role.policies.iter().map(|link| &link.name));
    let content = html! {
        (components::title(&title, &html! {}, &html! { (change) (delete.render(context)) }))
        (components::pairs(&[("Description", html! { (role.description) }), ("Policies", policies), ("ID", html! { code { (role.id) } })]))
        p { a href=(ROLES) { "All roles" } }
    };
    Ok(layout::page(context, &title, TOKENS, &content))
}

/// A role without an id is new.
async fn save(context: &PageContext, role: &AclRole) -> Result<Html, RequestError> {
    let policies: Vec<AclPolicy> = context.get("/v1/acl/policies?stale=true").await?;
    let choices: Vec<_> =
        policies.iter().map(|policy| (policy.name.as_str(), role.policies.iter().any(|link| link.name == policy.name))).collect();
    let label = if role.id.is_empty() { "Create a role…" } else { "Change the role…" };
    let command = CommandLine::new(if role.id.is_empty() { "pannier acl role create" } else { "pannier acl role update -no-merge" });
    let command = command.required("-name", "name", "NAME").optional("-description", "description");
    let command = command.required("-policy", "policy", "POLICY").optional("", "id");
    let inputs = html! {
        (field("Name", &html! { input name="name" value=(role.name) required autocomplete="off"; }))
        (field("Description", &html! { input name="description" value=(role.description); }))
        (crate::pages::acl::checkboxes("Policies", "policy", &choices))
        (crate::pages::acl::operator_token_field(context))
    };
    let action = Action {
        name: "save-role",
        target: &role.id,
        label,
        effect: "Tokens with this role have the rights of the selected policies.".to_owned(),
        command,
        subject: Subject::Role(role.id.as_str().into()),
        hidden: &[("id", &role.id)],
        inputs: Some(inputs),
        needs: MANAGE,
    };
    Ok(action.render(context))
}

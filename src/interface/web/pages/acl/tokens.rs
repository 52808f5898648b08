//! The tokens of the HTTP API. A secret is shown only in the response to the form that has created it.

use maud::{Html, html};

use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::order::Order;
use crate::page_context::{PageContext, RequestError};
use crate::pages::acl::{MANAGE, TOKENS};
use crate::subject::Subject;
use crate::{Search, components, layout};
use pannier_util::clock::Timestamp;
use pannier_wire::types::acl::{AclPolicy, AclRole, AclToken};

const CREATE: &str = "pannier acl token create -name ci -policy read -ttl 8h";

pub async fn render(context: &PageContext, search: &Search) -> Result<Html, RequestError> {
    let mut tokens: Vec<AclToken> = context.get("/v1/acl/tokens?stale=true").await?;
    let policies: Vec<AclPolicy> = context.get("/v1/acl/policies?stale=true").await?;
    let roles: Vec<AclRole> = context.get("/v1/acl/roles?stale=true").await?;
    tokens.reverse();
    let order = Order::new(TOKENS, &[], "");
    let (shown, parts) = order.part(&tokens, search.page);
    let headings = html! {
        th { "Name" } th { "Rights" } th class="wide" { "Accessor" } th class="wide" { "Last used" } th { "Expires" }
        th class="number" { "Actions" }
    };
    let content = html! {
        @if tokens.is_empty() {
            (components::empty("There are no tokens.", &html! {
                p { "A token gives a person or a program the rights of some policies. The operator's token is not listed." }
                (components::command(CREATE))
            }))
        } @else { (components::table(&headings, &html! { @for token in shown { (row(context, token)) } })) }
        (parts)
    };
    Ok(crate::pages::acl::page(context, "Tokens", &create(context, &policies, &roles), &content))
}

fn row(context: &PageContext, token: &AclToken) -> Html {
    let time = |text: &Option<String>| text.as_deref().and_then(Timestamp::from_rfc3339);
    let delete = Action {
        name: "delete-token",
        target: &token.accessor_id,
        label: "Delete…",
        effect: "The token becomes invalid at once, and its open streams and sessions end. This cannot be undone.".to_owned(),
        command: format!("pannier acl token delete {}", token.accessor_id).into(),
        subject: Subject::None,
        hidden: &[("id", &token.accessor_id)],
        inputs: None,
        needs: MANAGE,
    };
    html! {
        tr id=(token.accessor_id) {
            td { @if token.name.is_empty() { span class="aside" { "no name" } } @else { b { (token.name) } } }
            td class="text" {
                @if token.r#type == "management" { "everything" }
                (crate::pages::acl::policy_links(token.policies.iter()))
                @for role in &token.roles { a href=(crate::pages::acl::role_address(&role.id)) { "role " (role.name) } " " }
            }
            td class="id wide" title=(token.accessor_id) { (token.accessor_id.get(..8).unwrap_or_default()) }
            td class="wide" { @if let Some(at) = time(&token.last_used_time) { (components::time(at)) } @else { span class="aside" { "no use recorded" } } }
            td { @if let Some(at) = time(&token.expiration_time) { (components::date(at)) } @else { span class="aside" { "does not expire" } } }
            td class="number" { (delete.render(context)) }
        }
    }
}

fn create(context: &PageContext, policies: &[AclPolicy], roles: &[AclRole]) -> Html {
    let policies: Vec<_> = policies.iter().map(|policy| (policy.name.as_str(), false)).collect();
    let roles: Vec<_> = roles.iter().map(|role| (role.name.as_str(), false)).collect();
    let inputs = html! {
        (field("Name", &html! { input name="name" required autocomplete="off"; }))
        (field("Valid for", &html! { input name="ttl" placeholder="8h or 30d; empty: no end" autocomplete="off"; }))
        (field("Type", &html! { select name="type" { option value="client" { "client" } option value="management" { "management" } } }))
        (crate::pages::acl::checkboxes("Policies", "policy", &policies))
        (crate::pages::acl::checkboxes("Roles", "role", &roles))
        (crate::pages::acl::operator_token_field(context))
    };
    let command = CommandLine::new("pannier acl token create").required("-name", "name", "NAME");
    let command = command.optional("-ttl", "ttl").optional("-type", "type");
    let action = Action {
        name: "create-token",
        target: "new",
        label: "Create a token…",
        effect: "A client token has the rights of its policies and roles. A management token may do everything. The secret is shown once."
            .to_owned(),
        command: command.optional("-policy", "policy").optional("-role-name", "role"),
        subject: Subject::None,
        hidden: &[],
        inputs: Some(inputs),
        needs: MANAGE,
    };
    action.render(context)
}

pub fn created(context: &PageContext, token: &AclToken) -> Html {
    let content = html! {
        h1 { "Token " (token.name) }
        (components::lead(
            components::Severity::Attention,
            "Copy the secret now",
            &html! { "It is shown only once, because the cluster stores only its hash." },
            &html! {},
            &html! { div class="pad" { (components::command(&format!("export NOMAD_TOKEN={}", token.secret_id))) } },
        ))
        p class="quiet" { "Accessor " (token.accessor_id) }
        p { a href=(TOKENS) { "All tokens" } }
    };
    layout::still(context, "New token", TOKENS, &content)
}

//! What the pages of tokens, policies and roles share.

pub(crate) mod policies;
pub(crate) mod roles;
pub(crate) mod tokens;

use maud::{Html, html};

use crate::action::token_field;
use crate::components::{self, encoded_segment};
use crate::layout;
use crate::page_context::PageContext;
use pannier_auth::{Capability, Resource};

/// The addresses are Nomad's.
pub const TOKENS: &str = "/ui/administration/tokens";
pub const POLICIES: &str = "/ui/administration/policies";
pub const ROLES: &str = "/ui/administration/roles";

/// Users on a server's machine have this without a token. For what needs more, they enter one in the form.
pub const MANAGE: (Capability, Resource<'static>) = (Capability::AclManage, Resource::Cluster);

/// One of the three lists, with links to the other two. `name` is its own.
pub fn page(context: &PageContext, name: &str, actions: &Html, content: &Html) -> Html {
    let tabs = [("Tokens", TOKENS), ("Policies", POLICIES), ("Roles", ROLES)].map(|(name, address)| (name, address.to_owned()));
    let content = html! { (components::title("Access", &html! {}, actions)) (components::tabs(&tabs, name)) (content) };
    layout::page(context, name, TOKENS, &content)
}

/// Empty for a viewer who may give out credentials anyway.
pub fn operator_token_field(context: &PageContext) -> Html {
    html! { @if !context.state.allows(Capability::IssueCredentials, Resource::Cluster) { (token_field(context)) } }
}

pub fn policy_address(name: &str) -> String {
    format!("{POLICIES}/{}", encoded_segment(name))
}

pub fn role_address(id: &str) -> String {
    format!("{ROLES}/{}", encoded_segment(id))
}

pub fn policy_links<'a>(names: impl Iterator<Item = &'a String>) -> Html {
    html! { @for name in names { a href=(policy_address(name)) { (name) } " " } }
}

/// One checkbox for each name, and whether it is checked. [`crate::form::Form::checked`] reads them by `kind`.
pub fn checkboxes(legend: &str, kind: &str, choices: &[(&str, bool)]) -> Html {
    html! {
        @if !choices.is_empty() {
            fieldset {
                legend { (legend) }
                @for (name, is_checked) in choices { label { input type="checkbox" name=(kind) value=(name) checked[*is_checked]; " " (name) } }
            }
        }
    }
}

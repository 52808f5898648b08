//! The paths of variables. Values are shown on request, to users with the permission.

pub(crate) mod form;

use maud::{Html, html};

use crate::action::{Action, token_field};
use crate::order::Order;
use crate::order::has_part;
use crate::page_context::PageContext;
use crate::subject::Subject;
use crate::{Search, components, layout};
use pannier_auth::{Capability, Loopback, Principal, Resource};
use pannier_model::variable::Variable;
use pannier_util::shell::quoted;

pub const ADDRESS: &str = "/ui/variables";
pub const NEW: &str = "/ui/variables/new";

/// `search.q` is a part of the path.
pub fn render(context: &PageContext, search: &Search) -> Html {
    let (part, namespace) = (search.q.as_str(), search.namespace.as_str());
    let rows: Vec<_> =
        context.state.variables("").filter(|row| has_part(&row.key.path, part) && context.shows(&row.key.namespace)).collect();
    let (shown, parts) = Order::new(ADDRESS, &[("q", part), ("namespace", namespace)], "").part(&rows, search.page);
    let (capability, resource) = needs(context, Capability::VariablesWrite, Resource::Any);
    let query = context.namespace().map(|name| format!("?namespace={}", components::encoded_segment(name))).unwrap_or_default();
    let add = html! { @if context.state.allows(capability, resource) { a class="button" href={ (NEW) (query) } { "Add a variable" } } };
    let content = html! {
        (components::title("Variables", &html! {}, &add))
        @if rows.is_empty() && part.is_empty() {
            (components::empty("There are no variables.", &html! {
                p { "A variable holds settings and secrets for tasks. The job web can read this one:" }
                (components::command("pannier var put nomad/jobs/web password=secret"))
            }))
        } @else {
            form class="filter" action=(ADDRESS) {
                input type="search" name="q" value=(part) placeholder="Part of the path" aria-label="Part of the path";
                @if !namespace.is_empty() { input type="hidden" name="namespace" value=(namespace); }
                button { "Find" }
            }
            @if rows.is_empty() { (components::empty("No path contains this text.", &html! {})) }
            @else {
                (components::table(&html! { th { "Path" } th class="number wide" { "Changed" } th class="number wide" { "Actions" } }, &html! {
                    @for row in shown {
                        tr id={ (row.key.path) "@" (row.key.namespace) } {
                            td class="wraps" { b { (row.key.path) } @if &*row.key.namespace != "default" { span class="quiet" { " " (row.key.namespace) } } }
                            td class="number quiet wide" { (components::time(row.modify_time)) }
                            td class="text buttons" { div class="actions" { (actions(context, row)) } }
                        }
                    }
                }))
            }
            (parts)
        }
        @if matches!(context.viewer.principal, Principal::Loopback(Loopback::StandaloneUser | Loopback::StandaloneOtherUser)) {
            p class="quiet" {
                "This agent has no tokens, so only root may read and change values: " code { "sudo pannier var get PATH" } ". To do that here, "
                a href="/ui/docs/access" { "enable access control" } " and log in."
            }
        }
    };
    layout::page(context, "Variables", ADDRESS, &content)
}

/// Users on this machine may not read variables. They enter a token in the form.
pub fn needs<'a>(context: &PageContext, capability: Capability, resource: Resource<'a>) -> (Capability, Resource<'a>) {
    if matches!(context.viewer.principal, Principal::Loopback(Loopback::User | Loopback::OtherUser)) {
        (Capability::OperatorWrite, Resource::Cluster)
    } else {
        (capability, resource)
    }
}

/// The command `pannier var VERB` for a variable.
fn command(verb: &str, namespace: &str, path: &str) -> String {
    let namespace = if namespace == "default" { String::new() } else { format!("-namespace {} ", quoted(namespace)) };
    format!("pannier var {verb} {namespace}{}", quoted(path))
}

fn actions(context: &PageContext, row: &Variable) -> Html {
    let (namespace, path, index) = (&*row.key.namespace, &*row.key.path, row.modify_index.to_string());
    let needed = |capability| needs(context, capability, Resource::Variable { namespace, path });
    let action = |name, label, capability, effect: String, verb: &str| {
        let action = Action {
            name,
            target: &format!("{path}@{namespace}"),
            label,
            effect,
            command: command(verb, namespace, path).into(),
            subject: Subject::Variable { namespace: namespace.into(), path: path.into() },
            hidden: &[("namespace", namespace), ("path", path), ("index", &index)],
            inputs: Some(token_field(context)),
            needs: needed(capability),
        };
        action.render(context)
    };
    let (read, resource) = needed(Capability::VariablesRead);
    html! {
        (action("show-variable", "Show…", Capability::VariablesRead, "Shows the values in plain text on a new page.".to_owned(), "get"))
        @if context.state.allows(read, resource) {
            (action("edit-variable", "Edit…", Capability::VariablesWrite, "Shows the values in plain text in a form.".to_owned(), "get"))
        }
        (action("delete-variable", "Delete…", Capability::VariablesDestroy, format!("Deletes {path} with all its values. This cannot be undone."), &format!("purge -check-index {index}")))
    }
}

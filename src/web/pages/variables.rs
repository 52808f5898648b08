//! The paths of variables. Values are shown on request, to users with the permission.

use maud::{Markup, html};

use crate::action::{Action, token_field};
use crate::page_context::PageContext;
use crate::{components, layout};
use pannier_auth::{Capability, Principal, Resource};
use pannier_util::shell::quoted;

const MAX_SHOWN: usize = 200;

pub fn render(context: &PageContext) -> Markup {
    let rows: Vec<_> = context.state.variables("").collect();
    let content = html! {
        h1 { "Variables" }
        @if rows.is_empty() {
            p { "There are no variables. To create one for the job web:" }
            (components::command("pannier var put nomad/jobs/web password=secret"))
        } @else {
            table {
                thead { tr { th { "Path" } th { "Changed" } th { "Content" } } }
                tbody {
                    @for row in rows.iter().take(MAX_SHOWN) {
                        tr {
                            td { (row.key.path) @if &*row.key.namespace != "default" { span class="aside" { " " (row.key.namespace) } } }
                            td { (components::time(row.modify_time)) }
                            td { (show(context, &row.key.namespace, &row.key.path)) }
                        }
                    }
                }
            }
            @if rows.len() > MAX_SHOWN { p { "and " (rows.len() - MAX_SHOWN) " more: " code { "pannier var list" } } }
        }
    };
    layout::page(context, "Variables", "/ui/variables", &content)
}

fn show(context: &PageContext, namespace: &str, path: &str) -> Markup {
    let arguments = if namespace == "default" { String::new() } else { format!("-namespace {} ", quoted(namespace)) };
    let read = (Capability::VariablesRead, Resource::Variable { namespace, path });
    let action = Action {
        name: "show-variable",
        target: path,
        label: "Show…",
        effect: "Shows the values in plain text on a new page.".to_owned(),
        command: format!("pannier var get {arguments}{}", quoted(path)),
        hidden: &[("namespace", namespace), ("path", path)],
        inputs: Some(token_field(context)),
        // Users on this machine may not read variables. They enter a token in the form.
        needs: if matches!(context.viewer.principal, Principal::Loopback(_)) {
            (Capability::OperatorWrite, Resource::Cluster)
        } else {
            read
        },
    };
    action.render(context)
}

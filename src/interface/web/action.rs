//! Actions on pages. A click opens a form that describes the effect and shows the equivalent command. This works without JavaScript.

use maud::{Html, html};

use crate::command_line::CommandLine;
use crate::page_context::PageContext;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_wire::types::namespace::Namespace;

/// The beginnings of the names of actions that stop or delete something. Their buttons are never the primary one.
const DESTRUCTIVE: [&str; 9] = ["stop", "purge", "delete", "fail", "drain", "collect", "restore", "cancel-release", "cancel-batch"];

pub struct Action<'a> {
    /// Part of the URL that the form is sent to; see [`crate::actions`].
    pub name: &'static str,
    /// The object of the action. It distinguishes equal actions on a page.
    pub target: &'a str,
    pub label: &'a str,
    /// A sentence that describes the effect.
    pub effect: String,
    pub command: CommandLine,
    pub subject: Subject,
    pub hidden: &'a [(&'a str, &'a str)],
    /// Input fields.
    pub inputs: Option<Html>,
    /// The capability, and the object that the viewer must have it for.
    pub needs: (Capability, Resource<'a>),
}

impl Action<'_> {
    /// Empty if the viewer lacks the capability.
    pub fn render(&self, context: &PageContext) -> Html {
        let label = self.label.trim_end_matches('…');
        let is_destructive = DESTRUCTIVE.iter().any(|verb| self.name.starts_with(verb));
        html! {
            @if context.state.allows(self.needs.0, self.needs.1) {
                details class="action" id={ (self.name) " " (self.target) } {
                    summary class=[is_destructive.then_some("danger")] { (self.label) }
                    form method="post" action={ "/ui/do/" (self.name) } {
                        (context.form_fields())
                        (self.subject.fields(context))
                        @for (name, value) in self.hidden { input type="hidden" name=(name) value=(value); }
                        b { (label) }
                        p { (self.effect) }
                        @if let Some(inputs) = &self.inputs { (inputs) }
                        div class="row" {
                            button class=(if is_destructive { "danger" } else { "go" }) { (label) }
                            button class="cancel" type="reset" { "Cancel" }
                        }
                        (self.command.render())
                    }
                }
            }
        }
    }
}

/// An input field with its label.
pub fn field(label: &str, input: &Html) -> Html {
    html! { label { (label) " " (input) } " " }
}

/// A choice that the user has to make. If an update removes the chosen option, nothing is chosen.
pub fn choice_field(label: &str, name: &str, options: &Html) -> Html {
    field(label, &html! { select name=(name) required { option value="" { "Choose" } (options) } })
}

/// Chooses among the namespaces for which `is_allowed` holds: at first `chosen`, or else `default`. It is hidden if there is no choice.
pub fn namespace_field(context: &PageContext, chosen: &str, is_allowed: impl Fn(&str) -> bool) -> Html {
    let names: Vec<String> = context.state.objects::<Namespace>().into_keys().filter(|name| is_allowed(name)).collect();
    let selected = names.iter().map(String::as_str).min_by_key(|name| (*name != chosen, *name != "default")).unwrap_or("default");
    html! {
        @if names.len() > 1 {
            (field("Namespace", &html! { select name="namespace" { @for name in &names { option value=(name) selected[name == selected] { (name) } } } }))
        } @else {
            input type="hidden" name="namespace" value=(selected);
        }
    }
}

/// For actions that need a token even on the agent's own machine. Users who have given one are not asked again.
pub fn token_field(context: &PageContext) -> Html {
    html! {
        @if !context.viewer.has_token() {
            (field("Operator token, if there is one", &html! { input type="password" name="token" autocomplete="off"; }))
        }
    }
}

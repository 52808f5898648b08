//! The form that adds or edits a variable.
//!
//! Unchanged values keep their bytes. An edited value gets LF line endings, unless it had only CR LF. Editing needs the capabilities `read`
//! and `write` for the path.

use maud::{Html, html};

use crate::action::{namespace_field, token_field};
use crate::command_line::CommandLine;
use crate::form::Form;
use crate::page_context::{PageContext, RequestError};
use crate::pages::variables::{self, ADDRESS};
use crate::{components, layout};
use pannier_auth::{Capability, Resource};
use pannier_model::variable::Items;
use pannier_wire::types::variable::Variable;

/// What the form contains. Its first rows are the stored items, in their order.
#[derive(Default)]
pub struct Draft {
    pub namespace: String,
    pub path: String,
    /// The modify index of the variable that is edited; 0 for a new one.
    pub index: u64,
    pub rows: Vec<Row>,
}

#[derive(Default)]
pub struct Row {
    name: String,
    value: String,
    is_removed: bool,
}

impl Row {
    fn is_blank(&self) -> bool {
        self.name.is_empty() && self.value.is_empty()
    }
}

/// The text that a browser's field has for `text`.
fn as_in_field(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace('\0', "\u{fffd}")
}

impl Draft {
    /// In the namespace that the viewer has chosen.
    pub fn new(context: &PageContext) -> Self {
        Self { namespace: context.namespace().unwrap_or_default().to_owned(), ..Self::default() }
    }

    pub fn of_variable(variable: Variable) -> Self {
        let rows = variable.items.into_iter().flatten().map(|(name, value)| Row { name, value, is_removed: false });
        Self { namespace: variable.namespace, path: variable.path, index: variable.modify_index, rows: rows.collect() }
    }

    pub fn of_form(form: &Form) -> Result<Self, RequestError> {
        let row = |number: usize| {
            let field = |kind: &str| as_in_field(form.get(&format!("{kind}:{number}")));
            Row { name: field("name"), value: field("value"), is_removed: !field("remove").is_empty() }
        };
        let rows = (0..form.count("name")).map(row).collect();
        Ok(Self {
            namespace: form.needed("namespace")?.to_owned(),
            path: form.get("path").trim().to_owned(),
            index: form.number("index")?,
            rows,
        })
    }

    /// The items to store. Browsers change line ends, so a text that the user has left alone is taken from `stored`.
    pub fn items(&self, stored: &Items) -> Result<Items, RequestError> {
        let (mut items, mut stored) = (Items::new(), stored.iter());
        for row in &self.rows {
            let before = stored.next();
            let name = match before {
                Some((name, _)) if as_in_field(name).replace('\n', "") == row.name => name.clone(),
                _ if row.is_blank() || row.is_removed => continue,
                _ if row.name.is_empty() => return Err(RequestError::bad("A value has no name.")),
                _ => row.name.clone(),
            };
            let value = match before {
                Some((_, value)) if as_in_field(value) == row.value => value.clone(),
                Some((_, value)) if value.contains("\r\n") && !value.replace("\r\n", "").contains('\n') => row.value.replace('\n', "\r\n"),
                _ => row.value.clone(),
            };
            if !row.is_removed && items.insert(name, value).is_some() {
                return Err(RequestError::bad(format!("Two values have the name {:?}.", row.name)));
            }
        }
        Ok(items)
    }
}

/// `problem` is why the draft was not saved, or empty. The form always ends with an empty row.
pub fn render(context: &PageContext, draft: &Draft, problem: &str) -> Html {
    let is_new = draft.index == 0;
    let title = if is_new { "Add a variable" } else { &draft.path };
    let blank = Row::default();
    let rows = draft.rows.iter().chain(draft.rows.last().is_none_or(|last| !last.is_blank()).then_some(&blank));
    let merge = if is_new { "" } else { " -merge" };
    let command = CommandLine::new(format!("pannier var put{merge} -check-index {}", draft.index)).optional("-namespace", "namespace");
    let content = html! {
        (components::title(title, &html! {}, &html! {}))
        @if !problem.is_empty() {
            div role="alert" { (components::lead(components::Severity::Bad, "Nothing was saved", &html! { (problem) }, &html! {}, &html! {})) }
        }
        form class="card editor" method="post" action="/ui/do/save-variable" autocomplete="off" {
            (context.form_fields())
            input type="hidden" name="index" value=(draft.index);
            @if is_new {
                div class="item" {
                    (namespaces(context, &draft.namespace))
                    label { "Path" input name="path" value=(draft.path) placeholder="nomad/jobs/web" spellcheck="false" required; }
                }
            } @else {
                input type="hidden" name="namespace" value=(draft.namespace);
                input type="hidden" name="path" value=(draft.path);
            }
            @for (number, row) in rows.enumerate() {
                div class="item" {
                    label { "Name" input name={ "name:" (number) } value=(row.name) spellcheck="false"; }
                    // Browsers drop a line end that follows the tag.
                    label { "Value" textarea name={ "value:" (number) } rows=(row.value.split('\n').count().min(12)) spellcheck="false" { "\n" (row.value) } }
                    @if !row.is_blank() { label class="remove" { input type="checkbox" name={ "remove:" (number) } checked[row.is_removed]; "Remove" } }
                }
            }
            div class="foot row" {
                (token_field(context))
                button class="go" { "Save" }
                button name="more" value="1" formnovalidate { "Add a row" }
                a class="button" href=(ADDRESS) { "Cancel" }
                @if !is_new { span { "Saving is refused if the variable has changed in the meantime." } }
            }
            div class="foot" { (command.required("", "path", "PATH").text("NAME=VALUE").render()) }
        }
    };
    layout::still(context, title, ADDRESS, &content)
}

/// The namespaces in which the viewer may write.
fn namespaces(context: &PageContext, chosen: &str) -> Html {
    let may_write = |name: &str| {
        let (capability, resource) = variables::needs(context, Capability::VariablesWrite, Resource::AnyIn(name));
        context.state.allows(capability, resource)
    };
    namespace_field(context, chosen, may_write)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(stored: &[(&str, &str)], fields: &str) -> Result<Vec<(String, String)>, String> {
        let stored = stored.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let draft = Draft::of_form(&Form::parse(&format!("namespace=default&path=p&index=1&{fields}")).unwrap()).unwrap();
        draft.items(&stored).map(|items| items.into_iter().collect()).map_err(|error| error.message)
    }

    #[test]
    fn values_keep_their_bytes_and_their_kind_of_line_ends() {
        for (stored, sent, expected) in [
            ("\na\r\nb\rc\0 \n", "%0D%0Aa%0D%0Ab%0D%0Ac%EF%BF%BD+%0D%0A", "\na\r\nb\rc\0 \n"),
            ("a\nb", "a%0D%0Ac+%0D%0A", "a\nc \n"),
            ("a\r\nb", "a%0D%0Ac", "a\r\nc"),
            ("a", "", ""),
        ] {
            assert_eq!(
                saved(&[("k", stored)], &format!("name:0=k&value:0={sent}&name:1=&value:1=")),
                Ok(vec![("k".into(), expected.into())])
            );
        }
    }

    #[test]
    fn rows_are_added_renamed_and_removed_but_never_dropped_silently() {
        let stored = [("a", "1"), ("b", "2")];
        let fields = "name:0=a&value:0=1&remove:0=on&name:1=c&value:1=2&name:2=a&value:2=3";
        assert_eq!(saved(&stored, fields), Ok(vec![("a".into(), "3".into()), ("c".into(), "2".into())]));
        assert_eq!(saved(&[], "name:0=&value:0=1"), Err("A value has no name.".into()));
        assert_eq!(saved(&[], "name:0=a&name:1=a"), Err("Two values have the name \"a\".".into()));
    }
}

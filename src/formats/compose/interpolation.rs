//! Replaces `$NAME` and `${NAME:-default}` and its relatives, as Compose does.

use std::collections::BTreeMap;

use crate::sources::{Place, Sources};
use crate::text::{Text, is_secret_name};
use crate::yaml::{Node, Value};

const MAX_NESTING: usize = 20;
/// What a replaced variable counts towards the limit of the project, beside its value.
const MARK_BYTES: usize = 100;

pub type Variables = BTreeMap<String, Text>;

/// Variables whose values stay out of the job.
pub fn secrets(values: &BTreeMap<String, String>) -> Variables {
    values.iter().map(|(name, value)| (name.clone(), Text::marked(value, name, true))).collect()
}

/// Interpolates all values of a tree. Keys stay as they are.
pub fn tree(node: &mut Node, variables: &Variables, sources: &Sources) {
    match &mut node.value {
        Value::Text(text) if text.value.contains('$') => {
            *text = Interpolation { lookup: &|name| variables.get(name), sources, place: node.place }.text(&text.value);
            node.is_plain = false;
        }
        Value::Null | Value::Text(_) => {}
        Value::List(items) => items.iter_mut().for_each(|item| tree(item, variables, sources)),
        Value::Map(entries) => entries.iter_mut().for_each(|entry| tree(&mut entry.node, variables, sources)),
    }
}

pub struct Interpolation<'a> {
    pub lookup: &'a dyn Fn(&str) -> Option<&'a Text>,
    pub sources: &'a Sources,
    pub place: Place,
}

impl Interpolation<'_> {
    /// After an error, the result is empty.
    pub fn text(&self, text: &str) -> Text {
        self.nested(text, 0).unwrap_or_default()
    }

    fn nested(&self, text: &str, depth: usize) -> Option<Text> {
        let mut result = Text::default();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            result.value.push_str(before);
            let (value, length) = match after.strip_prefix('{') {
                Some(inner) => {
                    let Some(end) = closing_brace(inner).filter(|_| depth < MAX_NESTING) else { return self.malformed() };
                    (self.braced(&inner[..end], depth)?, end + 2)
                }
                None => match name_length(after) {
                    0 => (Text::plain("$"), usize::from(after.starts_with('$'))),
                    length => (self.variable(&after[..length]), length),
                },
            };
            self.sources.spend(value.value.len() + MARK_BYTES, self.place)?;
            result.append(&value);
            rest = &after[length..];
        }
        result.value.push_str(rest);
        Some(result)
    }

    fn value(&self, name: &str) -> Option<&Text> {
        self.sources.note_use(name);
        (self.lookup)(name)
    }

    fn variable(&self, name: &str) -> Text {
        self.value(name).cloned().unwrap_or_else(|| {
            self.sources.report_unset(self.place, name);
            Text::marked("", name, false)
        })
    }

    fn braced(&self, inner: &str, depth: usize) -> Option<Text> {
        let (name, rest) = inner.split_at(name_length(inner));
        let (operation, needs_value) = rest.strip_prefix(':').map_or((rest, false), |operation| (operation, true));
        let value = self.value(name).filter(|value| !needs_value || !value.value.is_empty());
        match (operation.split_at_checked(1), value) {
            _ if name.is_empty() => self.malformed(),
            _ if rest.is_empty() => Some(self.variable(name)),
            (Some(("-" | "?", _)), Some(value)) => Some(value.clone()),
            (Some(("-", default)), None) => {
                let default = self.nested(default, depth + 1)?;
                Some(Text::marked(&default.value, name, default.has_secret() || is_secret_name(name)))
            }
            (Some(("+", replacement)), Some(_)) => self.nested(replacement, depth + 1),
            (Some(("+", _)), None) => Some(Text::default()),
            (Some(("?", reason)), None) => {
                let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
                self.sources.error(
                    self.place,
                    format!("the variable {name} needs a value{reason}"),
                    "set it in `.env`, in the shell, or in the cluster with `pannier compose env set`",
                );
                Some(Text::default())
            }
            _ => self.malformed(),
        }
    }

    fn malformed(&self) -> Option<Text> {
        let help = "write `${NAME}`, `${NAME:-default}` or `${NAME:?reason}`, or `$$` for a dollar sign";
        self.sources.error(self.place, "`${` does not begin a valid reference to a variable", help);
        None
    }
}

pub fn name_length(text: &str) -> usize {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return 0;
    }
    text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(text.len())
}

/// The brace that closes a reference. A default may have braces of its own; if one stays open, the last one closes.
pub fn closing_brace(inner: &str) -> Option<usize> {
    let mut open = 0_usize;
    for (at, brace) in inner.match_indices(['{', '}']) {
        match (brace, open) {
            ("{", _) => open += 1,
            (_, 0) => return Some(at),
            _ => open -= 1,
        }
    }
    inner.rfind('}')
}

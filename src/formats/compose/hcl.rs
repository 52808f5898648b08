//! Writes HCL in the layout of `pannier fmt`, and remembers which place of a Compose file each line came from.

use std::fmt::Write as _;
use std::time::Duration;

use pannier_util::go_duration;

use crate::sources::Place;

/// A longer list gets a line for each item.
const MAX_LIST_WIDTH: usize = 80;

/// An expression as HCL text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expression {
    Line(String),
    List(Vec<String>),
    /// The keys have their quotes.
    Map(Vec<(String, String)>),
    Heredoc(String),
}

impl Expression {
    pub fn texts(texts: &[&str]) -> Self {
        Self::List(texts.iter().map(|text| quoted(text)).collect())
    }

    /// Text that may have many lines.
    pub fn document(text: &str) -> Self {
        if !text.ends_with('\n') || text.contains(|letter| needs_escape(letter) && !matches!(letter, '\n' | '\t')) {
            return text.into();
        }
        let end = (0..)
            .map(|number| if number == 0 { "EOT".to_owned() } else { format!("EOT{number}") })
            .take(100)
            .find(|end| !text.contains(end));
        end.map_or_else(|| text.into(), |end| Self::Heredoc(format!("<<{end}\n{}{end}", text.replace("${", "$${").replace("%{", "%%{"))))
    }

    fn render(&self, indent: &str) -> String {
        match self {
            Self::Line(text) | Self::Heredoc(text) => text.clone(),
            Self::List(items) if items.len() < 2 || items.iter().map(|item| item.len() + 2).sum::<usize>() <= MAX_LIST_WIDTH => {
                format!("[{}]", items.join(", "))
            }
            Self::List(items) => format!("[\n{indent}  {},\n{indent}]", items.join(&format!(",\n{indent}  "))),
            Self::Map(pairs) => {
                let width = pairs.iter().map(|(key, _)| key.chars().count()).max().unwrap_or(0).min(MAX_LIST_WIDTH);
                let lines: Vec<String> = pairs.iter().map(|(key, value)| format!("{indent}  {key:width$} = {value}")).collect();
                format!("{{\n{}\n{indent}}}", lines.join("\n"))
            }
        }
    }
}

impl From<&str> for Expression {
    fn from(text: &str) -> Self {
        Self::Line(quoted(text))
    }
}

impl From<bool> for Expression {
    fn from(flag: bool) -> Self {
        Self::Line(flag.to_string())
    }
}

impl From<i64> for Expression {
    fn from(number: i64) -> Self {
        Self::Line(number.to_string())
    }
}

impl From<Duration> for Expression {
    fn from(duration: Duration) -> Self {
        let text = go_duration::format(duration);
        let short = text.strip_suffix("0s").filter(|rest| rest.ends_with('m')).unwrap_or(&text);
        short.strip_suffix("0m").filter(|rest| rest.ends_with('h')).unwrap_or(short).into()
    }
}

pub fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    push_escaped(&mut quoted, text);
    quoted.push('"');
    quoted
}

/// The content of a quoted text that HCL reads as `text`.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    push_escaped(&mut escaped, text);
    escaped
}

fn push_escaped(escaped: &mut String, text: &str) {
    for letter in text.chars() {
        match letter {
            '"' | '\\' => escaped.extend(['\\', letter]),
            '\n' => escaped.push_str("\\n"),
            '\t' => escaped.push_str("\\t"),
            // `${` and `%{` would begin a template, unless their first character is doubled.
            '{' if escaped.ends_with('$') => escaped.push_str("${"),
            '{' if escaped.ends_with('%') => escaped.push_str("%{"),
            _ if needs_escape(letter) => _ = write!(escaped, "\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
    }
}

fn needs_escape(letter: char) -> bool {
    letter.is_control() || letter == '\u{feff}'
}

pub fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

#[derive(Clone, Debug)]
struct Attribute {
    name: String,
    value: Expression,
    place: Option<Place>,
}

/// A block. Its attributes are written before its blocks.
#[derive(Clone, Debug, Default)]
pub struct Block {
    kind: String,
    label: String,
    place: Option<Place>,
    /// It is written even if it is empty.
    is_kept: bool,
    attributes: Vec<Attribute>,
    blocks: Vec<Block>,
}

impl Block {
    pub fn new(kind: &str) -> Self {
        Self { kind: kind.to_owned(), ..Self::default() }
    }

    pub fn labelled(kind: &str, label: &str) -> Self {
        Self { label: label.to_owned(), ..Self::new(kind) }
    }

    pub fn at(self, place: Place) -> Self {
        Self { place: Some(place), ..self }
    }

    pub fn relabelled(self, label: &str) -> Self {
        Self { label: label.to_owned(), ..self }
    }

    pub fn kept(self) -> Self {
        Self { is_kept: true, ..self }
    }

    pub fn with(mut self, name: &str, value: impl Into<Expression>) -> Self {
        self.set(name, value);
        self
    }

    pub fn label(&self) -> &str {
        &self.label
    }

    pub fn set(&mut self, name: &str, value: impl Into<Expression>) {
        self.put(name, value.into(), None);
    }

    /// Keeps a value that is already set.
    pub fn set_default(&mut self, name: &str, value: impl Into<Expression>) {
        if self.attributes.iter().all(|known| known.name != name) {
            self.set(name, value);
        }
    }

    pub fn set_at(&mut self, name: &str, value: impl Into<Expression>, place: Place) {
        self.put(name, value.into(), Some(place));
    }

    fn put(&mut self, name: &str, value: Expression, place: Option<Place>) {
        match self.attributes.iter_mut().find(|known| known.name == name) {
            Some(known) => known.value = value,
            None => self.attributes.push(Attribute { name: name.to_owned(), value, place }),
        }
    }

    /// Adds a block, unless it says nothing.
    pub fn push(&mut self, block: Self) {
        if block.is_kept || !(block.label.is_empty() && block.attributes.is_empty() && block.blocks.is_empty()) {
            self.blocks.push(block);
        }
    }

    /// Adds a map: as a block if its keys allow that. The values are HCL text.
    pub fn push_pairs(&mut self, name: &str, pairs: Vec<(&str, String)>) {
        if pairs.iter().all(|(key, _)| is_identifier(key)) {
            let attributes =
                pairs.into_iter().map(|(key, value)| Attribute { name: key.to_owned(), value: Expression::Line(value), place: None });
            self.push(Self { attributes: attributes.collect(), ..Self::new(name) });
        } else {
            self.set(name, Expression::Map(pairs.into_iter().map(|(key, value)| (quoted(key), value)).collect()));
        }
    }

    /// Orders the blocks by their kinds. Others come first.
    pub fn sort(&mut self, kinds: &[&str]) {
        self.blocks.sort_by_key(|block| kinds.iter().position(|kind| block.kind == *kind));
    }

    /// The text, and the origin of each of its lines.
    pub fn render(&self) -> (String, Vec<Place>) {
        let mut output = Output::default();
        self.write(&mut output, "", Place::default());
        (output.text, output.places)
    }

    fn write(&self, output: &mut Output, indent: &str, outer: Place) {
        let place = self.place.unwrap_or(outer);
        let label = if self.label.is_empty() { String::new() } else { format!(" {}", quoted(&self.label)) };
        if self.attributes.is_empty() && self.blocks.is_empty() {
            return output.line(&format!("{indent}{}{label} {{}}", self.kind), place);
        }
        output.line(&format!("{indent}{}{label} {{", self.kind), place);
        let inner = format!("{indent}  ");
        let rendered: Vec<(&Attribute, String)> =
            self.attributes.iter().map(|attribute| (attribute, attribute.value.render(&inner))).collect();
        // Values of one line are aligned. Others stand alone.
        let mut is_first = true;
        for run in rendered.chunk_by(|(_, first), (_, second)| !first.contains('\n') && !second.contains('\n')) {
            if !std::mem::take(&mut is_first) {
                output.line("", place);
            }
            let width = run.iter().map(|(attribute, _)| attribute.name.len()).max().unwrap_or(0).min(MAX_LIST_WIDTH);
            for (attribute, value) in run {
                output.line(&format!("{inner}{:width$} = {value}", attribute.name), attribute.place.unwrap_or(place));
            }
        }
        for block in &self.blocks {
            if !std::mem::take(&mut is_first) {
                output.line("", place);
            }
            block.write(output, &inner, place);
        }
        output.line(&format!("{indent}}}"), place);
    }
}

#[derive(Default)]
struct Output {
    text: String,
    places: Vec<Place>,
}

impl Output {
    fn line(&mut self, line: &str, place: Place) {
        self.text.extend([line, "\n"]);
        self.places.extend(line.split('\n').map(|_| place));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_markers_of_templates_are_doubled() {
        assert_eq!(escaped("{a} ${b} $${c} %{d} $%{e} ${{f}} $ {"), "{a} $${b} $$${c} %%{d} $%%{e} $${{f}} $ {");
        assert_eq!(quoted("{$\n{\"\u{1}"), r#""{$\n{\"\u0001""#);
    }
}

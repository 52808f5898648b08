//! Reads typed values from the tree. A wrong value is reported, and then counts as missing.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use pannier_util::byte_size::{self, Notation};
use pannier_util::go_duration;
use pannier_util::suggest::did_you_mean;

use crate::sources::{Place, Sources};
use crate::text::Text;
use crate::yaml::{Node, Tag, Value};

/// A value with its key. An item of a list has the key of the list.
#[derive(Clone, Copy)]
pub struct Field<'a> {
    pub sources: &'a Sources,
    pub key: &'a str,
    pub node: &'a Node,
    pub place: Place,
}

impl<'a> Field<'a> {
    pub fn new(key: &'a str, node: &'a Node, sources: &'a Sources) -> Self {
        Self { sources, key, node, place: node.place }
    }

    pub fn error(&self, message: impl Into<String>, help: impl Into<String>) {
        self.sources.error(self.place, message, help);
    }

    pub fn warn(&self, message: impl Into<String>, help: impl Into<String>) {
        self.sources.warn(self.place, message, help);
    }

    /// Reports what the value should have been.
    pub fn expected<T>(&self, what: &str) -> Option<T> {
        let is_unset = matches!(&self.node.value, Value::Text(text) if text.marks.iter().any(|mark| mark.range.is_empty()));
        let help = if is_unset { "a variable in it is empty: set it in `.env` or in the shell" } else { "" };
        self.error(format!("`{}` must be {what}", self.key), help);
        None
    }

    pub fn is_null(&self) -> bool {
        matches!(self.node.value, Value::Null)
    }

    pub fn is_map(&self) -> bool {
        matches!(self.node.value, Value::Map(_))
    }

    /// The text with its variables, for the places of a job that can refer to secrets.
    pub fn marked(&self) -> Option<&'a Text> {
        if let Value::Text(text) = &self.node.value { Some(text) } else { self.expected("a text") }
    }

    pub fn text(&self) -> Option<&'a str> {
        self.marked().map(|text| text.value.as_str())
    }

    pub fn path(&self) -> Option<PathBuf> {
        self.text().map(|path| self.sources.resolve(self.node.place, path))
    }

    pub fn flag(&self) -> Option<bool> {
        match self.node.text().unwrap_or_default().to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => self.expected("`true` or `false`"),
        }
    }

    pub fn integer(&self) -> Option<i64> {
        self.node.text().and_then(|text| text.parse().ok()).or_else(|| self.expected("a whole number"))
    }

    pub fn count(&self) -> Option<u32> {
        self.node.text().and_then(|text| text.parse().ok()).or_else(|| self.expected("a whole number from 0 on"))
    }

    pub fn duration(&self) -> Option<Duration> {
        self.node.text().and_then(|text| go_duration::parse(text).ok()).or_else(|| self.expected("a duration such as `30s` or `1m30s`"))
    }

    pub fn bytes(&self) -> Option<i64> {
        self.node.text().and_then(size).or_else(|| self.expected("a size such as `512m` or `2g`"))
    }

    /// Permissions. As in YAML 1.1, a number without quotes is only octal if it begins with 0.
    pub fn mode(&self) -> Option<u32> {
        let text = self.node.text().unwrap_or_default();
        let radix = if self.node.is_plain && !text.starts_with('0') { 10 } else { 8 };
        let mode = u32::from_str_radix(text.trim_start_matches("0o"), radix).ok().filter(|mode| *mode <= 0o7777);
        mode.or_else(|| self.expected("a mode such as `0440`"))
    }

    pub fn choice(&self, choices: &[&str]) -> Option<&'a str> {
        self.node.text().filter(|text| choices.contains(text)).or_else(|| self.expected(&format!("one of {}", choices.join(", "))))
    }

    /// The items of a list. Any other value is the only item.
    pub fn items(&self) -> Vec<Self> {
        match &self.node.value {
            Value::List(items) => {
                items.iter().filter(|item| item.tag != Tag::Reset).map(|item| Self::new(self.key, item, self.sources)).collect()
            }
            Value::Null => Vec::new(),
            Value::Text(_) | Value::Map(_) => vec![*self],
        }
    }

    pub fn texts(&self) -> Vec<&'a str> {
        self.items().iter().filter_map(Self::text).collect()
    }

    /// The entries of a mapping whose keys the user chooses.
    pub fn entries(&self) -> Vec<Self> {
        match &self.node.value {
            Value::List(items) if items.iter().any(|item| item.text().is_none()) => {
                for item in items.iter().filter(|item| item.text().is_none()) {
                    let help = "write `- NAME=value` in quotes, or `NAME: value` without the dash";
                    self.sources.error(item.place, format!("an item of `{}` must be a text", self.key), help);
                }
            }
            Value::List(items) if items.is_empty() => {}
            Value::List(_) | Value::Text(_) => _ = self.expected::<()>("a mapping"),
            Value::Null | Value::Map(_) => {}
        }
        let entries = self.node.entries().iter().filter(|entry| entry.node.tag != Tag::Reset);
        entries.map(|entry| Self { sources: self.sources, key: &entry.key, node: &entry.node, place: entry.place }).collect()
    }

    pub fn fields(&self) -> Fields<'a> {
        Fields { parent: *self, entries: self.entries(), known: RefCell::default() }
    }
}

/// A mapping whose keys the specification defines. When it is dropped, it reports every key that nobody has asked for.
pub struct Fields<'a> {
    pub parent: Field<'a>,
    entries: Vec<Field<'a>>,
    known: RefCell<Vec<&'static str>>,
}

impl<'a> Fields<'a> {
    pub fn get(&self, key: &'static str) -> Option<Field<'a>> {
        self.known.borrow_mut().push(key);
        self.entries.iter().find(|entry| entry.key == key && !entry.is_null()).copied()
    }

    pub fn require(&self, key: &'static str) -> Option<Field<'a>> {
        let field = self.get(key);
        if field.is_none() && (self.parent.is_map() || self.parent.is_null()) {
            self.parent.error(format!("`{}` needs `{key}`", self.parent.key), "");
        }
        field
    }

    pub fn text(&self, key: &'static str) -> Option<&'a str> {
        self.get(key)?.text().filter(|text| !text.is_empty())
    }

    pub fn is_true(&self, key: &'static str) -> bool {
        self.get(key).and_then(|field| field.flag()) == Some(true)
    }

    pub fn items(&self, key: &'static str) -> Vec<Field<'a>> {
        self.get(key).map(|field| field.items()).unwrap_or_default()
    }

    pub fn texts(&self, key: &'static str) -> Vec<&'a str> {
        self.get(key).map(|field| field.texts()).unwrap_or_default()
    }

    pub fn entries(&self, key: &'static str) -> Vec<Field<'a>> {
        self.get(key).map(|field| field.entries()).unwrap_or_default()
    }

    /// A missing mapping is an empty one.
    pub fn fields(&self, key: &'static str) -> Self {
        self.get(key).map_or_else(|| Self { parent: self.parent, entries: Vec::new(), known: RefCell::default() }, |field| field.fields())
    }

    /// Warns about keys without which a service still works.
    pub fn without_effect(&self, keys: &[&'static str], reason: &str) {
        for field in keys.iter().filter_map(|key| self.get(key)) {
            field.warn(format!("`{}` has no effect", field.key), reason);
        }
    }

    /// Drops it without a report.
    pub fn ignore(mut self) {
        self.entries.clear();
    }

    pub fn unsupported(&self, keys: &[&'static str], help: &str) {
        for field in keys.iter().filter_map(|key| self.get(key)) {
            field.error(format!("`{}` is not supported", field.key), help);
        }
    }
}

impl Drop for Fields<'_> {
    fn drop(&mut self) {
        let known = self.known.get_mut();
        // Other extensions are for other tools, or hold anchors.
        let is_foreign = |key: &str| key.starts_with("x-") && key != "x-pannier";
        for entry in self.entries.iter().filter(|entry| !known.contains(&entry.key) && !is_foreign(entry.key)) {
            let help = did_you_mean(entry.key, known.iter().copied()).unwrap_or_else(|| "check its indentation, or remove it".to_owned());
            entry.error(format!("`{}` is not a key of `{}`", entry.key, self.parent.key), help);
        }
    }
}

/// A size as Docker reads it: all units are binary.
pub fn size(text: &str) -> Option<i64> {
    byte_size::parse(text, Notation::Docker).map(u64::cast_signed)
}

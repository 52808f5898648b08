//! Writes the texts of `env` and `config`. Secrets become references to the service's variable, and `${` is kept from the node, which
//! would replace it.
//!
//! A password that a service repeats in a command is replaced there, too. If one stays in the job, a warning names it, unless it is short
//! or a plain word.

use std::collections::BTreeMap;
use std::rc::Rc;

use pannier_model::project::is_distinctive;

use crate::ProjectVariables;
use crate::hcl::{Block, escaped, quoted};
use crate::text::{Text, is_secret_name, spelled_password};

/// The node has no escape for `${`, but it does not read a replacement again.
const DOLLAR: &str = "${NOMAD_META_dollar}";
/// More names than this are not tried before an item gets the number of all items.
const MAX_SUFFIX: usize = 10;
/// Limits the time of the search for passwords.
const MAX_PASSWORDS: usize = 100;

pub struct References {
    pub path: String,
    pub items: BTreeMap<String, String>,
    /// The stored values whose names suggest a secret, with those names.
    pub passwords: BTreeMap<String, String>,
    of_project: Rc<ProjectVariables>,
    has_secret: bool,
    has_dollar: bool,
}

impl References {
    pub fn new(path: String, of_project: Rc<ProjectVariables>) -> Self {
        Self { path, of_project, items: BTreeMap::new(), passwords: BTreeMap::new(), has_secret: false, has_dollar: false }
    }

    /// Stores a value, and returns the name of its item.
    pub fn store(&mut self, name: &str, value: &str) -> String {
        let mut name: String = name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' }).collect();
        if !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            name.insert_str(0, "item_");
        }
        let mut numbered = (2..MAX_SUFFIX).chain(self.items.len()..).map(|number| format!("{name}_{number}"));
        let is_free = |key: &String| self.items.get(key).is_none_or(|known| known == value);
        let key = if is_free(&name) { name.clone() } else { numbered.find(is_free).unwrap_or_default() };
        self.items.insert(key.clone(), value.to_owned());
        key
    }

    fn is_of_project(&self, name: &str, value: &str) -> bool {
        self.of_project.0.get(name).is_some_and(|stored| stored == value)
    }

    /// A quoted text that is secret as a whole. The variables that the cluster keeps stay items of their own.
    pub fn secret_text(&mut self, name: &str, text: &Text) -> String {
        let (mut parts, mut done) = (Text::default(), 0);
        for mark in text.marks.iter().filter(|mark| mark.is_secret && self.is_of_project(&mark.name, &text.value[mark.range.clone()])) {
            parts.append(&Text::marked(&text.value[done..mark.range.start], name, true));
            parts.append(&text.slice(mark.range.clone()));
            done = mark.range.end;
        }
        parts.append(&Text::marked(&text.value[done..], name, true));
        self.text(&parts)
    }

    /// A quoted text that is one secret.
    pub fn secret(&mut self, name: &str, value: &str) -> String {
        self.text(&Text::marked(value, name, true))
    }

    /// A quoted text with references for its secret variables, and for the passwords that it spells out.
    pub fn text(&mut self, text: &Text) -> String {
        let mut secrets: Vec<_> =
            text.marks.iter().filter(|mark| mark.is_secret).map(|mark| (mark.range.clone(), mark.name.as_str())).collect();
        let has_project_part = secrets.iter().any(|(range, name)| self.is_of_project(name, &text.value[range.clone()]));
        let mut start = 0;
        while let Some(found) = spelled_password(&text.value[start..]) {
            secrets.push((start + found.start..start + found.end, "password"));
            start += found.end;
        }
        let known = self.passwords.clone();
        for (value, name) in &known {
            let is_argument = |at: usize| text.value == *value || ["-p", "-p ", "-a "].iter().any(|flag| text.value[..at].ends_with(flag));
            let found = text.value.match_indices(value.as_str()).filter(|(at, _)| is_distinctive(value) || is_argument(*at));
            secrets.extend(found.map(|(at, _)| (at..at + value.len(), name.as_str())));
        }
        secrets.sort_by_key(|(range, _)| range.start);
        let (mut result, mut done) = (String::from('"'), 0);
        for (range, name) in secrets {
            let start = range.start.max(done);
            if start < range.end {
                self.literal(&text.value[done..start], true, &mut result);
                let value = &text.value[start..range.end];
                let item = if self.is_of_project(name, value) { ProjectVariables::item(name) } else { name.to_owned() };
                result.extend(["${secret.env.", self.store(&item, value).as_str(), "}"]);
                let is_fragment = has_project_part && item == name;
                if !is_fragment && is_secret_name(name) && (4..=256).contains(&value.len()) && self.passwords.len() < MAX_PASSWORDS {
                    self.passwords.entry(value.to_owned()).or_insert_with(|| name.to_owned());
                }
                (self.has_secret, done) = (true, range.end);
            }
        }
        self.literal(&text.value[done..], false, &mut result);
        result + "\""
    }

    /// Dollar signs before a reference are replaced, too: HCL reads `$${` as an escape.
    fn literal(&mut self, text: &str, precedes_reference: bool, result: &mut String) {
        let mut rest = text;
        while let Some(start) = rest.find('$') {
            let after = rest[start..].trim_start_matches('$');
            let count = rest.len() - start - after.len();
            let is_replaced = after.starts_with('{') || after.is_empty() && precedes_reference;
            self.has_dollar |= is_replaced;
            result.extend([escaped(&rest[..start]), if is_replaced { DOLLAR } else { "$" }.repeat(count)]);
            rest = after;
        }
        result.push_str(&escaped(rest));
    }

    /// Adds the blocks that the references need. `meta` are the task's other entries, as HCL text.
    pub fn declare(&self, task: &mut Block, mut meta: Vec<(&str, String)>) {
        if self.has_secret {
            task.push(Block::labelled("secret", "env").with("provider", "nomad").with("path", self.path.as_str()));
        }
        meta.extend(self.has_dollar.then(|| ("dollar", quoted("$"))));
        task.push_pairs("meta", meta);
    }
}

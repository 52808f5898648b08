//! Reads HCL or JSON that is not a jobspec: the agent's configuration and other specifications.

use std::ops::Range;

use serde_json::{Map, Value as Json};

use crate::diagnostic::{Diagnostic, Severity, Source};
use crate::reading::WrongField;
use crate::tree::{self, Node, Value, Wrong};
use crate::{MAX_FILE_SIZE, hcl, json};
use pannier_util::text_file;

/// A configuration file.
pub struct ConfigText {
    name: String,
    text: String,
    root: Node,
}

impl ConfigText {
    /// Parses a text that begins with a brace as JSON, whatever the file's name.
    ///
    /// # Errors
    /// The problems in the text, with their positions.
    pub fn read(text: &str, name: &str) -> Result<Self, Vec<Diagnostic>> {
        Source::new(name, text).check_length(MAX_FILE_SIZE)?;
        let text = &text_file::normalize(text);
        let parsed = if text.trim_start().starts_with('{') { json::parse(text) } else { hcl::parse(text) };
        let root = parsed.map_err(|wrong| vec![syntax_error(name, text, wrong)])?;
        Ok(Self { name: name.to_owned(), text: text.to_owned(), root })
    }

    /// The configuration as JSON. A block is an object under its name, nested under each of its labels. Blocks with the same name are
    /// merged, and so are the objects of a list, since converters write blocks that way.
    ///
    /// # Errors
    /// An attribute is defined twice.
    pub fn value(&self) -> Result<Json, Vec<Diagnostic>> {
        self.json(&self.root).map_err(|wrong| vec![syntax_error(&self.name, &self.text, wrong)])
    }

    /// Reports a problem with a field of [`Self::value`] at its position in the text.
    pub fn diagnostic(&self, wrong: &WrongField) -> Diagnostic {
        self.problem_at(tree::place_in(&self.root, &wrong.path), wrong.to_string())
    }

    /// The values with their positions, for a reader that must see each block on its own.
    pub fn root(&self) -> &Node {
        &self.root
    }

    /// Reports a problem at the position of a part of [`Self::root`].
    pub fn problem_at(&self, place: Range<usize>, message: String) -> Diagnostic {
        Source::new(&self.name, &self.text).diagnostic(Severity::Error, "wrong-value", Some(place), message)
    }

    fn json(&self, node: &Node) -> Result<Json, Wrong> {
        let is_object = |node: &Node| matches!(node.value, Value::Object(_));
        match &node.value {
            Value::Word => Ok(word(&self.text[node.span.clone()])),
            Value::Text(text) => Ok(text.as_str().into()),
            Value::List(items) if !items.is_empty() && items.iter().all(is_object) => {
                let mut merged = Json::Object(Map::new());
                for item in items {
                    merge(&mut merged, self.json(item)?, &item.span)?;
                }
                Ok(merged)
            }
            Value::List(items) => items.iter().map(|item| self.json(item)).collect::<Result<Vec<_>, _>>().map(Json::Array),
            Value::Object(members) => {
                let mut object = Json::Object(Map::new());
                // A member named `//` is a comment.
                for member in members.iter().filter(|member| member.key != "//") {
                    let value = Json::Object(Map::from_iter([(member.key.clone(), self.json(&member.value)?)]));
                    merge(&mut object, value, &member.key_span)?;
                }
                Ok(object)
            }
        }
    }
}

/// Reads a configuration text as JSON.
///
/// # Errors
/// See [`ConfigText::read`] and [`ConfigText::value`].
pub fn config_from_hcl(text: &str, file: &str) -> Result<Json, Vec<Diagnostic>> {
    ConfigText::read(text, file)?.value()
}

fn syntax_error(name: &str, text: &str, (span, message): Wrong) -> Diagnostic {
    Source::new(name, text).diagnostic(Severity::Error, "syntax", Some(span), message)
}

fn word(text: &str) -> Json {
    match text {
        "true" => true.into(),
        "false" => false.into(),
        number => hcl::number(number).map_or(Json::Null, Json::Number),
    }
}

/// Merges `more` into `known`. Only objects may be defined more than once.
fn merge(known: &mut Json, more: Json, place: &Range<usize>) -> Result<(), Wrong> {
    let (Json::Object(known), Json::Object(more)) = (known, more) else { return Ok(()) };
    for (name, value) in more {
        match known.get_mut(&name) {
            None => _ = known.insert(name, value),
            Some(first) if first.is_object() && value.is_object() => merge(first, value, place)?,
            Some(_) => return Err((place.clone(), format!("`{name}` is there twice"))),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn value(text: &str) -> Json {
        config_from_hcl(text, "agent.hcl").unwrap_or_else(|problems| panic!("{}", problems[0].render(false)))
    }

    fn problem(text: &str) -> String {
        config_from_hcl(text, "agent").unwrap_err()[0].render(false)
    }

    #[test]
    fn files_are_read_as_people_write_them() {
        let text = r#"
# The usual.
datacenter = "dc1" // and more
"region" = "eu"
bind_addr = "{{ GetInterfaceIP \"eth0\" }}"
client {
  enabled = true
  meta { slots = 12, ssd = true, "rack" = "r1" }
  options = { "driver.raw_exec.enable" = "1" }
  host_volume "a" { path = "/a" }
  host_volume "b" { path = "/b" }
  servers = ["10.0.0.1", "10.0.0.2",]
}
client { node_class = <<EOF
big
EOF
}
ports { http = 0x1226 /* 4646 */ }"#;
        let expected = json!({
            "datacenter": "dc1", "region": "eu", "bind_addr": "{{ GetInterfaceIP \"eth0\" }}",
            "client": {
                "enabled": true, "meta": {"slots": 12, "ssd": true, "rack": "r1"}, "options": {"driver.raw_exec.enable": "1"},
                "host_volume": {"a": {"path": "/a"}, "b": {"path": "/b"}}, "servers": ["10.0.0.1", "10.0.0.2"], "node_class": "big\n",
            },
            "ports": {"http": 4646},
        });
        assert_eq!(value(text), expected);
    }

    #[test]
    fn json_is_known_by_its_brace_and_blocks_may_be_lists() {
        let text = "\u{feff} {\"plugin\": [{\"raw_exec\": [{\"config\": [{\"enabled\": true}]}]}, {\"docker\": {}}], \"//\": \"note\", \"a\": [1, 2]}";
        assert_eq!(value(text), json!({"plugin": {"raw_exec": {"config": {"enabled": true}}, "docker": {}}, "a": [1, 2]}));
    }

    #[test]
    fn mistakes_have_a_place() {
        for (text, expected) in [
            ("client {\n  enabled = yes\n}", "agent:2:13: error: `yes` is no value: text stands in double quotes"),
            ("client {\n", "agent:1:8: error: this `{` is never closed"),
            ("{\"a\": 1,}", "agent:1:8: error: nothing follows this comma; JSON has none at the end"),
            ("a = 1\na = 2", "agent:2:1: error: `a` is there twice"),
            ("path = \"C:\\d\"", "agent:1:11: error: this means nothing in a text; write `\\\\` for a backslash"),
            ("enabled", "agent:1:1: error: `enabled` has no value: write `enabled = ...`, or `enabled { ... }` for a block"),
            ("a = \"x", "agent:1:5: error: this text is not closed"),
            ("}", "agent:1:1: error: no `{` is open that this could close"),
        ] {
            assert_eq!(problem(text).lines().next().unwrap_or_default(), expected);
        }
    }

    #[test]
    fn deep_and_huge_files_are_refused_where_they_pass_the_limit() {
        for (text, expected) in [
            (format!("a = {}", "[".repeat(100_000)), "agent:1:65: error: nested more than 60 levels deep"),
            (format!("{}{{}}", "a ".repeat(100_000)), "agent:1:123: error: nested more than 60 levels deep"),
            ("a b c {".repeat(100_000), "agent:1:143: error: nested more than 60 levels deep"),
            (" ".repeat(MAX_FILE_SIZE + 1), "agent:1:8388609: error: the file has 8388609 bytes, more than the 8388608 allowed"),
        ] {
            assert_eq!(problem(&text).lines().next(), Some(expected));
        }
    }

    #[test]
    fn a_wrong_field_is_shown_where_it_is() {
        let text = ConfigText::read("server {\n  a = 1\n}\nserver {\n  heartbeat_grace = \"soon\"\n}", "agent.hcl").unwrap();
        let diagnostic = text.diagnostic(&WrongField::at("server.heartbeat_grace", "is no duration"));
        assert!(diagnostic.render(false).starts_with("agent.hcl:5:21: error: server.heartbeat_grace: is no duration"));
    }
}

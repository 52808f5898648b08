//! Lets a map have a key twice. In HCL the last value counts, but the parser rejects the text.
//!
//! So a repeated key is replaced by a number of the same length, which keeps all positions, and is put back after parsing.

use std::collections::BTreeMap;

use hcl_edit::Span as _;
use hcl_edit::expr::{Expression, Object, ObjectKey};
use hcl_edit::parser;
use hcl_edit::visit_mut::{self, VisitMut};

use super::{effort, place};
use crate::format::lexer::{self, Kind};

/// Each repeated key makes the parser start again.
const MAX_REPEATS: usize = 1_000;

/// The replaced keys by their positions.
#[derive(Default)]
pub struct RepeatedKeys(BTreeMap<usize, ObjectKey>);

pub fn is_about_a_key(message: &str) -> bool {
    message.contains("redefined object key")
}

/// Parses a text. The result must be visited by the [`RepeatedKeys`]. `effort` is the work for parsing the text once.
///
/// # Errors
/// The first error that is not a repeated key, or a repeated key if there are too many.
pub fn parse<T>(text: &str, effort: usize, parse: fn(&str) -> Result<T, parser::Error>) -> Result<(T, RepeatedKeys), parser::Error> {
    let mut keys = RepeatedKeys::default();
    let mut text = text.to_owned();
    for attempt in 0..MAX_REPEATS.min(effort::MAX_BYTES / effort.max(1)) {
        let error = match parse(&text) {
            Ok(parsed) => return Ok((parsed, keys)),
            Err(error) if is_about_a_key(error.message()) => error,
            Err(error) => return Err(error),
        };
        let start = error.location().offset();
        let Some((key, length)) = text.get(start..).and_then(first_key) else { return Err(error) };
        // If the map has this number too, the next attempt is about the same position.
        keys.0.entry(start).or_insert(key);
        let digits = attempt.to_string();
        text.replace_range(start..start + length, &format!("{:length$}", &digits[digits.len().saturating_sub(length)..]));
    }
    parse(&text).map(|parsed| (parsed, keys))
}

/// The key at the beginning of a text, and its length with the spaces after it.
fn first_key(text: &str) -> Option<(ObjectKey, usize)> {
    let line = text.lines().next()?;
    let mut depth = 0usize;
    let assignment = lexer::tokens(line).find(|token| {
        match token.kind {
            Kind::Open => depth += 1,
            Kind::Close => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && matches!(token.text, "=" | ":")
    })?;
    let length = place(line, assignment.text);
    let key = match parser::parse_expr(line[..length].trim_end()).ok()? {
        Expression::Variable(name) => ObjectKey::Ident(name),
        expression => ObjectKey::Expression(expression),
    };
    Some((key, length))
}

impl VisitMut for RepeatedKeys {
    fn visit_object_mut(&mut self, object: &mut Object) {
        let original = |key: &ObjectKey| self.0.get(&key.span()?.start);
        if object.iter().any(|(key, _)| original(key).is_some()) {
            for (key, value) in std::mem::take(object) {
                let key = match original(&key) {
                    // The earlier key is equal, and has a position in the whole text.
                    Some(original) => object.remove_entry(original).map_or_else(|| original.clone(), |(earlier, _)| earlier),
                    None => key,
                };
                object.insert(key, value);
            }
        }
        visit_mut::visit_object_mut(self, object);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{VariableSources, parse_hcl};

    fn meta(map: &str) -> Result<Value, String> {
        let text = format!("job \"j\" {{\n  meta = {map}\n  task \"t\" {{\n    driver = \"exec\"\n  }}\n}}\n");
        let parsed = parse_hcl(&text, "j.hcl", &VariableSources::default()).map_err(|problems| problems[0].render(false))?;
        Ok(parsed.as_written["Meta"].clone())
    }

    #[test]
    fn the_last_value_of_a_key_counts() {
        for (map, expected) in [
            ("{\n\"a.b\" = \"first\"\n\"a.b\" = \"last\"\n}", json!({"a.b": "last"})),
            ("{ a=1, b=2, a=3, a=4, b:5 }", json!({"a": "4", "b": "5"})),
            ("{ a = 1, \"a\" = 2, a = 3 }", json!({"a": "3"})),
            ("{ 0 = \"x\", a = 1, a = 2, 1 = \"y\" }", json!({"0": "x", "1": "y", "a": "2"})),
            ("{ (lower(\"É=\")) = 1, (lower(\"É=\")) = 2 }", json!({"é=": "2"})),
            ("{ a = \"${jsonencode({ b = 1, b = 2 })}\" }", json!({"a": "{\"b\":2}"})),
            ("{ a = <<-EOT\n  ${jsonencode({ b = 1, b = 2 })}\n  EOT\n}", json!({"a": "{\"b\":2}\n"})),
        ] {
            assert_eq!(meta(map), Ok(expected), "{map}");
        }
    }

    #[test]
    fn later_mistakes_keep_their_positions() {
        for map in ["{\n a = 1\n a = 2\n b = lowr(1)\n}", "{\n a = 1\n a = 2\n b = 'x'\n}"] {
            let problem = meta(map).unwrap_err();
            assert!(problem.starts_with("j.hcl:5:6: "), "{problem}");
        }
    }

    #[test]
    fn too_many_repeats_are_named() {
        let problem = meta(&format!("{{ {} }}", "a=1,".repeat(12))).unwrap_err();
        assert!(problem.contains("this key is in the map several times"), "{problem}");
    }
}

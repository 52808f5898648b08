//! Decodes YAML with the types of the core schema. Aliases share the value of their anchor instead of copying it, and the size of each
//! collection is limited. So a small text cannot expand to a huge value.

use std::collections::BTreeMap;

use crate::hcl::number::Number;
use crate::hcl::value::{MAX_DEPTH, Value};
use pannier_config::yaml::{self, FromYaml, Position, Problem, Scalar};

type Read<T> = Result<T, String>;

/// Decodes `text`, which may contain one document. Empty text results in null.
pub fn decode(text: &str) -> Read<Value> {
    let document = yaml::only_document(text).map_err(|error| match error.problem {
        Problem::Syntax(message) => format!("not YAML: line {}: {message}", error.position.line),
        other => other.to_string(),
    })?;
    Ok(document.unwrap_or(Value::Null))
}

impl FromYaml for Value {
    const MAX_DEPTH: usize = MAX_DEPTH;

    fn scalar(written: &Scalar<'_>, _: Position) -> Read<Self> {
        scalar(written)
    }

    fn sequence(items: Vec<Self>, _: Position) -> Read<Self> {
        Value::list(items).map_err(|error| error.to_string())
    }

    /// `<<` adds the pairs of other mappings, except for keys that are present here.
    fn mapping(pairs: Vec<(Self, Self)>, merged: Vec<Self>, _: Position) -> Read<Self> {
        let mut items = BTreeMap::new();
        for (key, value) in pairs {
            let name = key.to_text().ok_or("a key is a collection; keys must be scalars")?;
            if items.insert((*name).to_owned(), value).is_some() {
                return Err(format!("the key {name:?} is there twice"));
            }
        }
        for source in merged {
            let sources = match &source {
                Value::List(list) => list.to_vec(),
                _ => vec![source],
            };
            for source in sources {
                let Value::Map(pairs) = source else { return Err("`<<` takes a mapping, or a list of them".to_owned()) };
                for (name, value) in pairs.iter() {
                    items.entry(name.clone()).or_insert_with(|| value.clone());
                }
            }
        }
        Value::map(items).map_err(|error| error.to_string())
    }
}

fn scalar(&Scalar { text, is_plain, tag }: &Scalar<'_>) -> Read<Value> {
    let wrong = |kind: &str| format!("{text:?} is not {kind}");
    match tag {
        Some("str") => return Ok(Value::string(text)),
        Some("int" | "float") => return number(text).ok_or_else(|| wrong("a number")),
        Some("bool") => return boolean(text).ok_or_else(|| wrong("a bool")),
        Some("null") => return Ok(Value::Null),
        _ => {}
    }
    if !is_plain {
        return Ok(Value::string(text));
    }
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        _ => boolean(text).or_else(|| number(text)).unwrap_or_else(|| Value::string(text)),
    })
}

fn boolean(text: &str) -> Option<Value> {
    match text {
        "true" | "True" | "TRUE" => Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => Some(Value::Bool(false)),
        _ => None,
    }
}

fn number(text: &str) -> Option<Value> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let prefixed = digits.strip_prefix("0x").map(|hex| (hex, 16)).or_else(|| digits.strip_prefix("0o").map(|octal| (octal, 8)));
    if let Some((digits, radix)) = prefixed {
        let value = i64::from_str_radix(digits, radix).ok()?;
        return Some(Value::int(if negative { -value } else { value }));
    }
    // Rust's parser accepts more notations for infinity and NaN than YAML.
    let plain = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') && digits.chars().any(|c| c.is_ascii_digit());
    if !plain {
        return None;
    }
    let whole = text.strip_prefix('+').unwrap_or(text);
    whole.parse().ok().map(Value::int).or_else(|| whole.parse().ok().and_then(Number::from_f64).map(Value::Number))
}

#[cfg(test)]
mod tests {
    use super::decode;

    fn json(text: &str) -> String {
        decode(text).map_or_else(|error| format!("error: {error}"), |value| value.to_json().to_string())
    }

    #[test]
    fn the_whole_language_is_read() {
        let cases = [
            ("", "null"),
            ("a: &x {b: 1}\nc: *x", r#"{"a":{"b":1},"c":{"b":1}}"#),
            ("base: &b {x: 1, y: 2}\nmore:\n  <<: *b\n  y: 3", r#"{"base":{"x":1,"y":2},"more":{"x":1,"y":3}}"#),
            ("- 0x1F\n- 0o17\n- 1e3\n- -2.5\n- 1.2.3\n- .inf", r#"[31,15,1000,-2.5,"1.2.3",".inf"]"#),
            ("- yes\n- True\n- ~\n- !!str 12\n- 'null'", r#"["yes",true,null,"12","null"]"#),
            ("t: |\n  a\n   b\n\nf: >-\n  c\n  d\n", r#"{"f":"c d","t":"a\n b\n"}"#),
            ("--- # comment\n? a\n: [1, {k: v}]\n...", r#"{"a":[1,{"k":"v"}]}"#),
        ];
        for (text, expected) in cases {
            assert_eq!(json(text), expected, "{text}");
        }
    }

    #[test]
    fn what_is_not_yaml_or_has_no_value_is_refused() {
        for text in ["a: [1", "a: 1\na: 2", "--- 1\n--- 2", "[a]: 1", "&a [*a]", "<<: 3"] {
            assert!(json(text).starts_with("error"), "{text}: {}", json(text));
        }
        let laughs = (1..20).fold("a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned(), |text, level| {
            let before = level - 1;
            format!("{text}a{level}: &a{level} [{}]\n", vec![format!("*a{before}"); 9].join(", "))
        });
        assert!(json(&laughs).contains("too large"), "{}", json(&laughs));
        assert!(json(&"[".repeat(5_000)).starts_with("error"));
    }
}

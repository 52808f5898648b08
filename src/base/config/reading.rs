//! Reads JSON values into types. Like Go's decoder, it accepts field names in any letter case. Errors name the invalid field and are easy
//! to understand.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value};

use crate::value_reader::{Reading, Strictness};
use pannier_util::settings::{Merged, Setting};
use pannier_util::suggest::did_you_mean;

/// A step in the path to a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Field(String),
    Item(usize),
}

/// The path to a nested value, such as `TaskGroups[0].Name`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(pub Vec<Step>);

impl Path {
    /// A path that consists only of fields, such as `client.reserved`.
    pub fn of(fields: &str) -> Self {
        Self(fields.split('.').map(|name| Step::Field(name.to_owned())).collect())
    }

    #[must_use]
    pub fn field(mut self, name: &str) -> Self {
        self.0.push(Step::Field(name.to_owned()));
        self
    }

    #[must_use]
    pub fn then(mut self, inner: Self) -> Self {
        self.0.extend(inner.0);
        self
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, step) in self.0.iter().enumerate() {
            match step {
                Step::Field(name) if position == 0 => f.write_str(name)?,
                Step::Field(name) => write!(f, ".{name}")?,
                Step::Item(index) => write!(f, "[{index}]")?,
            }
        }
        Ok(())
    }
}

/// A field that the type does not have, and its value.
pub type UnreadField<'a> = (Path, &'a Value);

/// A field with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongField {
    pub path: Path,
    pub message: String,
}

impl WrongField {
    /// `fields` is a path such as `client.reserved`.
    pub fn at(fields: &str, message: impl Into<String>) -> Self {
        Self { path: Path::of(fields), message: message.into() }
    }

    /// The same problem, with the path from an outer value.
    #[must_use]
    pub fn inside(self, outer: Path) -> Self {
        Self { path: outer.then(self.path), message: self.message }
    }
}

impl fmt::Display for WrongField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.0.is_empty() { f.write_str(&self.message) } else { write!(f, "{}: {}", self.path, self.message) }
    }
}

/// Reads a value.
///
/// # Errors
/// The first field whose value has the wrong type.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<T, WrongField> {
    decode(PhantomData, value, &Reading::new(Strictness::Exact))
}

/// Like [`read`], but converts between text and numbers, bools or lists, since Nomad's configuration files allow all of them.
///
/// # Errors
/// See [`read`].
pub fn read_weakly<T: DeserializeOwned>(value: &Value) -> Result<T, WrongField> {
    decode(PhantomData, value, &Reading::new(Strictness::Weak))
}

/// Like [`read_weakly`], but changes an existing value.
///
/// # Errors
/// See [`read`].
pub fn merge_weakly<T: Setting>(target: &mut T, value: &Value) -> Result<(), WrongField> {
    decode(Merged(target), value, &Reading::new(Strictness::Weak))
}

/// Like [`read`], and also returns the fields that the type does not have.
///
/// # Errors
/// See [`read`].
pub fn read_with_unread<T: DeserializeOwned>(value: &Value) -> Result<(T, Vec<UnreadField<'_>>), WrongField> {
    let reading = Reading::new(Strictness::Exact);
    Ok((decode(PhantomData, value, &reading)?, reading.into_unread()))
}

fn decode<'de, S: DeserializeSeed<'de>>(seed: S, value: &'de Value, reading: &Reading<'de>) -> Result<S::Value, WrongField> {
    seed.deserialize(reading.reader(value)).map_err(|error| wrong_field(reading, &error))
}

fn wrong_field(reading: &Reading<'_>, error: &Error) -> WrongField {
    WrongField { path: reading.path(), message: in_plain_words(&error.to_string()) }
}

/// Replaces the names of Rust types in serde's messages.
fn in_plain_words(text: &str) -> String {
    let named = |text: &'_ str| text.split('`').nth(1).unwrap_or_default().to_owned();
    if let Some((found, wanted)) = text.split_once(", expected ") {
        let mismatch = ["invalid type: ", "invalid value: "].iter().find_map(|prefix| found.strip_prefix(prefix));
        if let Some(found) = mismatch {
            let wants_scalar = wanted.parse::<Scalar>().is_ok();
            return format!("must be {}, not {}", type_name(wanted), value_name(found, wants_scalar));
        }
        if found.starts_with("unknown field") {
            let known = wanted.split('`').skip(1).step_by(2);
            let help = did_you_mean(&named(found), known).map_or_else(String::new, |help| format!("; {help}"));
            return format!("there is no such name here{help}");
        }
    }
    if text.starts_with("missing field") {
        return format!("`{}` is missing", named(text));
    }
    text.to_owned()
}

/// A type whose values are short enough to be shown.
struct Scalar(&'static str);

impl std::str::FromStr for Scalar {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Ok(Self(match name {
            "a boolean" => "true or false",
            "u8" => "a whole number from 0 to 255",
            "u16" => "a whole number from 0 to 65535",
            "u32" | "u64" | "usize" | "u128" => "a whole number from 0 on",
            "i8" | "i16" | "i32" | "i64" | "isize" | "i128" => "a whole number",
            "f32" | "f64" => "a number",
            _ => return Err(()),
        }))
    }
}

fn type_name(name: &str) -> &str {
    match name {
        "a sequence" => "a list",
        "a map" | "an object" => "an object",
        "path string" => "a path",
        name if name.starts_with("struct ") => "an object",
        name => name.parse::<Scalar>().map_or(name, |scalar| scalar.0),
    }
}

/// Only shows a text if a number or a bool was expected. Other texts may be long or secret.
fn value_name(found: &str, shows_text: bool) -> String {
    let quoted = found.split('`').nth(1);
    match (found, quoted) {
        ("sequence", _) => "a list".to_owned(),
        ("map", _) => "an object".to_owned(),
        ("unit value" | "null", _) => "null".to_owned(),
        (_, Some(value)) => value.to_owned(),
        _ => match found.strip_prefix("string ") {
            Some(text) if shows_text && text.chars().count() <= 40 => text.to_owned(),
            Some(_) => "text".to_owned(),
            None => found.to_owned(),
        },
    }
}

/// Gets the field names of a type.
pub struct FieldNames<'a>(pub &'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("only names are asked for"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::json;

    use super::{read, read_weakly, read_with_unread};

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
    struct Outer {
        name: String,
        count: Option<u16>,
        on: bool,
        inner: Vec<Outer>,
        env: BTreeMap<String, String>,
    }

    #[test]
    fn names_match_in_any_case_at_every_depth() {
        let found: Outer = read(&json!({"NAME": "a", "inner": [{"name": "b", "coUnt": 3}], "env": {"Path": "x", "PATH": "y"}})).unwrap();
        assert_eq!((found.name.as_str(), found.inner[0].name.as_str(), found.inner[0].count), ("a", "b", Some(3)));
        assert_eq!(found.env.len(), 2, "names that are data stay apart");
        assert_eq!(read::<Outer>(&json!({"Name": "a", "name": "b"})).unwrap().name, "b");
    }

    #[test]
    fn errors_name_the_field_in_plain_words() {
        for (value, expected) in [
            (json!({"Env": {"LIMIT": 1}}), "Env.LIMIT: must be a string, not 1"),
            (json!({"Inner": [{}, {"Count": "lots"}]}), "Inner[1].Count: must be a whole number from 0 to 65535, not \"lots\""),
            (json!({"Count": -1}), "Count: must be a whole number from 0 to 65535, not -1"),
            (json!({"On": 1.5}), "On: must be true or false, not 1.5"),
            (json!({"Env": "secret"}), "Env: must be an object, not text"),
            (json!({"Inner": [[1]]}), "Inner[0]: must be an object, not a list"),
            (json!({"Cuont": 1}), "Cuont: there is no such name here; did you mean `Count`?"),
            (json!([]), "must be an object, not a list"),
        ] {
            assert_eq!(read::<Outer>(&value).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn unread_and_missing_fields_have_their_paths() {
        #[derive(Debug, Deserialize)]
        struct Part {
            #[serde(rename = "Parts")]
            _parts: Vec<Part>,
        }
        let value = json!({"parts": [{"Parts": []}, {"old": {"a": 1}, "Parts": []}], "new": 2});
        let (_, unread) = read_with_unread::<Part>(&value).unwrap();
        let unread: Vec<String> = unread.iter().map(|(path, value)| format!("{path} {value}")).collect();
        assert_eq!(unread, [r#"Parts[1].old {"a":1}"#, "new 2"]);
        let missing = read::<Part>(&json!({"Parts": [{"Parts": []}, {"other": [1]}]})).unwrap_err();
        assert_eq!(missing.to_string(), "Parts[1]: `Parts` is missing");
    }

    #[test]
    fn weak_values_stand_for_each_other() {
        let value = json!({"name": 5, "count": "12", "on": "true", "env": {"a": 1, "b": true}});
        let found: Outer = read_weakly(&value).unwrap();
        assert_eq!((found.name.as_str(), found.count, found.on), ("5", Some(12), true));
        assert_eq!((found.env["a"].as_str(), found.env["b"].as_str()), ("1", "true"));
        assert!(read::<Outer>(&value).is_err() && read_weakly::<Outer>(&json!({"on": "maybe"})).is_err());
        for value in [json!({"on": 1}), json!({"on": "1"})] {
            assert!(read_weakly::<Outer>(&value).unwrap().on);
        }
        assert_eq!(read_weakly::<Vec<String>>(&json!("a")).unwrap(), ["a"]);
        assert!(read::<Vec<String>>(&json!("a")).is_err() && read_weakly::<Vec<String>>(&json!(3)).is_err());
    }
}

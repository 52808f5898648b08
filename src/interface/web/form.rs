//! Parses the bodies of forms.

use std::collections::BTreeMap;

use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::page_context::RequestError;
use crate::sent_forms::FormDigest;
use pannier_util::query_string;

/// The values of the fields, by name.
pub struct Form(BTreeMap<String, Vec<String>>);

impl Form {
    pub fn parse(body: &str) -> Result<Self, RequestError> {
        let pairs = query_string::parse(body).map_err(|_| RequestError::bad("the form is not encoded as browsers do"))?;
        let mut fields = BTreeMap::<String, Vec<String>>::new();
        for (name, value) in pairs {
            fields.entry(name).or_default().push(value);
        }
        Ok(Self(fields))
    }

    /// Empty if there is no such field.
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).and_then(|values| values.first()).map_or("", String::as_str)
    }

    /// Whether the field has a value, as a checked box does.
    pub fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    /// The values of the checked boxes of this name.
    pub fn checked(&self, name: &str) -> Vec<String> {
        self.0.get(name).cloned().unwrap_or_default()
    }

    /// The number of fields that are called `kind:NUMBER`.
    pub fn count(&self, kind: &str) -> usize {
        self.0.keys().filter(|field| field.strip_prefix(kind).is_some_and(|rest| rest.starts_with(':'))).count()
    }

    /// It does not depend on the order of the fields, or on their encoding.
    pub fn digest(&self, action: &str) -> FormDigest {
        Sha256::digest(json!([action, self.0]).to_string()).into()
    }

    pub fn needed(&self, name: &str) -> Result<&str, RequestError> {
        Some(self.get(name)).filter(|value| !value.is_empty()).ok_or_else(|| RequestError::bad(format!("the field {name} is empty")))
    }

    pub fn number(&self, name: &str) -> Result<u64, RequestError> {
        self.needed(name)?.trim().parse().map_err(|_| RequestError::bad(format!("{name} has to be a number, not {:?}", self.get(name))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_as_browsers_send_them() {
        let form = Form::parse("job=a%2Fb+c&count=3&empty=").unwrap();
        assert_eq!((form.get("job"), form.number("count").unwrap(), form.get("none")), ("a/b c", 3, ""));
        assert!(form.needed("empty").is_err() && form.number("job").is_err() && Form::parse("a=%zz").is_err());
    }
}

//! The claims that binding rules see, under the names that an auth method gives them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{Claims, LoginError};
use pannier_model::auth_method::AuthConfig;

/// It has every name that the method maps. A missing claim is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Identity {
    values: BTreeMap<String, String>,
    lists: BTreeMap<String, Vec<String>>,
}

impl Identity {
    pub fn of(claims: &Claims, config: &AuthConfig) -> Result<Self, LoginError> {
        let claims = Value::Object(claims.clone());
        let mut identity = Self::default();
        for (claim, name) in &config.value_claims {
            let wrong = || LoginError::Refused(format!("the claim {claim} is a list or an object, which ClaimMappings cannot map"));
            let value = find(&claims, claim)?.map_or_else(|| Some(String::new()), text).ok_or_else(wrong)?;
            identity.values.insert(name.clone(), value);
        }
        for (claim, name) in &config.list_claims {
            // Some providers send a list with one item as that item.
            let items = find(&claims, claim)?.map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
            let wrong = || LoginError::Refused(format!("the claim {claim} is not a list of texts, so ListClaimMappings cannot map it"));
            let list: Option<Vec<String>> = items.unwrap_or_default().iter().map(text).collect();
            identity.lists.insert(name.clone(), list.ok_or_else(wrong)?);
        }
        Ok(identity)
    }

    /// The text of a variable such as `value.email`.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.values.get(name.strip_prefix("value.")?).map(String::as_str)
    }

    /// The object that selectors read.
    pub fn to_json(&self) -> Value {
        json!({"value": self.values, "list": self.lists})
    }
}

fn find<'a>(claims: &'a Value, claim: &str) -> Result<Option<&'a Value>, LoginError> {
    let found = if claim.starts_with('/') { claims.pointer(claim) } else { claims.get(claim) };
    // Entra ID refers to another service if a user has more than 200 groups. An empty list would match the wrong rules.
    if found.is_none() && claims["_claim_names"].get(claim.trim_start_matches('/')).is_some() {
        return Err(LoginError::Refused(format!(
            "the provider has left out the claim {claim} because it is too large: let it send only the groups of this application"
        )));
    }
    Ok(found.filter(|value| !value.is_null()))
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Replaces each `${name}`. The error is the first placeholder without a value.
pub fn interpolate<'a, 'v>(template: &'a str, variable: &dyn Fn(&str) -> Option<&'v str>) -> Result<String, &'a str> {
    let (mut result, mut rest) = (String::new(), template);
    while let Some(start) = rest.find("${") {
        let (before, placeholder) = rest.split_at(start);
        let end = placeholder.find('}').ok_or(placeholder)?;
        result.push_str(before);
        result.push_str(variable(placeholder[2..end].trim()).ok_or(&placeholder[..=end])?);
        rest = &placeholder[end + 1..];
    }
    result.push_str(rest);
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::auth_method::KeySource;

    #[test]
    fn claims_become_texts_and_lists() {
        let pairs = |pairs: &[(&str, &str)]| pairs.iter().map(|(claim, name)| ((*claim).to_owned(), (*name).to_owned())).collect();
        let config = AuthConfig {
            value_claims: pairs(&[("https://a/id", "id"), ("/user/verified", "verified"), ("email", "email")]),
            list_claims: pairs(&[("groups", "groups"), ("/realm/roles", "roles")]),
            ..AuthConfig::new(KeySource::Pem(Vec::new()))
        };
        let identity = |claims: Value| Identity::of(claims.as_object().unwrap(), &config).map(|identity| identity.to_json());
        assert_eq!(
            identity(json!({"https://a/id": 7, "user": {"verified": true}, "groups": "dev", "realm": {"roles": ["a", 1]}})),
            Ok(json!({"value": {"id": "7", "verified": "true", "email": ""}, "list": {"groups": ["dev"], "roles": ["a", "1"]}}))
        );
        for wrong in [json!({"email": []}), json!({"groups": [{}]}), json!({"_claim_names": {"groups": "src1"}})] {
            assert!(identity(wrong).is_err());
        }
    }

    #[test]
    fn values_are_not_interpolated_again() {
        let variable = |name: &str| (name == "a").then_some("${a}");
        assert_eq!(interpolate("x-${ a }-$y", &variable).as_deref(), Ok("x-${a}-$y"));
        assert_eq!([interpolate("${a}${b}c", &variable), interpolate("x${a", &variable)], [Err("${b}"), Err("${a")]);
    }
}

//! Applies the binding rules of an auth method to an identity.

use std::collections::BTreeSet;

use crate::acl::MAX_TEXT;
use crate::acl::tokens::NewToken;
use crate::call::Call;
use crate::filter::{Filter, FilterError};
use pannier_login::{Claims, Identity, interpolate};
use pannier_model::Text;
use pannier_model::acl::built_in_policy;
use pannier_model::auth_method::{AuthMethod, Binding, BindingRule, KeySource};
use pannier_model::public_issuer::PublicIssuer;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// The token for an identity that `issuer` has signed. `None` if no rule gives it a right. Policies and roles that do not exist are
/// skipped, and their names are logged.
pub(crate) fn bind(state: &State, method: &AuthMethod, issuer: &str, identity: &Identity, now: Timestamp) -> Option<NewToken> {
    let (mut is_management, mut policies, mut roles) = (false, BTreeSet::<Text>::new(), BTreeSet::new());
    // A missing claim must not turn `team-${value.name}` into the name of another role.
    let name = |template: &str| interpolate(template, &|name| identity.variable(name).filter(|value| !value.is_empty())).ok();
    let exists = |policy: &Text| built_in_policy(policy).is_some() || state.stored_policy(policy).is_some();
    // A rule without a placeholder has got its reference when it was written.
    let reference =
        |template: &str| name(template).map(|name| if name == template { Text::from(name) } else { state.policy_reference(&name, &[]) });
    for rule in state.binding_rules_of(&method.name) {
        // Otherwise `value.misspelt != "x"` would match everybody.
        if unmapped_name(rule, method).is_some() || selects(&rule.selector, identity) != Ok(true) {
            continue;
        }
        if let Err(problem) = check_customer(rule, method, issuer) {
            tracing::warn!(auth_method = %method.name, rule = %rule.id, "a binding rule is skipped: {problem}");
            continue;
        }
        let warn_missing = |kind: &str, template: &str| {
            let name = name(template).unwrap_or_else(|| template.to_owned());
            tracing::warn!(auth_method = %method.name, rule = %rule.id, ?name, "a binding rule matches a login, but its {kind} does not exist");
        };
        match &rule.binding {
            Binding::Role(template) => match name(template).and_then(|name| state.role_named(&name)) {
                Some(role) => roles.extend([role.id]),
                None => warn_missing("role", template),
            },
            Binding::Policy(template) => match reference(template).filter(exists) {
                Some(policy) => policies.extend([policy]),
                None => warn_missing("policy", template),
            },
            Binding::Management => is_management = true,
        }
    }
    if is_management {
        policies.clear();
        roles.clear();
    } else if policies.is_empty() && roles.is_empty() {
        return None;
    }
    Some(NewToken {
        name: token_name(method, identity).unwrap_or_default().into(),
        is_management,
        policies: policies.into_iter().collect(),
        roles: roles.into_iter().collect(),
        is_global: method.makes_global_tokens,
        expires_at: Some(now + method.token_ttl),
    })
}

/// The error is a placeholder without a value.
pub(crate) fn token_name<'a>(method: &'a AuthMethod, identity: &Identity) -> Result<String, &'a str> {
    let name = interpolate(&method.token_name_format, &|name| match name {
        "auth_method_type" => Some(method.type_name()),
        "auth_method_name" => Some(&*method.name),
        _ => identity.variable(name),
    })?;
    Ok(name.chars().filter(|character| !character.is_control()).take(MAX_TEXT).collect())
}

fn selects(selector: &str, identity: &Identity) -> Result<bool, FilterError> {
    if selector.is_empty() { Ok(true) } else { Filter::parse(selector)?.matches(&identity.to_json()) }
}

/// Refuses a rule that would treat all customers of a public issuer alike.
fn check_customer(rule: &BindingRule, method: &AuthMethod, issuer: &str) -> Result<(), String> {
    let Some(public) = PublicIssuer::named(issuer) else { return Ok(()) };
    let names_customer = |kind: &str, name: &str| {
        let mappings = if kind == "list" { &method.config.list_claims } else { &method.config.value_claims };
        mappings.iter().any(|(claim, mapped)| mapped == name && public.is_customer_claim(claim))
    };
    let is_customer_path = |path: &[String]| matches!(path, [kind, name] if names_customer(kind, name));
    let is_in_selector = Filter::parse(&rule.selector).is_ok_and(|filter| filter.requires_value(&is_customer_path));
    // Such a name gives each customer another policy or role.
    let is_customer_variable = |variable: &str| variable.strip_prefix("value.").is_some_and(|name| names_customer("value", name));
    let is_in_name = match &rule.binding {
        Binding::Role(name) | Binding::Policy(name) => {
            interpolate(name, &|variable| (!is_customer_variable(variable)).then_some("")).is_err()
        }
        Binding::Management => false,
    };
    if is_in_selector || is_in_name {
        return Ok(());
    }
    Err(format!(
        "every customer of {} can get a token that the rule matches. Map a claim that names yours in ClaimMappings, such as {}, and require \
         its value in each alternative of the selector, with == or with a pattern that begins with ^",
        public.host, public.customer_claims[0]
    ))
}

/// Checks a rule that is to be stored.
pub(crate) fn validate(rule: &BindingRule, method: &AuthMethod) -> Result<(), String> {
    check_syntax(rule, method)?;
    let discovered = match &method.config.keys {
        KeySource::Discovery(url) => Some(url),
        KeySource::KeySet(_) | KeySource::Pem(_) => None,
    };
    method.config.issuers.iter().chain(discovered).try_for_each(|issuer| check_customer(rule, method, issuer))
}

fn check_syntax(rule: &BindingRule, method: &AuthMethod) -> Result<(), String> {
    if let Binding::Role(template) | Binding::Policy(template) = &rule.binding {
        interpolate(template, &|name| name.strip_prefix("value.").map(|_| ""))
            .map_err(|placeholder| format!("bind name has {placeholder}, but only ${{value.NAME}} can be replaced"))?;
    }
    if rule.selector.is_empty() {
        return Ok(());
    }
    let invalid = |problem: String| format!("selector is invalid: {problem}");
    let filter = Filter::parse(&rule.selector).map_err(|error| invalid(error.to_string()))?;
    if let Some(path) = filter.paths().into_iter().find(|path| path.len() < 2 || !matches!(path[0].as_str(), "value" | "list")) {
        return Err(invalid(format!("{} is neither value.NAME nor list.NAME", path.join("."))));
    }
    match filter.matches(&Identity::of(&Claims::new(), &method.config).unwrap_or_default().to_json()) {
        Err(error @ FilterError::Mismatch { kind: "list", .. }) => Err(invalid(format!("{error}; write \"TEXT\" in list.NAME"))),
        _ => Ok(()),
    }
}

/// A warning if the rule uses a name to which the method maps no claim.
pub(crate) fn unmapped_name(rule: &BindingRule, method: &AuthMethod) -> Option<String> {
    let identity = Identity::of(&Claims::new(), &method.config).unwrap_or_default();
    let (names, filter) = (identity.to_json(), Filter::parse(&rule.selector).ok());
    let is_unmapped = |path: &&[String]| matches!(path, [kind, name, ..] if names[kind].get(name).is_none());
    let in_selector = filter.as_ref().and_then(|filter| filter.paths().into_iter().find(is_unmapped)).map(|path| path.join("."));
    let in_name = match &rule.binding {
        Binding::Role(template) | Binding::Policy(template) => interpolate(template, &|name| identity.variable(name)).err(),
        Binding::Management => None,
    };
    let name = in_selector.or_else(|| in_name.map(str::to_owned))?;
    Some(format!("the binding rule {} matches nobody: ClaimMappings and ListClaimMappings of the method do not define {name}", rule.id))
}

/// The warnings also go to the log, because Nomad's command does not show them.
pub(crate) fn warn(call: &Call, method: &AuthMethod, warnings: Vec<String>) {
    for warning in &warnings {
        tracing::warn!(auth_method = %method.name, "{warning}");
    }
    call.warnings.add(warnings);
}

//! Functions that query data: services, keys, secrets, files and the environment. The module `variable` has those for variables.

use sha2::{Digest, Sha256};

use super::arguments::{bytes, count, subject, text};
use super::records::{self, optional_after};
use super::{Arity, Function, Outcome};
use crate::responses::{Key, Parameters, Query, QueryResponse, Scope, ServiceInstance};
use crate::run::Run;
use crate::value::Value;
use pannier_util::query_string;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::stateful("datacenters", Arity::between(0, 1), |run, _| names(run, Query::Datacenters)),
    Function::stateful("env", Arity::exactly(1), |run, arguments| {
        Ok(run.responses.environment(text(arguments, 0)?).unwrap_or_default().into())
    }),
    Function::stateful("envOrDefault", Arity::exactly(2), |run, arguments| {
        let default = text(arguments, 1)?;
        Ok(run.responses.environment(text(arguments, 0)?).unwrap_or_else(|| default.to_owned()).into())
    }),
    Function::stateful("file", Arity::exactly(1), |run, arguments| {
        let path = subject(arguments, 0)?.to_owned();
        if path.is_empty() {
            return Ok(Value::text(""));
        }
        match run.ask(Query::File { path }, false)? {
            Some(QueryResponse::Nothing) => Err("there is no such file in the task's directory".to_owned()),
            response => Ok(content(response)),
        }
    }),
    Function::stateful("key", Arity::exactly(1), |run, arguments| Ok(content(key(run, arguments, true)?))),
    Function::stateful("keyExists", Arity::exactly(1), |run, arguments| {
        Ok(matches!(key(run, arguments, false)?, Some(QueryResponse::Text(_))).into())
    }),
    Function::stateful("keyOrDefault", Arity::exactly(2), |run, arguments| {
        let default = Value::from_bytes(bytes(arguments, 1)?.to_vec());
        let value = content(key(run, arguments, false)?);
        Ok(if value.is_true() { value } else { default })
    }),
    Function::stateful("ls", Arity::exactly(1), |run, arguments| keys(run, arguments, Keys { nested: false, must_exist: false })),
    Function::stateful("mustEnv", Arity::exactly(1), |run, arguments| {
        let name = text(arguments, 0)?;
        let value = run.responses.environment(name).filter(|value| !value.is_empty());
        value.map(Value::from).ok_or_else(|| format!("the environment variable {name} is empty or not set"))
    }),
    Function::stateful("node", Arity::between(0, 1), |run, arguments| {
        let (name, place) = place(if arguments.is_empty() { "" } else { text(arguments, 0)? });
        match run.ask(Query::Node { name: Some(name).filter(|name| !name.is_empty()), place }, true)? {
            Some(QueryResponse::Nodes(nodes)) => nodes.first().map_or(Ok(Value::Nil), records::catalog_node),
            _ => Ok(Value::Nil),
        }
    }),
    Function::stateful("nodes", Arity::between(0, 1), |run, arguments| {
        let (_, place) = place(if arguments.is_empty() { "" } else { text(arguments, 0)? });
        let Some(QueryResponse::Nodes(nodes)) = run.ask(Query::Nodes { place }, false)? else { return Value::list(Vec::new()) };
        let mut sorted: Vec<_> = nodes.iter().collect();
        sorted.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        Value::list(sorted.into_iter().map(records::node).collect::<Result<_, _>>()?)
    }),
    Function::stateful("nomadService", Arity::between(1, 3), nomad_service),
    Function::stateful("nomadServices", Arity::between(0, 1), |run, arguments| {
        let region = if arguments.is_empty() { None } else { optional_after(text(arguments, 0)?, '@').1 };
        services(run, Query::NomadServices { region })
    }),
    Function::stateful("pkiCert", Arity::at_least(1), |run, arguments| {
        let (path, parameters) = secret_arguments(arguments)?;
        match run.ask(Query::Certificate { path, parameters }, true)? {
            Some(QueryResponse::Secret(secret)) => records::certificate(&secret),
            _ => Ok(Value::Nil),
        }
    }),
    Function::stateful("safeLs", Arity::exactly(1), |run, arguments| keys(run, arguments, Keys { nested: false, must_exist: true })),
    Function::stateful("safeTree", Arity::exactly(1), |run, arguments| keys(run, arguments, Keys { nested: true, must_exist: true })),
    Function::stateful("secret", Arity::at_least(1), |run, arguments| {
        let (path, parameters) = secret_arguments(arguments)?;
        match run.ask(Query::Secret { path, parameters }, true)? {
            Some(QueryResponse::Secret(secret)) => records::secret(&secret),
            _ => Ok(Value::Nil),
        }
    }),
    Function::stateful("secrets", Arity::exactly(1), |run, arguments| match subject(arguments, 0)? {
        "" => Value::list(Vec::new()),
        path => names(run, Query::Secrets { path: path.trim_matches('/').to_owned() }),
    }),
    Function::stateful("service", Arity::between(1, 2), service),
    Function::stateful("services", Arity::between(0, 1), |run, arguments| {
        let (_, place) = place(if arguments.is_empty() { "" } else { text(arguments, 0)? });
        services(run, Query::Services { place })
    }),
    Function::stateful("sockaddr", Arity::exactly(1), |run, arguments| {
        Ok(content(run.ask(Query::SocketAddress { expression: text(arguments, 0)?.to_owned() }, false)?))
    }),
    Function::stateful("tree", Arity::exactly(1), |run, arguments| keys(run, arguments, Keys { nested: true, must_exist: false })),
];

/// Parses `name?ns=x@datacenter~near`. `~near` has no effect, because distances between nodes are unknown.
fn place(text: &str) -> (String, Scope) {
    let (text, _) = optional_after(text.trim(), '~');
    let (text, datacenter) = optional_after(&text, '@');
    let (name, parameters) = optional_after(&text, '?');
    let parameters = parameters.unwrap_or_default();
    let namespace = query_string::raw_value(&parameters, "ns").map(str::to_owned);
    (name, Scope { namespace, datacenter })
}

fn content(response: Option<QueryResponse>) -> Value {
    match response {
        Some(QueryResponse::Text(text)) => Value::from_bytes(text.to_vec()),
        _ => Value::text(""),
    }
}

fn names(run: &mut Run<'_>, query: Query) -> Outcome {
    let Some(QueryResponse::Names(names)) = run.ask(query, false)? else { return Value::list(Vec::new()) };
    let mut sorted: Vec<&str> = names.iter().map(String::as_str).collect();
    sorted.sort();
    Value::texts(sorted)
}

fn services(run: &mut Run<'_>, query: Query) -> Outcome {
    let Some(QueryResponse::Services(services)) = run.ask(query, false)? else { return Value::list(Vec::new()) };
    let mut sorted: Vec<_> = services.iter().collect();
    sorted.sort_by(|a, b| a.name.cmp(&b.name));
    Value::list(sorted.into_iter().map(records::service).collect::<Result<_, _>>()?)
}

fn key(run: &mut Run<'_>, arguments: &[Value], must_exist: bool) -> Result<Option<QueryResponse>, String> {
    let text = subject(arguments, 0)?;
    if text.is_empty() {
        return Ok(None);
    }
    let (path, place) = place(text);
    run.ask(Query::Key { path: path.trim_start_matches('/').to_owned(), place }, must_exist)
}

struct Keys {
    /// Also returns keys in subfolders.
    nested: bool,
    must_exist: bool,
}

fn keys(run: &mut Run<'_>, arguments: &[Value], wanted: Keys) -> Outcome {
    let text = subject(arguments, 0)?;
    if text.is_empty() {
        return Value::list(Vec::new());
    }
    let (prefix, place) = place(text);
    let prefix = prefix.trim_matches('/').to_owned();
    let query = Query::Keys { prefix: prefix.clone(), place };
    let Some(QueryResponse::Keys(keys)) = run.ask(query.clone(), wanted.must_exist)? else { return Value::list(Vec::new()) };
    let name = |key: &Key| key.path.strip_prefix(&prefix).unwrap_or(&key.path).trim_start_matches('/').to_owned();
    let mut named: Vec<(String, &Key)> = keys.iter().map(|key| (name(key), key)).collect();
    // The keys of folders end in a slash.
    named.retain(|(name, _)| !name.is_empty() && !name.ends_with('/') && (wanted.nested || !name.contains('/')));
    named.sort_by(|a, b| a.1.path.cmp(&b.1.path));
    if named.is_empty() && wanted.must_exist {
        run.miss(query);
    }
    Value::list(named.into_iter().map(|(name, key)| records::pair(key, &name)).collect::<Result<_, _>>()?)
}

/// The path of a secret, and `key=value` pairs to write there.
fn secret_arguments(arguments: &[Value]) -> Result<(String, Parameters), String> {
    let path = subject(arguments, 0)?.trim_matches('/').to_owned();
    if path.is_empty() {
        return Err("the path of the secret is missing".to_owned());
    }
    let mut parameters = Parameters::default();
    for index in 1..arguments.len() {
        let pair = text(arguments, index)?.split_once('=');
        let (key, value) = pair.ok_or_else(|| format!("argument {} must have the form key=value", index + 1))?;
        parameters.0.insert(key.trim().to_owned(), value.to_owned());
    }
    Ok((path, parameters))
}

/// Parses `tag.name`. The name contains no dots.
fn tag_and_name(text: &str) -> Result<(Option<&str>, &str), String> {
    let (tag, name) = text.rsplit_once('.').map_or((None, text), |(tag, name)| (Some(tag), name));
    let is_good = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/' | '.'));
    if is_good(name) && tag.is_none_or(is_good) {
        return Ok((tag, name));
    }
    Err("the service must be written as name or tag.name: letters, digits, - and _".to_owned())
}

/// `service "tag.name@datacenter|passing,warning"`. The filter may also be the second argument.
fn service(run: &mut Run<'_>, arguments: &[Value]) -> Outcome {
    let selector = subject(arguments, 0)?;
    if selector.is_empty() {
        return Value::list(Vec::new());
    }
    let (selector, filter) = optional_after(selector, '|');
    let filter = if arguments.len() > 1 { text(arguments, 1)?.to_owned() } else { filter.unwrap_or_else(|| "passing".to_owned()) };
    let statuses: Vec<&str> = filter.split(',').map(str::trim).collect();
    if let Some(unknown) = statuses.iter().find(|status| !["any", "passing", "warning", "critical", "maintenance"].contains(status)) {
        return Err(format!("there is no status {unknown:?}: there are passing, warning, critical, maintenance and any"));
    }
    let (selector, place) = place(&selector);
    let (tag, name) = tag_and_name(&selector)?;
    let Some(QueryResponse::Instances(instances)) = run.ask(Query::Service { name: name.to_owned(), place }, false)? else {
        return Value::list(Vec::new());
    };
    let is_wanted = |instance: &&ServiceInstance| {
        let has_tag = tag.is_none_or(|tag| instance.tags.iter().any(|other| other == tag));
        has_tag && statuses.iter().any(|status| *status == "any" || *status == instance.status)
    };
    let mut found: Vec<&ServiceInstance> = instances.iter().filter(is_wanted).collect();
    found.sort_by(|a, b| (&a.node, &a.id).cmp(&(&b.node, &b.id)));
    Value::list(found.into_iter().map(records::instance).collect::<Result<_, _>>()?)
}

/// `nomadService "tag.name@region"`, or `nomadService 3 "key" "name"`, which returns three instances, always the same ones for the same
/// key.
fn nomad_service(run: &mut Run<'_>, arguments: &[Value]) -> Outcome {
    let choice = match arguments.len() {
        1 => None,
        3 => Some((count(arguments, 0)?, text(arguments, 1)?)),
        _ => return Err("takes a name, or a number, a key and a name".to_owned()),
    };
    let selector = subject(arguments, arguments.len() - 1)?;
    if selector.is_empty() {
        return Value::list(Vec::new());
    }
    let (selector, region) = optional_after(selector, '@');
    let (tag, name) = tag_and_name(&selector)?;
    let Some(QueryResponse::Instances(instances)) = run.ask(Query::NomadService { name: name.to_owned(), region }, false)? else {
        return Value::list(Vec::new());
    };
    let mut found: Vec<&ServiceInstance> = instances.iter().collect();
    if let Some((count, key)) = choice {
        // Rendezvous hashing: each key has its own order of the instances. If an instance disappears, only the keys that used it change.
        found.sort_by_cached_key(|instance| Sha256::digest(format!("{key}\0{}", instance.id)));
        found.truncate(count);
    }
    found.retain(|instance| tag.is_none_or(|tag| instance.tags.iter().any(|other| other == tag)));
    found.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    Value::list(found.into_iter().map(records::nomad_instance).collect::<Result<_, _>>()?)
}

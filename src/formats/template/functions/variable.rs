//! Functions for variables, and the methods of the map with their items.

use std::sync::Arc;

use super::arguments::subject;
use super::records::{self, optional_after};
use super::{Arity, Function, Outcome};
use crate::responses::{Query, QueryResponse, Variable};
use crate::run::Run;
use crate::value::{MapKind, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::stateful("nomadVar", Arity::exactly(1), |run, arguments| match variable(run, arguments, true)? {
        Some(QueryResponse::Variable(variable)) => items(&variable),
        _ => Value::map_of(MapKind::Variable(Arc::default()), Default::default()),
    }),
    Function::stateful("nomadVarExists", Arity::exactly(1), |run, arguments| {
        Ok(matches!(variable(run, arguments, false)?, Some(QueryResponse::Variable(_))).into())
    }),
    Function::stateful("nomadVarList", Arity::between(0, 1), |run, arguments| list(run, arguments, false)),
    Function::stateful("nomadVarListSafe", Arity::between(0, 1), |run, arguments| list(run, arguments, true)),
];

/// Parses `path@namespace.region`.
fn path(text: &str) -> (String, Option<String>, Option<String>) {
    let (path, place) = optional_after(text, '@');
    let (namespace, region) = place.as_deref().map_or((None, None), |place| {
        let (namespace, region) = optional_after(place, '.');
        (Some(namespace).filter(|namespace| !namespace.is_empty()), region)
    });
    (path.trim_end().trim_matches('/').to_owned(), namespace, region)
}

fn variable(run: &mut Run<'_>, arguments: &[Value], must_exist: bool) -> Result<Option<QueryResponse>, String> {
    let text = subject(arguments, 0)?;
    if text.is_empty() {
        return Ok(None);
    }
    let (path, namespace, region) = path(text);
    if path.is_empty() {
        return Err("the path of the variable is missing".to_owned());
    }
    run.ask(Query::Variable { path, namespace, region }, must_exist)
}

fn list(run: &mut Run<'_>, arguments: &[Value], must_exist: bool) -> Outcome {
    let prefix = if arguments.is_empty() { "" } else { subject(arguments, 0)? };
    let (prefix, namespace, region) = path(prefix);
    let query = Query::Variables { prefix, namespace, region };
    let response = run.ask(query.clone(), must_exist)?;
    let Some(QueryResponse::Variables(variables)) = response else { return Value::list(Vec::new()) };
    if variables.is_empty() && must_exist {
        run.miss(query);
    }
    let mut sorted: Vec<&Arc<Variable>> = variables.iter().collect();
    sorted.sort_by(|a, b| (&a.namespace, &a.path).cmp(&(&b.namespace, &b.path)));
    Value::list(sorted.into_iter().map(|variable| records::metadata(variable)).collect::<Result<_, _>>()?)
}

fn items(variable: &Arc<Variable>) -> Outcome {
    let entries = variable.items.keys().map(|key| (key.clone(), Value::Item(variable.clone(), key.clone()))).collect();
    Value::map_of(MapKind::Variable(variable.clone()), entries)
}

/// The methods of the map of items. `None` if `name` is not a method, but an item.
pub(crate) fn method_of_items(variable: &Arc<Variable>, name: &str) -> Option<Outcome> {
    Some(match name {
        "Keys" => Value::texts(variable.items.keys().cloned()),
        "Values" => Value::texts(variable.items.values().cloned()),
        "Tuples" => {
            let tuples = variable.items.iter().map(|(key, value)| records::tuple(key, value));
            tuples.collect::<Result<_, _>>().and_then(Value::list)
        }
        "ItemsMap" => Value::map(variable.items.iter().map(|(key, value)| (key.clone(), Value::Text(value.clone()))).collect()),
        "Metadata" => records::metadata(variable),
        "Parent" => items(variable).and_then(|items| records::variable(variable, items)),
        _ => return None,
    })
}

pub(crate) fn field_of_item(variable: &Arc<Variable>, key: &Arc<str>, name: &str) -> Option<Outcome> {
    match name {
        "Key" => Some(Ok(Value::Text(key.clone()))),
        "Value" => Some(Ok(Value::text(variable.item(key)))),
        "Metadata" | "Parent" => method_of_items(variable, name),
        _ => None,
    }
}

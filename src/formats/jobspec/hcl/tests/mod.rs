//! Compares the results of expressions with those of HCL, which were checked individually.

mod expressions;
mod functions;

use super::eval::evaluate;
use super::{Meter, Scope, Value};
use crate::syntax;
use pannier_config::diagnostic::Source;

/// Returns the value of an expression as JSON, or its error message.
fn run(expression: &str) -> String {
    let text = format!("x = {expression}\n");
    let parsed = syntax::parse(&Source::new("x.hcl", &text)).unwrap_or_else(|problems| panic!("{expression}: {problems:?}"));
    let meter = Meter::default();
    let root = Scope::root(None, &meter);
    let mut scope = Scope::child(&root);
    let json = serde_json::json!({
        "list": ["a", "b", "c"], "map": {"k": "v", "n": 3}, "rows": [{"id": 1, "tags": ["x"]}, {"id": 2, "tags": ["y", "z"]}], "none": null
    });
    scope.set("var", Value::from_json(&json).unwrap());
    match evaluate(&parsed.get_attribute("x").unwrap().value, &scope) {
        Ok(value) => value.to_json().to_string(),
        Err(error) => format!("error: {}", error.message),
    }
}

fn check(table: &[(&str, &str)]) {
    for (expression, expected) in table {
        assert_eq!(run(expression), *expected, "{expression}");
    }
}

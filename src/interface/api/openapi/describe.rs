//! Generates the document from the list of routes, so that it describes exactly the existing ones.

use std::collections::BTreeSet;
use std::path::Path;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::documented::Shape;
use super::parameters::{self, Parameter};
use crate::routes::{self, Route, Verb};
use pannier_util::version::VERSION;

fn describe() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut generator = settings.into_generator();
    let mut paths = Map::new();
    for route in routes::all() {
        let path = paths.entry(route.documented_path()).or_insert_with(|| json!({}));
        for method in methods(route.verb) {
            path[*method] = operation(route, method, &mut generator);
        }
    }
    let mut schemas = generator.take_definitions(true);
    schemas.values_mut().for_each(leave_out_defaults);
    schemas.values_mut().for_each(name_any_value);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "pannier",
            "version": VERSION,
            "description": "HTTP API of the cluster, in the shapes of Nomad's. Errors are plain text. Every endpoint also takes `region` and `pretty`.",
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "token": { "type": "apiKey", "in": "header", "name": "X-Nomad-Token" } },
        },
        // Requests over loopback need no token.
        "security": [{}, { "token": [] }],
    })
}

fn methods(verb: Verb) -> &'static [&'static str] {
    match verb {
        Verb::Get => &["get"],
        Verb::Put => &["put", "post"],
        Verb::Delete => &["delete"],
    }
}

fn operation(route: &Route, method: &str, generator: &mut SchemaGenerator) -> Value {
    let path = route.documented_path();
    let variables = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let mut all: Vec<Value> =
        variables.map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } })).collect();
    all.extend(parameters::named(route.parameters).into_iter().map(Parameter::describe));
    let mut done = json!({ "description": "Done" });
    let headers = headers(route.parameters);
    if headers.as_object().is_some_and(|headers| !headers.is_empty()) {
        done["headers"] = headers;
    }
    if let Some(response) = route.documented.response {
        done["content"] = content(response, generator);
    }
    let mut operation = json!({
        "operationId": operation_id(route.template, method),
        "summary": route.summary,
        "parameters": all,
        "responses": {
            "200": done,
            "default": { "description": "A problem, as text", "content": { "text/plain": { "schema": { "type": "string" } } } },
        },
    });
    if let Some(body) = route.documented.body {
        operation["requestBody"] = json!({ "content": content(body, generator) });
    }
    operation
}

fn content(shape: Shape, generator: &mut SchemaGenerator) -> Value {
    json!({ "application/json": { "schema": (shape.schema)(generator) } })
}

/// Removes the defaults. All fields have one, and it is always 0, false or empty.
fn leave_out_defaults(schema: &mut Value) {
    if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
        for property in properties.values_mut().filter_map(Value::as_object_mut) {
            property.remove("default");
        }
    }
}

/// In JSON Schema, `true` means any value. Generators of clients need an object instead.
fn name_any_value(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            for (name, value) in fields {
                if name == "items" && *value == Value::Bool(true) {
                    *value = json!({});
                }
                if name == "properties" {
                    let properties = value.as_object_mut().into_iter().flat_map(Map::values_mut);
                    properties.filter(|property| **property == Value::Bool(true)).for_each(|property| *property = json!({}));
                }
                name_any_value(value);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(name_any_value),
        _ => {}
    }
}

/// The headers in the responses of a route. They depend on its parameters.
fn headers(parameters: &[&str]) -> Value {
    const READ: [(&str, &str, &str); 3] = [
        ("X-Nomad-Index", "integer", "Index of the answer: the next `index` to wait on"),
        ("X-Nomad-LastContact", "integer", "Milliseconds since the server heard of its leader"),
        ("X-Nomad-KnownLeader", "boolean", "Whether there is a leader"),
    ];
    let next = ("X-Nomad-NextToken", "string", "Where the next page begins; missing on the last one");
    let read = READ.into_iter().filter(|_| parameters.contains(&"blocking"));
    let all = read.chain(parameters.contains(&"list").then_some(next));
    all.map(|(name, kind, text)| (name.to_owned(), json!({ "description": text, "schema": { "type": kind } })))
        .collect::<Map<_, _>>()
        .into()
}

/// An id such as `get_job_id_plan`. It is unique, because templates are.
fn operation_id(template: &str, method: &str) -> String {
    let words = template.trim_start_matches("/v1").split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    std::iter::once(method).chain(words).collect::<Vec<_>>().join("_")
}

/// `PANNIER_BLESS=1` regenerates the document.
#[test]
fn the_document_is_that_of_the_routes_and_types() {
    let made = describe();
    if std::env::var_os("PANNIER_BLESS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("openapi/document.json");
        std::fs::write(path, serde_json::to_string_pretty(&made).unwrap() + "\n").unwrap();
        return;
    }
    let kept = super::stored().unwrap();
    let differs = || {
        let schemas = |document: &Value| document["components"]["schemas"].as_object().unwrap().clone();
        let (kept, made) = (schemas(&kept), schemas(&made));
        made.keys().chain(kept.keys()).find(|name| kept.get(*name) != made.get(*name)).cloned()
    };
    assert!(
        kept == made,
        "src/interface/api/openapi/document.json is out of date (PANNIER_BLESS=1 writes it); the first schema that differs: {:?}",
        differs()
    );
}

#[test]
fn every_route_is_described_once() {
    let document = describe();
    let mut ids = BTreeSet::new();
    for route in routes::all() {
        for method in methods(route.verb) {
            let operation = &document["paths"][route.documented_path()][*method];
            assert_eq!(operation["summary"], route.summary);
            assert!(ids.insert(operation["operationId"].as_str().unwrap().to_owned()), "{} {method}", route.template);
        }
    }
    let plan = &document["paths"]["/v1/job/{id}/plan"]["put"];
    assert_eq!((&plan["parameters"][0]["name"], &plan["parameters"][1]["name"]), (&json!("id"), &json!("namespace")));
    let body = plan["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str().unwrap();
    let schema = document.pointer(body.trim_start_matches('#')).unwrap();
    assert!(schema["properties"]["Job"].is_object(), "{schema}");
}

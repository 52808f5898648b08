//! Converts parsed HCL to the API's JSON, according to the tables of the stanzas. The module `json` reads the result, for HCL and JSON jobs
//! alike.
//!
//! Decoding continues after errors. Each one is reported with its position, and the invalid part is omitted.

mod attribute_value;
mod connect;
pub mod durations;
mod finish;
mod ingress;
mod maps;
pub mod meta_notation;
mod obsolete;
mod passthrough;
pub mod schema;
mod services;
mod stanzas;
mod suggestion;

use std::collections::BTreeMap;
use std::ops::Range;
use std::ptr;

use hcl_edit::Span;
use hcl_edit::expr::Expression;
use hcl_edit::structure::{Attribute, Block, Body, Structure};
use serde_json::{Map, Value as Json};

use self::schema::{Child, Shape, Stanza};
use self::suggestion::suggestion;
use super::hcl::dynamic;
use super::hcl::variables::report_error;
use super::hcl::{EvalError, Scope};
use super::validate::Problem;
use pannier_config::diagnostic::{Report, Severity, Source};

pub use self::stanzas::JOB;

/// The positions of a job's parts in the source, by path (`job.group[web].task[a].driver`).
pub type Spans = BTreeMap<String, Range<usize>>;

/// The work that is counted for each decoded attribute and block, see `Meter`.
const COST_PER_ATTRIBUTE: usize = 20;

/// Decodes one jobspec's blocks.
pub struct Decoder<'a> {
    source: &'a Source<'a>,
    pub report: Report,
    pub spans: Spans,
    /// Warnings: obsolete attributes, and names without quotes.
    pub odd: Vec<Problem>,
}

/// A block from the source, or one that a `dynamic` block generates.
struct Instance<'a> {
    name: &'a str,
    labels: Vec<String>,
    body: &'a Body,
    span: Option<Range<usize>>,
}

impl<'a> Instance<'a> {
    fn of(block: &'a Block) -> Self {
        let labels = block.labels.iter().map(|label| label.as_str().to_owned()).collect();
        Self { name: block.ident.as_str(), labels, body: &block.body, span: block.ident.span() }
    }
}

impl<'a> Decoder<'a> {
    pub fn new(source: &'a Source<'a>) -> Self {
        Self { source, report: Report::default(), spans: Spans::new(), odd: Vec::new() }
    }

    pub fn error(&mut self, error: EvalError) {
        report_error(&mut self.report, self.source, error);
    }

    fn complain(&mut self, code: &'static str, span: Option<Range<usize>>, message: String, help: Option<String>) {
        let source = self.source;
        self.report.add(|| {
            let mut diagnostic = source.diagnostic(Severity::Error, code, span, message);
            diagnostic.help = help;
            diagnostic
        });
    }

    /// Skipped when the report is full: the search takes time, and further problems are not reported.
    fn suggestion(&self, name: &str, stanza: &'static Stanza) -> Option<String> {
        if self.report.is_full() { None } else { suggestion(name, stanza) }
    }

    /// Decodes the `job` block to the API's JSON.
    pub fn job(&mut self, block: &Block, scope: &Scope<'_>) -> Map<String, Json> {
        let span = block.ident.span();
        if let Some(span) = &span {
            self.spans.insert("job".to_owned(), span.clone());
        }
        let mut job = Map::new();
        if let [label] = block.labels.as_slice() {
            job.insert("ID".to_owned(), label.as_str().into());
        } else {
            let message = format!("`job` has one label, its id, not {}", block.labels.len());
            self.complain("bad-label", span.clone(), message, Some("write `job \"name\" { ... }`".to_owned()));
        }
        let decoded = self.stanza(&JOB, "job", "job", &block.body, scope, span);
        job.extend(decoded);
        job
    }

    fn stanza(
        &mut self,
        stanza: &'static Stanza,
        name: &str,
        path: &str,
        body: &Body,
        scope: &Scope<'_>,
        span: Option<Range<usize>>,
    ) -> Map<String, Json> {
        let mut object = Map::new();
        self.structures(stanza, name, path, body, scope, &mut object);
        for required in stanza.required {
            let is_there = stanza.attribute(required).is_some_and(|attribute| object.contains_key(&attribute.field()));
            let was_wrong = body.has_attribute(required);
            if !is_there && !was_wrong {
                self.complain("missing-attribute", span.clone(), format!("`{name}` needs `{required}`"), None);
            }
        }
        if let Err((place, message)) = finish::finish(stanza.finish, body, scope, &mut object) {
            self.complain("bad-stanza", place.or(span), message, None);
        }
        object
    }

    fn structures(
        &mut self,
        stanza: &'static Stanza,
        name: &str,
        path: &str,
        body: &Body,
        scope: &Scope<'_>,
        object: &mut Map<String, Json>,
    ) {
        for structure in body {
            match structure {
                Structure::Attribute(attribute) => self.attribute(stanza, name, path, attribute, scope, object),
                Structure::Block(block) if block.ident.as_str() == "dynamic" => self.dynamic(stanza, name, path, block, scope, object),
                Structure::Block(block) => self.block(stanza, name, path, &Instance::of(block), scope, object),
            }
        }
    }

    fn dynamic(
        &mut self,
        stanza: &'static Stanza,
        name: &str,
        path: &str,
        block: &Block,
        scope: &Scope<'_>,
        object: &mut Map<String, Json>,
    ) {
        let expansion = match dynamic::expand(block, scope) {
            Ok(expansion) => expansion,
            Err(error) => return self.error(*error),
        };
        for generated in expansion.blocks {
            let mut inner = Scope::child(scope);
            inner.set(&expansion.iterator_name, generated.iterator);
            let instance = Instance { name: expansion.name, labels: generated.labels, body: expansion.content, span: block.ident.span() };
            self.block(stanza, name, path, &instance, &inner, object);
            if self.report.is_full() {
                // Stops, since the same mistake would be reported for each element.
                return;
            }
        }
    }

    fn attribute(
        &mut self,
        stanza: &'static Stanza,
        name: &str,
        path: &str,
        attribute: &Attribute,
        scope: &Scope<'_>,
        object: &mut Map<String, Json>,
    ) {
        let key = attribute.key.as_str();
        let span = attribute.key.span().or_else(|| attribute.value.span());
        let Some(known) = stanza.attribute(key) else {
            if finish::takes(stanza.finish, key) {
                return;
            }
            if stanza.child(key).is_some() {
                // The block `schedule` of a task has no effect yet.
                let help = match key {
                    "schedule" => "to run a job at certain times, write `periodic { crons = [\"@daily\"] }` into `job`".to_owned(),
                    _ => format!("write `{key} {{ ... }}`, without `=`"),
                };
                return self.complain("not-an-attribute", span, format!("`{key}` is a block, not an attribute"), Some(help));
            }
            let message = format!("`{name}` has no attribute `{key}`");
            return self.complain("unknown-attribute", span, message, self.suggestion(key, stanza));
        };
        if let Some(span) = attribute.value.span().or(span) {
            self.spans.insert(format!("{path}.{key}"), span);
        }
        // The decoded form uses more memory than the source.
        if let Err(error) = scope.spend(COST_PER_ATTRIBUTE, attribute.value.span()) {
            return self.error(*error);
        }
        self.note_bare_name(&format!("{path}.{key}"), &attribute.value, scope);
        match attribute_value::decode(known.kind, key, &attribute.value, scope) {
            // Null means the same as a missing attribute.
            Ok(Json::Null) => {}
            Ok(json) => {
                if let Some(reason) = obsolete::attribute(name, key) {
                    self.odd.push(Problem::warning(format!("{path}.{key}"), reason));
                }
                if let Some(warning) = attribute_value::missing_unit(known.kind, &attribute.value, scope) {
                    self.odd.push(Problem::warning(format!("{path}.{key}"), warning));
                }
                object.insert(known.field(), json);
            }
            Err(error) => self.error(*error),
        }
    }

    fn block(
        &mut self,
        stanza: &'static Stanza,
        name: &str,
        path: &str,
        block: &Instance<'_>,
        scope: &Scope<'_>,
        object: &mut Map<String, Json>,
    ) {
        if let Some(child) = stanza.child(block.name) {
            return self.child(child, path, block, scope, object);
        }
        let Some(known) = stanza.attribute(block.name) else {
            let message = format!("`{name}` has no block `{}`", block.name);
            return self.complain("unknown-block", block.span.clone(), message, self.suggestion(block.name, stanza));
        };
        if !known.kind.is_map() {
            let help = Some(format!("write `{} = ...`", block.name));
            let message = format!("`{}` is an attribute, not a block", block.name);
            return self.complain("not-a-block", block.span.clone(), message, help);
        }
        if object.contains_key(&known.field()) {
            return self.complain("duplicate-block", block.span.clone(), format!("`{}` is there twice", block.name), None);
        }
        if let Some(span) = &block.span {
            self.spans.insert(format!("{path}.{}", block.name), span.clone());
        }
        let map = if matches!(known.kind, schema::Kind::Config) {
            for attribute in block.body.attributes() {
                if let Some(span) = attribute.key.span() {
                    self.spans.insert(format!("{path}.{}.{}", block.name, attribute.key.as_str()), span);
                }
            }
            for inner in block.body.blocks() {
                if let Some(span) = inner.ident.span() {
                    self.spans.insert(format!("{path}.{}.{}", block.name, inner.ident.as_str()), span);
                }
            }
            for attribute in block.body.attributes() {
                self.note_bare_name(&format!("{path}.{}.{}", block.name, attribute.key.as_str()), &attribute.value, scope);
            }
            self.open_body(block.body, scope, 0)
        } else {
            self.map_body(known.kind, block, path, scope)
        };
        object.insert(known.field(), Json::Object(map));
    }

    /// Warns about `driver = docker`. A name without quotes is a reference to the node, as in `NOMAD_PORT_http`. Usually, the quotes are
    /// missing.
    fn note_bare_name(&mut self, path: &str, value: &Expression, scope: &Scope<'_>) {
        let Some(name) = value.as_variable().map(hcl_edit::Ident::as_str) else { return };
        let is_of_the_node = name.chars().any(|c| c.is_ascii_uppercase()) || ["env", "attr", "meta", "node", "device"].contains(&name);
        if scope.get(name).is_none() && !is_of_the_node {
            let message = format!("`{name}` without quotes means what the node knows by this name");
            self.odd.push(Problem::warning(path, message).with_help(Some(format!("write {name:?} for the text"))));
        }
    }

    fn child(&mut self, child: &'static Child, path: &str, block: &Instance<'_>, scope: &Scope<'_>, object: &mut Map<String, Json>) {
        if let Some(reason) = child.refused {
            let message = format!("pannier does not support `{}`", child.name);
            return self.complain("unsupported", block.span.clone(), message, Some(reason.to_owned()));
        }
        if let Err(error) = scope.spend(COST_PER_ATTRIBUTE, block.span.clone()) {
            return self.error(*error);
        }
        let wanted = usize::from(matches!(child.shape, Shape::Labelled(_) | Shape::Keyed));
        if block.labels.len() != wanted {
            let (message, help) = if ptr::eq(child.stanza, &passthrough::TASK_SCALING) {
                let help = "write `scaling \"cpu\" { ... }` or `scaling \"mem\" { ... }`; what scales `count` belongs into the group";
                ("`scaling` of a task has one label: what is scaled".to_owned(), help.to_owned())
            } else if wanted == 1 {
                (format!("`{}` has one label, its name", child.name), format!("write `{} \"name\" {{ ... }}`", child.name))
            } else {
                (format!("`{}` has no label", child.name), format!("write `{} {{ ... }}`", child.name))
            };
            return self.complain("bad-label", block.span.clone(), message, Some(help));
        }
        let label = block.labels.first().map(String::as_str);
        let place = match (child.shape, label) {
            (_, Some(label)) => format!("{path}.{}[{label}]", child.name),
            (Shape::Many, None) => {
                let index = object.get(child.field).and_then(Json::as_array).map_or(0, Vec::len);
                format!("{path}.{}[{index}]", child.name)
            }
            (_, None) => format!("{path}.{}", child.name),
        };
        if let Some(label) = label
            && self.spans.contains_key(&place)
        {
            return self.complain(
                "duplicate-block",
                block.span.clone(),
                format!("there are two `{}` blocks named {label:?}", child.name),
                None,
            );
        }
        if let Some(span) = &block.span {
            self.spans.insert(place.clone(), span.clone());
        }
        let mut decoded = self.stanza(child.stanza, child.name, &place, block.body, scope, block.span.clone());
        match child.shape {
            Shape::One => {
                if object.contains_key(child.field) {
                    return self.complain("duplicate-block", block.span.clone(), format!("`{}` is there twice", child.name), None);
                }
                object.insert(child.field.to_owned(), Json::Object(decoded));
            }
            Shape::Many => push(object, child.field, decoded),
            Shape::Labelled(field) => {
                decoded.insert(field.to_owned(), label.unwrap_or_default().into());
                push(object, child.field, decoded);
            }
            Shape::Keyed => {
                let label = label.unwrap_or_default();
                decoded.insert("Name".to_owned(), label.into());
                let map = object.entry(child.field).or_insert_with(|| Json::Object(Map::new()));
                if let Some(map) = map.as_object_mut() {
                    map.insert(label.to_owned(), Json::Object(decoded));
                }
            }
        }
    }
}

fn push(object: &mut Map<String, Json>, field: &str, item: Map<String, Json>) {
    let list = object.entry(field).or_insert_with(|| Json::Array(Vec::new()));
    if let Some(list) = list.as_array_mut() {
        list.push(Json::Object(item));
    }
}

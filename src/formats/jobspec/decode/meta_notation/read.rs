//! Turns the notation into the fields of a job.

use std::collections::{BTreeMap, VecDeque};

use hcl_edit::Span as _;
use hcl_edit::expr::{ForExpr, FuncCall};
use hcl_edit::structure::{Block, Body, Structure};
use hcl_edit::template::ForDirective;
use hcl_edit::visit::{self, Visit};
use serde_json::Value as Json;

use super::{DIGEST_FIELD, KEY, Object, blocks, digest, field, heading, set_field};
use crate::decode::schema::{Child, Shape, Stanza};
use crate::decode::{Decoder, Instance, JOB};
use crate::hcl::{Meter, Scope};
use crate::syntax::{self, effort};
use crate::validate::Problem;
use pannier_config::diagnostic::{Diagnostic, Report, Source};

/// Replaces each notation in a job in the API's JSON by its fields. Returns the warnings.
///
/// # Errors
/// The mistakes in the notations.
pub fn expand(job: &mut Json) -> Result<Vec<Problem>, Vec<Problem>> {
    let meter = Meter::default();
    let mut reader = Reader { scope: &Scope::root(None, &meter), effort: 0, errors: Vec::new(), warnings: Vec::new() };
    if let Json::Object(job) = job {
        reader.visit(&JOB, "job", "job", job);
    }
    if reader.errors.is_empty() { Ok(reader.warnings) } else { Err(reader.errors) }
}

/// All notations of a job together have the limits of one job file.
struct Reader<'a> {
    scope: &'a Scope<'a>,
    effort: usize,
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
}

impl Reader<'_> {
    fn visit(&mut self, stanza: &'static Stanza, name: &str, path: &str, object: &mut Object) {
        if self.effort > effort::MAX_BYTES || self.errors.len() >= Report::MAX_PROBLEMS {
            return;
        }
        if let Some(notation) = stanza.attribute("meta").and_then(|_| take_notation(object)) {
            self.read(stanza, name, &format!("{path}.meta.{KEY}"), &notation, object);
        }
        for child in stanza.children {
            for (index, (label, block)) in blocks(object, child).into_iter().enumerate() {
                let path = match child.shape {
                    Shape::One => format!("{path}.{}", child.name),
                    Shape::Many => format!("{path}.{}[{index}]", child.name),
                    Shape::Labelled(_) | Shape::Keyed => format!("{path}.{}[{label}]", child.name),
                };
                self.visit(child.stanza, child.name, &path, block);
            }
        }
    }

    fn read(&mut self, stanza: &'static Stanza, name: &str, path: &str, notation: &str, object: &mut Object) {
        self.effort += effort::of(notation).unwrap_or_default();
        if self.effort > effort::MAX_BYTES {
            return self.errors.push(Problem::error(path, "the job has too many blocks in `meta`; divide it into several jobs"));
        }
        let error = |found: Diagnostic| {
            let line = found.position.map(|position| format!("line {}: ", position.line)).unwrap_or_default();
            Problem::error(path, format!("{line}{}", found.message)).with_help(found.help)
        };
        let source = Source::new(KEY, notation);
        let body = match syntax::parse(&source) {
            Ok(body) => body,
            Err(found) => {
                // The search for further errors may have used the rest.
                self.effort = usize::MAX;
                return self.errors.extend(found.into_iter().map(error));
            }
        };
        let mut computation = Computation { is_found: false };
        computation.visit_body(&body);
        if computation.is_found {
            let help = "compute the value in the file around this text, with `${...}`".to_owned();
            return self.errors.push(Problem::error(path, "functions and loops cannot be used here").with_help(Some(help)));
        }
        let mut decoder = Decoder::new(&source);
        decoder.merge(stanza, name, path, &body, self.scope, object);
        self.warnings.append(&mut decoder.odd);
        self.errors.extend(decoder.report.into_list().into_iter().map(error));
    }
}

/// Removes the notation, and returns it unless it is marked as a copy. A value that is no text stays, and is reported with its type.
fn take_notation(object: &mut Object) -> Option<String> {
    let mark = object.shift_remove(DIGEST_FIELD);
    let meta = field(object, "Meta")?.as_object_mut()?;
    let notation = meta.get(KEY)?.as_str()?.to_owned();
    meta.shift_remove(KEY);
    if meta.is_empty() {
        object.retain(|name, _| !name.eq_ignore_ascii_case("Meta"));
    }
    mark.is_none_or(|mark| mark != digest(&notation)).then_some(notation)
}

impl Decoder<'_> {
    /// Adds the own attributes and blocks of `body` to `object`. Any other block selects one that `object` has.
    fn merge(&mut self, stanza: &'static Stanza, name: &str, path: &str, body: &Body, scope: &Scope<'_>, object: &mut Object) {
        let mut own = Object::new();
        for structure in body {
            let key = match structure {
                Structure::Attribute(attribute) => &attribute.key,
                Structure::Block(block) => &block.ident,
            };
            let is_own = stanza.own.contains(&key.as_str());
            // With earlier positions, the decoder would refuse a repeated label, which JSON allows.
            self.spans.clear();
            match structure {
                _ if !is_own && stanza.attribute(key).is_some() => {
                    let help = format!("write it into `{name}` itself");
                    self.complain("not-own", key.span(), format!("Nomad's clients know `{}`", key.as_str()), Some(help));
                }
                Structure::Block(_) if !is_own && stanza.child(key).is_some() => {}
                Structure::Block(block) => self.block(stanza, name, path, &Instance::of(block), scope, &mut own),
                Structure::Attribute(attribute) => self.attribute(stanza, name, path, attribute, scope, &mut own),
            }
        }
        for (key, value) in own {
            match field(object, &key) {
                None => set_field(object, &key, value),
                Some(given) if *given == value => {}
                Some(_) => {
                    let message = format!("`{key}` of `{name}` is also set outside of `meta`, and only that counts");
                    self.odd.push(Problem::warning(path, message).with_help(Some("remove one of the two".to_owned())));
                }
            }
        }
        for child in stanza.children.iter().filter(|child| !stanza.own.contains(&child.name)) {
            self.merge_selected(child, name, path, body, scope, object);
        }
    }

    fn merge_selected(&mut self, child: &Child, parent: &str, path: &str, body: &Body, scope: &Scope<'_>, object: &mut Object) {
        let mut targets: BTreeMap<String, VecDeque<&mut Object>> = BTreeMap::new();
        for (label, target) in blocks(object, child) {
            targets.entry(label).or_default().push_back(target);
        }
        for block in body.get_blocks(child.name) {
            let label = Instance::of(block).labels.join(" ");
            let heading = heading(child, &label);
            let (message, help) = match targets.get_mut(&label).map(VecDeque::pop_front) {
                Some(Some(target)) => {
                    self.merge(child.stanza, child.name, path, &block.body, scope, target);
                    continue;
                }
                Some(None) => (format!("`{heading}` is there twice"), "join the two blocks"),
                None => (format!("`{parent}` has no `{heading}` outside of `meta`"), "add that block, or correct or remove this one"),
            };
            self.complain("no-such-block", block.ident.span(), message, Some(help.to_owned()));
        }
    }
}

/// Finds what could take long, or give another result each time. A server reads the notation with each registration.
struct Computation {
    is_found: bool,
}

impl Visit for Computation {
    fn visit_func_call(&mut self, _: &FuncCall) {
        self.is_found = true;
    }

    fn visit_for_expr(&mut self, _: &ForExpr) {
        self.is_found = true;
    }

    fn visit_for_directive(&mut self, _: &ForDirective) {
        self.is_found = true;
    }

    fn visit_block(&mut self, block: &Block) {
        self.is_found |= block.has_ident("dynamic");
        visit::visit_block(self, block);
    }
}

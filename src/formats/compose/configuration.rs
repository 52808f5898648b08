//! The merged files of a project as JSON, in the form of `docker compose config`.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};

use crate::document::{self, Document};
use crate::interpolation::{closing_brace, name_length};
use crate::project::Project;
use crate::sources::Sources;
use crate::yaml::{Node, Tag, Value};
use crate::{Options, Problems, long_form};

/// Below these keys, every scalar is a text.
const TEXTS: [&str; 9] = ["args", "command", "entrypoint", "environment", "expose", "image", "labels", "test", "user"];

pub struct Configuration {
    pub merged: Json,
    /// The variables for interpolation, secret ones included.
    pub environment: BTreeMap<String, String>,
}

/// What the long form of the files has besides the long notations.
#[derive(Clone, Copy)]
pub struct Form {
    pub resolves_paths: bool,
    /// `env_file` becomes a part of `environment`.
    pub resolves_environment: bool,
    pub adds_defaults: bool,
}

/// How the files refer to a variable.
#[derive(Default)]
pub struct VariableUse {
    pub is_required: bool,
    pub default: String,
    /// The text for a variable that is set.
    pub alternative: String,
}

impl Configuration {
    /// Merges the files, and neither interpolates nor checks them.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn without_interpolation(options: &Options) -> Result<Self, Problems> {
        let sources = Sources::new(&options.working_directory, options.confinement.clone());
        match document::read_without_interpolation(options, &sources) {
            Some(document) if !sources.has_errors() => Ok(Self::new(&document, root(&document).into())),
            _ => Err(sources.into_problems()),
        }
    }

    fn new(document: &Document, merged: Json) -> Self {
        let environment = document.scope.variables.iter().map(|(name, text)| (name.clone(), text.value.clone())).collect();
        Self { merged, environment }
    }

    /// The references that are left, by the names of their variables.
    pub fn variables(&self) -> BTreeMap<String, VariableUse> {
        let mut found = BTreeMap::new();
        let mut open = vec![&self.merged];
        while let Some(value) = open.pop() {
            match value {
                Json::String(text) => add_references(text, &mut found),
                Json::Array(items) => open.extend(items),
                Json::Object(entries) => open.extend(entries.values()),
                _ => {}
            }
        }
        found
    }
}

fn add_references(text: &str, found: &mut BTreeMap<String, VariableUse>) {
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('$') {
        rest = after.strip_prefix('$').unwrap_or(after);
        let reference = match after.strip_prefix('{') {
            Some(inner) => &inner[..closing_brace(inner).unwrap_or(0)],
            None => &after[..name_length(after)],
        };
        let (name, operation) = reference.split_at(name_length(reference));
        if name.is_empty() {
            continue;
        }
        let used = found.entry(name.to_owned()).or_default();
        match operation.trim_start_matches(':').split_at_checked(1) {
            Some(("?", _)) => used.is_required = true,
            Some(("-", default)) => default.clone_into(&mut used.default),
            Some(("+", alternative)) => alternative.clone_into(&mut used.alternative),
            _ => {}
        }
    }
}

fn root(document: &Document) -> Map<String, Json> {
    let mut root = convert(&document.root, false).as_object().cloned().unwrap_or_default();
    root.remove("version");
    root.insert("name".to_owned(), document.name.as_str().into());
    root
}

/// Without a `form`, only ports get their long notation.
pub fn of(document: &Document, project: &Project, form: Option<Form>, sources: &Sources) -> Configuration {
    let mut merged = short_form(document, project);
    if let Some(form) = form {
        let mut has_default_network = false;
        for written in document.root.get("services").map(Node::entries).unwrap_or_default() {
            let Some(service) = merged.get_mut("services").and_then(|services| services.get_mut(&written.key)) else { continue };
            long_form::expand(service, &written.node, form, sources);
            has_default_network |= service["networks"].get("default").is_some();
        }
        if form.adds_defaults && has_default_network {
            long_form::set_default(&mut merged["networks"], "default", json!({"name": format!("{}_default", project.name)}));
        }
    }
    Configuration::new(document, merged)
}

fn short_form(document: &Document, project: &Project) -> Json {
    let mut root = root(document);
    if let Some(services) = root.get_mut("services").and_then(Json::as_object_mut) {
        services.retain(|name, _| project.service(name).is_some());
        for service in &project.services {
            let Some(written) = services.get_mut(&service.name).filter(|written| written.get("ports").is_some()) else { continue };
            let port = |port: &crate::Port| {
                let mut long = json!({"mode": "ingress", "target": port.target, "protocol": if port.is_udp { "udp" } else { "tcp" }});
                port.published.into_iter().for_each(|published| long["published"] = published.to_string().into());
                port.range.into_iter().for_each(|range| long["published"] = range.to_string().into());
                port.address.into_iter().for_each(|address| long["host_ip"] = address.to_string().into());
                long
            };
            written["ports"] = service.ports.iter().filter(|port| !port.is_for_routes).map(port).collect();
        }
    }
    let mounts =
        root.get("services").and_then(Json::as_object).into_iter().flatten().filter_map(|(_, service)| service["volumes"].as_array());
    let source = |mount: &Json| Some(mount.as_str().map_or_else(|| mount["source"].as_str(), |text| text.split(':').next())?.to_owned());
    let used: Vec<String> = mounts.flatten().filter_map(source).collect();
    root.get_mut("volumes").and_then(Json::as_object_mut).into_iter().for_each(|volumes| volumes.retain(|key, _| used.contains(key)));
    for kind in ["networks", "volumes"] {
        for (key, declared) in root.get_mut(kind).and_then(Json::as_object_mut).into_iter().flatten() {
            if declared.is_null() || (declared.is_object() && declared["name"].is_null()) {
                declared["name"] = if declared["external"] == true { key.clone() } else { format!("{}_{key}", project.name) }.into();
            }
        }
    }
    root.into()
}

fn convert(node: &Node, is_text: bool) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Text(text) if is_text || !node.is_plain => text.value.as_str().into(),
        Value::Text(text) => match (text.value.parse::<bool>(), text.value.parse::<i64>()) {
            (Ok(flag), _) => flag.into(),
            (_, Ok(number)) if number.to_string() == text.value => number.into(),
            _ => text.value.as_str().into(),
        },
        Value::List(items) => items.iter().filter(|item| item.tag != Tag::Reset).map(|item| convert(item, is_text)).collect(),
        Value::Map(entries) => {
            let kept = entries.iter().filter(|entry| entry.node.tag != Tag::Reset);
            let pairs = kept.map(|entry| (entry.key.clone(), convert(&entry.node, is_text || TEXTS.contains(&entry.key.as_str()))));
            pairs.collect::<Map<_, _>>().into()
        }
    }
}

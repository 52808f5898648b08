//! The merged files of a project as JSON, in the form of `docker compose config`.

use serde_json::{Map, Value as Json, json};

use crate::document::Document;
use crate::project::Project;
use crate::yaml::{Node, Tag, Value};

/// Below these keys, every scalar is a text.
const TEXTS: [&str; 9] = ["args", "command", "entrypoint", "environment", "expose", "image", "labels", "test", "user"];

pub fn of(document: &Document, project: &Project) -> Json {
    let mut root = convert(&document.root, false).as_object().cloned().unwrap_or_default();
    root.remove("version");
    root.insert("name".to_owned(), project.name.as_str().into());
    if let Some(services) = root.get_mut("services").and_then(Json::as_object_mut) {
        services.retain(|name, _| project.service(name).is_some());
        for service in &project.services {
            let Some(written) = services.get_mut(&service.name).filter(|written| written.get("ports").is_some()) else { continue };
            let port = |port: &crate::Port| {
                let mut long = json!({"mode": "ingress", "target": port.target, "protocol": if port.is_udp { "udp" } else { "tcp" }});
                port.published.into_iter().for_each(|published| long["published"] = published.to_string().into());
                port.address.into_iter().for_each(|address| long["host_ip"] = address.to_string().into());
                long
            };
            written["ports"] = service.ports.iter().map(port).collect();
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

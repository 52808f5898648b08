//! Removes the values of `secret` blocks from the messages about a task.
//!
//! A message of the node can only quote a value that the node reads itself. What it just hands to the program is not searched for: the
//! settings in an environment, such as `0`, would match by chance.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pannier_model::{ConfigValue, Task};

const REDACTED: &str = "<redacted>";

/// The texts to remove from a message.
#[derive(Default)]
pub(super) struct Redaction {
    /// The longest comes first.
    forms: Vec<String>,
    /// The job shows it to all who can read its events.
    image: String,
}

impl Redaction {
    /// For the node's own messages. `values`: by the texts of their references.
    pub fn of_read_values(task: &Task, values: &BTreeMap<String, String>) -> Self {
        let read = read_references(task);
        let values = values.iter().filter(|(reference, _)| read.contains(reference.as_str())).map(|(_, value)| value);
        Self { image: task.config.text("image").to_owned(), ..Self::of_all(values) }
    }

    pub fn of_all<'a>(values: impl Iterator<Item = &'a String>) -> Self {
        let mut forms: Vec<String> = values.flat_map(|value| forms_of(value)).filter(|form| !form.is_empty()).collect();
        forms.sort_by_key(|form| std::cmp::Reverse(form.len()));
        Self { forms, image: String::new() }
    }

    /// Removes the values, also where the message shows them quoted or as part of a URL.
    pub fn apply(&self, message: &str) -> String {
        if self.forms.is_empty() {
            return message.to_owned();
        }
        let images: Vec<Range<usize>> = message.match_indices(&self.image).map(|(start, image)| start..start + image.len()).collect();
        let mut redacted = String::new();
        let mut start = 0;
        while let Some(next) = message[start..].chars().next() {
            let found = self.forms.iter().find(|form| message[start..].starts_with(form.as_str())).map(|form| start + form.len());
            let secret_end = found.filter(|end| !images.iter().any(|image| image.start <= start && *end <= image.end));
            let end = secret_end.unwrap_or(start + next.len_utf8());
            redacted += if secret_end.is_some() { REDACTED } else { &message[start..end] };
            start = end;
        }
        redacted
    }
}

/// The references that the node resolves for its own use, directly or through a variable of the environment.
fn read_references(task: &Task) -> BTreeSet<&str> {
    let mut texts = vec![&*task.user];
    if let ConfigValue::Map(config) = &task.config {
        let is_container = matches!(&*task.driver, "docker" | "podman");
        for (key, value) in config {
            texts.push(key.as_str());
            match (key.as_str(), value) {
                ("healthcheck", _) if is_container => {}
                // The first argument may be the program, which the node has to find.
                ("args", ConfigValue::List(arguments)) if is_container => texts.extend(arguments.first().and_then(ConfigValue::as_str)),
                _ => add_texts(value, &mut texts),
            }
        }
    }
    for block in task.other.values() {
        add_texts(block, &mut texts);
    }
    for artifact in &task.artifacts {
        let all = [&artifact.source, &artifact.destination].into_iter().chain(artifact.options.values()).chain(artifact.headers.values());
        texts.extend(all.map(|text| &**text));
    }
    for mount in &task.volume_mounts {
        texts.extend([&*mount.volume, &*mount.destination, &*mount.propagation_mode]);
    }
    let mut read: BTreeSet<&str> = texts.into_iter().flat_map(references).collect();
    let is_read = |name: &str| {
        let forms = [name.to_owned(), format!("env.{name}"), format!("env[\"{name}\"]")];
        name.contains("${") || forms.iter().any(|form| read.contains(form.as_str()))
    };
    let variables: Vec<&str> = task.env.iter().filter(|(name, _)| is_read(name)).map(|(_, value)| &**value).collect();
    read.extend(variables.into_iter().flat_map(references));
    read
}

fn add_texts<'a>(value: &'a ConfigValue, texts: &mut Vec<&'a str>) {
    match value {
        ConfigValue::String(text) => texts.push(text),
        ConfigValue::List(items) => items.iter().for_each(|item| add_texts(item, texts)),
        ConfigValue::Map(entries) => {
            for (key, item) in entries {
                texts.push(key);
                add_texts(item, texts);
            }
        }
        ConfigValue::Null | ConfigValue::Bool(_) | ConfigValue::Int(_) | ConfigValue::Float(_) => {}
    }
}

/// What stands in each `${...}`.
fn references(text: &str) -> impl Iterator<Item = &str> {
    text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.trim()))
}

fn forms_of(value: &str) -> Vec<String> {
    let quoted = format!("{value:?}");
    let mut forms = vec![value.to_owned(), quoted[1..quoted.len() - 1].to_owned()];
    if let Ok(mut url) = reqwest::Url::parse("http://host/") {
        url.set_path(value);
        forms.push(url.path().trim_start_matches('/').to_owned());
    }
    // Messages show a URL without its credentials and its query.
    if let Some((_, rest)) = value.split_once("://") {
        let without_query = rest.split('?').next().unwrap_or_default();
        forms.push(without_query.rsplit('@').next().unwrap_or_default().to_owned());
    }
    forms
}

#[cfg(test)]
mod tests {
    use pannier_model::{JobType, fixtures};

    use super::*;

    fn text(value: &str) -> ConfigValue {
        ConfigValue::String(value.to_owned())
    }

    fn list(values: &[&str]) -> ConfigValue {
        ConfigValue::List(values.iter().copied().map(text).collect())
    }

    /// Redacts a message about a task that has the secret `postgres` in its environment.
    fn redacted(driver: &str, key: &str, value: ConfigValue, message: &str) -> String {
        let mut task = fixtures::group("db", JobType::Service, 1).tasks[0].clone();
        task.driver = driver.into();
        task.config = ConfigValue::Map([("image".to_owned(), text("postgres:170")), (key.to_owned(), value)].into());
        task.env.insert("NAME".into(), "${secret.env.NAME}".into());
        let values = BTreeMap::from([("secret.env.NAME".to_owned(), "postgres".to_owned())]);
        Redaction::of_read_values(&task, &values).apply(message)
    }

    #[test]
    fn only_a_value_that_the_node_reads_is_removed() {
        for (driver, key, value, is_removed) in [
            ("docker", "work_dir", text("/"), false),
            ("docker", "args", list(&["serve", "${secret.env.NAME}"]), false),
            ("docker", "healthcheck", list(&["${secret.env.NAME}"]), false),
            ("docker", "args", list(&["${secret.env.NAME}"]), true),
            ("qemu", "args", list(&["-drive", "${secret.env.NAME}"]), true),
            ("docker", "work_dir", text("/${secret.env.NAME}"), true),
            ("docker", "work_dir", text("/${NAME}"), true),
            ("docker", "work_dir", text("/${ env[\"NAME\"] }"), true),
        ] {
            let expected = if is_removed { "no /<redacted>" } else { "no /postgres" };
            assert_eq!(redacted(driver, key, value.clone(), "no /postgres"), expected, "{driver} {key} {value:?}");
        }
    }

    #[test]
    fn the_image_stays_as_the_job_names_it() {
        let message = redacted("docker", "work_dir", text("/${NAME}"), "postgres:170 has no /postgres");
        assert_eq!(message, "postgres:170 has no /<redacted>");
    }

    #[test]
    fn messages_lose_every_form_of_a_value() {
        let values = ["a \"b\"ä", "https://me:pw@files.example/private?key=1", "", "red"].map(str::to_owned);
        let redaction = Redaction::of_all(values.iter());
        for (message, expected) in [
            (format!("ö {0} and {0:?}", values[0]), "ö <redacted> and \"<redacted>\""),
            ("http://host/a%20%22b%22%C3%A4: 404".to_owned(), "http://host/<redacted>: 404"),
            ("https://files.example/private: 404".to_owned(), "https://<redacted>: 404"),
        ] {
            assert_eq!(redaction.apply(&message), expected);
        }
    }
}

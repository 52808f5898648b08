//! The references of a task to the items of its `secret` blocks.

use crate::{ConfigValue, Task};

/// `${secret.NAME.ITEM}`.
pub struct SecretReference<'a> {
    /// What stands between the braces.
    pub text: &'a str,
    pub name: &'a str,
    pub item: &'a str,
}

impl Task {
    pub fn secret_blocks(&self) -> &[ConfigValue] {
        match self.other.get("Secrets") {
            Some(ConfigValue::List(blocks)) => blocks,
            _ => &[],
        }
    }

    /// Those in `env`, `config` and `artifact`.
    pub fn secret_references(&self) -> impl Iterator<Item = SecretReference<'_>> {
        let mut texts: Vec<&str> = self.env.values().map(|value| &**value).collect();
        texts_of(&self.config, &mut texts);
        for artifact in &self.artifacts {
            let all =
                [&artifact.source, &artifact.destination].into_iter().chain(artifact.options.values()).chain(artifact.headers.values());
            texts.extend(all.map(|text| &**text));
        }
        let references =
            texts.into_iter().flat_map(|text| text.split("${").skip(1)).filter_map(|rest| Some(rest.split_once('}')?.0.trim()));

        references.filter_map(|text| parse_reference(text).map(|(name, item)| SecretReference { text, name, item }))
    }

    /// The path and the item of each reference to a variable in the job's namespace.
    pub fn variable_items<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.secret_references().filter_map(move |reference| {
            let block =
                self.secret_blocks().iter().find(|block| block.text("Name") == reference.name && block.text("Provider") == "nomad")?;
            let named = block.get("Config").map_or("", |config| config.text("namespace"));
            (named.is_empty() || named == namespace).then(|| (block.text("Path").trim_matches('/'), reference.item))
        })
    }
}

/// Splits `secret.NAME.ITEM` and `secret.NAME["ITEM"]`.
fn parse_reference(reference: &str) -> Option<(&str, &str)> {
    let rest = reference.strip_prefix("secret.")?;
    rest.strip_suffix("\"]").map_or_else(|| rest.split_once('.'), |rest| rest.split_once("[\""))
}

fn texts_of<'a>(value: &'a ConfigValue, texts: &mut Vec<&'a str>) {
    match value {
        ConfigValue::String(text) => texts.push(text),
        ConfigValue::List(items) => items.iter().for_each(|item| texts_of(item, texts)),
        ConfigValue::Map(items) => items.values().for_each(|item| texts_of(item, texts)),
        _ => {}
    }
}

//! `environment` and `env_file`. The values that the cluster keeps count as the first lines of the project's env file.
//!
//! So a service whose `env_file` names that file gets all of them, and the file may be missing. After the first `env set` of a running
//! project, the next `up` replaces the services that use these values once, even if the values are the same.

use std::path::PathBuf;

use super::{Context, Group};
use crate::dotenv::{self, Format};
use crate::field::{Field, Fields};
use crate::interpolation::{self, Variables};
use crate::text::{Text, is_secret_name};

/// An item of `env_file` or `label_file`.
struct EnvFile<'a> {
    field: Field<'a>,
    path: PathBuf,
    is_required: bool,
    format: Format,
}

impl<'a> EnvFile<'a> {
    fn of(field: Field<'a>) -> Option<Self> {
        if !field.is_map() {
            return Some(Self { field, path: field.path()?, is_required: true, format: Format::Compose });
        }
        let fields = field.fields();
        let is_raw = fields.get("format").and_then(|format| format.choice(&["raw"])).is_some();
        let is_required = fields.get("required").and_then(|required| required.flag()).unwrap_or(true);
        let path = fields.require("path")?.path()?;
        Some(Self { field, path, is_required, format: if is_raw { Format::Raw } else { Format::Compose } })
    }

    fn is_missing(&self) -> bool {
        let sources = self.field.sources;
        !self.path.exists() && !sources.is_forbidden(&self.path) && !sources.is_omitted(&self.path)
    }

    fn read(&self, variables: &mut Variables) {
        let (sources, place) = (self.field.sources, self.field.place);
        if (self.is_required || !self.is_missing())
            && let Some(bytes) = sources.read_inside(&self.path, place)
        {
            dotenv::read(&self.path, &bytes, self.format, &sources.scope(place).variables, variables, sources);
        }
    }
}

pub fn convert(context: &Context<'_>, service: &Fields<'_>, group: &mut Group<'_>) {
    let mut of_files = read_with_stored_values(context, &service.items("env_file"));
    if context.options.preview.is_some() {
        // The files often have the values of production.
        for (name, text) in &mut of_files {
            if let Some(own) = context.variables.0.get(name) {
                *text = Text::marked(own, name, true);
            }
        }
    }
    let mut entries: Vec<(String, Text)> = Vec::new();
    for entry in service.entries("environment") {
        of_files.remove(entry.key);
        let text = if entry.is_null() { entry.sources.variable(entry.place, entry.key) } else { entry.marked().cloned() };
        if entry.node.is_plain && entry.node.text().is_some_and(is_changed_by_docker) {
            let message =
                format!("the value of {} is passed as it is written, but Docker would read it as a number, date or Boolean", entry.key);
            entry.warn(message, "put it in quotes");
        }
        if entry.key.is_empty() || entry.key.contains("${") {
            entry.error(format!("{:?} is not a name for a variable", entry.key), "only the form `- NAME=value` interpolates names");
        }
        entries.extend(text.map(|text| (entry.key.to_owned(), text)));
    }
    for (name, text) in of_files.into_iter().chain(entries) {
        if context.variables.0.get(&name) == Some(&text.value) {
            context.sources.note_use(&name);
        }
        let is_password = is_secret_name(&name) && !matches!(text.value.as_str(), "true" | "false");
        let value = if is_password { group.references.secret_text(&name, &text) } else { group.references.text(&text) };
        group.env.push((name, value));
    }
}

/// Like [`read_files`], but the project's env file has the stored values, and then need not exist.
fn read_with_stored_values(context: &Context<'_>, items: &[Field<'_>]) -> Variables {
    let stored = &context.variables.0;
    let mut variables = Variables::new();
    for file in items.iter().copied().filter_map(EnvFile::of) {
        let is_of_project = context.document.env_files.contains(&file.path);
        if is_of_project {
            variables.extend(interpolation::secrets(stored));
        }
        if !is_of_project || !file.is_missing() {
            file.read(&mut variables);
        } else if file.is_required && stored.is_empty() {
            let message = format!("{} does not exist", context.sources.name(&file.path));
            file.field.error(message, "create it, or store its values in the cluster with `pannier compose env set`");
        }
    }
    variables
}

/// Reads the files of `env_file` or `label_file`. A later one wins.
pub fn read_files(items: &[Field<'_>]) -> Variables {
    let mut variables = Variables::new();
    for file in items.iter().copied().filter_map(EnvFile::of) {
        file.read(&mut variables);
    }
    variables
}

/// Whether Compose turns this scalar without quotes into another text, such as `1.10` into `1.1`.
fn is_changed_by_docker(text: &str) -> bool {
    let has_digit = text.bytes().any(|byte| byte.is_ascii_digit());
    let is_exact = text.parse::<i64>().is_ok_and(|number| number.to_string() == text);
    let is_number = has_digit && !is_exact && text.replace('_', "").parse::<f64>().is_ok_and(|number| number.to_string() != text);
    let is_date = text.split('-').map(|part| part.parse::<u16>().map(|_| part.len()).ok()).eq([Some(4), Some(2), Some(2)]);
    let is_hexadecimal = text.strip_prefix("0x").is_some_and(|digits| u64::from_str_radix(digits, 16).is_ok());
    is_number || is_date || is_hexadecimal || matches!(text, "True" | "TRUE" | "False" | "FALSE")
}

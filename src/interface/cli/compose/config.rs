//! The parts of a project that `compose config` lists, and the merged files as YAML or JSON.

use clap::{Args, ValueEnum};
use serde_json::Value;

use super::{ProjectFlags, docker_name, flags};
use crate::jobs::jobspec_input::report;
use crate::output::{print_bytes, print_json};
use pannier_compose::Options;

#[derive(Args)]
#[group(multiple = false)]
pub struct ConfigFlags {
    /// Print the merged files with the values of their variables, secret ones included, instead of the job
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// Print the names of the active services
    #[arg(long)]
    services: bool,
    /// Print the names of the declared volumes
    #[arg(long)]
    volumes: bool,
    /// Print the names of the declared networks
    #[arg(long)]
    networks: bool,
    /// Print the names of the profiles
    #[arg(long)]
    profiles: bool,
    /// Print the image of each service
    #[arg(long)]
    images: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Yaml,
    Json,
}

impl ConfigFlags {
    /// Otherwise the command prints the job.
    pub fn are_used(&self) -> bool {
        self.format.is_some() || self.services || self.volumes || self.networks || self.profiles || self.images || docker_name::is_active()
    }

    pub fn print(&self, project: &ProjectFlags, is_quiet: bool) -> anyhow::Result<()> {
        let options = Options { skips_binds: true, ..project.options(&[])? };
        let (project, merged) =
            pannier_compose::load_configuration(&options).map_err(|problems| report("the Compose project", &problems))?;
        flags::print_warnings(&project);
        let keys = |kind: &str| merged[kind].as_object().into_iter().flatten().map(|(key, _)| key.clone()).collect();
        let lines: Vec<String> = match self {
            _ if is_quiet => Vec::new(),
            Self { services: true, .. } => project.services.into_iter().map(|service| service.name).collect(),
            Self { images: true, .. } => project.services.into_iter().map(|service| service.image).collect(),
            Self { volumes: true, .. } => keys("volumes"),
            Self { networks: true, .. } => keys("networks"),
            Self { profiles: true, .. } => project.profiles,
            Self { format: Some(Format::Json), .. } => return print_json(&merged),
            _ => yaml(&merged),
        };
        Ok(print_bytes(lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect::<String>().as_bytes())?)
    }
}

/// The lines of a value in block style.
fn yaml(value: &Value) -> Vec<String> {
    let is_nested =
        |value: &Value| value.as_object().is_some_and(|map| !map.is_empty()) || value.as_array().is_some_and(|list| !list.is_empty());
    match value {
        Value::Object(map) if is_nested(value) => {
            let entry = |(key, value): (&String, &Value)| match is_nested(value) {
                true => [format!("{}:", scalar(key))].into_iter().chain(yaml(value).into_iter().map(|line| format!("  {line}"))).collect(),
                false => vec![format!("{}: {}", scalar(key), yaml(value).concat())],
            };
            map.iter().flat_map(entry).collect()
        }
        Value::Array(items) if is_nested(value) => {
            let marked = |(index, line): (usize, String)| format!("{} {line}", if index == 0 { '-' } else { ' ' });
            items.iter().flat_map(|item| yaml(item).into_iter().enumerate().map(marked)).collect()
        }
        Value::String(text) => vec![scalar(&text.replace('$', "$$"))],
        other => vec![other.to_string()],
    }
}

/// Without quotes where no reader takes the text for anything else.
fn scalar(text: &str) -> String {
    let is_word = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"].iter().any(|word| text.eq_ignore_ascii_case(word));
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
        && !text.ends_with(':')
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-./:@=".contains(letter));
    if is_plain && !is_word { text.to_owned() } else { Value::from(text).to_string() }
}

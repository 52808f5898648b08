//! The output formats of a variable.

use anyhow::{Context as _, anyhow};
use clap::{Args, ValueEnum};

use crate::nomad;
use crate::output::print_verbatim;
use crate::output::{print_bytes, print_json};
use crate::style::Style;
use crate::table::{Pairs, section};
use crate::terminal::Stream;
use crate::time;
use pannier_template::{Options, Template};
use pannier_wire::types::variable::Variable;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Nothing
    None,
    Table,
    Json,
    /// A specification for `var put`
    Hcl,
    /// The output of -template
    GoTemplate,
}

#[derive(Args)]
pub struct FormatArgs {
    /// Output format [default: text on a terminal, otherwise json]
    #[arg(long, value_name = "FORMAT", value_enum, hide_default_value = true)]
    out: Option<Format>,
    /// Go template for -out=go-template, such as '{{.Items.password}}'
    #[arg(long, value_name = "TEMPLATE")]
    template: Option<String>,
}

impl FormatArgs {
    /// `None` means that the command prints its default text for a terminal.
    pub fn chosen(&self) -> Option<Format> {
        self.requested().or((!Stream::Output.is_terminal()).then_some(Format::Json))
    }

    /// The format that the flags ask for.
    pub fn requested(&self) -> Option<Format> {
        self.out.or(self.template.as_ref().map(|_| Format::GoTemplate))
    }

    pub fn print(&self, format: Format, variable: &Variable, style: Style) -> anyhow::Result<()> {
        match format {
            Format::None => Ok(()),
            Format::Table => Ok(print_verbatim(&table(variable, Style { width: None, ..style }))?),
            Format::Json => print_json(variable),
            Format::Hcl => Ok(print_verbatim(&hcl(variable))?),
            Format::GoTemplate => {
                let source = self.template.as_deref().ok_or_else(|| anyhow!("-out=go-template needs -template"))?;
                Ok(print_bytes(&rendered(source, variable)?)?)
            }
        }
    }
}

pub fn rendered(source: &str, value: &impl serde::Serialize) -> anyhow::Result<Vec<u8>> {
    let template = Template::parse(source, &Options::default()).context("-template")?;
    let mut text = template.render_value(&serde_json::to_value(value)?).context("-template")?;
    if !text.ends_with(b"\n") || nomad::is_active() {
        text.push(b'\n');
    }
    Ok(text)
}

fn table(variable: &Variable, style: Style) -> String {
    let mut facts = Pairs::default();
    facts.add("Namespace", &variable.namespace);
    facts.add("Path", &variable.path);
    facts.add("Create Time", time::at(variable.create_time));
    if variable.modify_time != variable.create_time {
        facts.add("Modify Time", time::at(variable.modify_time));
    }
    facts.add("Check Index", variable.modify_index);
    if let Some(lock) = &variable.lock {
        facts.add("Lock TTL", &lock.ttl);
    }
    let width = variable.items.iter().flatten().map(|(key, _)| key.chars().count()).max().unwrap_or(0);
    let items = variable.items.iter().flatten().map(|(key, value)| format!("{key:width$} = {value}"));
    format!("{}\n{}", facts.render(style), section(style, "Items", &items.collect::<Vec<_>>().join("\n"))).trim_end().to_owned()
}

pub fn hcl(variable: &Variable) -> String {
    let Variable { namespace, path, create_index, modify_index, .. } = variable;
    let items: Vec<_> = variable.items.iter().flatten().collect();
    let is_plain = |key: &str| {
        key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    // Names in a block cannot be quoted.
    let is_block = items.iter().all(|(key, _)| is_plain(key));
    let lines = items.iter().map(|(key, value)| match is_block {
        true => format!("  {key} = {}\n", quoted(value)),
        false => format!("  {} = {}\n", quoted(key), quoted(value)),
    });
    format!(
        "namespace    = {}\npath         = {}\ncreate_index = {create_index}\n# What `var put` expects to find\nmodify_index = {modify_index}\n\n\
         items {}{{\n{}}}",
        quoted(namespace),
        quoted(path),
        if is_block { "" } else { "= " },
        lines.collect::<String>()
    )
}

fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t");
    format!("\"{}\"", escaped.replace("${", "$${").replace("%{", "%%{"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::specification::from_hcl;

    fn variable(items: &[(&str, &str)]) -> Variable {
        let items = items.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Variable {
            namespace: "default".into(),
            path: "app/db".into(),
            create_index: 3,
            modify_index: 7,
            items: Some(items),
            ..Default::default()
        }
    }

    #[test]
    fn a_variable_is_read_as_it_was_printed() {
        for items in [&[("user", "a\"b\\c\n${x} %{ y }\té")][..], &[("a.b", "c"), ("$", "")]] {
            let variable = variable(items);
            assert_eq!(from_hcl::<Variable>(&hcl(&variable), "a.hcl").unwrap(), variable, "{}", hcl(&variable));
        }
    }

    #[test]
    fn templates_see_the_apis_names() {
        let text = rendered("{{.Path}}{{range $k, $v := .Items}} {{$k}}={{$v}}{{end}}", &variable(&[("a", "1"), ("b", "2")])).unwrap();
        assert_eq!(text, b"app/db a=1 b=2\n");
        assert!(rendered("{{.Path", &variable(&[])).is_err());
    }

    #[test]
    fn the_table_shows_metadata_and_items() {
        let text = table(&Variable { items: Some(BTreeMap::from([("user".into(), "a".into())])), ..variable(&[]) }, Style::PLAIN);
        assert!(
            text.contains("Path        = app/db\n") && text.contains("Check Index = 7\n") && text.ends_with("\nItems\nuser = a"),
            "{text}"
        );
    }
}

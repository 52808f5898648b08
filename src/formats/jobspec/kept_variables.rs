//! The values of a jobspec's variables in the form in which they are stored with the job. With them, the job can be read from its source
//! again.

use std::collections::{BTreeMap, BTreeSet};

use hcl_edit::Span as _;

use super::hcl::variables::{DeclaredVariable, VariableFile, VariableSources};
use super::syntax;
use pannier_config::diagnostic::Source;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptVariables {
    /// Plain values from the environment and flags. Clients have to quote them.
    pub flags: BTreeMap<String, String>,
    /// Lines of the form `name = value`, without the names in `flags`.
    pub text: String,
}

impl KeptVariables {
    /// Removes the values that were meant for other jobs.
    pub fn retain(&mut self, declared: &[DeclaredVariable]) {
        let is_declared = |name: &String| declared.iter().any(|variable| variable.name == *name);
        self.flags.retain(|name, _| is_declared(name));
        let file = VariableFile { name: String::new(), text: format!("{}\n", self.text) };
        match assignments(&file) {
            Some(all) if all.iter().all(|(name, _)| is_declared(name)) => {}
            all => {
                let own = all.into_iter().flatten().filter(|(name, _)| is_declared(name));
                self.text = own.map(|(name, value)| format!("{name} = {}", value.trim())).collect::<Vec<_>>().join("\n");
            }
        }
    }
}

impl VariableFile {
    /// The variables that it sets. An invalid file sets none.
    pub fn names(&self) -> Vec<String> {
        assignments(self).into_iter().flatten().map(|(name, _)| name).collect()
    }
}

/// `structured`: the variables with lists or objects as values.
pub fn of(sources: &VariableSources, structured: &BTreeSet<String>) -> KeptVariables {
    let in_files: Option<Vec<_>> = sources.files.iter().map(assignments).collect();
    // Invalid files have been rejected before.
    let in_files: BTreeMap<String, String> = in_files.into_iter().flatten().flatten().collect();
    // Files take precedence over the environment, and flags over files.
    let of_environment = sources.env.iter().filter(|(name, _)| !in_files.contains_key(*name));
    let given = of_environment.chain(sources.flags.iter().map(|(name, text)| (name, text)));
    let given: BTreeMap<String, String> = given.map(|(name, text)| (name.clone(), text.clone())).collect();
    let (expressions, flags): (BTreeMap<_, _>, BTreeMap<_, _>) = given.into_iter().partition(|(name, _)| structured.contains(name));
    let is_overridden = in_files.keys().any(|name| expressions.contains_key(name) || flags.contains_key(name));
    if let ([file], true, false) = (sources.files.as_slice(), expressions.is_empty(), is_overridden)
        && !file.is_json()
    {
        // The unchanged file, which keeps the author's comments.
        return KeptVariables { flags, text: file.text.trim_end().to_owned() };
    }
    let all = in_files.into_iter().filter(|(name, _)| !flags.contains_key(name)).chain(expressions).collect::<BTreeMap<_, _>>();
    let lines: Vec<String> = all.iter().map(|(name, value)| format!("{name} = {}", value.trim())).collect();
    KeptVariables { flags, text: lines.join("\n") }
}

/// The names and the source texts of their values. `None`: the file is invalid.
fn assignments(file: &VariableFile) -> Option<Vec<(String, String)>> {
    if file.is_json() {
        let values: serde_json::Map<String, serde_json::Value> = serde_json::from_str(&file.text).ok()?;
        // JSON is valid HCL, except for template sequences, which have to be escaped.
        let literal = |value: serde_json::Value| value.to_string().replace("${", "$${").replace("%{", "%%{");
        return Some(values.into_iter().map(|(name, value)| (name, literal(value))).collect());
    }
    let body = syntax::parse(&Source::new(&file.name, &file.text)).ok()?;
    let text_of = |attribute: &hcl_edit::structure::Attribute| {
        Some((attribute.key.as_str().to_owned(), file.text.get(attribute.value.span()?)?.to_owned()))
    };
    body.attributes().map(text_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Input, parse};

    const SOURCE: &str = r#"
variable "image" { type = string }
variable "zones" { type = list(string) }
variable "size" { default = { cpu = 1 } }
variable "label" { default = "" }
job "x" {
  datacenters = var.zones
  meta = { image = var.image, cpu = var.size.cpu, label = var.label }
  group "g" {
    task "t" { driver = "mock_driver" }
  }
}"#;

    fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
        list.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    fn file(name: &str, text: &str) -> VariableFile {
        VariableFile { name: name.to_owned(), text: text.to_owned() }
    }

    fn read(sources: &VariableSources) -> crate::Parsed {
        let parsed = parse(&Input { source: SOURCE, file: "x.hcl", variables: sources, files: None });
        parsed.unwrap_or_else(|problems| panic!("{}", problems[0].render(false)))
    }

    #[test]
    fn source_and_kept_values_make_the_same_job() {
        let json = r#"{"zones": ["a ${b}"], "image": "old", "label": "j"}"#;
        for sources in [
            VariableSources { flags: pairs(&[("zones", r#"["a","b"]"#), ("image", "web:1"), ("label", "[x]")]), ..Default::default() },
            VariableSources {
                env: pairs(&[("size", "{ cpu = 7 }"), ("image", "web:2")]).into_iter().collect(),
                files: vec![file("a.hcl", "zones = [\n  \"a\", # first\n]\nimage = \"x\""), file("b.tfvars.json", json)],
                ..Default::default()
            },
            VariableSources { files: vec![file("x.tfvars", json)], ..Default::default() },
            VariableSources { files: vec![file("a.hcl", "# mine\nzones = [\"z\"]\nimage = <<E\nx\nE\n")], ..Default::default() },
        ] {
            let first = read(&sources);
            let kept = &first.variables;
            // Combined in the same way as in the web interface.
            let quoted: String = kept.flags.iter().map(|(name, text)| format!("{name}=\"{text}\"\n")).collect();
            let again = VariableSources { files: vec![file("variables.hcl", &format!("{quoted}{}", kept.text))], ..Default::default() };
            assert_eq!(read(&again).job, first.job, "{kept:?}");
        }
    }

    #[test]
    fn a_file_alone_keeps_its_comments() {
        let sources = VariableSources { files: vec![file("a.hcl", "# mine\nzones = [\"z\"]\nimage = \"i\"\n")], ..Default::default() };
        assert_eq!(read(&sources).variables.text, "# mine\nzones = [\"z\"]\nimage = \"i\"");
    }
}

mod anonymous;
mod bad_input;
mod binds;
mod confinement;
mod defaults;
mod judge;
mod keys;
mod mapping;
mod networks;
mod releases;
mod selection;
mod site_env;
mod sites;
mod stored_values;
mod texts;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use crate::{Options, Project, Severity, load};

/// A project named `shop` in a temporary directory.
struct Directory {
    parent: tempfile::TempDir,
    options: Options,
}

impl Directory {
    fn new(compose: &str) -> Self {
        let parent = tempfile::tempdir().unwrap();
        let options = Options { working_directory: parent.path().join("shop"), ..Options::default() };
        Self { parent, options }.with("compose.yaml", compose)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.parent.path().join("shop").join(name)
    }

    fn with(self, name: &str, content: impl AsRef<[u8]>) -> Self {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
        self
    }

    fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.options.environment.insert(name.to_owned(), value.to_owned());
        self
    }

    fn project(&self) -> Project {
        load(&self.options)
            .unwrap_or_else(|problems| panic!("{}", problems.iter().map(|problem| problem.render(false)).collect::<String>()))
    }

    /// The first line of each error.
    fn errors(&self) -> Vec<String> {
        let problems = load(&self.options).map(|_| ()).expect_err("the project has errors");
        let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);
        errors.map(|problem| problem.render(false).lines().next().unwrap().to_owned()).collect()
    }
}

/// A group in the API's form.
fn group(project: &Project, name: &str) -> Value {
    let id = &project.service(name).unwrap().job;
    let text = project.jobspecs().into_iter().find(|jobspec| jobspec.id == *id).unwrap().text;
    let parsed = pannier_jobspec::parse_hcl(&text, "job", &Default::default()).unwrap();
    let job = pannier_jobspec::json::job_to_value(&parsed.job);
    job["TaskGroups"].as_array().unwrap().iter().find(|group| group["Name"] == name).unwrap().clone()
}

/// The task of a service, after the node has replaced its references.
fn task(project: &Project, name: &str) -> Value {
    let task = group(project, name)["Tasks"][0].clone();
    let variable = project.variables.iter().find(|variable| variable.path.ends_with(&format!("/{name}")));
    let items = variable.into_iter().flat_map(|variable| &variable.items);
    let mut known: BTreeMap<String, String> = items.map(|(key, value)| (format!("secret.env.{key}"), value.clone())).collect();
    known.extend(task["Meta"]["dollar"].as_str().map(|dollar| ("NOMAD_META_dollar".to_owned(), dollar.to_owned())));
    resolved(task, &known)
}

/// Fails at a reference that the converter has not made: the node might replace it.
fn resolved(value: Value, known: &BTreeMap<String, String>) -> Value {
    match value {
        Value::String(text) => {
            let mut parts = text.split("${");
            let first = parts.next().unwrap().to_owned();
            let replaced = parts.map(|part| part.split_once('}').map(|(name, rest)| format!("{}{rest}", known[name])).unwrap());
            replaced.fold(first, |text, part| text + &part).into()
        }
        Value::Array(items) => items.into_iter().map(|item| resolved(item, known)).collect(),
        Value::Object(entries) => {
            let entry = |(key, item): (String, Value)| if key == "Templates" { (key, item) } else { (key, resolved(item, known)) };
            Value::Object(entries.into_iter().map(entry).collect())
        }
        other => other,
    }
}

fn warnings(project: &Project) -> String {
    project.warnings.iter().map(|warning| warning.render(false)).collect()
}

//! Parses job files and Compose projects, with the same result as `job run` and `compose up`.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::files::JobFiles;
use super::recognition::Candidate;
use super::{Object, Reader, Reading, has_errors};
use crate::plan::ApplyObject;
use pannier_compose::{Confinement, Jobspec, Project};
use pannier_config::{Diagnostic, Severity};
use pannier_jobspec::json::shape::{is_api_job, json_names_node_pool, names_node_pool};
use pannier_jobspec::{Input, Parsed, VariableSources};
use pannier_model::pushed_image::short_name;

/// A longer source is not stored with the job.
const MAX_SOURCE_BYTES: usize = 1_000_000;

/// It replaces the path of a source's checkout in values such as `${PWD}`. That path differs at each fetch, and would restart the service.
const FIXED_ROOT: &str = "/repository";

impl Reader<'_> {
    pub(super) fn read_job(&mut self, candidate: &Candidate<'_>, text: &str, reading: &mut Reading) {
        let files = JobFiles {
            files: &self.files,
            directory: candidate.path.parent().unwrap_or(&self.files.root),
            shell: self.options.shell.as_ref(),
            used: RefCell::default(),
            digest: RefCell::new(Sha256::new_with_prefix(text)),
        };
        let is_json = is_api_job(text);
        let parsed = if is_json {
            pannier_jobspec::json::job_from_slice(text.as_bytes(), &candidate.name)
        } else {
            pannier_jobspec::parse(&Input { source: text, file: &candidate.name, variables: &self.variables, files: Some(&files) })
        };
        reading.used = files.used.into_inner();
        let digest = files.digest.into_inner();
        let mut parsed = match parsed {
            Ok(parsed) => parsed,
            Err(problems) => return reading.problems.extend(problems),
        };
        for variable in &parsed.declared_variables {
            self.declared.insert(variable.name.clone());
            self.directory.secrets.add(&variable.name, &variable.text, variable.is_sensitive);
        }
        // Whoever may read the job sees its source, and must not see the values of other jobs.
        parsed.variables.retain(&parsed.declared_variables);
        let names_pool = if is_json { json_names_node_pool(text) } else { names_node_pool(&parsed.as_written) };
        let (mut object, problems) = self.job(candidate, parsed, text, names_pool);
        reading.problems = problems;
        if !has_errors(&reading.problems) {
            let values = object.parsed.as_ref().map(|parsed| json!([parsed.variables.flags, parsed.variables.text]));
            object.digest = digest.chain_update(values.unwrap_or_default().to_string()).finalize().into();
            reading.objects.push(object);
        }
    }

    pub(super) fn read_project(&mut self, candidate: &Candidate<'_>, is_default: bool, reading: &mut Reading) {
        let mut options = self.project_options(candidate.path, is_default);
        if !self.options.withheld.is_empty() {
            let names = [pannier_compose::project_name(&options), self.options.preview.as_ref().map(|preview| preview.template.clone())];
            if let Some(message) = names.iter().flatten().find_map(|name| self.options.withheld.get(name)) {
                return reading.problems.push(super::error(&candidate.name, message.as_str()));
            }
        }
        if let Some(name) = pannier_compose::project_name(&options) {
            options.target = self.options.projects.get(&name).cloned().unwrap_or_default();
            if options.target.defaults.is_none() {
                self.directory.undecided_projects.insert(name);
            }
        }
        let project = match pannier_compose::load(&options) {
            Ok(project) => project,
            Err(mut problems) => {
                // The reader of a source's failure is not in the project's directory.
                let name = self
                    .options
                    .preview
                    .as_ref()
                    .map(|preview| preview.template.clone())
                    .or_else(|| pannier_compose::project_name(&options));
                for help in problems.iter_mut().filter_map(|problem| problem.help.as_mut()) {
                    name.iter()
                        .for_each(|name| *help = help.replace("compose env set`", &format!("compose env set -p {name} NAME=VALUE`")));
                }
                reading.invalid_project = name;
                return add_problems(candidate, problems, reading);
            }
        };
        let jobspecs = project.jobspecs();
        if jobspecs.is_empty() {
            reading.reason = Some("the project has no active service".to_owned());
        }
        let Project { services, variables, warnings, files, definition, .. } = project;
        let definition = Arc::new(definition);
        reading.used = files;
        add_problems(candidate, warnings, reading);
        for service in services.iter().filter(|service| service.build.is_some()) {
            let message = format!("only `pannier compose up` builds images, so the nodes must be able to get {}", service.image);
            reading.problems.push(Diagnostic::without_position(Severity::Warning, "apply", &candidate.name, message));
        }
        let built = services.iter().filter(|service| service.build.is_some() && short_name(&service.image).ends_with(":latest"));
        let built_services: Vec<String> = built.map(|service| service.name.clone()).collect();
        let checkout = self.files.root.to_str().filter(|_| self.options.shell.is_none());
        let fixed = |text: &str| checkout.map_or_else(|| text.to_owned(), |checkout| text.replace(checkout, FIXED_ROOT));
        // The job of the global services goes first, because the other one may depend on it.
        for Jobspec { id, text } in jobspecs.into_iter().rev() {
            let text = fixed(&text);
            let parsed = match pannier_jobspec::parse_hcl(&text, &candidate.name, &VariableSources::default()) {
                Ok(parsed) => parsed,
                Err(problems) => return reading.problems.extend(problems),
            };
            let names_pool = names_node_pool(&parsed.as_written);
            reading.problems.extend(self.operator_paths_error(candidate, &parsed));
            // The conversion has reported the job's problems, with the lines of the Compose file.
            let (mut object, _) = self.job(candidate, parsed, &text, names_pool);
            let prefix = format!("nomad/jobs/{id}/");
            for variable in variables.iter().filter(|variable| variable.path.starts_with(&prefix)) {
                let mut items = variable.items.clone();
                items.values_mut().for_each(|value| *value = fixed(value));
                object.content.variables.insert(variable.path.clone(), items);
            }
            object.digest = Sha256::new_with_prefix(&text).chain_update(json!(object.content.variables).to_string()).finalize().into();
            object.definition = Some(Arc::clone(&definition));
            object.built_services.clone_from(&built_services);
            reading.objects.push(object);
        }
    }

    /// As if `compose up` ran in the file's directory.
    fn project_options(&self, path: &Path, is_default: bool) -> pannier_compose::Options {
        let root = &self.files.root;
        let directory = path.parent().unwrap_or(root);
        let mut environment = self.options.shell.as_ref().map(|shell| shell.environment.clone()).unwrap_or_default();
        environment.insert("PWD".to_owned(), directory.display().to_string());
        let preview = self.options.preview.as_ref();
        environment.extend(preview.into_iter().flat_map(|preview| preview.environment.clone()));
        pannier_compose::Options {
            name: preview.map(|preview| preview.project.clone()),
            preview: preview.map(|preview| pannier_compose::Preview { host: preview.host.clone(), template: preview.template.clone() }),
            working_directory: directory.to_owned(),
            files: if is_default { Vec::new() } else { vec![path.to_owned()] },
            environment,
            default_name: self.options.root_name.clone().filter(|_| directory == root.as_path()),
            confinement: Some(Confinement {
                root: root.clone(),
                sees_machine: self.options.shell.is_some(),
                omissions: self.options.omissions.clone(),
            }),
            ..pannier_compose::Options::default()
        }
    }

    /// Whoever can push to a repository must not become root on a node, even if root owns the source.
    fn operator_paths_error(&self, candidate: &Candidate<'_>, parsed: &Parsed) -> Option<Diagnostic> {
        if self.options.shell.is_some() {
            return None;
        }
        let group = parsed.job.groups.iter().find(|group| group.has_operator_paths())?;
        if group.has_operator_privileges() {
            let message = format!(
                "{:?} has `operator_privileges`, which a Git source may not use; let the node allow the privileges, and run \
                 `pannier compose up` once as root on it: see `pannier docs containers`",
                &*group.name
            );
            return Some(super::error(&candidate.name, message));
        }
        let message = format!(
            "{:?} mounts paths of its node with `operator_paths`, which a Git source may not use; in a Compose file, add \
             `x-pannier: {{binds: volumes}}`, and run `pannier compose stop` and `pannier compose up` once as root on the node; \
             for other paths, see `pannier docs containers`",
            &*group.name
        );
        Some(super::error(&candidate.name, message))
    }

    /// The object, still without its digest, and the problems of the job.
    fn job(&self, candidate: &Candidate<'_>, mut parsed: Parsed, source: &str, names_pool: bool) -> (Object, Vec<Diagnostic>) {
        if !parsed.as_written["Namespace"].is_string() && &*parsed.job.key.namespace == "default" {
            parsed.job.key.namespace = self.directory.namespace.as_str().into();
        }
        let mut problems = std::mem::take(&mut parsed.warnings);
        problems.append(&mut parsed.unknown_fields);
        problems.extend(self.operator_paths_error(candidate, &parsed));
        problems.extend(parsed.locate(&pannier_jobspec::validate(&parsed.job)));
        let mut job = pannier_jobspec::json::job_to_value(&parsed.job);
        if !names_pool {
            // The servers fill in the default pool of the namespace.
            job["NodePool"] = "".into();
        }
        let mut object = Object::new(ApplyObject { file: candidate.name.clone(), job, ..ApplyObject::default() }, [0; 32]);
        if source.len() <= MAX_SOURCE_BYTES {
            let (format, kept) = (if parsed.as_written.is_null() { "json" } else { "hcl2" }, &parsed.variables);
            object.submission = json!({"Source": source, "Format": format, "VariableFlags": kept.flags, "Variables": kept.text});
        }
        object.job = Some(parsed.job.key.clone());
        object.reported = problems.iter().map(|problem| problem.message.clone()).collect();
        parsed.as_written = Value::Null;
        object.parsed = Some(Box::new(parsed));
        (object, problems)
    }
}

/// Some problems of a project name no file.
fn add_problems(candidate: &Candidate<'_>, problems: Vec<Diagnostic>, reading: &mut Reading) {
    for mut problem in problems {
        if problem.file.is_empty() {
            problem.file.clone_from(&candidate.name);
        }
        reading.problems.push(problem);
    }
}

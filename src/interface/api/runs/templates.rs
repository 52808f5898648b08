//! Divides the runs of a batch of images into shared job templates and their own parameters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::parameters::{input_of, texts};
use super::specification;
use crate::ApiError;
use crate::call::Call;
use crate::jobs::privileges;
use pannier_model::batch::MAX_TEMPLATES;
use pannier_model::run::{IMAGE_RUNS, RunParameters, RunSpec};
use pannier_model::run_text::Literal;
use pannier_model::{Job, Text};
use pannier_state::State;
use pannier_wire::types::run::RunRequest;

/// The templates of one request.
pub(super) struct Templates<'a> {
    call: &'a Call,
    state: &'a State,
    namespace: &'a str,
    defaults: &'a RunRequest,
    numbers: BTreeMap<Shape, usize>,
    pub jobs: Vec<Job>,
    pub warnings: BTreeSet<String>,
}

const PLACEHOLDER_COMMAND: &str = "false";

/// Runs with the same shape share a template.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    /// The fields that parameters cannot change.
    fixed: RunRequest,
    /// An empty parameter stands for the value of the template, so a run without a command needs a template without one.
    has_command: bool,
    has_stdin: bool,
}

impl Shape {
    fn of(request: RunRequest) -> Self {
        let (has_command, has_stdin) = (!request.command.is_empty(), !request.stdin.is_empty());
        let fixed = with_parameters_of(request, RunRequest::default());
        Self { fixed, has_command, has_stdin }
    }

    /// The template has the parameters of the defaults, so that they are stored only once.
    fn template(&self, defaults: &RunRequest) -> RunRequest {
        let mut template = with_parameters_of(self.fixed.clone(), defaults.clone());
        if !self.has_command {
            template.command.clear();
        }
        // A process cannot do without a command. Each run that differs from the defaults has its own.
        if template.image.is_empty() && template.command.is_empty() {
            template.command = vec![PLACEHOLDER_COMMAND.to_owned()];
        }
        if !self.has_stdin {
            template.stdin.clear();
        }
        template
    }
}

fn with_parameters_of(request: RunRequest, other: RunRequest) -> RunRequest {
    let RunRequest { command, env, meta, stdin, inputs, input_directories, idempotency_token, .. } = other;
    RunRequest { command, env, meta, stdin, inputs, input_directories, idempotency_token, ..request }
}

impl<'a> Templates<'a> {
    pub fn new(call: &'a Call, state: &'a State, namespace: &'a str, defaults: &'a RunRequest) -> Self {
        Self { call, state, namespace, defaults, numbers: BTreeMap::new(), jobs: Vec::new(), warnings: BTreeSet::new() }
    }

    /// Checks the job of a run, and returns what distinguishes it from its template.
    pub fn add_run(&mut self, request: RunRequest) -> Result<RunParameters, ApiError> {
        let input = input_of(self.state, self.namespace, &request)?;
        let mut parameters = own_parameters(&request, input, self.defaults);
        let number = self.number_of(Shape::of(request))?;
        parameters.template = number as u32;
        self.check(&self.jobs[number].image_run(RunParameters { id: IMAGE_RUNS.into(), ..parameters.clone() }, None, None))?;
        Ok(parameters)
    }

    fn number_of(&mut self, shape: Shape) -> Result<usize, ApiError> {
        if let Some(number) = self.numbers.get(&shape) {
            return Ok(*number);
        }
        let number = self.jobs.len();
        if number == MAX_TEMPLATES {
            return Err(ApiError::bad_request(format!(
                "a batch can have at most {MAX_TEMPLATES} combinations of the fields other than Command, Env, Meta, Stdin and the inputs; \
                 start several batches"
            )));
        }
        let request = shape.template(self.defaults);
        let parsed = specification::parse(self.call, IMAGE_RUNS, &request)?;
        let spec = RunSpec { literal: Literal::Everything, ..input_of(self.state, self.namespace, &request)? };
        self.jobs.push(Job { run: Some(Arc::new(spec)), ..parsed.job });
        self.warnings.extend(parsed.warnings);
        self.numbers.insert(shape, number);
        Ok(number)
    }

    /// The checks of a registration that parameters can affect. Metadata can name a project, for example.
    fn check(&self, job: &Job) -> Result<(), ApiError> {
        let errors = pannier_jobspec::validate(job).into_iter().filter(pannier_jobspec::Problem::is_error);
        let mut problems: Vec<String> = errors.map(|problem| problem.to_string()).collect();
        if problems.is_empty() {
            privileges::require(&self.call.principal, self.state, job)?;
            problems.extend(self.state.namespace_problems(job));
            problems.extend(self.call.api.server.problems(job));
        }
        if problems.is_empty() { Ok(()) } else { Err(ApiError::bad_request(specification::with_request_fields(&problems.join("\n")))) }
    }
}

/// The parameters of a run, without those that it shares with the defaults.
fn own_parameters(request: &RunRequest, input: RunSpec, defaults: &RunRequest) -> RunParameters {
    let own = |all: &BTreeMap<String, String>, shared: &BTreeMap<String, String>| {
        let mut own = texts(all);
        own.retain(|key, value| shared.get(&**key).is_none_or(|shared| **shared != **value));
        own
    };
    let RunSpec { mut inputs, mut input_directories, stdin, .. } = input;
    let files = own(&request.inputs, &defaults.inputs);
    let directories = own(&request.input_directories, &defaults.input_directories);
    inputs.retain(|name, _| files.contains_key(name) || directories.contains_key(name));
    input_directories.retain(|name| directories.contains_key(name));
    let command: &[String] = if request.command == defaults.command { &[] } else { request.command.as_slice() };
    RunParameters {
        command: command.iter().map(|word| Text::from(word.as_str())).collect(),
        env: own(&request.env, &defaults.env),
        meta: own(&request.meta, &defaults.meta),
        stdin: if request.stdin == defaults.stdin { Vec::new() } else { stdin },
        inputs,
        input_directories,
        ..RunParameters::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::runs::entries::Defaults;

    fn defaults() -> Defaults {
        Defaults::read(json!({"Image": "alpine", "Command": ["sh"], "Env": {"A": "1"}, "Stdin": "script"})).unwrap()
    }

    fn request(entry: Value) -> RunRequest {
        defaults().complete(entry, "default").unwrap()
    }

    #[test]
    fn runs_that_differ_only_in_parameters_share_a_template() {
        let plain = Shape::of(request(json!({})));
        assert_eq!(plain, Shape::of(request(json!({"Env": {"N": "2"}, "Command": ["cat"], "Stdin": "x", "IdempotencyToken": "t"}))));
        assert_ne!(plain, Shape::of(request(json!({"MemoryMB": 64}))));
        assert_eq!(plain.template(&defaults().request), defaults().request);

        let emptied = Shape::of(request(json!({"Command": [], "Stdin": ""}))).template(&defaults().request);
        assert!(emptied.command.is_empty() && emptied.stdin.is_empty());
    }

    #[test]
    fn the_parameters_have_nothing_of_the_defaults() {
        let request = request(json!({"Env": {"N": "2"}}));
        let input = input_of(&State::default(), "default", &request).unwrap();
        let expected = RunParameters { env: [("N".into(), "2".into())].into(), ..RunParameters::default() };
        assert_eq!(own_parameters(&request, input, &defaults().request), expected);
    }
}

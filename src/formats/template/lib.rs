//! Go's template language with the functions that jobspecs use, as a pure function.
//!
//! A [`Template`] is parsed once. This finds mistakes, with their line and column. [`Template::render`] takes the known [`Responses`]. It
//! returns the text, or the queries that have no response yet. The queries of a template can depend on the responses to others, so the
//! caller fetches the missing answers and renders again until it gets a text. Later it renders again whenever a response changes.
//!
//! The module does no I/O. Each run has limits for time, memory and stack: see `limits.rs`.
//!
//! - `syntax/`: parses a template to a syntax tree, and resolves functions and variables.
//! - `run.rs`: evaluates the tree.
//! - `functions/`: one table of functions in each file. To add a function, add it to a table.
//! - `format/`: prints values like Go; `printf`, JSON, YAML and TOML.
//! - `output.rs`: the data and functions of templates that format a command's output.
//! - `responses.rs`: the interface to the caller.
//! - `environment.rs`: reads environment variables from a rendered text.

mod environment;
mod error;
mod format;
mod functions;
mod limits;
mod literal_queries;
mod output;
pub mod paths;
mod responses;
mod run;
pub mod site_env;
mod syntax;
mod value;

use std::fmt;

pub use environment::{EnvironmentError, environment};
pub use error::TemplateError;
pub use literal_queries::SharedVariables;
pub use responses::{Key, Node, Parameters, Query, QueryResponse, Responses, Scope, Secret, ServiceInstance, ServiceName, Variable};

use error::Fault;
use functions::Function;
use pannier_util::clock::Timestamp;
use run::Run;
use syntax::tree::Tree;
use value::Value;

/// Converts the first document of a YAML text to JSON.
pub fn yaml_to_json(text: &str) -> Result<String, String> {
    format::json::write(&format::yaml::read(text)?, format::json::Style::default())
}

/// Options for parsing and rendering a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub left_delimiter: String,
    pub right_delimiter: String,
    /// Whether `.name` fails if the map has no such key. Otherwise it is `<no value>`.
    pub error_on_missing_key: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { left_delimiter: "{{".to_owned(), right_delimiter: "}}".to_owned(), error_on_missing_key: false }
    }
}

/// A template without syntax errors.
pub struct Template {
    source: Box<str>,
    tree: Tree,
    error_on_missing_key: bool,
}

/// The result of a run.
#[derive(Debug)]
pub struct Rendered {
    /// All queries of this run in sorted order, including those with a response.
    pub queries: Vec<Query>,
    pub outcome: Outcome,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Bytes instead of a string, because a secret may be a binary key store.
    Text(Vec<u8>),
    /// Either these queries have no response yet, or they ask for something that does not exist and that the template needs.
    Missing(Vec<Query>),
    /// All responses are known, but the template cannot use them.
    Failed(TemplateError),
}

impl Template {
    /// # Errors
    /// The first mistake: invalid syntax, or an unknown function, variable or template.
    pub fn parse(source: &str, options: &Options) -> Result<Self, TemplateError> {
        Self::parse_with(source, options, &[])
    }

    /// Parses a template for [`Self::render_output`].
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_for_output(source: &str) -> Result<Self, TemplateError> {
        Self::parse_with(source, &Options::default(), output::FUNCTIONS)
    }

    fn parse_with(source: &str, options: &Options, additional: &'static [Function]) -> Result<Self, TemplateError> {
        let or_default =
            |delimiter: &str, default: &'static str| if delimiter.is_empty() { default.to_owned() } else { delimiter.to_owned() };
        let left = or_default(&options.left_delimiter, "{{");
        let right = or_default(&options.right_delimiter, "}}");
        let tree = syntax::parse(source, &left, &right, additional).map_err(|fault| fault.locate(source))?;
        Ok(Self { source: source.into(), tree, error_on_missing_key: options.error_on_missing_key })
    }

    /// The variables and secrets whose paths are literal text, in all branches. Paths that are computed are only known in a run.
    pub fn literal_queries(&self) -> Vec<Query> {
        literal_queries::of(&self.tree).into_iter().collect()
    }

    pub fn shared_variables(&self) -> SharedVariables {
        literal_queries::shared_variables(&self.tree)
    }

    pub fn render(&self, responses: &dyn Responses) -> Rendered {
        self.render_within(limits::STEPS, responses)
    }

    /// Renders a template about a single value, such as `{{.Name}}`. Queries have no responses.
    ///
    /// # Errors
    /// The template does not fit the value.
    pub fn render_value(&self, value: &serde_json::Value) -> Result<Vec<u8>, TemplateError> {
        self.render_alone(limits::STEPS, format::json::exact(value))
    }

    /// Renders a template about a response of the API, whose fields get the types that they have in Go. The time is not limited.
    ///
    /// # Errors
    /// The template does not fit the value.
    pub fn render_output(&self, value: &serde_json::Value) -> Result<Vec<u8>, TemplateError> {
        self.render_alone(usize::MAX, output::convert("", value))
    }

    fn render_alone(&self, steps: usize, argument: functions::Outcome) -> Result<Vec<u8>, TemplateError> {
        let fault = |message: String| TemplateError { line: 1, column: 1, message };
        match self.run(steps, &NoResponses, argument.map_err(fault)?).outcome {
            Outcome::Text(text) => Ok(text),
            Outcome::Failed(error) => Err(error),
            Outcome::Missing(queries) => Err(fault(format!("there is no answer to {:?} here", queries.first()))),
        }
    }

    fn render_within(&self, steps: usize, responses: &dyn Responses) -> Rendered {
        self.run(steps, responses, Value::Nil)
    }

    fn run(&self, steps: usize, responses: &dyn Responses, argument: Value) -> Rendered {
        let mut run = Run::new(&self.tree, responses, self.error_on_missing_key, steps);
        let result = run.main(argument);
        let outcome = match result {
            // If answers are missing, an error may only result from the empty values in their place.
            _ if !run.queries.missing.is_empty() => Outcome::Missing(run.queries.missing.into_iter().collect()),
            Ok(text) => Outcome::Text(text),
            Err(fault) => Outcome::Failed(Fault::locate(fault, &self.source)),
        };
        Rendered { queries: run.queries.all.into_iter().collect(), outcome }
    }
}

struct NoResponses;

impl Responses for NoResponses {
    fn response(&self, _query: &Query) -> Option<QueryResponse> {
        None
    }

    fn environment(&self, _name: &str) -> Option<String> {
        None
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

impl fmt::Debug for Template {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "template of {} bytes", self.source.len())
    }
}

#[cfg(test)]
mod tests;
